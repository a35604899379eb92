//! Decides who calls, and what the caller may do.
//!
//! Every call of the client port passes [`AccessLayer`], which authenticates it by its certificate or token. A method
//! that is about the whole cluster is decided there. For all others the layer adds [`Permissions`] to the request, and
//! a handler gets at its message only through a check of them (`api/grpc/call.rs`).
//!
//! The policy, the tokens and the keys of issuers come from files that can be replaced while the replica runs.

mod audit;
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

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::{
    audit::Audit,
    jwt::{Issuers, Refusal},
    key_sets::{KeySets, Network},
    policy::Policy,
    tokens::Tokens,
    usage::Callers,
};
pub(crate) use self::{
    audit::Record, front_proxy::process_of, layer::AccessLayer, permissions::Permissions, policy::Need,
    usage::CallKind, verb::Verb,
};
pub use self::{permissions::explain_policy, tokens::PREFIX as TOKEN_PREFIX};
use crate::{
    base::{clock::Clock, log_throttle::LogThrottle},
    config::{ClientSecurity, JwtIssuer, KeySetSource, TlsMode},
    ports::{
        admission::Caller, certificate_owner::CertificateOwner, net::SharedConnector, reasons, tls::RELOAD_INTERVAL,
    },
    storage::disk::{SharedDisk, run_blocking},
};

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
    callers: Callers,
    key_sets: KeySets,
    network: Network,
    refusals: LogThrottle,
}

/// The contents of the files, with what they mean.
#[derive(Debug)]
struct Loaded {
    files: Files,
    policy: Policy,
    tokens: Tokens,
    issuers: Issuers,
}

/// The result of a look at the files.
enum NewFiles {
    None,
    /// They differ from those in force, and from what the look before has found.
    Changing(Files),
    Loaded(Arc<Loaded>),
}

/// The contents of the files.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    policy: Option<String>,
    /// `None`: no tokens file is configured, or it has not existed since the replica started.
    tokens: Option<String>,
    /// The key sets of the issuers. `None`: it has not been fetched yet.
    key_sets: Vec<Option<Arc<str>>>,
}

// Files may have secrets by mistake.
impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Files").finish_non_exhaustive()
    }
}

