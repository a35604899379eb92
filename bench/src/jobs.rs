//! The command `jobs`: what jobs with three runners each cost, at one size and at a tenth of it.
//!
//! The runners make the calls of `tenure cron`. They share connections, of which a replica takes only 10,000.

use std::time::Duration;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use tenure_client::v1::{
    self, acquire_response::Result as Answer, lease_service_client::LeaseServiceClient, update_job_request::Action,
};
use tokio::{task::JoinSet, time::sleep};
use tonic::transport::Channel;

use crate::{
    clock,
    cluster::{Binaries, Cluster, Target},
    connect,
    report::{Goal, Row, print_rows},
    usage, within,
};

const RUNNERS: usize = 3;
/// The number of connections. It is a multiple of the number of replicas.
const CONNECTIONS: usize = 300;
/// The largest number of jobs, because one address may have only so many watches at a replica.
const MAX_JOBS: usize = 16_000;
const ATTEND_INTERVAL: Duration = Duration::from_secs(60);
const DUE: Option<prost_types::Timestamp> = Some(prost_types::Timestamp { seconds: 1_000_000, nanos: 0 });

/// The command `jobs`.
#[derive(Debug, clap::Args)]
pub(crate) struct Jobs {
    /// Number of jobs, of which a tenth is due at once. A second cluster has a tenth of them.
    #[arg(long, default_value_t = 10_000)]
    jobs: usize,
    /// Measure everything at a size that says nothing about speed, to try the command.
    #[arg(long, conflicts_with = "jobs")]
    quick: bool,
}

impl Jobs {
    pub(crate) async fn run(&self, binaries: &Binaries, json: bool) -> anyhow::Result<()> {
        within("--jobs", self.jobs, MAX_JOBS)?;
        let (jobs, idle) =
            if self.quick { (100, Duration::from_millis(500)) } else { (self.jobs, Duration::from_secs(10)) };
        let (mut rows, mut memory) = (Vec::new(), Vec::new());
        for jobs in [jobs / 10, jobs] {
            let cluster = Cluster::start(Target::Tenure, binaries).await?;
            let fleet = Fleet { channels: connect::channels(&cluster.endpoints(), CONNECTIONS).await?, jobs };
            let row = |what: &str, value, unit, goal| {
                Row::new(format!("{jobs} jobs: {what}"), value, unit, Goal::AtMost(goal))
            };
            fleet.register().await?;
            memory.push(usage::rss(cluster.pids()[0])? as f64);
            rows.push(row("list of all", fleet.list().await?.as_secs_f64(), "s", 1.0));
            let mut runners = fleet.attend();
            rows.push(row("idle CPU of all replicas", cpu_share(&cluster, idle).await?, "%", 10.0));
            fleet.watch(&mut runners).await?;
            rows.push(row("the same with a watch for each runner", cpu_share(&cluster, idle).await?, "%", 10.0));
            rows.push(row("time until a tenth of them have begun", fleet.begin().await?.as_secs_f64(), "s", 2.0));
            runners.try_join_next().transpose()?.transpose()?;
        }
        let bytes = (memory[1] - memory[0]) / (jobs - jobs / 10) as f64;
        rows.push(Row::new(
            "memory of a replica for each further job, without watches",
            bytes,
            "bytes",
            Goal::AtMost(2560.0),
        ));
        print_rows(&rows, self.quick, json);
        Ok(())
    }
}

async fn cpu_share(cluster: &Cluster, time: Duration) -> anyhow::Result<f64> {
    let (before, begun) = (usage::cpu_of_all(&cluster.pids())?, clock::now());
    sleep(time).await;
    Ok((usage::cpu_of_all(&cluster.pids())? - before).div_duration_f64(begun.passed()) * 100.0)
}

struct Fleet {
    channels: Vec<Channel>,
    jobs: usize,
}

