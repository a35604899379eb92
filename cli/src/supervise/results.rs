//! The results that `exec`, `shards` and `cron` report, and whether a cluster takes them.
//!
//! **Invariant**: a result has neither the output nor the arguments of a command, which may hold secrets.

use std::{fmt::Display, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use nix::sys::signal::Signal;
use tenure_client::{Code, Error, HoldResult};

use crate::{output::results::NOT_STARTED, process::child::exit_code};

/// The time after which a cluster before version 8 is asked whether its upgrade is finished.
pub(crate) const UPGRADE_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) fn of_status(status: ExitStatus) -> HoldResult {
    let signal = status.signal().and_then(|number| Signal::try_from(number).ok());
    match exit_code(status) {
        0 => HoldResult::success(),
        code => HoldResult::failure(code.into(), signal.map(|signal| format!("ended by {signal}")).unwrap_or_default()),
    }
}

pub(crate) fn not_started(code: u8, why: impl Display) -> HoldResult {
    HoldResult::failure(code.into(), format!("{NOT_STARTED}: {why}"))
}

/// Tells whether a call of `UpdateJob` has failed because the cluster knows neither results nor jobs yet.
pub(crate) fn is_too_old(error: &Error) -> bool {
    error.reason() == Some("CLUSTER_VERSION_TOO_OLD") || error.failure().code == Code::Unimplemented
}
