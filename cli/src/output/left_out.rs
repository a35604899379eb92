//! Sentences, cells and documents for the due times of a job that were left out.

use serde::Serialize;
use tenure_client::v1::{
    self,
    left_out::{Outcome, Reason},
};

use crate::output::{
    rows::time_or_dash,
    table::{Cell, Paint},
    view::time,
};

pub(crate) fn account(lease: &v1::Lease) -> Option<&v1::job::Account> {
    lease.job.as_ref()?.account.as_ref()
}

/// Returns the outcome that the cluster gives to runs that have not begun for this reason.
pub(crate) fn outcome_of(reason: Reason) -> Outcome {
    if matches!(reason, Reason::Overlap | Reason::Pause | Reason::Operator) {
        Outcome::Skipped
    } else {
        Outcome::Missed
    }
}

/// Formats a record, such as `the run of 2027-01-01T02:30:00Z was missed, as no runner asked in time`.
pub(crate) fn sentence(record: &v1::LeftOut, outcome: Outcome) -> String {
    let (first, last) = (time_or_dash(record.first), time_or_dash(record.last));
    let runs = match record.count {
        0 => format!("any runs from {first} to {last} were"),
        1 => format!("the run of {first} was"),
        count => format!("the {count} runs from {first} to {last} were"),
    };
    let what = match outcome {
        Outcome::Missed => "missed",
        Outcome::GivenUp => "given up",
        Outcome::Skipped => "skipped",
        Outcome::Unspecified => "missed or skipped",
    };
    let why = match record.reason() {
        Reason::NoRunner => ", as no runner asked in time",
        Reason::TooLate => ", as it was too late for --start-within",
        Reason::Replaced => " in favour of a later run",
        Reason::Unfinished => " unfinished",
        Reason::Overlap => ", as an earlier run was still active",
        Reason::Pause => " during a pause",
        Reason::Operator => " by an operator",
        Reason::Restore => ", unless they ran after the restored backup was taken",
        Reason::Unknown | Reason::Unspecified => " for an unknown reason",
    };
    format!("{runs} {what}{why}")
}

/// Returns a sentence for each record, the newest first.
pub(crate) fn history(records: &[v1::LeftOut]) -> impl Iterator<Item = String> {
    records.iter().map(|record| format!("At {} {}.", time_or_dash(record.time), sentence(record, record.outcome())))
}

/// Sums up all due times that were left out, such as `1 missed, 12 skipped`; `None` if there is none.
fn totals(account: &v1::job::Account) -> Option<String> {
    let all = [(account.missed, "missed"), (account.given_up, "given up"), (account.skipped, "skipped")];
    let parts: Vec<_> =
        all.iter().filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

pub(crate) fn cell(lease: &v1::Lease) -> Option<Cell> {
    let account = account(lease)?;
    Some(Cell(totals(account)?, if account.has_missed { Paint::Red } else { Paint::Plain }))
}

/// Returns the totals and the newest record. While a missed due time needs attention, that is the one.
pub(crate) fn remark(lease: &v1::Lease) -> Option<String> {
    let account = account(lease)?;
    let newest = account.left_out.iter().find(|record| !account.has_missed || record.outcome() == Outcome::Missed)?;
    Some(format!(
        "Runs that were not completed: {}. Most recently, {}.",
        totals(account)?,
        sentence(newest, newest.outcome())
    ))
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Account {
    missed: u64,
    given_up: u64,
    skipped: u64,
    has_missed: bool,
    acknowledged: bool,
    left_out: Vec<LeftOut>,
}

#[derive(Debug, Serialize)]
pub(crate) struct LeftOut {
    first: Option<String>,
    last: Option<String>,
    /// `None` if it is not known.
    count: Option<u64>,
    outcome: &'static str,
    reason: &'static str,
    time: Option<String>,
}

impl From<&v1::LeftOut> for LeftOut {
    fn from(record: &v1::LeftOut) -> Self {
        Self {
            first: time(record.first.as_ref()),
            last: time(record.last.as_ref()),
            count: Some(record.count).filter(|count| *count > 0),
            outcome: record.outcome().as_str_name(),
            reason: record.reason().as_str_name(),
            time: time(record.time.as_ref()),
        }
    }
}

impl From<&v1::job::Account> for Account {
    fn from(account: &v1::job::Account) -> Self {
        let &v1::job::Account { missed, given_up, skipped, has_missed, acknowledged, .. } = account;
        let left_out = account.left_out.iter().map(LeftOut::from).collect();
        Self { missed, given_up, skipped, has_missed, acknowledged, left_out }
    }
}
