//! The job and the group as the checker wants to see them. The simulation has the same two.

use tenure_checker::history::{GroupSeen, JobSeen};
use tenure_lease::{EndReason, EventView, JobState, LeaseKey, LeaseTable, UnixMillis};

/// The namespace of both.
pub const NAMESPACE: &str = "work";
/// The name of the job. Its one schedule is the interval of its due times in milliseconds.
pub const JOB: &str = "job";
/// The name of the group.
pub const GROUP: &str = "group";
/// The number of its shards.
pub const SHARDS: u32 = 2;

pub(super) fn key(name: &str) -> LeaseKey {
    LeaseKey::trusted(NAMESPACE, name)
}

/// Returns the first due time after a moment and its interval, as a runner finds them in the periods, the newest first.
pub fn due_after(periods: impl Iterator<Item = (u64, Option<u64>)>, after: u64) -> Option<(u64, u64)> {
    let (mut end, mut first) = (u64::MAX, None);
    for (since, interval) in periods {
        let due = interval.map(|interval| ((after.max(since) / interval + 1) * interval, interval));
        (first, end) = (due.filter(|(due, _)| *due <= end).or(first), since);
    }
    first
}

pub(super) fn periods(job: &tenure_lease::Job) -> impl Iterator<Item = (u64, Option<u64>)> {
    job.periods.iter().map(|it| (it.since.0, it.schedules[0].parse().ok().filter(|_| !it.paused)))
}

/// Returns the state of the job after an event, if that is one of the job.
#[must_use]
pub fn job_seen(event: &EventView) -> Option<JobSeen> {
    let (lease, standing) = (event.lease(), event.standing());
    let job = lease.work().job.as_ref().filter(|_| &*lease.namespace == NAMESPACE)?;
    let is = |state, at| lease.job_states(UnixMillis(at)).contains(&state);
    let account = job.account.clone().unwrap_or_default();
    let is_in_pause = |due: &u64| {
        job.attempts.holds == 0 && job.periods.iter().find(|period| period.since.0 < *due).is_some_and(|it| it.paused)
    };
    Some(JobSeen {
        periods: periods(job).collect(),
        running: standing.due_time.map(|due| due.0),
        done_until: standing.done_until.unwrap_or_default().0,
        left_out_until: account.left_out.iter().map(|record| record.last.0).max().unwrap_or(0),
        next: job.next_due().map(|due| due.0).filter(|due| !is_in_pause(due)),
        has_missed: account.has_missed,
        has_failed: lease.work().results.as_ref().is_some_and(|results| results.last.failed)
            && !account.is_acknowledged,
        is_failing: is(JobState::Failing, 0),
        overdue: [60_000, 65_000, 3_600_000]
            .map(|ms| job.settled_until.0 + ms)
            .map(|at| (at, is(JobState::Overdue, at)))
            .into(),
    })
}

/// Returns the state of the group after an entry with these events, once it exists.
#[must_use]
pub fn group_seen(table: &LeaseTable, events: &[EventView]) -> Option<GroupSeen> {
    let shown = table.get(&key(GROUP))?.group().unwrap_or_default();
    let failed = |event: &EventView| {
        let hold = event.ended.as_ref().filter(|hold| hold.end_reason == Some(EndReason::Released))?;
        let has_failed = &*event.lease.namespace == NAMESPACE && event.work().note(hold.token)?.result.as_ref()?.failed;
        has_failed.then_some(event.lease.number()? as usize)
    };
    let holder = |number| Some(table.get(&key(&format!("{GROUP}:{number}")))?.holder.as_ref()?.to_string());
    let places = table.first_waiters(&key(GROUP), usize::MAX);
    Some(GroupSeen {
        clock_ms: table.clock().0,
        holders: (0..SHARDS).map(holder).collect(),
        failed: events.iter().filter_map(failed).collect(),
        workers: places.iter().filter(|place| place.is_attached).map(|place| place.holder.to_string()).collect(),
        shown: (shown.without_holder as usize, shown.failing as usize),
    })
}
