//! Results, job records and groups, between the messages and the types of the lease table.

use std::sync::Arc;

use tenure_lease::{Attend, HoldResult, JobAction, Kind, LeftOut, LeftOutReason, NextRun, RunId, UnixMillis};
use tenure_proto::{
    peer::v1 as peer,
    v1::{self, update_job_request::Action},
};

pub(crate) fn result_from_wire(v1::HoldResult { failed, code, message }: v1::HoldResult) -> Arc<HoldResult> {
    Arc::new(HoldResult { failed, code, message: message.into() })
}

pub(super) const fn next_from_wire(next: peer::NextRun) -> NextRun {
    NextRun {
        due_time: UnixMillis(next.due_ms),
        start_by: UnixMillis(next.start_by_ms),
        finish_by: UnixMillis(next.finish_by_ms),
    }
}

/// Returns `None` for a reason that this build does not know.
fn left_out_from_wire(it: peer::LeftOut) -> Option<LeftOut> {
    let reason = LeftOutReason::ALL.into_iter().find(|reason| *reason as i32 == it.reason)?;
    Some(LeftOut::new(UnixMillis(it.first_ms), UnixMillis(it.last_ms), it.count, reason))
}

/// Returns `None` for an action or a reason that this build does not know.
pub(super) fn action_from_wire(it: peer::UpdateJob) -> Option<JobAction> {
    let left_out = match it.left_out {
        Some(left_out) => Some(left_out_from_wire(left_out)?),
        None => None,
    };
    Some(match it.action() {
        Action::Unspecified => return None,
        Action::Attend => JobAction::Attend(Attend {
            runner: it.runner.into(),
            schedules: it.schedules.into_iter().map(Arc::from).collect(),
            time_zone: it.time_zone.into(),
            next: it.next.map(next_from_wire),
            if_period_revision: it.if_period_revision,
            if_due_time: (it.if_due_ms != 0).then_some(UnixMillis(it.if_due_ms)),
            gives_up: it.gives_up,
            left_out,
            schedule_digest: it.schedule_digest,
            paused: it.paused,
            request: it.request,
        }),
        Action::Leave => JobAction::Leave(it.runner.into()),
        Action::Pause => JobAction::Pause,
        Action::Resume => JobAction::Resume,
        Action::Run => JobAction::Run,
        Action::Cancel => JobAction::Cancel,
        Action::Skip => JobAction::Skip(left_out),
        Action::Acknowledge => JobAction::Acknowledge,
        Action::Repeat => JobAction::Repeat(UnixMillis(it.due_ms)),
        Action::CancelRun if it.request != 0 => JobAction::CancelRun(RunId::Request(it.request)),
        Action::CancelRun => JobAction::CancelRun(RunId::Due(UnixMillis(it.due_ms))),
    })
}

pub(crate) fn kind_from_wire(number: i32) -> Option<Kind> {
    [Kind::Job, Kind::Group].into_iter().find(|kind| *kind as i32 == number)
}

pub(crate) fn result_to_wire(result: &HoldResult) -> v1::HoldResult {
    v1::HoldResult { failed: result.failed, code: result.code, message: result.message.to_string() }
}
