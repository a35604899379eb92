//! Has a release store what came with cluster version 10: provisional jobs, and the pauses of deleted jobs.

use anyhow::ensure;

use super::{
    accounts::{attend, update},
    work::{due_time, release},
    write::request,
};
use crate::{Api, v1};

/// The first cluster version with these.
pub(super) const VERSION: u32 = 10;

/// Stores each of them.
pub(super) async fn jobs(api: &Api, namespace: &str) -> anyhow::Result<()> {
    provisional_job(api, namespace).await?;
    delete_paused_job(api, namespace, "deleted-paused").await?;
    // A replica that replays the log must remember the pause to arrive at this job.
    delete_paused_job(api, namespace, "returned-paused").await?;
    let job = update(api, attend(namespace, "returned-paused")).await?;
    ensure!(job.periods.first().is_some_and(|period| period.paused), "the job has lost its pause: {job:?}");
    Ok(())
}

/// Stores a job whose only run has neither completed, failed nor expired, so that it keeps its normal retention.
async fn provisional_job(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let run = v1::AcquireRequest { due_time: due_time(0), ..request(namespace, "provisional", "application") };
    release(api, &api.grant(run).await?, None).await
}

/// Deletes a paused job that has a runner, which earlier cluster versions reject.
async fn delete_paused_job(api: &Api, namespace: &str, name: &str) -> anyhow::Result<()> {
    update(api, v1::UpdateJobRequest { paused: true, ..attend(namespace, name) }).await?;
    let delete = v1::DeleteRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    api.lease.clone().delete(delete).await?;
    Ok(())
}
