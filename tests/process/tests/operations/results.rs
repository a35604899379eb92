//! Results and job records through a restart, the pages of lists and the metrics.

use anyhow::ensure;
use tenure_tests::{
    Cluster, Settings,
    api::{self, Api},
    v1::{self, job::State, update_job_request::Action},
    wait::eventually,
};

use crate::operator::metric;

fn failure(message: String) -> Option<v1::HoldResult> {
    Some(v1::HoldResult { failed: true, code: 42, message })
}

/// Returns the first call of a runner whose run was due long ago.
fn attend(name: &str) -> v1::UpdateJobRequest {
    let next = Some(v1::NextRun { due_time: api::due(name, "runner", 1_000).due_time, ..Default::default() });
    let (action, schedules) = (Action::Attend.into(), vec!["@daily".into()]);
    v1::UpdateJobRequest { name: name.into(), action, runner: "runner".into(), schedules, next, ..Default::default() }
}

async fn fail_run(api: &Api) -> anyhow::Result<()> {
    let token = api.grant(api::due("job", "runner", 1_000)).await?.token;
    let release =
        v1::ReleaseRequest { name: "job".into(), token, result: failure("é".repeat(200)), ..Default::default() };
    api.lease.clone().release(release).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_are_bounded_and_outlast_a_restart() -> anyhow::Result<()> {
    let mut cluster = Cluster::one("results").await?;
    let api = cluster.api();
    api.lease.clone().update_job(attend("job")).await?;
    for _ in 0..12 {
        fail_run(&api).await?;
    }
    cluster.replica(1)?.terminate().await?;
    cluster.start_all().await?;
    let history = v1::HistoryRequest { name: "job".into(), limit: 12, ..Default::default() };
    let holds = api.lease.clone().history(history).await?.into_inner().holds;
    ensure!(holds.iter().map(|hold| hold.attempt).eq((1..=12).rev()), "{holds:?}");
    ensure!(holds.iter().all(|hold| hold.result == failure("é".repeat(128))), "{holds:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_in_trouble_show_in_bounded_metrics_and_in_pages_from_any_replica() -> anyhow::Result<()> {
    let cluster = Cluster::start("job-trouble", Settings::calm()).await?;
    let (api, replica) = (cluster.api(), &cluster.replicas[0]);
    ensure!(metric(replica, r#"tenure_jobs{state="overdue"}"#).await? == 0.0);
    for name in (0..104).map(|number| format!("late-{number}")).chain(["job".into()]) {
        eventually(async || Ok(api.lease.clone().update_job(attend(&name)).await?)).await?;
    }
    api.grant(api::whole("plain", "holder")).await?;
    fail_run(&api).await?;
    replica.api.get("default", "job").await?;
    for (name, value) in [
        (r#"tenure_jobs{state="overdue"}"#, 105.0),
        (r#"tenure_job_trouble{namespace="default",name="job",state="failing"}"#, 1.0),
        (r#"tenure_job_trouble{namespace="",name="",state="overdue"}"#, 5.0),
        ("tenure_run_failures_total", 1.0),
    ] {
        ensure!(metric(replica, name).await? == value, "{name} is not {value}");
    }
    let mut list = v1::ListRequest { kind: v1::list_request::Kind::Job.into(), page_size: 40, ..Default::default() };
    let mut states = Vec::new();
    for replica in &cluster.replicas {
        let page = replica.api.lease.clone().list(list.clone()).await?.into_inner();
        states.extend(page.leases.into_iter().map(|lease| lease.job.unwrap_or_default().state()));
        list.page_token = page.next_page_token;
    }
    ensure!(states[0] == State::Failing && states[1..] == [State::Overdue; 104], "{states:?}");
    cluster.passed()
}
