//! The log level of the process, which can change while it runs.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tracing_subscriber::{EnvFilter, Registry, reload};

/// The log levels of dependencies. Below these levels they repeat what the replica itself logs better, or are noise.
const DEPENDENCY_LEVELS: &str = "openraft=error,raft_log=warn,chunked_wal=warn,sled=warn,h2=warn,hyper=warn,tonic=warn,\
                                 tower=warn,reqwest=warn,object_store=warn";
/// The crates that log, besides those in [`DEPENDENCY_LEVELS`] and those of Tenure.
const OTHER_CRATES: [&str; 7] = ["axum", "hyper_util", "mio", "opentelemetry", "rustls", "tokio", "tokio_util"];
/// The levels that a caller may ask for. It may not name modules, because some dependencies would log credentials.
const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];
/// The longest time for which a caller may change the level.
const MAX_DURATION: Duration = Duration::from_secs(24 * 3_600);

/// The modules that a directive may name without their folder, by folder.
const FOLDERS: [(&str, &str); 8] = [
    ("run", "embedded machine"),
    ("api", "kube peer_port http metrics access"),
    ("recovery", "check backup"),
    ("replica", "server_identity waiting watch history read write applied"),
    ("cluster", "members readiness consensus peer"),
    ("ports", "tls admission net certificate_owner"),
    ("storage", "backup_file wire identity disk log"),
    ("base", "log_level telemetry descriptors clock backoff batcher failpoint remedy"),
];

/// Returns the filter for a level, or for directives such as `info,tenure_server::write=debug`. A module
/// without a level logs everything.
///
/// # Errors
/// A sentence that says what is wrong with them.
pub fn parse(directives: &str) -> Result<EnvFilter, String> {
    // The parser would take a misspelt level for the name of a module, and nothing would be logged.
    let is_level = |word: &str| word.parse::<tracing::level_filters::LevelFilter>().is_ok() && !word.is_empty();
    let mut words = directives.split(',').filter(|word| !word.is_empty()).peekable();
    let is_wrong = |word: &&str| !word.contains('=') && !is_level(word) && !names_a_module(word);
    if let Some(wrong) = if words.peek().is_none() { Some(directives) } else { words.find(is_wrong) } {
        return Err(format!("\"{wrong}\" is not a log level: use one of {}, or MODULE=LEVEL", LEVELS.join(", ")));
    }
    // Of two directives for one module the later wins, and that must be the one with the longer name.
    let mut directives: Vec<&str> = directives.split(',').collect();
    directives.sort_by_key(|directive| name_and_rest(directive).map_or(0, |(name, _)| name.len()));
    let directives: Vec<String> = directives.into_iter().flat_map(with_full_paths).collect();
    let all = format!("{DEPENDENCY_LEVELS},{}", directives.join(","));
    EnvFilter::builder().parse(all).map_err(|error| error.to_string())
}

/// Splits a directive for a module of this crate into the path below the crate, and the span and level behind it.
fn name_and_rest(directive: &str) -> Option<(&str, &str)> {
    let below = directive.strip_prefix("tenure_server::")?;
    Some(below.split_at(below.find(['=', '[']).unwrap_or(below.len())))
}

/// Returns a directive, and the same with the full path of each module that it names in another way. As for all
/// directives, a name stands for every module that begins with it.
fn with_full_paths(directive: &str) -> Vec<String> {
    let mut all = vec![directive.to_owned()];
    let Some((name, rest)) = name_and_rest(directive) else { return all };
    let in_folders = FOLDERS
        .iter()
        .flat_map(|(folder, modules)| modules.split(' ').map(move |module| (module, format!("{folder}::{module}"))));
    for (short, path) in in_folders {
        if short == name || name.strip_prefix(short).is_some_and(|inner| inner.starts_with("::")) {
            all.push(format!("tenure_server::{path}{}{rest}", &name[short.len()..]));
        } else if short.starts_with(name) && !name.is_empty() {
            all.push(format!("tenure_server::{path}{rest}"));
        }
    }
    all
}

/// Tells whether a word is the path of a module, the name of a crate that logs, or a span in brackets.
fn names_a_module(word: &str) -> bool {
    let dependencies = DEPENDENCY_LEVELS.split(',').filter_map(|directive| directive.split('=').next());
    word.contains("::")
        || word.ends_with(']')
        || word.starts_with("tenure")
        || dependencies.chain(OTHER_CRATES).any(|name| name == word)
}

/// Checks a level and a duration that a caller asks for. The error has the name of the field and its rule.
pub(crate) fn check_request(level: &str, duration: Duration) -> Result<(), (&'static str, String)> {
    if !LEVELS.contains(&level) {
        return Err(("level", format!("level must be one of {}", LEVELS.join(", "))));
    }
    if duration > MAX_DURATION {
        return Err(("duration", "duration must be at most 24h".to_owned()));
    }
    Ok(())
}

