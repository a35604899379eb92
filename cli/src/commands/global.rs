//! The options that every command has.

use std::{path::PathBuf, time::Duration};

use clap::{
    ArgMatches, Args,
    builder::{OsStringValueParser, TypedValueParser},
    parser::ValueSource,
};
use tenure_client::Tls;

use crate::{base::text::parse_duration, output::print::Output};

/// The client addresses of `tenured dev`.
const DEFAULT_ENDPOINTS: &str = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420";

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Comma-separated replica addresses; one reachable replica is enough
    /// [default: 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420]
    #[arg(
        long,
        global = true,
        env = "TENURE_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "HOST:PORT,..."
    )]
    pub(crate) endpoints: Vec<String>,
    /// Enable TLS, and verify servers with the CA certificates in this file
    #[arg(long, global = true, env = "TENURE_CA", hide_env_values = true, value_parser = file(), value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Verify servers by this SPIFFE ID instead of by host name; it may end in *
    #[arg(long, global = true, env = "TENURE_SERVER_ID", hide_env_values = true, value_name = "ID")]
    pub(crate) server_id: Option<String>,
    /// Client certificate for mTLS authentication
    #[arg(long, global = true, env = "TENURE_CERT", hide_env_values = true, value_parser = file(), value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key for the client certificate
    #[arg(long, global = true, env = "TENURE_KEY", hide_env_values = true, value_parser = file(), value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// File containing a bearer token for authentication
    #[arg(
        long,
        global = true,
        env = "TENURE_TOKEN_FILE",
        hide_env_values = true,
        value_parser = file(),
        value_name = "FILE"
    )]
    pub(crate) token_file: Option<PathBuf>,
    /// Context that provides defaults for these options (see `tenure context`)
    #[arg(long, global = true, env = "TENURE_CONTEXT", hide_env_values = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Discover the other replicas from the endpoints, and keep the list up to date
    #[arg(long, global = true)]
    pub(crate) discover: bool,
    /// Maximum time to wait for a replica to respond [default: 10s; for add-member: 10m]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) timeout: Option<Duration>,
    /// Namespace to use; you can also specify a lease as NAMESPACE/NAME
    /// [default: default; for heartbeat and nodes: nodes]
    #[arg(short, long, global = true)]
    pub(crate) namespace: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) output: Option<Output>,
}

/// Accepts an empty name, which is how scripts and unit files unset a variable.
fn file() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

impl Global {
    /// Removes the empty values, and the spaces and empty items that lists in unit files have.
    pub(crate) fn clean(&mut self) {
        let endpoints = self.endpoints.iter().map(|endpoint| endpoint.trim().to_owned());
        self.endpoints = endpoints.filter(|endpoint| !endpoint.is_empty()).collect();
        for file in [&mut self.ca, &mut self.cert, &mut self.key, &mut self.token_file] {
            *file = file.take().filter(|file| !file.as_os_str().is_empty());
        }
        self.server_id = self.server_id.take().filter(|id| !id.is_empty());
        self.context = self.context.take().filter(|context| !context.is_empty());
    }

    /// Forgets what the environment has set, and keeps what the command line has set.
    pub(crate) fn forget_environment(&mut self, matches: &ArgMatches) {
        let is_from_there = |option: &str| matches.value_source(option) == Some(ValueSource::EnvVariable);
        if is_from_there("endpoints") {
            self.endpoints.clear();
        }
        if is_from_there("server_id") {
            self.server_id = None;
        }
        let files = [
            ("ca", &mut self.ca),
            ("cert", &mut self.cert),
            ("key", &mut self.key),
            ("token_file", &mut self.token_file),
        ];
        for (option, file) in files {
            if is_from_there(option) {
                *file = None;
            }
        }
    }

    /// Returns the flags that say which cluster is meant and who calls, as far as they are set.
    pub(crate) fn cluster_flags(&self) -> Vec<(&'static str, String)> {
        let path = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
        let all = [
            ("--context", self.context.clone()),
            ("--endpoints", (!self.endpoints.is_empty()).then(|| self.endpoints.join(","))),
            ("--ca", path(&self.ca)),
            ("--server-id", self.server_id.clone()),
            ("--cert", path(&self.cert)),
            ("--key", path(&self.key)),
            ("--token-file", path(&self.token_file)),
        ];
        all.into_iter().filter_map(|(flag, value)| Some((flag, value?))).collect()
    }

    /// Returns the endpoints, or the default ones if there are none.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        if self.endpoints.is_empty() {
            DEFAULT_ENDPOINTS.split(',').map(str::to_owned).collect()
        } else {
            self.endpoints.clone()
        }
    }

    /// Returns the files for encrypted connections; `None` if connections are not to be encrypted.
    ///
    /// # Errors
    /// The option that is missing.
    pub(crate) fn tls(&self) -> Result<Option<Tls>, String> {
        let tls = |ca: &PathBuf| self.server_id.iter().fold(Tls::new(ca), Tls::server_id);
        match (&self.ca, &self.cert, &self.key) {
            (_, Some(_), None) => Err("--cert needs --key, the file with the certificate's private key".into()),
            (_, None, Some(_)) => Err("--key needs --cert, the file with the matching certificate".into()),
            (None, Some(_), _) => Err("--cert needs --ca, the file with the cluster's CA certificates".into()),
            (None, ..) if self.token_file.is_some() => {
                Err("--token-file needs --ca, the file with the cluster's CA certificates".into())
            }
            (None, ..) if self.server_id.is_some() => {
                Err("--server-id needs --ca, the file with the cluster's CA certificates".into())
            }
            (None, ..) => Ok(None),
            (Some(ca), Some(cert), Some(key)) => Ok(Some(tls(ca).certificate(cert, key))),
            (Some(ca), ..) => Ok(Some(tls(ca))),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::args::Cli;

    fn global(words: &[&str]) -> Global {
        let mut global = Cli::try_parse_from(["tenure", "list"].iter().chain(words)).unwrap().global;
        global.clean();
        global
    }

    #[test]
    fn empty_values_count_as_unset() {
        let empty = global(&["--endpoints", " , ", "--ca", "", "--token-file", "", "--context", ""]);
        assert_eq!((empty.endpoints().len(), empty.ca, empty.token_file, empty.context), (3, None, None, None));
        assert_eq!(global(&["--endpoints", " a:1, b:2,"]).endpoints(), ["a:1", "b:2"]);
    }

    #[test]
    fn help_names_the_default_endpoints() {
        let command = Cli::command();
        let endpoints = command.get_arguments().find(|arg| arg.get_id() == "endpoints").unwrap();
        let help = endpoints.get_help().unwrap().to_string();
        assert!(help.contains(&format!("[default: {DEFAULT_ENDPOINTS}]")), "{help}");
    }

    #[test]
    fn missing_file_of_a_pair_is_named() {
        for (words, missing) in [
            (&["--ca", "a", "--cert", "b"][..], "--cert needs --key"),
            (&["--ca", "a", "--key", "b"], "--key needs --cert"),
            (&["--cert", "a", "--key", "b"], "--cert needs --ca"),
            (&["--token-file", "a"], "--token-file needs --ca"),
        ] {
            let error = global(words).tls().unwrap_err();
            assert!(error.starts_with(missing), "{words:?}: {error}");
        }
        assert!(global(&[]).tls().unwrap().is_none());
        assert!(global(&["--ca", "a", "--cert", "b", "--key", "c", "--token-file", "d"]).tls().unwrap().is_some());
    }
}
