//! Has a release store what came with cluster version 9: the due times that a job left out, and the operators' actions.

use anyhow::{Context as _, ensure};

use super::{
    work::{due_time, next_run, release, result},
    write::request,
};
use crate::{
    Api,
    v1::{self, UpdateJobRequest, left_out::Reason, update_job_request::Action},
};

/// The first cluster version with accounts.
pub(super) const VERSION: u32 = 9;

/// Stores two jobs, which together use every field and action of this version.
pub(super) async fn jobs(api: &Api, namespace: &str) -> anyhow::Result<()> {
    job_with_every_outcome(api, namespace).await?;
    paused_job_with_a_repeat(api, namespace).await
}

/// Stores a job that gave up a run, missed three due times and skipped the rest.
async fn job_with_every_outcome(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let name = "left-out";
    let job = update(api, attend(namespace, name)).await?;
    let if_period_revision = job.periods.first().context("the job has schedules")?.revision;
    let run = v1::AcquireRequest { due_time: due_time(0), follows_job: true, ..request(namespace, name, "runner") };
    release(api, &api.grant(run).await?, result(true)).await?;

    let missed = v1::LeftOut {
        first: due_time(1),
        last: due_time(3),
        count: 3,
        reason: Reason::TooLate.into(),
        ..Default::default()
    };
    let give_up = UpdateJobRequest {
        next: next_run(4),
        if_period_revision,
        if_due_time: due_time(0),
        gives_up: true,
        left_out: Some(missed),
        ..attend(namespace, name)
    };
    update(api, give_up).await?;
    let job = update(api, action(namespace, name, Action::Skip)).await?;
    let account = job.account.context("the job has an account")?;
    ensure!(account.given_up == 1 && account.missed == 3 && account.skipped > 0 && account.has_missed, "{account:?}");
    Ok(())
}

/// Stores a job that begins paused, with a cancelled request, an acknowledged failure and a pending repeat.
async fn paused_job_with_a_repeat(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let name = "repeated";
    update(api, UpdateJobRequest { paused: true, ..attend(namespace, name) }).await?;
    let cancelled = update(api, action(namespace, name, Action::Run)).await?.request;
    update(api, UpdateJobRequest { request: cancelled, ..action(namespace, name, Action::CancelRun) }).await?;
    let given_up = update(api, action(namespace, name, Action::Run)).await?.request;
    update(api, UpdateJobRequest { request: given_up, ..attend(namespace, name) }).await?;
    update(api, action(namespace, name, Action::Acknowledge)).await?;

    let repeat = UpdateJobRequest { due_time: due_time(-1), ..action(namespace, name, Action::Repeat) };
    let account = update(api, repeat).await?.account.context("the job has an account")?;
    ensure!(account.acknowledged && account.is_repeat, "{account:?}");
    Ok(())
}

fn action(namespace: &str, name: &str, action: Action) -> UpdateJobRequest {
    UpdateJobRequest { namespace: namespace.into(), name: name.into(), action: action.into(), ..Default::default() }
}

pub(super) fn attend(namespace: &str, name: &str) -> UpdateJobRequest {
    UpdateJobRequest {
        runner: "runner".into(),
        schedules: vec!["@daily".into()],
        time_zone: "UTC".into(),
        schedule_digest: 0x8765_4321,
        next: next_run(0),
        ..action(namespace, name, Action::Attend)
    }
}

pub(super) async fn update(api: &Api, request: UpdateJobRequest) -> anyhow::Result<v1::Job> {
    let response = api.lease.clone().update_job(request).await?.into_inner();
    response.lease.and_then(|lease| lease.job).map(|job| *job).context("the response has the job")
}
