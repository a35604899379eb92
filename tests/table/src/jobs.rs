//! Makes the random parts of commands for jobs. Most agree with the job's record, as those of a real runner would.

use std::sync::Arc;

use crate::{
    lease::{Attend, Job, JobAction, LeaseKey, LeaseTable, LeftOut, LeftOutReason, NextRun, RunId, UnixMillis},
    random::Random,
};

const INTERVAL_MS: u64 = 5000;

fn job(table: &LeaseTable, key: &LeaseKey) -> Arc<Job> {
    table.get(key).and_then(|lease| lease.work().job.clone()).unwrap_or_default()
}

/// Returns a scheduled time shortly before or after the wall clock, and now and then one that is far ahead.
fn scheduled_time(random: &mut Random, wall: UnixMillis) -> UnixMillis {
    let steps = if random.percent(2) { 30 } else { random.below(6) };
    UnixMillis((wall.0 / INTERVAL_MS + steps - 3) * INTERVAL_MS)
}

pub(crate) fn due_time(random: &mut Random, table: &LeaseTable, key: &LeaseKey, wall: UnixMillis) -> UnixMillis {
    let next = job(table, key).next_due().filter(|_| random.percent(70));
    next.unwrap_or_else(|| scheduled_time(random, wall))
}

fn next_run(random: &mut Random, wall: UnixMillis) -> NextRun {
    let due_time = scheduled_time(random, wall);
    let start_by = UnixMillis(random.pick(&[0, due_time.0 + 7000]));
    NextRun { due_time, start_by, finish_by: UnixMillis(random.pick(&[0, due_time.0 + 20_000])) }
}

/// Returns the next run that a completion names, with its period revision.
pub(crate) fn next(random: &mut Random, table: &LeaseTable, key: &LeaseKey, wall: UnixMillis) -> (NextRun, u64) {
    let period_revision = if random.percent(85) { job(table, key).period_revision() } else { 1 };
    (next_run(random, wall), period_revision)
}

fn left_out(random: &mut Random, job: &Job, wall: UnixMillis) -> Option<LeftOut> {
    let first = job.next_due().filter(|_| random.percent(70)).unwrap_or_else(|| scheduled_time(random, wall));
    let count = random.below(3);
    let last = UnixMillis(first.0 + count * INTERVAL_MS);
    let record = LeftOut::new(first, last, count + 1, random.pick(&LeftOutReason::ALL));
    random.percent(50).then_some(record)
}

fn runner(random: &mut Random) -> Arc<str> {
    let runners = if random.percent(50) { 2 } else { 30 };
    format!("runner{}", random.below(runners)).into()
}

fn attend(random: &mut Random, job: &Job, version: u32, wall: UnixMillis) -> Attend {
    let schedules = random.weighted(&[(Some("*/5"), 17), (Some("*/10"), 4), (None, 1)]);
    let mut attend = Attend {
        runner: runner(random),
        schedules: schedules.map(Arc::from).into_iter().collect(),
        time_zone: "UTC".into(),
        next: random.percent(85).then(|| next_run(random, wall)),
        if_period_revision: if random.percent(90) { job.period_revision() } else { 0 },
        if_due_time: job.next_due().filter(|_| random.percent(90)),
        gives_up: random.percent(30),
        ..Attend::default()
    };
    if version >= 9 {
        attend.left_out = left_out(random, job, wall);
        attend.schedule_digest = random.weighted(&[(1, 40), (2, 5), (0, 1)]);
        attend.paused = random.percent(10);
        attend.request = if random.percent(10) { job.request } else { 0 };
    }
    attend
}

pub(crate) fn action(random: &mut Random, table: &LeaseTable, key: &LeaseKey, wall: UnixMillis) -> JobAction {
    let job = job(table, key);
    let due_time = due_time(random, table, key, wall);
    // A table of version 8 must reject the actions from 19 on.
    match random.below(25) {
        0..10 => JobAction::Attend(attend(random, &job, table.version(), wall)),
        10 => JobAction::Leave(runner(random)),
        11 | 12 => JobAction::Pause,
        13..16 => JobAction::Resume,
        16 | 17 => JobAction::Run,
        18 => JobAction::Cancel,
        19 => JobAction::Skip(left_out(random, &job, wall)),
        20 => JobAction::Acknowledge,
        21 | 22 => JobAction::Repeat(due_time),
        23 => JobAction::CancelRun(RunId::Due(due_time)),
        _ => JobAction::CancelRun(RunId::Request(job.request + u64::from(random.percent(10)))),
    }
}
