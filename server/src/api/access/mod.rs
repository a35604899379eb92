//! Decides who calls, and what the caller may do.
//!
//! Every call of the client port passes [`AccessLayer`], which authenticates it by its certificate or token. A method
//! that is about the whole cluster is decided there. For all others the layer adds [`Permissions`] to the request, and
//! a handler gets at its message only through a check of them (`api/grpc/call.rs`).
//!
//! The policy, the tokens and the keys of issuers come from files that can be replaced while the replica runs.

mod audit;
mod audit_file;
mod files;
mod front_proxy;
mod jwt;
mod key_sets;
mod layer;
mod pattern;
mod permissions;
mod policy;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;
mod usage;
mod verb;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use self::{
    audit::Audit,
    files::{Files, Loaded},
    jwt::Refusal,
    key_sets::{KeySets, Network},
    usage::Callers,
};
pub(crate) use self::{
    audit::Record, front_proxy::process_of, layer::AccessLayer, permissions::Permissions, policy::Need,
    usage::CallKind, verb::Verb,
};
pub use self::{permissions::explain_policy, tokens::PREFIX as TOKEN_PREFIX};
use crate::{
    base::{clock::Clock, log_throttle::LogThrottle},
    config::{ClientSecurity, TlsMode},
    ports::{admission::Caller, certificate_owner::CertificateOwner, net::SharedConnector, reasons},
    storage::{
        disk::{SharedDisk, run_blocking},
        reload::Reloader,
    },
};

/// The summary of `built_in_policy.toml` for operators.
pub const BUILT_IN_POLICY: &str = "there is no security.client.policy, so the built-in policy applies: it withholds the \
                                   permissions revoke, members, backup and configure from all users but admin";

/// The time for which a stream goes on after its token has expired, so that the client can begin another one first.
const EXPIRY_GRACE: Duration = Duration::from_secs(30);
/// The time between two records of the renewals of a caller.
const RENEWALS_INTERVAL: Duration = Duration::from_secs(60);

/// The access control of a replica. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Access(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    settings: ClientSecurity,
    clock: Arc<dyn Clock>,
    audit: Option<Audit>,
    current: watch::Sender<Arc<Loaded>>,
    /// The lock of whoever replaces a part of `current`.
    changing: Mutex<()>,
    callers: Callers,
    key_sets: KeySets,
    network: Network,
    refusals: LogThrottle,
}

/// A caller, as the replica has authenticated it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    /// The name, for example `user:alice`.
    pub(crate) name: Arc<str>,
    /// The groups, for example `group:nodes`.
    pub(crate) groups: Arc<[Arc<str>]>,
    pub(crate) credential: Credential,
    /// The end of the credential, in seconds since 1970. `None`: the replica does not know it, or there is none.
    pub(crate) expires_at: Option<u64>,
}

/// The way in which a caller was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credential {
    Certificate,
    StaticToken,
    Jwt,
    /// A front proxy has named the caller. The names of all of its users begin with the same bytes.
    FrontProxy {
        prefix_bytes: usize,
    },
}

impl Credential {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::StaticToken => "token",
            Self::Jwt => "jwt",
            Self::FrontProxy { .. } => "front-proxy",
        }
    }
}

impl Principal {
    /// Returns the name without its kind.
    fn user(&self) -> &str {
        self.name.strip_prefix("user:").unwrap_or(&self.name)
    }

    #[cfg(test)]
    fn user_for_test(user: &str) -> Self {
        let name = format!("user:{user}").into();
        Self { name, groups: Arc::new([]), credential: Credential::Certificate, expires_at: None }
    }
}

