//! Errors of commands: their messages and exit codes. No other file chooses exit codes.

use std::{io, process::ExitCode, time::Duration};

use rustix::process::Signal;
use tenure_client::{Error, LostReason};

use crate::base::{hint, note::note_with};

/// The exit codes that `exec` has for itself. It returns its command's exit code otherwise, so these are codes that
/// commands seldom use.
pub(crate) mod exec_code {
    /// Somebody else holds the lease, so the command was not run.
    pub(crate) const NOT_ACQUIRED: u8 = 121;
    /// The lease was lost or asked to yield, so the command was stopped.
    pub(crate) const LOST: u8 = 122;
    /// A run has taken too long. `timeout` uses the same code.
    pub(crate) const TIMED_OUT: u8 = 124;
    /// The cluster did not decide about the lease, or the command could not be started.
    pub(crate) const NOT_RUN: u8 = 125;
    /// The command cannot be executed. Shells use the same code.
    pub(crate) const NOT_EXECUTABLE: u8 = 126;
    /// The command was not found. Shells use the same code.
    pub(crate) const NOT_FOUND: u8 = 127;
    /// A signal ended the command. The number of the signal is added, as shells do.
    pub(crate) const SIGNALLED: u8 = 128;
}

/// The exit code of `can`, `cluster health`, `cluster upgrade --check` and `kubernetes check` if the answer is no.
pub(crate) const NO: u8 = 1;

/// Returns the exit code that shells report for a process that a signal ended.
pub(crate) fn signalled(signal: Signal) -> u8 {
    u8::try_from(signal.as_raw()).map_or(u8::MAX, |signal| exec_code::SIGNALLED.saturating_add(signal))
}

/// An error that ends a command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failed {
    #[error("{0}")]
    Client(#[from] Error),
    /// The cluster refused the request.
    #[error("{0}")]
    Refused(String),
    /// Nothing changed, or the change was reverted. It is safe to run the command again.
    #[error("{0}")]
    NotDone(String),
    /// Something may have changed that the caller does not know about.
    #[error("{0}")]
    Unknown(String),
    /// The command line or a manifest is wrong.
    #[error("{0}")]
    Usage(String),
    #[error("input or output: {0}")]
    Output(#[from] io::Error),
    #[error("interrupted")]
    Interrupted,
    /// An error with further lines, which say what to do.
    #[error("{0}")]
    Hinted(Box<Self>, Vec<String>),
    /// The messages are already printed; only the exit code is left.
    #[error("")]
    Reported(u8),
}

impl Failed {
    pub(crate) fn code(&self) -> u8 {
        match self {
            // The reader of the output has closed it, as `head` does in `tenure list | head`.
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => 0,
            Self::Client(Error::Misuse(_)) | Self::Usage(_) | Self::Output(_) => 2,
            Self::Client(Error::NotApplied(_)) | Self::NotDone(_) => 3,
            Self::Client(Error::OutcomeUnknown(_)) | Self::Unknown(_) => 4,
            Self::Client(_) | Self::Refused(_) => 1,
            Self::Interrupted => 130,
            Self::Hinted(failed, _) => failed.code(),
            Self::Reported(code) => *code,
        }
    }

    /// Prints the message, and replaces the exit code.
    pub(crate) fn with_code(self, code: u8) -> Self {
        self.print();
        Self::Reported(code)
    }

    /// Adds a line below the message. A message itself is always one line.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        self.hints([hint.into()])
    }

    /// Adds lines below the message.
    pub(crate) fn hints(self, hints: impl IntoIterator<Item = String>) -> Self {
        Self::Hinted(Box::new(self), hints.into_iter().collect())
    }

    /// Returns the message with the reason of the cluster, and the lines below it.
    pub(crate) fn lines(&self) -> (String, Vec<String>) {
        match self {
            Self::Hinted(failed, more) => {
                let (text, hints) = failed.lines();
                (text, [hints.as_slice(), more].concat())
            }
            Self::Client(error) => {
                let reason = error.reason().map(|reason| format!(" [{reason}]")).unwrap_or_default();
                let (text, mut lines) = match (error, outage(error)) {
                    (Error::NotApplied(_), Some((summary, lines))) => {
                        (format!("{summary}; nothing was changed"), lines)
                    }
                    (_, Some((summary, mut lines))) => {
                        lines.push("the change may or may not have happened: check before you try again".into());
                        (format!("{summary}; the outcome is unknown"), lines)
                    }
                    (_, None) => (error.to_string(), Vec::new()),
                };
                lines.extend(hint::running(error));
                (text + &reason, lines)
            }
            _ => (self.to_string(), Vec::new()),
        }
    }

    /// Prints the message to stderr and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        self.print();
        ExitCode::from(self.code())
    }

    /// Prints the message to stderr.
    pub(crate) fn print(&self) {
        let (text, hints) = self.lines();
        if self.code() != 0 && !text.is_empty() {
            // `eprintln!` would panic if stderr is closed or full, and scripts need the exit code.
            note_with(&format!("error: {text}"), &hints);
        }
    }
}

