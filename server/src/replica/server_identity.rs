//! Publishes a lease that tells that this replica is running and where clients reach it, as Kubernetes' API servers do.
//! It is named `tenured-…`, in the namespace `tenure-system`.
//!
//! It uses the write path like any client. Nothing in the replica depends on it, and it must never delay a start or a
//! stop.
//!
//! - **Name**: `tenured-` and 26 characters of the SHA-256 of host name and node id ([`name`]), the same after a
//!   restart.
//! - **Holder**: that name, `_`, and the id of the data directory. So a replica that restarts *reclaims* its lease:
//!   that is one change with a new token and no transition. The token differs from boot to boot.
//! - **Labels**: `tenure.dev/identity=tenured` and `kubernetes.io/hostname`.
//! - **Holder data**: JSON, `{"node_id":1,"client":"host:port","http":"host:port","version":"0.1.0"}`, with the
//!   advertised addresses, and `"kube":"host:port"` if it has that port. Readers ignore fields that they do not know.
//! - The lease is renewed every third of its duration, released at a graceful stop, and deleted an hour after its end.

use std::{collections::HashMap, time::Duration};

use rand::{RngExt as _, rngs::StdRng};
use sha2::{Digest as _, Sha256};
use tenure_proto::peer::v1::{
    Acquire, Command, Key, Outcome, Release, Renew, command::Kind as CommandKind, outcome::Kind as OutcomeKind,
};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::consensus::LeadershipWatch,
    config::Config,
    replica::write::{Router, SubmitError},
    storage::identity::Identity,
};

/// The namespace of the cluster itself.
pub(crate) const NAMESPACE: &str = crate::config::SYSTEM_NAMESPACE;
const RETENTION_MS: u64 = 3_600_000;
/// The greatest random addition to an interval, as a share of it. Without it, replicas that were started together would
/// renew together for ever.
const JITTER: f64 = 0.04;
/// The longest delay after a failed attempt.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The time that a stop may spend on releasing the lease. Without a quorum the release could not succeed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The identity lease of this replica.
pub(crate) struct ServerIdentity {
    key: Key,
    holder: String,
    holder_data: String,
    labels: HashMap<String, String>,
    duration: Duration,
}

/// The state of this boot's hold of the lease.
enum HoldState {
    None,
    /// The id of a request whose outcome is not known.
    Requested(String),
    Held(u64),
}

impl ServerIdentity {
    /// Returns the identity lease, or `None` if the configuration turns it off.
    pub(crate) fn of(config: &Config, identity: &Identity) -> Option<Self> {
        let duration = config.server_identity?.clamp(config.limits.min_duration, config.limits.max_duration);
        let name = name(&config.host_name, config.node_id);
        let mut holder_data = serde_json::json!({
            "node_id": config.node_id,
            "client": config.advertise.client,
            "http": config.advertise.http,
            "version": env!("CARGO_PKG_VERSION"),
        });
        if !config.advertise.kube.is_empty() {
            holder_data["kube"] = config.advertise.kube.as_str().into();
        }
        let labels =
            [("tenure.dev/identity", "tenured".to_owned()), ("kubernetes.io/hostname", label_value(&config.host_name))];
        Some(Self {
            holder: format!("{name}_{}", identity.replica_id()),
            key: Key { namespace: NAMESPACE.into(), name },
            holder_data: holder_data.to_string(),
            labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
            duration,
        })
    }

    /// Keeps the lease until `stopping`, and then releases it. Spawn this once.
    pub(crate) async fn publish(
        self,
        router: Router,
        mut leadership: LeadershipWatch,
        mut rng: StdRng,
        stopping: CancellationToken,
    ) {
        let mut hold = HoldState::None;
        let keep = async {
            // A replica that has not joined a cluster yet cannot acquire anything.
            if leadership.wait_for(|now| now.raft_leader.is_some()).await.is_err() {
                return;
            }
            loop {
                let delay = self.keep(&router, &mut hold, &mut rng).await;
                tokio::time::sleep(delay).await;
            }
        };
        tokio::select! {
            () = stopping.cancelled() => {}
            () = keep => {}
        }
        self.release(&router, hold).await;
    }

