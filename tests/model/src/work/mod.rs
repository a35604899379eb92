//! Every sequence of steps up to some length, for a job with a record and for a group with broken workers. The real lease
//! table goes through a snapshot at each step, and the checker judges what it shows (P21 and P22).

mod seen;

use std::{collections::HashSet, sync::Arc};

pub use seen::{GROUP, JOB, NAMESPACE, SHARDS, due_after, group_seen, job_seen};
use tenure_checker::{GroupJudge, JobJudge, history::BROKEN};
use tenure_lease::{
    Acquire, Attend, Command, Complete, Detach, Entry, HoldResult, Job, JobAction, LeaseTable, NextRun, Release,
    ReleaseBy, Renew, RenewItem, Terms, UnixMillis,
};

use self::seen::{key, periods};
use crate::{
    replicated::raft_leader,
    stored::{SESSION, StoredTable, request},
};

/// The milliseconds that pass before an entry, and its commands.
type Step = (u64, Vec<Command>);

/// Explores the job. Returns the number of states.
///
/// # Errors
/// Returns the first problem that the checker finds.
pub fn explore_job(depth: usize) -> Result<usize, &'static str> {
    explore(depth, job_steps)
}

/// Explores the group. Returns the number of states.
///
/// # Errors
/// Returns the first problem that the checker finds.
pub fn explore_group(depth: usize) -> Result<usize, &'static str> {
    explore(depth, group_steps)
}

fn explore(depth: usize, steps: fn(&LeaseTable) -> Vec<Step>) -> Result<usize, &'static str> {
    let (mut states, mut known) =
        (vec![(StoredTable::new(), JobJudge::default(), GroupJudge::default())], HashSet::new());
    for _ in 0..depth {
        for (stored, job, group) in std::mem::take(&mut states) {
            for (ms, commands) in steps(&stored.table()) {
                let (mut table, mut job, mut group) = (stored.table(), job.clone(), group.clone());
                let stamp = table.clock().after(ms);
                let entry =
                    Entry { proposer: raft_leader(1), stamp, wall: UnixMillis(stamp.0), commands, senders: Vec::new() };
                let events = table.apply(raft_leader(1), entry, false).events;
                table.check_invariants();
                let problem = events.iter().filter_map(job_seen).find_map(|seen| job.see(&seen));
                problem.or_else(|| group.see(&group_seen(&table, &events)?)).map_or(Ok(()), Err)?;
                if known.insert(table.state_hash()) {
                    states.push((StoredTable::of(&table), job, group));
                }
            }
        }
    }
    Ok(known.len())
}

fn release(name: &str, token: u64, failed: Option<bool>) -> Command {
    let release = Box::new(Release { key: key(name), by: ReleaseBy::Token(token) });
    Command::Release { release, successor: None, result: failed.map(result) }
}

fn result(failed: bool) -> Arc<HoldResult> {
    Arc::new(HoldResult { failed, ..HoldResult::default() })
}

/// Returns the run after a moment, as a runner finds it that has missed so many periods.
fn next_run(job: &Job, after: UnixMillis, missed: usize) -> Option<(NextRun, u64)> {
    let (due, interval) = due_after(periods(job).skip(missed), after.0)?;
    Some((
        NextRun { due_time: UnixMillis(due), finish_by: UnixMillis(due + interval), ..NextRun::default() },
        job.periods[missed].revision,
    ))
}

fn job_steps(table: &LeaseTable) -> Vec<Step> {
    let lease = table.get(&key(JOB));
    let job = lease.as_ref().and_then(|lease| lease.work().job.clone()).unwrap_or_default();
    let act = |action| (0, vec![Command::UpdateJob(Box::new((key(JOB), action)))]);
    let attend = Attend { if_period_revision: job.period_revision(), if_due_time: job.next_due(), ..Attend::default() };
    let other = if job.periods.first().is_some_and(|period| &*period.schedules[0] == "2000") { "3000" } else { "2000" };
    let mut steps = vec![(2_500, Vec::new())];
    if job.periods.len() < 4 {
        steps.push(act(JobAction::Attend(Attend { schedules: vec![other.into()], ..attend.clone() })));
        steps.push(act(if job.is_paused() { JobAction::Resume } else { JobAction::Pause }));
    }
    // A runner that starts would move past a run that has begun or is due, without a word.
    let is_due = job.next_due().is_some_and(|due| due.0 <= table.clock().0);
    let passed = job.next_due().filter(|_| job.attempts.holds > 0 || is_due);
    let next = next_run(&job, passed.unwrap_or_default().max(job.settled_until), 0);
    steps.push(act(JobAction::Attend(Attend { next: next.map(|next| next.0), ..attend })));
    steps.push(act(JobAction::Cancel));
    steps.push(act(JobAction::Acknowledge));
    steps.extend(is_due.then(|| act(JobAction::Skip(None))));
    if let Some((token, due)) = lease.and_then(|lease| Some((lease.token, lease.standing().due_time?))) {
        steps.push((0, vec![release(JOB, token, None)]));
        for (failed, missed) in [(true, 0), (false, 1)] {
            let complete = Complete {
                key: key(JOB),
                token,
                result: Some(result(failed)),
                next: next_run(&job, due.max(job.settled_until), missed),
            };
            steps.push((0, vec![Command::Complete(Box::new(complete)), release(JOB, token, None)]));
        }
    } else if let Some(due) = job.next_due() {
        let terms = Terms { due_time: Some(due), ..Terms::default() };
        let acquire = Acquire { wait_ms: 0, ..request(key(JOB), "runner", &table.revision().to_string(), 2_000) };
        steps.push((due.0.saturating_sub(table.clock().0), vec![Command::AcquireRun(Box::new((acquire, terms)))]));
    }
    steps
}

fn group_steps(table: &LeaseTable) -> Vec<Step> {
    let places: Vec<_> =
        table.first_waiters(&key(GROUP), usize::MAX).into_iter().zip(table.queue(&key(GROUP))).collect();
    let place =
        |name: &str| places.iter().find(|(it, _)| *it.holder == *name && it.is_attached).map(|(_, (id, _))| *id);
    let mut work = vec![Command::KeepSession { session: SESSION, close: false }];
    for shard in (0..SHARDS).filter_map(|number| table.get(&key(&format!("{GROUP}:{number}")))) {
        work.extend(shard.holder.as_deref().filter(|name| place(name).is_some()).map(|name| match shard.token {
            token if name.starts_with(BROKEN) => release(GROUP, token, Some(true)),
            token if shard.standing().yield_at.is_some() => release(GROUP, token, None),
            token => Command::Renew(Renew { items: vec![RenewItem { token, duration_ms: None, key: None }] }),
        }));
    }
    let join_or_die = |name: &str| match place(name) {
        Some(waiter) => Command::Detach(Box::new(Detach { key: key(GROUP), session: SESSION, waiter })),
        None => {
            let terms = Terms { shards: SHARDS, ..Terms::default() };
            Command::Acquire(Box::new((request(key(GROUP), name, name, 5_000), terms)))
        }
    };
    let changes = [BROKEN, "well"].map(|name| (0, vec![join_or_die(name)]));
    changes.into_iter().chain([(2_000, work.clone()), (31_000, work)]).collect()
}
