//! Acknowledged writes survive crashes and power losses of all replicas at once.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;
use tenure_checker::{
    Report,
    history::{Call, Outcome},
};
use tenure_tests::{Api, Cluster, History, Settings, api, clock::Rng, disk::Mount, skip, v1};
use tenure_users::from_wire::{released, state};
use tokio::task::JoinSet;

/// Acquires, renews and releases one lease until the first error. Each renewal asks for a millisecond more, so that it
/// can be told from the one before.
async fn churn(history: Arc<History>, replicas: Vec<Api>, name: String, mut rng: Rng) {
    let mut duration_ms = 600_000;
    let lease = format!("churn/{name}");
    for turn in 0.. {
        let replica = &replicas[usize::try_from(rng.below(replicas.len() as u64)).expect("small")];
        let holder = format!("{name}-{turn}");
        let call = Call::Acquire {
            lease: lease.clone(),
            holder: holder.clone(),
            request_id: String::new(),
            duration_ms,
            wait_ms: None,
            reclaim: false,
        };
        let op = history.begin(&name, call);
        let Ok(granted) = replica.grant(api::acquire("churn", &name, &holder, duration_ms)).await else { return };
        history.end(op, Outcome::Granted { lease: state(&granted), must_renew: false, valid_for_ms: 0, revision: 0 });
        for _ in 0..rng.below(6) {
            duration_ms += 1;
            let op = history.begin(
                &name,
                Call::Renew { lease: lease.clone(), token: granted.token, duration_ms: Some(duration_ms) },
            );
            let item = v1::RenewItem { duration: api::millis(duration_ms), ..api::renewal(granted.token) };
            let Ok(answer) = replica.renew(vec![item]).await else { return };
            let Some(v1::renew_result::Result::Renewed(_)) =
                answer.results.first().and_then(|result| result.result.as_ref())
            else {
                history.refusal(format!("{lease}: {answer:?}"));
                return;
            };
            history
                .end(op, Outcome::Renewed { duration_ms, revision: answer.header.map_or(0, |header| header.revision) });
        }
        if rng.below(4) == 0 {
            // The lease stays held, so the next grant needs a release first.
            tokio::time::sleep(Duration::from_millis(rng.below(200))).await;
        }
        let call = Call::Release {
            lease: lease.clone(),
            token: granted.token,
            holder: String::new(),
            request_id: String::new(),
        };
        let op = history.begin(&name, call);
        let Ok(answer) = replica.release("churn", &name, granted.token).await else { return };
        if answer.outcome() != v1::release_response::Outcome::Released {
            history.refusal(format!("{lease}: {answer:?}"));
        }
        history.end(op, released(&answer));
    }
}

/// Runs [`churn`] until `end` resolves. The history then has everything that was acknowledged.
async fn churn_until(
    cluster: &Cluster,
    history: &Arc<History>,
    rng: &mut Rng,
    round: usize,
    end: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mut workers = JoinSet::new();
    for worker in 0..12 {
        workers.spawn(churn(Arc::clone(history), cluster.apis(), format!("lease-{round}-{worker}"), rng.fork()));
    }
    end.await?;
    // The workers of a killed replica end by themselves. A replica that only lost its disk may leave a call open.
    tokio::time::timeout(Duration::from_secs(2), async { while workers.join_next().await.is_some() {} }).await.ok();
    workers.shutdown().await;
    Ok(())
}

/// Checks that no acknowledged write is lost, and that the checker had something to look at.
fn nothing_lost(report: &Report) -> anyhow::Result<()> {
    for property in ["P2", "P4", "P6.replay", "P6.search"] {
        ensure!(report.checked_of(property) > 10, "{property} had nothing to check: the test says nothing");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_dash_nine_of_all_three_replicas_loses_nothing() -> anyhow::Result<()> {
    let mut rng = Rng::seeded("kill_dash_nine_of_all_three_replicas_loses_nothing");
    let mut cluster = Cluster::failovers("kill-all").await?;
    let history = Arc::new(History::of("kill-9-of-all-replicas"));
    let mut start = cluster.api().grant(api::acquire("churn", "first", "me", 1000)).await?.revision;
    for round in 0..3 {
        let load = Duration::from_millis(700 + rng.below(1500));
        let pids: Vec<_> = cluster.replicas.iter().map(|replica| replica.pid()).collect::<Result<_, _>>()?;
        let api = cluster.api();
        let mut clock_before = 0;
        churn_until(&cluster, &history, &mut rng, round, async {
            tokio::time::sleep(load).await;
            clock_before = api.status().await?.lease_clock_ms;
            for pid in pids {
                rustix::process::kill_process(pid, rustix::process::Signal::KILL)?;
            }
            Ok(())
        })
        .await?;
        cluster.kill_all()?;
        let fault = history.fault("kill -9 of all", 0);
        cluster.start_all().await?;
        history.healed(fault);
        for replica in cluster.apis() {
            history.read_all(&replica, "churn").await?;
            let status = replica.status().await?;
            ensure!(
                status.lease_clock_ms >= clock_before,
                "the lease clock went back from {clock_before} to {}",
                status.lease_clock_ms
            );
        }
        start = history.witness(&cluster.api(), "churn", start).await?;
        history.replicas(&cluster.settled().await?);
        nothing_lost(&history.check()?)?;
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mounts: .ci/run tools"]
async fn power_loss_takes_no_acknowledged_write() -> anyhow::Result<()> {
    let mut rng = Rng::seeded("power_loss_takes_no_acknowledged_write");
    let dir = tempfile::tempdir()?;
    let mut mount = match Mount::ext4(dir.path(), "disk", 192) {
        Ok(mount) => mount,
        Err(error) => {
            skip("power_loss_takes_no_acknowledged_write", &error);
            return Ok(());
        }
    };
    let settings =
        Settings { data_dirs: vec![mount.path.join("data")], snapshot_log_bytes: "256KiB", ..Settings::one() };
    let mut cluster = Cluster::prepare("power-loss", settings)?;
    for round in 0..4 {
        cluster.start_all().await?;
        // The first crash comes right after the cluster was founded. Later ones come after snapshots and purges.
        let load = Duration::from_millis(50 + rng.below(if round == 0 { 100 } else { 2500 }));
        let history = Arc::new(History::of("power-loss"));
        let start = cluster.api().grant(api::acquire("churn", &format!("first-{round}"), "me", 1000)).await?.revision;
        churn_until(&cluster, &history, &mut rng, round, async {
            tokio::time::sleep(load).await;
            cluster.replicas[0].lose_power(&mount)
        })
        .await?;
        cluster.kill_all()?;
        mount.remount()?;
        cluster.start_all().await?;
        history.read_all(&cluster.api(), "churn").await?;
        history.witness(&cluster.api(), "churn", start).await?;
        nothing_lost(&history.check()?)?;
        cluster.kill_all()?;
    }
    cluster.passed()
}