    /// Makes one attempt to acquire or renew the lease. Returns the delay until the next.
    async fn keep(&self, router: &Router, hold: &mut HoldState, rng: &mut StdRng) -> Duration {
        let interval = (self.duration / 3).mul_f64(1.0 + rng.random_range(0.0..JITTER));
        let retry = MAX_RETRY_DELAY.min(self.duration / 10);
        let kept = match hold {
            HoldState::Held(token) => self.renew(router, *token, interval).await,
            HoldState::None => {
                let request_id = uuid::Builder::from_random_bytes(rng.random()).into_uuid().to_string();
                *hold = HoldState::Requested(request_id.clone());
                self.acquire(router, request_id, interval).await
            }
            HoldState::Requested(request_id) => self.acquire(router, request_id.clone(), interval).await,
        };
        match kept {
            Ok(AttemptResult::Granted { token, must_renew }) => {
                tracing::debug!(lease = self.key.name, token, "published this server's identity");
                *hold = HoldState::Held(token);
                if must_renew { Duration::ZERO } else { interval }
            }
            Ok(AttemptResult::Renewed) => interval,
            Ok(AttemptResult::Lost) => {
                tracing::info!(lease = self.key.name, "this server's identity lease was lost: acquiring it again");
                *hold = HoldState::None;
                retry
            }
            // The holder is a former data directory of the same node, whose lease has not expired yet, or somebody else
            // uses the cluster's namespace.
            Ok(AttemptResult::HeldBy(holder)) => {
                tracing::info!(
                    lease = self.key.name,
                    holder,
                    "this server's identity lease has another holder: retrying"
                );
                *hold = HoldState::None;
                interval
            }
            Err(error) => {
                tracing::debug!(lease = self.key.name, error, "could not publish this server's identity");
                retry
            }
        }
    }

    async fn renew(&self, router: &Router, token: u64, timeout: Duration) -> Result<AttemptResult, String> {
        let renew = CommandKind::Renew(Renew { tokens: vec![token], ..Renew::default() });
        match submit(router, renew, timeout).await? {
            OutcomeKind::Renewed(renewed)
                if renewed.durations_ms.first().is_some_and(|duration_ms| *duration_ms > 0) =>
            {
                Ok(AttemptResult::Renewed)
            }
            OutcomeKind::Renewed(_) => Ok(AttemptResult::Lost),
            other => Err(format!("{other:?}")),
        }
    }

    async fn acquire(&self, router: &Router, request_id: String, timeout: Duration) -> Result<AttemptResult, String> {
        let acquire = CommandKind::Acquire(Acquire {
            key: Some(self.key.clone()),
            holder: self.holder.clone(),
            duration_ms: u32::try_from(self.duration.as_millis()).unwrap_or(u32::MAX),
            request_id,
            reclaim: true,
            holder_data: self.holder_data.clone().into(),
            retention_ms: RETENTION_MS,
            labels: self.labels.clone(),
            ..Acquire::default()
        });
        match submit(router, acquire, timeout).await? {
            OutcomeKind::Granted(granted) => {
                let lease = granted.lease.ok_or("a grant without a lease")?;
                Ok(AttemptResult::Granted { token: lease.token, must_renew: granted.must_renew })
            }
            OutcomeKind::Denied(lease) => Ok(AttemptResult::HeldBy(lease.holder)),
            OutcomeKind::Ended(_) => Ok(AttemptResult::Lost),
            other => Err(format!("{other:?}")),
        }
    }

    /// Releases the lease, so that observers see a server that has stopped, and not one that is missing.
    async fn release(&self, router: &Router, hold: HoldState) {
        let release = match hold {
            HoldState::None => return,
            HoldState::Held(token) => Release { token, ..Release::default() },
            HoldState::Requested(request_id) => {
                Release { holder: self.holder.clone(), request_id, ..Release::default() }
            }
        };
        let release = CommandKind::Release(Release { key: Some(self.key.clone()), ..release });
        if let Err(error) = submit(router, release, RELEASE_TIMEOUT).await {
            tracing::debug!(
                lease = self.key.name,
                error,
                "could not release this server's identity lease: it will expire"
            );
        }
    }
}

