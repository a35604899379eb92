//! The permissions of a caller, as the handlers of calls use them.

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use bytes::Bytes;
use tonic::Status;

use super::{
    Access, Credential, EXPIRY_GRACE, Loaded, Need, Principal, Record, Verb,
    policy::{Policy, Rights},
    usage::{CallKind, CountedCall, Usage},
};
use crate::{
    ports::{
        admission::{Caller, Source},
        reasons,
    },
    replica::{server_identity, write::Sender},
};

/// The caller of a call, and everything that it may do. The default is that of a replica that authenticates nobody:
/// everything is allowed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permissions(pub(super) Option<Arc<Authenticated>>);

#[derive(Debug)]
pub(super) struct Authenticated {
    pub(super) access: Access,
    pub(super) principal: Principal,
    /// The address of the caller.
    pub(super) source: String,
    /// The time at which the call began, in seconds since 1970.
    pub(super) began_at: u64,
    /// The files that were in force when the call began, and the rights by them.
    pub(super) loaded: Arc<Loaded>,
    pub(super) rights: Arc<Rights>,
    pub(super) usage: Arc<Usage>,
    /// Counts the call for as long as its handler or stream has the permissions.
    pub(super) call: CountedCall,
}

impl Authenticated {
    /// Returns the rights by the present policy.
    fn rights(&self) -> Arc<Rights> {
        let loaded = self.access.loaded();
        if Arc::ptr_eq(&loaded, &self.loaded) {
            Arc::clone(&self.rights)
        } else {
            loaded.policy.rights_of(&self.principal)
        }
    }

    /// Tells whether the replica still accepts the same tokens as when the call began.
    fn has_present_tokens(&self) -> bool {
        let (then, now) = (&self.loaded.files, self.access.loaded());
        then.tokens == now.files.tokens && then.key_sets == now.files.key_sets
    }

    fn record<'a>(&'a self, need: &Need<'a>) -> Record<'a> {
        Record {
            principal: &self.principal.name,
            credential: self.principal.credential.as_str(),
            source: &self.source,
            verb: need.verb.to_string(),
            namespace: need.namespace.map(shortened),
            name: need.name.map(shortened),
            holder: need.holder.map(shortened),
            allowed: true,
            ..Record::default()
        }
    }

    /// Returns the role that allows something, or what is missing.
    fn decide(&self, need: &Need<'_>) -> Result<String, String> {
        decide(&self.principal, &self.rights(), need)
    }
}

/// Returns as much of a text as a record has room for. The names in a refused request can have any length.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(1_024)]
}

