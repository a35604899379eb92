//! The keys of issuers that are fetched from a URL.
//!
//! The replica never waits for an issuer, neither when it starts nor in a call. Until it has the keys, it refuses the
//! tokens of that issuer, and after a failure it goes on with those that it has. It starts with the keys that it
//! fetched last.

mod stored;

use std::{collections::HashMap, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use futures::{FutureExt as _, future::join_all};
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use serde_json::Value;
use tokio::{sync::Notify, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use self::stored::KeyFile;
use super::jwt::{UnknownKey, read_keys};
use crate::{
    base::clock::Clock,
    config::{JwtIssuer, KeySetSource, KeySetUrl},
    ports::{
        net::{Conn, SharedConnector},
        reasons,
        tls::{connect_by_host_name, pem},
    },
    storage::disk::{SharedDisk, run_blocking},
};

/// The time after which keys are fetched again, if no token asks for it earlier.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The shortest time between two attempts, however many tokens name unknown keys.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The time in which a server must have answered in full.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The greatest length of a key set.
const MAX_BYTES: usize = 1 << 20;
/// The greatest length of the head of an answer.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The greatest number of unknown keys of one issuer that are remembered. The token of a forgotten one is told to try
/// again.
const MAX_UNKNOWN: usize = 1_024;
/// The seconds for which stored keys must remain usable if a restart is to be approved.
const RESTART_TIME: u64 = 3_600;

/// The keys that were fetched.
#[derive(Debug)]
pub(super) struct KeySets {
    /// One for each issuer, in the order of the configuration. `None`: its keys are in a file.
    issuers: Vec<Option<Arc<KeySet>>>,
    /// The same without repetitions. The sections and audiences of an issuer share its keys.
    different: Vec<Arc<KeySet>>,
    /// Notified when there are new keys.
    pub(super) changed: Notify,
}

#[derive(Debug)]
struct KeySet {
    issuer: JwtIssuer,
    url: KeySetUrl,
    /// `None`: the keys are not stored.
    file: Option<KeyFile>,
    state: Mutex<State>,
    /// Notified when a token names an unknown key.
    wanted: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The key set as the server has sent it.
    text: Option<Arc<str>>,
    /// The number of attempts that have begun.
    begun: u64,
    /// The number of the attempt that has brought the text, if that was in the last few seconds.
    fresh: Option<u64>,
    /// The number of attempts that had begun when a token first named an unknown key, by the digest of that key.
    unknown: HashMap<[u8; 32], u64>,
    /// The reason why the last attempt has failed.
    failure: Option<String>,
}

/// The way to the servers of issuers.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) connector: SharedConnector,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) disk: SharedDisk,
}

impl KeySets {
    /// Begins with the keys that are stored in `data_dir`. `now` is in seconds since 1970. Blocking.
    pub(super) fn new(issuers: &[JwtIssuer], data_dir: Option<&Path>, now: u64) -> Self {
        let mut different: Vec<Arc<KeySet>> = Vec::new();
        let source =
            |it: &JwtIssuer| (it.issuer.clone(), it.jwks.clone(), it.jwks_ca.clone(), it.jwks_token_file.clone());
        let key_set = |issuer: &JwtIssuer| {
            let KeySetSource::Url(url) = &issuer.jwks else { return None };
            if !different.iter().any(|keys| source(&keys.issuer) == source(issuer)) {
                different.push(Arc::new(KeySet::new(issuer, url, data_dir, now)));
            }
            different.iter().find(|keys| source(&keys.issuer) == source(issuer)).cloned()
        };
        let issuers = issuers.iter().map(key_set).collect();
        Self { issuers, different, changed: Notify::default() }
    }

    /// Returns the key set of an issuer, if one was fetched.
    pub(super) fn text(&self, issuer: usize) -> Option<Arc<str>> {
        self.issuers.get(issuer)?.as_ref()?.state.lock().text.clone()
    }

    /// Returns the number of issuers whose keys could not be fetched at the last attempt.
    pub(super) fn failing(&self) -> usize {
        self.different.iter().filter(|keys| keys.state.lock().failure.is_some()).count()
    }

    /// Checks that a restart with these issuers would find every key set that is in use now. Blocking.
    ///
    /// # Errors
    /// The keys of an issuer exist only in memory.
    pub(super) fn check_restart(&self, issuers: &[JwtIssuer], now: u64) -> anyhow::Result<()> {
        for keys in &self.different {
            let stays = issuers.iter().any(|it| it.issuer == keys.issuer.issuer && it.jwks == keys.issuer.jwks);
            let Some(file) = keys.file.as_ref().filter(|_| stays && keys.state.lock().text.is_some()) else { continue };
            file.load(&keys.issuer, now + RESTART_TIME).with_context(|| {
                format!(
                    "the keys of issuer {} would be lost until it responds, because their copy {} is unusable",
                    keys.issuer.issuer,
                    file.path().display()
                )
            })?;
        }
        Ok(())
    }

    /// Fetches the keys, and keeps them current. It ends only if there is nothing to fetch.
    pub(super) async fn follow(&self, network: &Network) {
        join_all(self.different.iter().map(|keys| self.follow_issuer(keys, network))).await;
    }

    async fn follow_issuer(&self, keys: &KeySet, network: &Network) {
        loop {
            // This attempt answers all tokens so far. One that comes while it is under way may have a newer key.
            let _ = keys.wanted.notified().now_or_never();
            keys.state.lock().begun += 1;
            let fetched = timeout(FETCH_TIMEOUT, keys.fetch(network)).await;
            let fetched =
                fetched.unwrap_or_else(|_| Err(anyhow::anyhow!("no complete response within {FETCH_TIMEOUT:?}")));
            let text = fetched.as_ref().ok().cloned();
            if keys.take(fetched) {
                self.changed.notify_one();
            }
            let has_failed = text.is_none();
            if let Some(text) = text {
                keys.store(text, network).await;
            }
            tokio::time::sleep(MIN_INTERVAL).await;
            keys.state.lock().fresh = None;
            if !has_failed {
                let _ = timeout(REFRESH_INTERVAL - MIN_INTERVAL, keys.wanted.notified()).await;
            }
        }
    }

    /// Returns the refusal of a token whose key is not among those of its issuer, given the key sets that were searched.
    /// If the issuer has a URL, its keys are fetched again.
    pub(super) fn refuse_unknown_key(&self, key: &UnknownKey, searched: &[Option<Arc<str>>]) -> Status {
        let ask = |place: &usize| self.issuers.get(*place)?.as_ref()?.ask_for(key, searched.get(*place)?.as_ref());
        let invalid = match key.has_known_id {
            true => "the token is not accepted: its signature is invalid",
            false => "the token is signed with a key that its issuer does not have",
        };
        // Each of them is asked, although one reason is enough.
        key.issuers.iter().map(ask).fold(None, Option::or).map_or_else(
            || reasons::CREDENTIALS_INVALID.status(invalid),
            |why| reasons::ISSUER_KEYS_MISSING.status(why),
        )
    }
}

impl KeySet {
    fn new(issuer: &JwtIssuer, url: &KeySetUrl, data_dir: Option<&Path>, now: u64) -> Self {
        let file = data_dir.map(|dir| KeyFile::new(dir, issuer));
        let stored = file.as_ref().filter(|file| file.path().exists()).and_then(|file| {
            let warn = |error: &anyhow::Error| {
                let file = file.path().display();
                tracing::warn!(issuer = issuer.issuer, %file, %error, "ignoring the stored keys of an issuer");
            };
            file.load(issuer, now).inspect_err(warn).ok()
        });
        let state = Mutex::new(State { text: stored.map(Arc::from), ..State::default() });
        Self { issuer: issuer.clone(), url: url.clone(), file, state, wanted: Notify::new() }
    }

    /// Stores keys after every fetch, because their age counts from the last one.
    async fn store(&self, text: String, network: &Network) {
        let Some(file) = self.file.clone() else { return };
        let now = network.clock.wall_unix_ms() / 1_000;
        if let Ok(Err(error)) = run_blocking(&*network.disk, move || file.store(text, now)).await {
            tracing::warn!(issuer = self.issuer.issuer, %error, "cannot store the keys of an issuer in the data directory");
        }
    }

    /// Asks for another attempt, because of an unknown key. Returns why the key may exist all the same. `None`: it was
    /// missing a moment ago, in an attempt that began after a token had named it.
    fn ask_for(&self, key: &UnknownKey, searched: Option<&Arc<str>>) -> Option<String> {
        self.wanted.notify_one();
        let (state, name) = (&mut *self.state.lock(), &self.issuer.issuer);
        if state.unknown.len() >= MAX_UNKNOWN {
            state.unknown.clear();
        }
        let first_seen = *state.unknown.entry(key.digest).or_insert(state.begun);
        let is_answered = state.fresh.is_some_and(|attempt| attempt > first_seen);
        match &state.text {
            None => {
                Some(format!("this replica has not been able to fetch the keys of issuer {name} yet, and is retrying"))
            }
            // New keys are in force a moment after they were fetched.
            Some(text) if is_answered && searched.is_some_and(|searched| Arc::ptr_eq(searched, text)) => None,
            // A wrong signature is likelier than a new key, so its sender does not wait for an issuer that is down.
            Some(_) if key.has_known_id && state.failure.is_some() => None,
            Some(_) if key.has_known_id => Some(format!(
                "the token's signature is invalid, or its key was replaced: this replica is fetching the keys of \
                 issuer {name}"
            )),
            Some(_) => Some(format!(
                "the token names a key that this replica does not know yet: it is fetching the keys of issuer {name}"
            )),
        }
    }

    /// Takes the result of an attempt. Returns whether there are new keys.
    fn take(&self, fetched: anyhow::Result<String>) -> bool {
        let (mut state, issuer) = (self.state.lock(), &self.issuer.issuer);
        match fetched {
            Ok(text) => {
                if state.failure.take().is_some() || state.text.is_none() {
                    tracing::info!(issuer, "fetched the keys of an issuer");
                }
                state.fresh = Some(state.begun);
                // The streams that began with a token end when keys change, but not when they only change places.
                let is_new = state.text.as_ref().is_none_or(|before| !has_same_keys(before, &text));
                if is_new {
                    state.text = Some(text.into());
                }
                is_new
            }
            Err(error) => {
                let error = format!("{error:#}");
                if state.failure.as_ref() != Some(&error) {
                    let has_keys = state.text.is_some();
                    tracing::warn!(issuer, error, has_keys, "cannot fetch the keys of an issuer: retrying");
                }
                state.failure = Some(error);
                false
            }
        }
    }

    async fn fetch(&self, network: &Network) -> anyhow::Result<String> {
        let (issuer, url) = (self.issuer.clone(), &self.url);
        let reading = run_blocking(&*network.disk, move || read_files(&issuer)).await;
        let (authorities, token) = reading??;
        let address = url.address();
        let connecting = network.connector.connect(address.clone()).await;
        let mut conn = connecting.with_context(|| format!("cannot connect to {address}"))?;
        if url.is_https() {
            let connecting = connect_by_host_name(conn, url.host(), authorities, Arc::clone(&network.clock)).await;
            conn = connecting.with_context(|| format!("cannot establish a TLS connection to {address}"))?;
        }
        let answer = get(conn, url, token).await.with_context(|| self.issuer.jwks.to_string())?;
        let text = tenure_text::file::decode(&answer).with_context(|| self.issuer.jwks.to_string())?.into_owned();
        read_keys(&text, &self.issuer.jwks)?;
        Ok(text)
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    tenure_text::file::bytes(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads the authorities that may sign for the server, and the token for it.
fn read_files(issuer: &JwtIssuer) -> anyhow::Result<(Vec<CertificateDer<'static>>, Option<HeaderValue>)> {
    let authorities = match &issuer.jwks_ca {
        Some(path) => pem::certificates(&read(path)?, path)?,
        None if matches!(&issuer.jwks, KeySetSource::Url(url) if url.is_https()) => {
            rustls_native_certs::load_native_certs().certs
        }
        None => Vec::new(),
    };
    let token = issuer.jwks_token_file.as_ref().map(|path| {
        let token = tenure_text::file::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let header = HeaderValue::try_from(format!("Bearer {}", token.trim()));
        let mut header = header.with_context(|| format!("{} has no token", path.display()))?;
        header.set_sensitive(true);
        anyhow::Ok(header)
    });
    Ok((authorities, token.transpose()?))
}

/// Sends a request, and returns the body of the answer.
async fn get(conn: Conn, url: &KeySetUrl, token: Option<HeaderValue>) -> anyhow::Result<Bytes> {
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = builder.max_buf_size(MAX_HEAD_BYTES).handshake(TokioIo::new(conn)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut request = Request::get(url.path())
        .header(header::HOST, url.authority())
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .header(header::USER_AGENT, concat!("tenured/", env!("CARGO_PKG_VERSION")));
    let has_token = token.is_some();
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, token);
    }
    let answer = sender.send_request(request.body(Empty::<Bytes>::new())?).await?;
    match answer.status() {
        StatusCode::OK => {}
        moved if moved.is_redirection() => {
            // Another address may be anybody's. What follows the path is often random, and would make each error a new one.
            let to = answer.headers().get(header::LOCATION).and_then(|to| to.to_str().ok()?.split('?').next());
            let to = to.unwrap_or_default();
            bail!("the server responded with {moved} to {to:?}, which is not followed: set jwks to the correct address")
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if !has_token => {
            bail!("the server responded with {}: it may require a token (jwks_token_file)", answer.status())
        }
        other => bail!("the server responded with {other}"),
    }
    let body = Limited::new(answer.into_body(), MAX_BYTES).collect().await;
    let body = body.map_err(|error| anyhow::anyhow!("cannot read the whole response: {error}"))?;
    Ok(body.to_bytes())
}

/// Tells whether two key sets have the same keys, in any order.
fn has_same_keys(before: &str, now: &str) -> bool {
    let keys = |text: &str| match serde_json::from_str::<Value>(text) {
        Ok(Value::Object(mut set)) => match set.remove("keys") {
            Some(Value::Array(keys)) => keys,
            _ => Vec::new(),
        },
        _ => Vec::new(),
    };
    let (before, now) = (keys(before), keys(now));
    before.len() == now.len() && before.iter().all(|key| now.contains(key))
}

#[cfg(test)]
mod tests;
