//! Has a release store what came with cluster version 8: results, the records of jobs, and shards that have failed.

use anyhow::Context as _;

use super::{HOLD_SECONDS, write::request};
use crate::{
    Api,
    releases::Release,
    seconds,
    v1::{self, update_job_request::Action},
    worker::Worker,
};

/// The first cluster version with these.
pub(super) const VERSION: u32 = 8;

/// Returns the requests that have a place in a group.
pub(super) fn waiting(release: &Release, namespace: &str) -> Option<v1::AcquireRequest> {
    (release.version >= VERSION).then(|| worker(namespace))
}

fn worker(namespace: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { shards: 1, wait_for: seconds(HOLD_SECONDS), ..request(namespace, "ailing", "worker") }
}

pub(super) fn due_time(day: i64) -> Option<prost_types::Timestamp> {
    Some(prost_types::Timestamp { seconds: 1_000_000_000 + day * 86_400, nanos: 0 })
}

pub(super) fn next_run(day: i64) -> Option<v1::NextRun> {
    Some(v1::NextRun { due_time: due_time(day), start_by: due_time(day + 1), finish_by: due_time(day + 2) })
}

pub(super) fn result(failed: bool) -> Option<v1::HoldResult> {
    Some(v1::HoldResult { failed, code: if failed { -42 } else { 0 }, message: "Grüße,\n\"world\"".into() })
}

/// Stores a result of each kind of hold.
pub(super) async fn results(api: &Api, namespace: &str) -> anyhow::Result<()> {
    for failed in [false, true] {
        let lease = api.grant(request(namespace, "judged", &format!("failed-{failed}"))).await?;
        release(api, &lease, result(failed)).await?;
    }
    // The shard counts as failing until it has been held for a minute again.
    let mut worker = Worker::join(api, worker(namespace)).await?;
    worker.claim(1).await?;
    let shard = worker.shards.remove(&0).context("the group has one shard")?;
    release(api, &shard, result(true)).await?;
    worker.claim(1).await?;
    job(api, namespace).await
}

/// Stores a job with a good run, two attempts at the next, a pause, and a requested run that is under way.
async fn job(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let update = |action: Action| v1::UpdateJobRequest {
        namespace: namespace.into(),
        name: "nightly".into(),
        action: action.into(),
        ..Default::default()
    };
    let run = async |holder: &str, due_time| {
        api.grant(v1::AcquireRequest { due_time, follows_job: true, ..request(namespace, "nightly", holder) }).await
    };
    let attend = v1::UpdateJobRequest {
        runner: "runner".into(),
        schedules: vec!["30 2 * * *".into(), "@weekly".into()],
        time_zone: "Europe/Berlin".into(),
        next: next_run(0),
        ..update(Action::Attend)
    };
    api.lease.clone().update_job(attend).await?;

    let good = run("good", due_time(0)).await?;
    let period = good.job.as_ref().and_then(|job| job.periods.first()).context("the job has schedules")?;
    let completion = v1::CompleteRequest {
        namespace: namespace.into(),
        name: "nightly".into(),
        token: good.token,
        result: result(false),
        next: next_run(1),
        period_revision: period.revision,
    };
    api.lease.clone().complete(completion).await?;
    release(api, &good, None).await?;
    for holder in ["first-attempt", "second-attempt"] {
        release(api, &run(holder, due_time(1)).await?, result(true)).await?;
    }
    for action in [Action::Pause, Action::Run] {
        api.lease.clone().update_job(update(action)).await?;
    }
    run("requested", None).await.map(drop)
}

pub(super) async fn release(api: &Api, lease: &v1::Lease, result: Option<v1::HoldResult>) -> anyhow::Result<()> {
    let release = v1::ReleaseRequest {
        namespace: lease.namespace.clone(),
        name: lease.name.clone(),
        token: lease.token,
        result,
        ..Default::default()
    };
    api.lease.clone().release(release).await?;
    Ok(())
}