impl Access {
    /// Reads the files that the settings name. Keys that are fetched from issuers are kept in `data_dir`.
    ///
    /// # Errors
    /// Returns what is wrong with a file, or why the audit cannot be written.
    pub(crate) async fn load(
        settings: ClientSecurity,
        node_id: u64,
        data_dir: Option<&Path>,
        clock: Arc<dyn Clock>,
        disk: &SharedDisk,
        connector: SharedConnector,
    ) -> anyhow::Result<Self> {
        let (of_files, data_dir, now) = (settings.clone(), data_dir.map(Path::to_owned), clock.wall_unix_ms() / 1_000);
        let loading = run_blocking(&**disk, move || {
            let key_sets = KeySets::new(&of_files.jwt, data_dir.as_deref(), now);
            anyhow::Ok((Files::read(&of_files)?.with_fetched(&key_sets).load(&of_files)?, key_sets))
        });
        let (loaded, key_sets) = loading.await??;
        let audit = match (settings.audit.clone(), Arc::clone(&clock)) {
            (Some(audit), clock) => Some(run_blocking(&**disk, move || Audit::open(&audit, node_id, clock)).await??),
            (None, _) => None,
        };
        if settings.policy.is_none() {
            tracing::info!("{BUILT_IN_POLICY}");
        }
        loaded.issuers.warn_of_useless_key_sets();
        let (current, _) = watch::channel(Arc::new(loaded));
        let (callers, refusals, changing) = Default::default();
        let network = Network { connector, clock: Arc::clone(&clock), disk: Arc::clone(disk) };
        Ok(Self(Arc::new(Shared { settings, clock, audit, current, changing, key_sets, network, callers, refusals })))
    }

    /// Returns the path of the tokens file while the replica waits for it to appear.
    fn missing_tokens_file(&self) -> Option<&PathBuf> {
        self.0.settings.tokens.as_ref().filter(|_| self.loaded().files.tokens.is_none())
    }

    /// Lets a configuration check reject a misspelt path, although a replica would start with it.
    ///
    /// # Errors
    /// The configured tokens file does not exist.
    pub(crate) fn require_tokens_file(&self) -> anyhow::Result<()> {
        if let Some(path) = self.missing_tokens_file() {
            // The Helm chart's upgrade check recognises a missing file by its path, followed by "No such file".
            anyhow::bail!(
                "cannot read {}: No such file or directory; create it, or correct the key `tokens`",
                path.display()
            );
        }
        Ok(())
    }

    /// Checks that a replica with these settings would start, and admit the callers that `present` admits. Blocking.
    ///
    /// # Errors
    /// Returns the first obstacle.
    pub(crate) fn check_restart(settings: &ClientSecurity, present: Option<&Self>) -> anyhow::Result<()> {
        Files::read(settings)?.load(settings)?;
        if let Some(audit) = &settings.audit {
            audit_file::check_writable(&audit.file)?;
        }
        present.map_or(Ok(()), |access| access.0.key_sets.check_restart(&settings.jwt, access.now()))
    }

    fn warn_of_missing_tokens_file(&self) {
        if let Some(path) = self.missing_tokens_file() {
            tracing::warn!(
                file = %path.display(),
                "the tokens file does not exist, so all static tokens are rejected until it appears: create it, or \
                 correct security.client.tokens"
            );
        }
    }

    /// Keeps the files and the keys of issuers up to date, and records renewals in the audit. It never returns.
    pub(crate) async fn follow_files(self, reloader: Reloader) {
        self.warn_of_missing_tokens_file();
        let fetching = self.0.key_sets.follow(&self.0.network);
        tokio::join!(
            fetching,
            self.apply_fetched_keys(),
            reloader.follow(self.clone()),
            self.keep_recording_renewals()
        );
    }

    async fn apply_fetched_keys(&self) {
        loop {
            self.0.key_sets.changed.notified().await;
            let access = self.clone();
            let apply = move || access.change_files(|files| files.with_fetched(&access.0.key_sets));
            if let Ok(Err(error)) = run_blocking(&*self.0.network.disk, apply).await {
                tracing::error!(%error, "cannot use the fetched keys");
            }
        }
    }

    async fn keep_recording_renewals(&self) {
        loop {
            tokio::time::sleep(RENEWALS_INTERVAL).await;
            self.record_renewals();
        }
    }

    /// Returns the number of issuers whose keys could not be fetched at the last attempt.
    pub(crate) fn failing_key_sets(&self) -> usize {
        self.0.key_sets.failing()
    }

