//! Bearer tokens, which tell a server who calls: where they come from, and for how long one is used.

use std::{
    error::Error,
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::Mutex;
use tonic::{Status, codegen::http::HeaderValue};

use crate::base::{
    cause::NO_TOKEN,
    clock::{Clock, Readings},
    secrets::shown,
};

/// The time for which a token is used before its source is asked again.
const REREAD_INTERVAL: Duration = Duration::from_secs(5);

type Source = dyn Fn() -> Result<String, Box<dyn Error + Send + Sync>> + Send + Sync;

/// The function that returns the present token.
#[derive(Clone)]
pub(crate) struct TokenSource(pub(crate) Arc<Source>);

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSource")
    }
}

impl TokenSource {
    pub(crate) fn file(file: PathBuf) -> Self {
        Self(Arc::new(move || read(&file)))
    }

    /// Asks for the token, and makes a header of it that no log shows. Blocks the thread.
    fn read(&self) -> Result<HeaderValue, String> {
        let token = (self.0)().map_err(|error| error.to_string())?;
        let token = token.trim_start_matches('\u{feff}').trim();
        if let Some((at, wrong)) = token.chars().enumerate().find(|(_, c)| !matches!(c, ' '..='~')) {
            let what = if wrong == '\n' { "a line break".to_owned() } else { format!("U+{:04X}", u32::from(wrong)) };
            return Err(format!("a token must be one line of ASCII, but character {} is {what}", at + 1));
        }
        let mut header = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|error| error.to_string())?;
        header.set_sensitive(true);
        Ok(header)
    }
}

fn read(file: &Path) -> Result<String, Box<dyn Error + Send + Sync>> {
    match tenure_text::file::read(file) {
        Ok(token) if token.trim().is_empty() => Err(format!("{} is empty", file.display()).into()),
        Ok(token) => Ok(token),
        Err(error) => Err(format!("cannot read {}: {error}", shown(file)).into()),
    }
}

/// The token of a client.
#[derive(Debug)]
pub(crate) struct Token {
    source: TokenSource,
    clock: Arc<dyn Clock>,
    /// The newest token, with the time at which the source was asked last.
    newest: Mutex<Option<(HeaderValue, Readings)>>,
    /// Set when a server did not accept the newest token.
    is_refused: AtomicBool,
}

impl Token {
    pub(crate) fn new(source: TokenSource, clock: Arc<dyn Clock>) -> Self {
        Self { source, clock, newest: Mutex::default(), is_refused: AtomicBool::new(false) }
    }

    /// Makes the next call ask the source, because a server did not accept the token.
    pub(crate) fn refused(&self) {
        self.is_refused.store(true, Ordering::Relaxed);
    }

    /// Returns the header `authorization` for a call. While the source fails, this is the last token that it returned.
    ///
    /// # Errors
    /// The source fails, and has never returned a token.
    pub(crate) async fn header(&self) -> Result<HeaderValue, Status> {
        let mut newest = self.newest.lock().await;
        let now = self.clock.readings();
        if let Some((header, read)) = &*newest
            && now.elapsed_max(*read) < REREAD_INTERVAL
            && !self.is_refused.load(Ordering::Relaxed)
        {
            return Ok(header.clone());
        }
        let source = self.source.clone();
        let read = tokio::task::spawn_blocking(move || source.read()).await;
        let header = match (read.unwrap_or_else(|error| Err(error.to_string())), &*newest) {
            (Ok(header), _) => header,
            (Err(error), Some((last, _))) => {
                tracing::warn!(
                    target: "tenure_client::token",
                    error,
                    "cannot reload the token; using the previous one"
                );
                last.clone()
            }
            (Err(error), None) => {
                let mut status = Status::invalid_argument(format!("there is no token: {error}"));
                status.metadata_mut().insert(NO_TOKEN, 1_u32.into());
                return Err(status);
            }
        };
        self.is_refused.store(false, Ordering::Relaxed);
        *newest = Some((header.clone(), now));
        Ok(header)
    }
}
