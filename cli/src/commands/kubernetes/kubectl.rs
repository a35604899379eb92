//! Sends requests to a kube-apiserver by running `kubectl`, which knows every way in which clusters authenticate.
//!
//! All requests are raw. Others would first ask for the list of APIs, which is incomplete while Tenure is not reached.

use std::{
    ffi::OsString,
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
};

use super::args::ClusterArgs;
use crate::{
    base::{fail::Failed, text::short},
    commands::global::Global,
};

/// The time for one run of kubectl, unless `--timeout` says otherwise.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most output that is read. The metrics of a large kube-apiserver have tens of megabytes.
const MAX_OUTPUT: u64 = 256 << 20;
const MAX_MESSAGE_CHARS: usize = 1_000;

/// The reason why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("kubectl cannot be run ({0}): install it, and put it on the PATH")]
    NotRun(io::Error),
    #[error("kubectl did not finish within {}; --timeout gives it more time", short(*.0))]
    Silent(Duration),
    /// The last words of kubectl.
    #[error("{0}")]
    Said(String),
}

impl Error {
    /// Tells whether the server has answered with this reason, such as `NotFound`.
    pub(super) fn is(&self, reason: &str) -> bool {
        matches!(self, Self::Said(text) if text.starts_with(&format!("Error from server ({reason})")))
    }

    /// Returns the failure of a command that changes objects.
    pub(super) fn about(self, what: &str) -> Failed {
        match self {
            Self::NotRun(_) => Failed::Usage(self.to_string()),
            Self::Silent(_) => Failed::Unknown(format!("{what}: {self}")),
            Self::Said(_) => Failed::Refused(format!("{what}: {self}")),
        }
    }
}

/// The program with the options that choose a cluster and a user.
#[derive(Clone, Debug)]
pub(super) struct Kubectl {
    program: OsString,
    options: Vec<OsString>,
    timeout: Duration,
}

impl Kubectl {
    pub(super) fn new(cluster: &ClusterArgs, global: &Global) -> Self {
        let kubeconfig = cluster.kubeconfig.iter().flat_map(|file| ["--kubeconfig".into(), file.into()]);
        let context = cluster.kube_context.iter().flat_map(|name| ["--context".into(), name.into()]);
        let (options, timeout) = (kubeconfig.chain(context).collect(), global.timeout.unwrap_or(TIMEOUT));
        Self { program: "kubectl".into(), options, timeout }
    }

    /// Returns a kubectl that impersonates a user.
    pub(super) fn acting_as(&self, user: &str, group: &str) -> Self {
        let mut other = self.clone();
        other.options.extend(["--as", user, "--as-group", group].map(OsString::from));
        other
    }

    pub(super) async fn text(&self, path: &str) -> Result<String, Error> {
        self.run(&["get", "--raw", path], "").await
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, Error> {
        let text = self.text(path).await?;
        serde_json::from_str(&text)
            .map_err(|error| Error::Said(format!("the response for {path} is not JSON: {error}")))
    }

    /// Returns an object, or `None` if it does not exist.
    pub(super) async fn find(&self, path: &str) -> Result<Option<Value>, Error> {
        match self.get(path).await {
            Err(error) if error.is("NotFound") => Ok(None),
            found => found.map(Some),
        }
    }

    /// Repeats a read that has got 503, and returns the reason why the kube-apiserver has not reached Tenure.
    /// kubectl shows that only in its log.
    pub(super) async fn why_unavailable(&self, path: &str) -> Option<String> {
        let (_, _, log) = self.output(&["get", "--raw", path, "-v=4"], "").await.ok()?;
        let reason = log[log.find("error trying to reach service")?..].lines().next()?;
        Some(reason.trim_end_matches('"').replace("\\\"", "\"").chars().take(MAX_MESSAGE_CHARS).collect())
    }

    pub(super) async fn create(&self, collection: &str, object: &Value) -> Result<(), Error> {
        self.run(&["create", "--raw", collection, "-f", "-"], &object.to_string()).await.map(drop)
    }

    pub(super) async fn replace(&self, path: &str, object: &Value) -> Result<(), Error> {
        self.run(&["replace", "--validate=false", "--raw", path, "-f", "-"], &object.to_string()).await.map(drop)
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Error> {
        self.run(&["delete", "--raw", path], "").await.map(drop)
    }

    async fn run(&self, words: &[&str], input: &str) -> Result<String, Error> {
        match self.output(words, input).await? {
            (status, output, _) if status.success() => Ok(output),
            (status, _, errors) if errors.trim().is_empty() => {
                Err(Error::Said(format!("kubectl failed with {status}")))
            }
            (_, _, errors) => Err(Error::Said(message(&errors))),
        }
    }

    /// Returns the exit status, stdout and stderr of one run.
    async fn output(&self, words: &[&str], input: &str) -> Result<(ExitStatus, String, String), Error> {
        let mut command = Command::new(&self.program);
        command.args(&self.options).args(words).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(Error::NotRun)?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let write = async {
            if let Some(mut stdin) = stdin {
                // A kubectl that ends without reading says why.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        let ended = async { tokio::join!(write, read(stdout), read(stderr), child.wait()) };
        let ((), output, errors, status) =
            tokio::time::timeout(self.timeout, ended).await.map_err(|_| Error::Silent(self.timeout))?;
        Ok((status.map_err(Error::NotRun)?, output, errors))
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // The exit code tells whether the output is whole.
        let _ = pipe.take(MAX_OUTPUT).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the error of kubectl as one line, without the warnings before it.
fn message(errors: &str) -> String {
    let lines: Vec<&str> = errors.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let begin = lines.iter().position(|line| line.starts_with("Error from server") || line.starts_with("error:"));
    lines[begin.unwrap_or(0)..].join(" ").chars().take(MAX_MESSAGE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Kubectl {
        Kubectl { program: "sh".into(), options: ["-c", script, "sh"].map(OsString::from).into(), timeout: TIMEOUT }
    }

    #[tokio::test]
    async fn words_and_input_reach_kubectl_unchanged() {
        let kubectl = shell(r#"printf '%s|' "$@"; cat"#).acting_as("a b", "$(c)");
        assert_eq!(kubectl.run(&["get"], "{}").await.unwrap(), "--as|a b|--as-group|$(c)|get|{}");
    }

    #[tokio::test]
    async fn reason_of_the_server_is_found_behind_warnings() {
        let kubectl = shell("printf 'Warning: old\nError from server (NotFound): no\nsuch\n' >&2; exit 1");
        assert_eq!(kubectl.get("/a").await.unwrap_err().to_string(), "Error from server (NotFound): no such");
        assert!(kubectl.find("/a").await.unwrap().is_none());
        assert!(shell("exit 3").find("/a").await.unwrap_err().to_string().contains("exit status: 3"));
        assert!(shell("echo '<html>'").find("/a").await.unwrap_err().to_string().contains("not JSON"));
    }

    #[tokio::test]
    async fn missing_or_silent_kubectl_is_a_clear_error() {
        let missing = Kubectl { program: "/no/kubectl".into(), ..shell("") };
        let failed = missing.text("/").await.unwrap_err().about("a");
        assert!(failed.code() == 2 && failed.to_string().contains("install it"), "{failed}");
        let silent = Kubectl { timeout: Duration::from_millis(50), ..shell("exec sleep 60") };
        let failed = silent.text("/").await.unwrap_err().about("a");
        assert!(failed.code() == 4 && failed.to_string().contains("within 50ms"), "{failed}");
    }
}