impl Files {
    /// Reads all files. Where certificates admit clients, the tokens file may be missing until it has been read once.
    /// That admits nobody, whereas a missing policy would allow everything.
    fn read(settings: &ClientSecurity, fetched: &KeySets, previous: Option<&Self>) -> anyhow::Result<Self> {
        let may_lack_tokens = settings.tls.is_some() && previous.is_none_or(|files| files.tokens.is_none());
        let read =
            |path: &PathBuf| tenure_text::file::read(path).with_context(|| format!("cannot read {}", path.display()));
        let key_set = |(place, issuer): (usize, &JwtIssuer)| match &issuer.jwks {
            KeySetSource::File(path) => key_sets::read_file(path).map(Some),
            KeySetSource::Url(_) => Ok(fetched.text(place)),
        };
        Ok(Self {
            policy: settings.policy.as_ref().map(read).transpose()?,
            tokens: match settings.tokens.as_ref().map(read) {
                Some(Err(error)) if may_lack_tokens && is_not_found(&error) => None,
                tokens => tokens.transpose()?,
            },
            key_sets: settings.jwt.iter().enumerate().map(key_set).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the same files with the key sets that were fetched last.
    fn with_fetched(&self, fetched: &KeySets) -> Self {
        let key_sets = self.key_sets.iter().enumerate().map(|(place, before)| fetched.text(place).or(before.clone()));
        Self { key_sets: key_sets.collect(), ..self.clone() }
    }

    fn load(self, settings: &ClientSecurity) -> anyhow::Result<Loaded> {
        let policy = match (&settings.policy, &self.policy) {
            (Some(path), Some(text)) => Policy::parse(text, path)?,
            _ => Policy::everything(),
        };
        let tokens = match (&settings.tokens, &self.tokens) {
            (Some(path), Some(text)) => Tokens::parse(text, path)?,
            _ => Tokens::default(),
        };
        let issuers = Issuers::new(settings.jwt.iter().zip(self.key_sets.iter().map(Option::as_deref)))?;
        Ok(Loaded { files: self, policy, tokens, issuers })
    }
}

fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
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
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// Returns what is wrong with a file, or why the audit cannot be written.
    pub(crate) async fn load(
        settings: ClientSecurity,
        node_id: u64,
        clock: Arc<dyn Clock>,
        disk: &SharedDisk,
        connector: SharedConnector,
    ) -> anyhow::Result<Self> {
        let (of_files, key_sets) = (settings.clone(), KeySets::new(&settings.jwt));
        let nothing_fetched = KeySets::new(&[]);
        let loading = run_blocking(&**disk, move || Files::read(&of_files, &nothing_fetched, None)?.load(&of_files));
        let loaded = loading.await??;
        let audit = match (settings.audit.clone(), Arc::clone(&clock)) {
            (Some(audit), clock) => Some(run_blocking(&**disk, move || Audit::open(&audit, node_id, clock)).await??),
            (None, _) => None,
        };
        if settings.policy.is_none() {
            tracing::info!("there is no security.client.policy: whoever is authenticated may do everything");
        }
        let (current, _) = watch::channel(Arc::new(loaded));
        let (callers, refusals) = (Callers::default(), LogThrottle::default());
        let network = Network { connector, clock: Arc::clone(&clock), disk: Arc::clone(disk) };
        Ok(Self(Arc::new(Shared { settings, clock, audit, current, key_sets, network, callers, refusals })))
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

    /// Looks at the files every few seconds until `closing`, and takes new ones when two looks have found the same. When
    /// `reload` is notified, it takes them at once. Files that cannot be used are logged once, and change nothing. The
    /// keys of issuers that have a URL are fetched meanwhile.
    pub(crate) async fn follow_files(&self, disk: SharedDisk, reload: Arc<Notify>, closing: CancellationToken) {
        if let Some(path) = self.missing_tokens_file() {
            tracing::warn!(
                file = %path.display(),
                "the tokens file does not exist, so all static tokens are rejected until it appears: create it, or \
                 correct security.client.tokens"
            );
        }
        let fetching = closing.run_until_cancelled(self.0.key_sets.follow(&self.0.network));
        tokio::join!(fetching, self.take_new_files(disk, reload, closing.clone()));
    }

    async fn take_new_files(&self, disk: SharedDisk, reload: Arc<Notify>, closing: CancellationToken) {
        let (mut refused, mut seen) = (None, None);
        let mut recording = tokio::time::interval(RENEWALS_INTERVAL);
        loop {
            let (asked, only_fetched) = tokio::select! {
                _ = recording.tick() => {
                    self.record_renewals();
                    continue;
                }
                () = closing.cancelled() => return,
                () = reload.notified() => (true, false),
                () = self.0.key_sets.changed.notified() => (true, true),
                () = tokio::time::sleep(RELOAD_INTERVAL) => (false, false),
            };
            let (access, present, before) = (Arc::clone(&self.0), self.loaded(), seen.take());
            // Large policies take some time to read, so that happens beside the calls.
            let read = run_blocking(&*disk, move || {
                let files = if only_fetched {
                    present.files.with_fetched(&access.key_sets)
                } else {
                    Files::read(&access.settings, &access.key_sets, Some(&present.files))
                        .map_err(|error| format!("{error:#}"))?
                };
                if files == present.files {
                    return Ok(NewFiles::None);
                }
                // The half of a file that is being written may be a policy, too.
                if !asked && before.as_ref() != Some(&files) {
                    return Ok(NewFiles::Changing(files));
                }
                files
                    .load(&access.settings)
                    .map(|loaded| NewFiles::Loaded(Arc::new(loaded)))
                    .map_err(|error| format!("{error:#}"))
            });
            match read.await {
                Ok(Ok(NewFiles::Loaded(loaded))) => {
                    tracing::info!(policy = loaded.policy.digest, "took new files for the access of clients");
                    self.0.current.send_replace(loaded);
                    refused = None;
                }
                Ok(Ok(NewFiles::Changing(files))) => seen = Some(files),
                Ok(Ok(NewFiles::None)) => refused = None,
                Ok(Err(error)) if refused.as_ref() != Some(&error) => {
                    tracing::error!(error, "a new file cannot be used: going on with the old ones");
                    refused = Some(error);
                }
                Ok(Err(_)) | Err(_) => {}
            }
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

    /// Returns the digest of the policy. It is empty if there is none.
    pub(crate) fn policy_digest(&self) -> String {
        self.loaded().policy.digest.clone()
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
                let missing = Some("these refusals came too fast to get records of their own".to_owned());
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
                Err(invalid(format!("this port is for users, and the certificate is of {member}")))
            }
            Some(Err(why)) => Err(invalid(why.to_owned())),
        }
    }

    fn owner_of_token(&self, token: &str) -> Result<Principal, Status> {
        let (loaded, now) = (self.loaded(), self.now());
        let expired = |ago| {
            reasons::CREDENTIALS_EXPIRED
                .status(format!("the token expired {ago} s ago: get another, and send the same again"))
        };
        if !token.starts_with(TOKEN_PREFIX) {
            return loaded.issuers.verify(token, now).map_err(|refusal| match refusal {
                Refusal::Invalid(why) => reasons::CREDENTIALS_INVALID.status(why),
                Refusal::Expired(ago) => expired(ago),
                Refusal::UnknownKey(key) => self.0.key_sets.refuse_unknown_key(&key, &loaded.files.key_sets),
            });
        }
        let owner = loaded.tokens.find(token);
        let owner = owner.ok_or_else(|| reasons::CREDENTIALS_INVALID.status("the token is not known here"))?;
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
