//! Words, cells and documents for the results of holds.

use serde::Serialize;
use tenure_client::v1;

use crate::{
    base::text::counted,
    output::{
        rows::time_or_dash,
        table::{Cell, Paint},
        view::time,
    },
};

/// The beginning of the message about a command that did not start.
pub(crate) const NOT_STARTED: &str = "could not start";

/// Tells whether a stored result is that of a command that did not start. Runners of all releases read it so.
pub(crate) fn has_not_started(result: &v1::HoldResult) -> bool {
    result.message.starts_with(NOT_STARTED)
}

/// Formats a result, such as `exit 42: disk full`.
pub(crate) fn words(result: &v1::HoldResult) -> String {
    let word = match (result.failed, result.code) {
        (false, _) => "ok".to_owned(),
        (true, 0) => "failed".to_owned(),
        (true, code) => format!("exit {code}"),
    };
    if result.message.is_empty() { word } else { format!("{word}: {}", result.message) }
}

pub(crate) fn cell(result: Option<&v1::HoldResult>) -> Cell {
    result
        .map_or_else(|| "-".into(), |result| Cell(words(result), if result.failed { Paint::Red } else { Paint::Green }))
}

/// Returns the sentences about a lease whose last result is a failure, or about the last run of a job.
pub(crate) fn remark(lease: &v1::Lease) -> Option<String> {
    let results = lease.results.as_ref()?;
    let (last, when) = (results.last.as_ref()?, time_or_dash(results.last_time));
    if !last.failed {
        return lease.job.as_ref().map(|_| format!("The last run succeeded at {when}."));
    }
    let success = results.last_success_time.map_or_else(
        || "No success is known".to_owned(),
        |time| format!("The last success was at {}", time_or_dash(Some(time))),
    );
    let failures = counted(results.failures, "failure");
    let is_acknowledged = lease.job.iter().flat_map(|job| &job.account).any(|account| account.acknowledged);
    let acknowledged = if is_acknowledged { " That is acknowledged." } else { "" };
    (results.failures > 0).then(|| {
        format!("It has had {failures} in a row, the last at {when} ({}).{acknowledged} {success}.", words(last))
    })
}

#[derive(Debug, Serialize)]
pub(crate) struct HoldResult {
    failed: bool,
    code: i32,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
}

impl From<&v1::HoldResult> for HoldResult {
    fn from(result: &v1::HoldResult) -> Self {
        Self { failed: result.failed, code: result.code, message: result.message.clone() }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    failures: u32,
    last: Option<HoldResult>,
    last_time: Option<String>,
    last_success_time: Option<String>,
}

impl From<&v1::Results> for Results {
    fn from(results: &v1::Results) -> Self {
        Self {
            failures: results.failures,
            last: results.last.as_ref().map(HoldResult::from),
            last_time: time(results.last_time.as_ref()),
            last_success_time: time(results.last_success_time.as_ref()),
        }
    }
}
