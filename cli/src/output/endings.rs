//! How ownership periods ended, as table cells and documents.

use serde::Serialize;
use tenure_client::v1::{self, ending::Cause};

use crate::{
    base::text::{duration, json_duration, short, timestamp, to_the_millisecond},
    output::{rows, table::Cell},
};

/// Returns the CAUSE cell of a period. A question mark follows a cause that is only inferred.
pub(crate) fn cause(hold: &v1::Hold) -> Cell {
    let Some(ending) = &hold.ending else { return rows::dash().into() };
    format!("{}{}", ending.cause().as_str_name(), if ending.inferred { "?" } else { "" }).into()
}

/// Tells whether a period has a cause that its end reason and its result do not show.
pub(crate) fn has_hidden_cause(hold: &v1::Hold) -> bool {
    let Some(cause) = hold.ending.as_ref().map(|ending| ending.cause()) else { return false };
    let is_in_result = matches!(cause, Cause::Finished | Cause::Failed) && hold.result.is_some();
    !is_in_result && cause.as_str_name() != hold.end_reason().as_str_name()
}

/// Returns the GAP cell of a period: the time without a holder after it.
pub(crate) fn gap(hold: &v1::Hold) -> Cell {
    let gap = hold.ending.as_ref().and_then(|ending| duration(ending.without_holder.as_ref()));
    gap.map_or_else(rows::dash, short).into()
}

fn time(time: Option<&prost_types::Timestamp>) -> Option<String> {
    timestamp(time).map(to_the_millisecond)
}

fn span(span: Option<&prost_types::Duration>) -> Option<String> {
    duration(span).map(json_duration)
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ending {
    cause: &'static str,
    inferred: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_renew_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    without_holder: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    next_holder: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    yield_request: Option<Requester>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revocation: Option<Requester>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<Outage>,
    raft_leader_changed: bool,
    incomplete: bool,
}

impl From<&v1::Ending> for Ending {
    fn from(ending: &v1::Ending) -> Self {
        Self {
            cause: ending.cause().as_str_name(),
            inferred: ending.inferred,
            last_renew_time: time(ending.last_renew_time.as_ref()),
            duration: span(ending.duration.as_ref()),
            without_holder: span(ending.without_holder.as_ref()),
            next_holder: ending.next_holder.clone(),
            report: ending.report.as_ref().map(Report::from),
            yield_request: ending.yield_request.as_deref().map(Requester::from),
            revocation: ending.revocation.as_deref().map(Requester::from),
            outage: ending.outage.as_deref().map(Outage::from),
            raft_leader_changed: ending.raft_leader_changed,
            incomplete: ending.incomplete,
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    cause: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_time: Option<String>,
}

impl From<&v1::HolderReport> for Report {
    fn from(report: &v1::HolderReport) -> Self {
        Self {
            cause: report.cause().as_str_name(),
            message: report.message.clone(),
            duration: span(report.duration.as_ref()),
            stop_time: time(report.stop_time.as_ref()),
        }
    }
}

#[derive(Debug, Serialize)]
struct Requester {
    #[serde(skip_serializing_if = "String::is_empty")]
    principal: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    waiter: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

impl From<&v1::Requester> for Requester {
    fn from(by: &v1::Requester) -> Self {
        Self {
            principal: by.principal.clone(),
            address: by.address.clone(),
            waiter: by.waiter.clone(),
            time: time(by.time.as_ref()),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Outage {
    start_time: Option<String>,
    duration: Option<String>,
}

impl From<&v1::Outage> for Outage {
    fn from(outage: &v1::Outage) -> Self {
        Self { start_time: time(outage.start_time.as_ref()), duration: span(outage.duration.as_ref()) }
    }
}

/// Leases that ended together.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Together {
    leases: u32,
    first_time: Option<String>,
    last_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<Outage>,
    summary: String,
}

impl From<&v1::EndedTogether> for Together {
    fn from(group: &v1::EndedTogether) -> Self {
        Self {
            leases: group.leases,
            first_time: time(group.first_time.as_ref()),
            last_time: time(group.last_time.as_ref()),
            cause: Some(group.cause()).filter(|cause| *cause != Cause::Unspecified).map(|cause| cause.as_str_name()),
            outage: group.outage.as_ref().map(Outage::from),
            summary: group.summary.clone(),
        }
    }
}