/// Changes the log level of the process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogLevel(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    handle: reload::Handle<EnvFilter, Registry>,
    configured: EnvFilter,
    /// The task that goes back to the configured level, while another one holds.
    going_back: Option<AbortHandle>,
}

impl State {
    fn put_in_force(&self, filter: EnvFilter) {
        // This fails only if the subscriber is gone, and then nothing is logged at any level.
        let _ = self.handle.reload(filter);
    }
}

impl LogLevel {
    /// Returns the means to change the level, and the layer that filters by it.
    #[must_use]
    pub fn new(configured: EnvFilter) -> (Self, reload::Layer<EnvFilter, Registry>) {
        let (layer, handle) = reload::Layer::new(configured.clone());
        (Self(Arc::new(Mutex::new(State { handle, configured, going_back: None }))), layer)
    }

    /// Replaces the configured level. A level that a caller has asked for holds until its time is over.
    pub fn configure(&self, configured: EnvFilter) {
        let mut state = self.0.lock();
        if state.going_back.is_none() {
            state.put_in_force(configured.clone());
        }
        state.configured = configured;
    }

    /// Logs at `level` for a while, and then at the configured level again.
    pub(crate) fn set_for(&self, level: &str, duration: Duration) -> Result<(), String> {
        check_request(level, duration).map_err(|(_, rule)| rule)?;
        tracing::warn!(new_level = level, ?duration, "a caller has changed the log level");
        let mut state = self.0.lock();
        state.put_in_force(parse(level)?);
        let this = self.clone();
        let going_back = tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            let mut state = this.0.lock();
            if state.going_back.take_if(|newest| newest.id() == tokio::task::id()).is_some() {
                state.put_in_force(state.configured.clone());
                tracing::info!("restored the configured log level");
            }
        });
        if let Some(earlier) = state.going_back.replace(going_back.abort_handle()) {
            earlier.abort();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_without_a_level_logs_everything() {
        for (directives, module) in [
            ("tenure_server::write", "tenure_server::write"),
            ("info,tenure_server", "tenure_server"),
            ("tenured,", "tenured"),
            ("warn,openraft", "openraft"),
            ("rustls", "rustls"),
            ("[call]", "[call]"),
        ] {
            let filter = parse(directives).unwrap().to_string();
            assert!(filter.split(',').any(|directive| directive == format!("{module}=trace")), "{filter}");
        }
    }

    #[test]
    fn module_is_found_with_and_without_its_folder() {
        use tracing::{Level, enabled, subscriber::with_default};
        use tracing_subscriber::layer::SubscriberExt as _;

        let logged = |directives: &str| {
            with_default(Registry::default().with(parse(directives).unwrap()), || {
                [
                    enabled!(target: "tenure_server::replica::write::proposer", Level::DEBUG),
                    enabled!(target: "tenure_server::api::grpc::renew", Level::DEBUG),
                    enabled!(target: "tenure_server::api::console", Level::DEBUG),
                    enabled!(target: "tenure_server::cluster::peer", Level::DEBUG),
                    enabled!(target: "tenure_server::api::peer_port", Level::DEBUG),
                ]
                .map(u8::from)
            })
        };
        for (directives, expected) in [
            ("info,tenure_server::write=debug", [1, 0, 0, 0, 0]),
            ("info,tenure_server::replica::write=debug", [1, 0, 0, 0, 0]),
            ("tenure_server::write::proposer", [1, 0, 0, 0, 0]),
            ("tenure_server::write::forward", [0, 0, 0, 0, 0]),
            ("tenure_server::api=debug", [0, 1, 1, 0, 1]),
            ("tenure_server::api::grpc::renew=debug", [0, 1, 0, 0, 0]),
            ("tenure_server::peer=debug", [0, 0, 0, 1, 1]),
            ("tenure_server::peer=debug,tenure_server::peer_port=info", [0, 0, 0, 1, 0]),
            ("tenure_server::peer_port=info,tenure_server::peer=debug", [0, 0, 0, 1, 0]),
            ("debug,tenure_server::write=info", [0, 1, 1, 1, 1]),
        ] {
            assert_eq!(logged(directives), expected, "{directives}");
        }
    }

    #[test]
    fn every_short_name_leads_to_a_module() {
        let in_folders = FOLDERS
            .iter()
            .flat_map(|(folder, modules)| modules.split(' ').map(move |module| format!("{folder}/{module}")));
        for path in in_folders {
            let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(path);
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{}", path.display());
        }
    }

    #[test]
    fn misspelt_level_is_not_taken_for_a_module() {
        for wrong in ["debgu", "warning", "tenure_server,verbose", "", ","] {
            assert!(parse(wrong).unwrap_err().contains("is not a log level"), "{wrong}");
        }
    }
}
