//! The results that `exec`, `shards` and `cron` report.
//!
//! **Invariant**: a result has neither the output nor the arguments of a command, which may hold secrets.

use std::{fmt::Display, os::unix::process::ExitStatusExt as _, process::ExitStatus};

use nix::sys::signal::Signal;
use tenure_client::{HoldResult, StopCause};

use crate::{output::results::NOT_STARTED, process::child::exit_code};

pub(crate) fn of_status(status: ExitStatus) -> HoldResult {
    let signal = status.signal().and_then(|number| Signal::try_from(number).ok());
    match exit_code(status) {
        0 => HoldResult::success(),
        code => HoldResult::failure(code.into(), signal.map(|signal| format!("ended by {signal}")).unwrap_or_default()),
    }
}

/// Returns the cause to report for a command that has ended by itself.
pub(crate) fn stop_cause(status: ExitStatus) -> StopCause {
    match status.signal() {
        Some(signal) => StopCause::Failed(format!("signal {signal}")),
        None if status.success() => StopCause::Finished,
        None => failed_with(exit_code(status)),
    }
}

pub(crate) fn failed_with(code: impl Display) -> StopCause {
    StopCause::Failed(format!("exit code {code}"))
}

pub(crate) fn not_started(code: u8, why: impl Display) -> HoldResult {
    HoldResult::failure(code.into(), format!("{NOT_STARTED}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_names_the_exit_code_or_the_signal() {
        assert_eq!(stop_cause(ExitStatus::from_raw(0)), StopCause::Finished);
        assert_eq!(stop_cause(ExitStatus::from_raw(3 << 8)), StopCause::Failed("exit code 3".into()));
        assert_eq!(stop_cause(ExitStatus::from_raw(9)), StopCause::Failed("signal 9".into()));
    }
}