    /// Returns the age at which a connection is closed, and a stream on it ended.
    pub(crate) fn max_connection_age(&self) -> Duration {
        self.0.settings.max_connection_age
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.0.current.borrow())
    }

    /// Returns the digest of the policy.
    pub(crate) fn policy_digest(&self) -> String {
        self.loaded().policy.digest.clone()
    }

    /// Tells whether changes are rejected because the audit log cannot take their records.
    pub(crate) fn is_audit_failing(&self) -> bool {
        self.0.audit.as_ref().is_some_and(Audit::must_refuse)
    }

    /// Returns the number of records that the audit had no room for.
    pub(crate) fn audit_lost(&self) -> u64 {
        self.0.audit.as_ref().map_or(0, Audit::lost)
    }

    /// Records how many leases each caller has renewed since the last time, and how many of its refusals got no record.
    pub(crate) fn record_renewals(&self) {
        let Some(audit) = &self.0.audit else { return };
        for (principal, [renewals, refusals]) in self.0.callers.take_counts() {
            let of_caller = |verb: &str| Record { principal: &principal, verb: verb.to_owned(), ..Record::default() };
            if renewals > 0 {
                audit.record(&Record { allowed: true, renewals: Some(renewals), ..of_caller("renew") });
            }
            if refusals > 0 {
                let missing = Some("these requests were rejected too quickly to be recorded individually".to_owned());
                audit.record(&Record { missing, refusals: Some(refusals), ..of_caller("any") });
            }
        }
    }

    /// Waits until the audit is written.
    pub(crate) fn flush_audit(&self) {
        self.record_renewals();
        if let Some(audit) = &self.0.audit {
            audit.flush();
        }
    }

    /// Tells whether calls without credentials, and without the rights for them, are accepted. That is so while a
    /// cluster changes to authentication.
    fn accepts_all(&self) -> bool {
        self.0.settings.tls.as_ref().is_some_and(|tls| tls.mode == TlsMode::Accept)
    }

    fn now(&self) -> u64 {
        self.0.clock.wall_unix_ms() / 1_000
    }

    /// Authenticates a caller by its token, or else by the certificate of its connection. `None`: it has neither.
    /// On the connection of a front proxy, only the headers of that count.
    fn authenticate(&self, caller: Option<&Caller>, headers: &http::HeaderMap) -> Result<Option<Principal>, Status> {
        let owner = caller.and_then(Caller::certificate_owner);
        if !matches!(owner, Some(Ok(CertificateOwner::FrontProxy { .. })))
            && let Some(token) = layer::bearer(headers)?
        {
            return self.owner_of_token(token).map(Some);
        }
        let invalid = |why: String| reasons::CREDENTIALS_INVALID.status(why);
        match owner {
            None => Ok(None),
            Some(Ok(CertificateOwner::FrontProxy { prefix })) => front_proxy::forwarded_user(prefix, headers).map(Some),
            Some(Ok(CertificateOwner::User(user))) => {
                let name = format!("user:{user}").into();
                Ok(Some(Principal {
                    name,
                    groups: Arc::new([]),
                    credential: Credential::Certificate,
                    expires_at: None,
                }))
            }
            Some(Ok(member @ CertificateOwner::Member(_))) => {
                Err(invalid(format!("this port is for users, and the certificate belongs to {member}")))
            }
            Some(Err(why)) => Err(invalid(why.to_owned())),
        }
    }

    fn owner_of_token(&self, token: &str) -> Result<Principal, Status> {
        let (loaded, now) = (self.loaded(), self.now());
        let expired = |ago| {
            reasons::CREDENTIALS_EXPIRED
                .status(format!("the token expired {ago} s ago: get a new token, and retry the request"))
        };
        if !token.starts_with(TOKEN_PREFIX) {
            return loaded.issuers.verify(token, now).map_err(|refusal| match refusal {
                Refusal::Invalid(why) => reasons::CREDENTIALS_INVALID.status(why),
                Refusal::Expired(ago) => expired(ago),
                Refusal::UnknownKey(key) => self.0.key_sets.refuse_unknown_key(&key, &loaded.files.key_sets),
            });
        }
        let owner = loaded.tokens.find(token);
        let owner = owner.ok_or_else(|| reasons::CREDENTIALS_INVALID.status("unknown token"))?;
        if let Some(expires_at) = owner.expires_at.filter(|expires_at| now >= *expires_at) {
            return Err(expired(now - expires_at));
        }
        Ok(Principal {
            name: format!("user:{}", owner.user).into(),
            groups: owner.groups.iter().map(|group| Arc::from(format!("group:{group}"))).collect(),
            credential: Credential::StaticToken,
            expires_at: owner.expires_at,
        })
    }
}
