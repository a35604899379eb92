//! Runners of a job with a record, an operator who changes it, and workers of which all but one are broken. They have a
//! namespace of their own, which only P21 and P22 judge.

use std::time::{Duration, UNIX_EPOCH};

use prost_types::Timestamp;
use rand::RngExt as _;
use tenure_checker::history::BROKEN;
use tenure_client::{
    HoldResult, RunStep,
    v1::{self, update_job_request::Action},
};
use tenure_model::work::{GROUP, JOB, NAMESPACE, SHARDS, due_after};
use tenure_users::Environment as _;
use tenure_users::NarrowMargin as _;
use tokio::time::{sleep, timeout};

use crate::users::User;

/// The number of periods from which the operator stops, so that late calls push none out of the record.
const MAX_PERIODS: usize = 5;

fn ms(time: Option<Timestamp>) -> u64 {
    time.map_or(0, |time| time.seconds.unsigned_abs() * 1_000 + u64::from(time.nanos.unsigned_abs()) / 1_000_000)
}

fn next_run(job: &v1::Job, after: Option<Timestamp>) -> Option<v1::NextRun> {
    let periods = job.periods.iter().map(|it| (ms(it.since), it.schedules[0].parse().ok().filter(|_| !it.paused)));
    let (due, interval) = due_after(periods, ms(after))?;
    let [due_time, finish_by] = [due, due + interval].map(|ms| Some((UNIX_EPOCH + Duration::from_millis(ms)).into()));
    Some(v1::NextRun { due_time, start_by: None, finish_by })
}

/// Returns the time of the cluster when it last heard of a runner.
fn now(job: &v1::Job) -> u64 {
    ms(job.runners.last().and_then(|runner| runner.heard_time))
}

fn period_revision(job: &v1::Job) -> u64 {
    job.periods.first().map_or(0, |period| period.revision)
}

/// Attends the job, changes it now and then, and makes its runs, until the run winds down.
pub(crate) async fn run_job(mut user: User) {
    let mut job = v1::Job::default();
    while !user.environment.is_ending() {
        sleep(user.between(100, 1_200)).await;
        let request = next_call(&mut user, &job);
        let Ok(answer) = user.client.raw().update_job(request).await else { continue };
        job = *answer.lease.and_then(|lease| lease.job).unwrap_or_default();
        let due = job.next.and_then(|next| next.due_time).filter(|due| ms(Some(*due)) <= now(&job));
        if job.request != 0 || due.is_some() {
            let _ = timeout(Duration::from_secs(3), make_run(&mut user, &job, due.filter(|_| job.request == 0))).await;
        }
    }
}

fn next_call(user: &mut User, job: &v1::Job) -> v1::UpdateJobRequest {
    let (namespace, name, runner) = (NAMESPACE.into(), JOB.into(), user.name.clone());
    let (if_period_revision, if_due_time) = (period_revision(job), job.next.and_then(|next| next.due_time));
    let mut request =
        v1::UpdateJobRequest { namespace, name, runner, if_period_revision, if_due_time, ..Default::default() };
    request.schedule_digest = 1;
    let may_change = job.periods.len() < MAX_PERIODS;
    let action = match user.rng.random_range(0..25) {
        choice if job.periods.is_empty() || (choice == 0 && may_change) => {
            request.schedules = vec![(user.rng.random_range(1..4) * 1_000).to_string()];
            Action::Attend
        }
        1 if may_change => Action::Pause,
        2..6 if job.periods[0].paused => Action::Resume,
        6 => Action::Run,
        7 => Action::Cancel,
        8 => Action::Skip,
        9 => Action::Acknowledge,
        10 if if_due_time.is_some() => {
            request.due_time = if_due_time;
            if user.rng.random() { Action::Repeat } else { Action::CancelRun }
        }
        // The runner leaves a run out, and says why unless it is one of an earlier release.
        11..13 if if_due_time.is_some_and(|due| ms(Some(due)) <= now(job)) => {
            let reason = v1::left_out::Reason::NoRunner.into();
            let record = v1::LeftOut { first: if_due_time, last: if_due_time, count: 1, reason, ..Default::default() };
            request.left_out = user.rng.random::<bool>().then_some(record);
            request.next = next_run(job, if_due_time);
            Action::Attend
        }
        _ => {
            // A runner that starts would move past a run that has begun.
            let begun = if_due_time.filter(|_| job.attempts.is_some_and(|attempts| attempts.holds > 0));
            request.next = next_run(job, begun.or(job.settled_until));
            Action::Attend
        }
    };
    v1::UpdateJobRequest { action: action.into(), ..request }
}

async fn make_run(user: &mut User, job: &v1::Job, due: Option<Timestamp>) -> Option<()> {
    let asking = user.client.lease(JOB).namespace(NAMESPACE).holder(&user.name).narrow_duration(Duration::from_secs(1));
    let mut attempt = asking.begin_following_job(due.and_then(|due| due.try_into().ok())).ok()?;
    let run = loop {
        match attempt.next().await.ok()? {
            RunStep::Held(run) => break run,
            RunStep::Queued { .. } => {}
            RunStep::Done | RunStep::Denied(_) => return None,
        }
    };
    sleep(user.between(0, 400)).await;
    if user.rng.random_bool(0.7) {
        let result = Some(v1::HoldResult { failed: user.rng.random_bool(0.3), ..Default::default() });
        let (namespace, name, next) = (NAMESPACE.into(), JOB.into(), due.and_then(|_| next_run(job, due)));
        let request = v1::CompleteRequest {
            namespace,
            name,
            token: run.token(),
            result,
            next,
            period_revision: period_revision(job),
        };
        user.client.raw().complete(request).await.ok()?;
        user.environment.covered("run of a record completed");
    }
    run.release().await.ok()
}

/// Is a worker until the run winds down.
pub(crate) async fn work(user: User, is_broken: bool) {
    let holder = if is_broken { format!("{BROKEN}-{}", user.name) } else { user.name.clone() };
    let joining = user.client.lease(GROUP).namespace(NAMESPACE).holder(holder).narrow_duration(Duration::from_secs(4));
    let Ok(Ok(mut group)) = timeout(Duration::from_secs(10), joining.shard_group(SHARDS)).await else { return };
    let mut shards = Vec::new();
    while !user.environment.is_ending() {
        match timeout(Duration::from_millis(200), group.next()).await {
            Ok(Ok(Some(shard))) => shards.push(shard),
            Ok(_) => return,
            Err(_) => {}
        }
        for shard in shards.extract_if(.., |shard| is_broken || shard.yield_in().is_some()).collect::<Vec<_>>() {
            if is_broken {
                shard.set_result(HoldResult::failure(1, "broken"));
                user.environment.covered("shard failed");
            }
            drop(shard.release().await);
        }
    }
}