impl Fleet {
    /// Returns each runner with the call by which it attends.
    fn runners(&self) -> impl Iterator<Item = (LeaseServiceClient<Channel>, v1::UpdateJobRequest)> {
        (0..self.jobs * RUNNERS).zip(self.channels.iter().cycle()).map(|(at, channel)| {
            let (name, runner) = (format!("job-{}", at / RUNNERS), format!("runner-{at:08}"));
            (
                LeaseServiceClient::new(channel.clone()),
                v1::UpdateJobRequest {
                    name,
                    runner,
                    action: Action::Attend.into(),
                    schedule_digest: 1,
                    ..Default::default()
                },
            )
        })
    }

    async fn register(&self) -> anyhow::Result<()> {
        let calls = stream::iter(self.runners()).map(|(mut client, call)| async move {
            let (schedules, next) =
                (vec!["30 2 * * *".into()], Some(v1::NextRun { due_time: DUE, ..Default::default() }));
            client
                .update_job(v1::UpdateJobRequest { schedules, time_zone: "Europe/Berlin".into(), next, ..call })
                .await
                .map(drop)
        });
        Ok(calls.buffer_unordered(CONNECTIONS).try_collect::<()>().await?)
    }

    async fn list(&self) -> anyhow::Result<Duration> {
        let mut request = v1::ListRequest { kind: v1::list_request::Kind::Job.into(), ..Default::default() };
        let (begun, mut runners) = (clock::now(), 0);
        loop {
            let page = LeaseServiceClient::new(self.channels[0].clone()).list(request.clone()).await?.into_inner();
            runners += page.leases.iter().flat_map(|lease| &lease.job).map(|job| job.runners.len()).sum::<usize>();
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                ensure!(runners == self.jobs * RUNNERS, "the list has {runners} runners");
                return Ok(begun.passed());
            }
        }
    }

    /// Lets the runners attend each minute, evenly spread. A task ends only with an error.
    fn attend(&self) -> JoinSet<anyhow::Result<()>> {
        let gap = ATTEND_INTERVAL.div_f64((self.jobs * RUNNERS).max(1) as f64);
        let tasks = self.runners().zip(0..).map(|((mut client, call), at)| async move {
            sleep(gap * at).await;
            loop {
                client.update_job(call.clone()).await?;
                sleep(ATTEND_INTERVAL).await;
            }
        });
        tasks.collect()
    }

    async fn watch(&self, tasks: &mut JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
        let calls = stream::iter(self.runners()).map(|(mut client, call)| async move {
            client.watch(v1::WatchRequest { name: call.name, ..Default::default() }).await
        });
        let mut watches = calls.buffer_unordered(CONNECTIONS);
        while let Some(watch) = watches.try_next().await? {
            tasks.spawn(async { Ok(watch.into_inner().map_ok(drop).try_collect::<()>().await?) });
        }
        Ok(())
    }

    /// Lets all runners of a tenth of the jobs ask at once. Returns the time until each holds its run or waits for it.
    async fn begin(&self) -> anyhow::Result<Duration> {
        let (begun, due, minute) = (clock::now(), self.jobs / 10, ATTEND_INTERVAL.try_into().ok());
        let asking = self.runners().take(due * RUNNERS).map(|(mut client, call)| async move {
            let run = v1::AcquireRequest {
                name: call.name,
                holder: call.runner,
                due_time: DUE,
                follows_job: true,
                ..Default::default()
            };
            let mut answers =
                client.acquire(v1::AcquireRequest { duration: minute, wait_for: minute, ..run }).await?.into_inner();
            anyhow::Ok((answers.message().await?.and_then(|answer| answer.result), answers))
        });
        let answers = try_join_all(asking).await?;
        let granted = answers.iter().filter(|(answer, _)| matches!(answer, Some(Answer::Granted(_)))).count();
        ensure!(granted == due, "{granted} of {due} runs started");
        Ok(begun.passed())
    }
}