/// Returns the role that allows something, which is empty if it needs none. The error says what is missing.
fn decide(principal: &Principal, rights: &Rights, need: &Need<'_>) -> Result<String, String> {
    if need.namespace == Some(server_identity::NAMESPACE) {
        return match need.verb {
            Verb::Get | Verb::List | Verb::Watch | Verb::History => Ok(String::new()),
            // The SDK finds replicas by these leases.
            _ => Err(format!("only members may change the namespace {}", server_identity::NAMESPACE)),
        };
    }
    rights.allowing(need).map(str::to_owned).ok_or_else(|| {
        let what = match (need.namespace, need.name) {
            _ if Verb::OF_CLUSTER.contains(&need.verb) => "the cluster".to_owned(),
            (None, _) => "every namespace".to_owned(),
            (Some(namespace), None) => format!("every lease in namespace {namespace}"),
            (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
        };
        let holder = need.holder.map(|holder| format!(" as holder {}", tenure_lease::quoted(holder)));
        let missing =
            format!("no role of {} allows {} for {what}{}", principal.name, need.verb, holder.unwrap_or_default());
        if rights.are_built_in {
            return format!(
                "{missing}: the built-in policy gives this permission only to user:admin, so act as that user, or set \
                 security.client.policy"
            );
        }
        missing
    })
}

/// Tells what the policy of a configuration says about a user, for `tenured check-policy`. `who` is the user, followed
/// by its groups, and `lease` is NAMESPACE/NAME.
///
/// # Errors
/// The outer error says what is wrong with the configuration, the policy or the question. The inner one says what is
/// missing.
pub fn explain_policy(
    config: &std::path::Path,
    who: &[String],
    verb: &str,
    lease: Option<&str>,
    holder: Option<&str>,
) -> anyhow::Result<Result<String, String>> {
    let settings = crate::config::Settings::load(config)?.config.security.client;
    let settings =
        settings.context("the configuration has no [security] for clients: everybody has all permissions")?;
    let policy = match settings.policy {
        Some(path) => {
            let text = tenure_text::file::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            Policy::parse(&text, &path)?
        }
        None => Policy::built_in(None),
    };
    let [user, groups @ ..] = who else { anyhow::bail!("no user was specified: pass --as user:NAME") };
    anyhow::ensure!(
        user.starts_with("user:") && groups.iter().all(|group| group.starts_with("group:")),
        "--as must be user:NAME, and then group:NAME for each group"
    );
    let groups = groups.iter().map(|group| Arc::from(group.as_str())).collect();
    let name = Arc::from(user.as_str());
    let principal = Principal { name, groups, credential: Credential::Certificate, expires_at: None };
    let verb = serde_json::from_value(verb.into()).with_context(|| format!("\"{verb}\" is not a verb"))?;
    let (namespace, name) = match lease.map(|lease| lease.split_once('/')) {
        None => (None, None),
        Some(Some((namespace, name))) => (Some(namespace), Some(name).filter(|name| *name != "*")),
        Some(None) => anyhow::bail!("\"{}\" must be NAMESPACE/NAME", lease.unwrap_or_default()),
    };
    let decision = decide(&principal, &policy.rights_of(&principal), &Need { verb, namespace, name, holder });
    Ok(decision.map(|role| explain_role(&role)))
}

/// Says why something is allowed. The role is empty if it needs none.
fn explain_role(role: &str) -> String {
    if role.is_empty() { "it is allowed".to_owned() } else { format!("role {role} allows it") }
}

impl Permissions {
    /// Returns the caller, if the replica has authenticated it.
    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.0.as_ref().map(|caller| &caller.principal)
    }

    /// Returns the digest of the policy that decides now.
    pub(crate) fn policy_digest(&self) -> String {
        self.0.as_ref().map(|caller| caller.access.policy_digest()).unwrap_or_default()
    }

    /// Returns the source by which the caller's work is counted, if the replica has authenticated it. Callers behind
    /// one address are then told apart, and one caller is the same from every address.
    pub(crate) fn source(&self) -> Option<Source> {
        self.principal().map(|principal| Source::Name(principal.name.as_ref().to_owned()))
    }

    /// Returns a connection as this caller uses it. Behind a front proxy, each user has a share of its own.
    pub(crate) fn on(&self, connection: &Caller) -> Caller {
        match self.0.as_ref().filter(|caller| caller.principal.front_proxy().is_some()) {
            Some(caller) => connection.with_share(&caller.usage.share_of_port),
            None => connection.clone(),
        }
    }

    /// Returns the sender of the caller's commands.
    pub(crate) fn sender(&self) -> Sender {
        let Some(caller) = &self.0 else { return Sender::default() };
        let rights = caller.rights();
        Sender {
            principal: Some(Bytes::copy_from_slice(caller.principal.name.as_bytes())),
            quota: rights.quota.replicated(),
            namespace_quotas: Some(Arc::clone(&rights.namespace_quotas)),
        }
    }

    /// Returns the role that allows something, or an explanation of what is missing.
    pub(crate) fn explain(&self, need: &Need<'_>) -> Result<String, String> {
        match &self.0 {
            None => Ok("this replica does not authenticate clients, so everybody has all permissions".to_owned()),
            Some(caller) => caller.decide(need).map(|role| explain_role(&role)),
        }
    }

    /// Tells whether something is allowed, without a record.
    pub(crate) fn allow(&self, need: &Need<'_>) -> bool {
        self.0.as_ref().is_none_or(|caller| caller.access.accepts_all() || caller.decide(need).is_ok())
    }

    /// Checks that the caller may do something.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    pub(crate) fn check(&self, need: &Need<'_>) -> Result<(), Status> {
        let Some(caller) = &self.0 else { return Ok(()) };
        let audit = caller.access.0.audit.as_ref();
        let Err(missing) = caller.decide(need) else {
            if !need.verb.is_change()
                && let Some(audit) = audit.filter(|audit| audit.has_reads())
            {
                audit.record(&caller.record(need));
            }
            return Ok(());
        };
        let allowed = caller.access.accepts_all();
        let record = || Record { allowed, missing: Some(shortened(&missing).to_owned()), ..caller.record(need) };
        caller.access.record_refusal(&caller.usage, record);
        if allowed {
            if let Some(times) = caller.access.0.refusals.record() {
                tracing::warn!(missing, times, "a call would be rejected if security.client.mode were \"require\"");
            }
            return Ok(());
        }
        let metadata = [
            ("verb", need.verb.to_string()),
            ("namespace", need.namespace.unwrap_or_default().to_owned()),
            ("name", need.name.unwrap_or_default().to_owned()),
        ];
        Err(reasons::RIGHT_MISSING.with(missing, metadata))
    }

    /// Refuses early what a later [`Self::check`] would refuse. What is allowed leaves no record yet.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    pub(crate) fn refuse_early(&self, need: &Need<'_>) -> Result<(), Status> {
        if self.allow(need) { Ok(()) } else { self.check(need) }
    }

    /// Tells whether the caller's changes and refusals are recorded.
    pub(crate) fn are_audited(&self) -> bool {
        self.0.as_ref().is_some_and(|caller| caller.access.0.audit.is_some())
    }

    /// Tells whether a policy file may keep the caller from acquiring a lease.
    pub(crate) fn are_limited(&self) -> bool {
        self.0.as_ref().is_some_and(|caller| !caller.access.accepts_all() && !caller.rights.are_built_in)
    }

    /// Counts a call against the caller's calls a second, if it was admitted as a renewal and is none.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    pub(crate) fn count_request(&self) -> Result<(), Status> {
        let Some(caller) = self.0.as_ref().filter(|caller| caller.call.kind == CallKind::Renewal) else {
            return Ok(());
        };
        let now = caller.access.0.clock.readings().monotonic_raw_ns;
        caller.usage.check_rate(&caller.principal.name, &caller.rights.quota, now)
    }

    /// Checks that the audit has room for a change, if it must be complete.
    ///
    /// # Errors
    /// The status with which to refuse the call.
    pub(crate) fn check_audit(&self) -> Result<(), Status> {
        if self.0.as_ref().is_some_and(|caller| caller.access.is_audit_failing()) {
            return Err(reasons::OVERLOADED.status(
                "not applied: this replica cannot write its audit log: use another one, and check this one's log",
            ));
        }
        Ok(())
    }

    /// Records a change that the caller has made.
    pub(crate) fn record_change<'a>(&'a self, need: &Need<'a>, outcome: &'a str, fill: impl FnOnce(&mut Record<'a>)) {
        if let Some(caller) = &self.0
            && let Some(audit) = &caller.access.0.audit
        {
            let mut record = Record { outcome: Some(outcome), ..caller.record(need) };
            fill(&mut record);
            audit.record(&record);
        }
    }

    /// Records a refusal that [`Self::check`] has not made.
    pub(crate) fn record_refusal(&self, need: &Need<'_>, why: &str) {
        if let Some(caller) = &self.0 {
            let record = || Record { allowed: false, missing: Some(shortened(why).to_owned()), ..caller.record(need) };
            caller.access.record_refusal(&caller.usage, record);
        }
    }

    /// Counts renewals of the caller for the audit.
    pub(crate) fn count_renewals(&self, n: u64) {
        if let Some(caller) = self.0.as_ref().filter(|caller| caller.access.0.audit.is_some()) {
            caller.usage.count_renewals(n);
        }
    }

    /// Waits until the caller may no longer do something, or its token has expired. Returns the status that ends the
    /// stream.
    pub(crate) async fn ended(&self, need: Option<Need<'_>>) -> Status {
        let Some(caller) = &self.0 else { return std::future::pending().await };
        let expired = async {
            let token = caller
                .principal
                .expires_at
                .map(|expires_at| Duration::from_secs(expires_at.saturating_sub(caller.began_at)) + EXPIRY_GRACE);
            // A stream can outlive its connection's age, which only keeps new calls away.
            let until = token.unwrap_or(Duration::MAX).min(caller.access.max_connection_age() + EXPIRY_GRACE);
            let elapsed = Duration::from_secs(caller.access.now().saturating_sub(caller.began_at));
            tokio::time::sleep(until.saturating_sub(elapsed)).await;
            reasons::CREDENTIALS_EXPIRED
                .status("the credentials of this stream are too old: reopen it with current credentials")
        };
        let lost = async {
            let mut changes = caller.access.0.current.subscribe();
            loop {
                if matches!(caller.principal.credential, Credential::StaticToken | Credential::Jwt)
                    && !caller.has_present_tokens()
                {
                    return reasons::CREDENTIALS_EXPIRED
                        .status("the tokens that this replica accepts have changed: reopen the stream");
                }
                if let Some(need) = &need
                    && let Err(refusal) = self.refuse_early(need)
                {
                    return refusal;
                }
                if changes.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            status = expired => status,
            status = lost => status,
        }
    }
}