enum AttemptResult {
    Granted { token: u64, must_renew: bool },
    Renewed,
    Lost,
    HeldBy(String),
}

async fn submit(router: &Router, command: CommandKind, timeout: Duration) -> Result<OutcomeKind, String> {
    let outcome: Result<Outcome, SubmitError> = router.submit(Command::from(command), timeout).await;
    outcome.map_err(|error| error.to_string())?.kind.ok_or_else(|| "an outcome without content".to_owned())
}

/// Returns the name of the lease, which is the same for the same host name and node id, and different for any others:
/// `tenured-` and the first 16 bytes of the SHA-256 of the host name's length (u16, big endian), the host name and the
/// node id (u64, big endian), in lower-case base32 without padding.
fn name(host_name: &str, node_id: u64) -> String {
    // Host names longer than the kernel's 64 bytes come from a configuration. Beyond 64 KiB they are cut.
    let host_name = &host_name.as_bytes()[..host_name.len().min(usize::from(u16::MAX))];
    let length = u16::try_from(host_name.len()).expect("was cut");
    let digest = Sha256::new()
        .chain_update(length.to_be_bytes())
        .chain_update(host_name)
        .chain_update(node_id.to_be_bytes())
        .finalize();
    format!("tenured-{}", base32(&digest[..16]))
}

/// Encodes bytes in base32 (RFC 4648), in lower case and without padding, so that the result can be part of a lease's
/// name.
fn base32(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let bit = |at: usize| bytes.get(at / 8).map_or(0, |byte| byte >> (7 - at % 8) & 1);
    (0..bytes.len() * 8)
        .step_by(5)
        .map(|at| char::from(ALPHABET[usize::from((at..at + 5).fold(0, |value, at| value << 1 | bit(at)))]))
        .collect()
}

/// Converts a host name to the value of a label: other characters become `-`, and it is cut to 63.
fn label_value(host_name: &str) -> String {
    let fits = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    let value: String = host_name.chars().map(fits).take(63).collect();
    value.trim_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use tenure_lease::{LeaseKey, check_labels};

    use super::*;

    #[test]
    fn base32_follows_rfc_4648() {
        for (plain, encoded) in [
            ("", ""),
            ("f", "my"),
            ("fo", "mzxq"),
            ("foo", "mzxw6"),
            ("foob", "mzxw6yq"),
            ("fooba", "mzxw6ytb"),
            ("foobar", "mzxw6ytboi"),
        ] {
            assert_eq!(base32(plain.as_bytes()), encoded, "{plain}");
        }
    }

    #[test]
    fn name_depends_on_host_and_node_only() {
        // This must never change, because a replica that is upgraded must find its lease again. Computed with another
        // program: sha256(00 05 "web-1" 00..01).
        assert_eq!(name("web-1", 1), "tenured-wasjd6bet33sbsyouq7nq4o5fu");
        let names: std::collections::BTreeSet<_> = [("web-1", 1), ("web-1", 2), ("web-11", 1), ("web", 1), ("", 1)]
            .into_iter()
            .map(|(host, id)| name(host, id))
            .collect();
        assert_eq!(names.len(), 5, "{names:?}");
        for name in names.into_iter().chain([name(&"x".repeat(100_000), u64::MAX)]) {
            assert_eq!(name.len(), "tenured-".len() + 26, "{name}");
            LeaseKey::new(NAMESPACE, &name).expect("a valid lease");
        }
    }

    #[test]
    fn every_host_name_makes_a_valid_label() {
        for (host_name, value) in [
            ("web-1", "web-1"),
            ("Web_1.example.net", "Web_1.example.net"),
            ("-odd-", "odd"),
            ("a b", "a-b"),
            ("", ""),
            ("\u{fc}ber", "ber"),
            (&format!("{}.x", "a".repeat(62)), &"a".repeat(62)),
        ] {
            assert_eq!(label_value(host_name), value);
            let labels = BTreeMap::from([(Arc::from("kubernetes.io/hostname"), Arc::from(label_value(host_name)))]);
            check_labels(&labels).expect("a valid label");
        }
    }
}