/// Splits the error of an outage into a short summary and a line for each distinct failure.
fn outage(error: &Error) -> Option<(&'static str, Vec<String>)> {
    let summary = error.failure().summary().filter(|_| may_pass(error))?;
    let mut last = error.failure().clone();
    let earlier = std::mem::take(&mut last.earlier);
    let (same, others): (Vec<_>, Vec<_>) = earlier.into_iter().partition(|(_, message)| *message == last.message);
    let mut lines = vec![last.to_string()];
    if !same.is_empty() {
        let endpoints: Vec<_> = same.into_iter().map(|(endpoint, _)| endpoint).collect();
        lines.push(format!("same error at {}", endpoints.join(", ")));
    }
    lines.extend(by_message(&others));
    Some((summary, lines))
}

/// Returns a line for each distinct message, with the endpoints that failed with it.
pub(crate) fn by_message(failures: &[(String, String)]) -> Vec<String> {
    let mut alike: Vec<(&str, Vec<&str>)> = Vec::new();
    for (endpoint, message) in failures {
        match alike.iter_mut().find(|(other, _)| other == message) {
            Some((_, endpoints)) => endpoints.push(endpoint),
            None => alike.push((message, vec![endpoint])),
        }
    }
    alike.iter().map(|(message, endpoints)| format!("{}: {message}", endpoints.join(", "))).collect()
}

/// Prints why a request is retried.
pub(crate) fn note_retry(error: &Error) {
    match outage(error) {
        Some((summary, lines)) => note_with(&format!("still trying: {summary}"), &lines),
        None => note_with(&format!("still trying: {error}"), &[]),
    }
}

/// Splits the reason of a loss into a few words, and a sentence with the last error to put at the end of the message.
pub(crate) fn split_loss(reason: &LostReason) -> (String, String) {
    match reason {
        LostReason::NotRenewed(Some(error)) => {
            (LostReason::NotRenewed(None).to_string(), format!(". Last error: {}", error.failure()))
        }
        _ => (reason.to_string(), String::new()),
    }
}

/// Collects the results of many items. The exit code is that of the first failure.
#[derive(Debug, Default)]
pub(crate) struct Tally(Option<u8>);

impl Tally {
    pub(crate) fn add(&mut self, result: Result<(), Failed>) -> Result<(), Failed> {
        match result {
            Err(output @ Failed::Output(_)) => Err(output),
            Err(failed) => {
                failed.print();
                self.0.get_or_insert(failed.code());
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    pub(crate) fn end(self) -> Result<(), Failed> {
        self.0.map_or(Ok(()), |code| Err(Failed::Reported(code)))
    }
}

/// The time between a failed request and the next attempt.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Tells whether the same request may succeed later.
pub(crate) fn may_pass(error: &Error) -> bool {
    matches!(error, Error::NotApplied(_) | Error::OutcomeUnknown(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_output_is_no_failure() {
        assert_eq!(Failed::Output(io::ErrorKind::BrokenPipe.into()).code(), 0);
        assert_eq!(Failed::Output(io::ErrorKind::StorageFull.into()).code(), 2);
    }

    #[test]
    fn outage_begins_with_one_short_line() {
        let error = tenure_client::Client::builder().endpoints(["no address"]).build().unwrap_err();
        let mut failure = error.failure().clone();
        failure.call = "get default/job".into();
        failure.endpoint = "a:1".into();
        failure.message = "advice ".repeat(40);
        failure.reason = Some("NO_RAFT_LEADER".into());
        failure.earlier = ["b:1", "c:1"].map(|at| (at.into(), "cannot connect".into())).into();
        for kind in [Error::NotApplied, Error::OutcomeUnknown] {
            let (first, lines) = Failed::Client(kind(Box::new(failure.clone()))).lines();
            assert!(first.starts_with("no quorum") && first.ends_with("[NO_RAFT_LEADER]"), "{first}");
            assert!("error: ".len() + first.len() <= 100, "{first}");
            assert!(lines[0].starts_with("get default/job at a:1: advice"), "{lines:?}");
            assert_eq!(lines[1], "b:1, c:1: cannot connect");
        }
    }

    #[test]
    fn the_first_failure_of_many_sets_the_exit_code() {
        let mut tally = Tally::default();
        tally.add(Ok(())).unwrap();
        tally.add(Err(Failed::Refused("held by b".into()))).unwrap();
        tally.add(Err(Failed::Usage("no".into()))).unwrap();
        assert_eq!(tally.end().unwrap_err().code(), 1);
    }
}
