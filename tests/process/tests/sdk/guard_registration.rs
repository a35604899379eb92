//! What the SDK tells `tenure guard`, against a mock guard and real replicas.

use std::{
    fs,
    os::unix::{fs::MetadataExt as _, net::UnixListener},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tenure_client::{Acquired, Client, ClientBuilder, HeartbeatStatus, LeaderElection, Step, v1};
use tenure_tests::{
    Cluster, Tool, binaries,
    mock_guard::MockGuard,
    wait::{eventually, soon},
};
use tenure_users::lead;
use tokio::process::Command;

use crate::leases::client;

/// A duration that no test outlasts, so that no `drop` comes from an expiry.
const LONG: Duration = Duration::from_secs(300);
const SHORT: Duration = Duration::from_secs(2);
/// An interval between renewals at which a holder soon learns of a loss.
const OFTEN: Duration = Duration::from_millis(20);

fn builder(cluster: &Cluster, guard: &MockGuard) -> ClientBuilder {
    Client::builder().endpoints(cluster.endpoints().split(',')).guard_socket(guard.path())
}

async fn start(test: &str) -> anyhow::Result<(Cluster, MockGuard, Client)> {
    let cluster = Cluster::one(test).await?;
    let guard = MockGuard::start()?;
    let client = builder(&cluster, &guard).build()?;
    Ok((cluster, guard, client))
}

async fn beats(heartbeat: &mut tenure_client::Heartbeat) -> anyhow::Result<()> {
    soon(async { while !matches!(heartbeat.changed().await, HeartbeatStatus::Beating { .. }) {} }).await
}

async fn becomes_guarded(election: &LeaderElection, guarded: bool) -> anyhow::Result<()> {
    eventually(async || (election.status().guarded == guarded).then_some(()).context("the status is unchanged")).await
}

#[tokio::test]
async fn lines_name_the_socket_and_the_request_that_the_cluster_has() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-lines").await?;
    ensure!(guard.connections() == 0);
    let lease = client.lease("job").holder("me").duration(LONG).renew_every(OFTEN).acquire().await?;
    let lines = guard.lines(2).await?;
    let process = &lines[0].parse::<Value>()?["process"];
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let file = fs::metadata(guard.path())?;
    let socket = format!("{}:{}", file.dev(), file.ino());
    let (pid, boot) = (std::process::id(), boot.trim());
    ensure!(lines[0] == format!(r#"{{"v":1,"process":{process},"pid":{pid},"boot":"{boot}","socket":"{socket}"}}"#));
    let id = lines[1].parse::<Value>()?["add"].as_str().context("it is an add")?.to_owned();
    ensure!(lines[1] == format!(r#"{{"add":"{id}","namespace":"default","name":"job","holder":"me","kind":"lease"}}"#));

    let release =
        v1::ReleaseRequest { name: "job".into(), holder: "me".into(), request_id: id.clone(), ..Default::default() };
    ensure!(client.raw().release(release).await?.outcome() == v1::release_response::Outcome::Released);
    // Whether a release of the handle would succeed depends on how soon it follows the one above.
    soon(lease.lost()).await?;
    ensure!(guard.lines(3).await?[2] == format!(r#"{{"drop":"{id}"}}"#));
    cluster.passed()
}

#[tokio::test]
async fn every_kind_is_added_and_dropped_over_one_connection() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-kinds").await?;
    let lease = |name| client.lease(name).duration(LONG);
    lease("permit").limit(2).acquire().await?.release().await?;
    lease("reader").shared().acquire().await?.release().await?;
    for lease in Client::acquire_all([lease("a"), lease("b")]).await? {
        lease.release().await?;
    }
    let second_client = builder(&cluster, &guard).build()?;
    lead(second_client.election("main").duration(LONG).build()?).await?.resign().await?;
    let mut heartbeat = client.heartbeat("node").duration(LONG).start()?;
    beats(&mut heartbeat).await?;
    heartbeat.stop().await?;
    lease("report").once(UNIX_EPOCH + LONG).await?.context("the run is due")?.release().await?;
    let mut group = lease("mail").shard_group(2).await?;
    let _shard = soon(group.next()).await??;
    group.close().await?;
    let _lease = lease("last").acquire().await?;
    client.release_all().await?;
    let expected = [
        &["add lease default/permit", "drop permit", "add lease default/reader", "drop reader"][..],
        &["add lease default/a", "add lease default/b", "drop a", "drop b", "add lease default/main", "drop main"],
        &["add heartbeat nodes/node", "drop node", "add run default/report", "drop report"],
        &["add worker default/mail", "drop mail", "add lease default/last", "drop last"],
    ];
    guard.sees(&expected.concat()).await?;
    ensure!(guard.connections() == 1);
    cluster.passed()
}

#[tokio::test]
async fn add_precedes_the_request_and_drop_follows_the_release() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-order").await?;
    cluster.replicas[0].signal(Signal::STOP)?;
    let first = tokio::spawn(client.lease("first").duration(LONG).acquire());
    guard.sees(&["add lease default/first"]).await?;
    cluster.replicas[0].signal(Signal::CONT)?;
    let first = first.await??;

    cluster.replicas[0].signal(Signal::STOP)?;
    let stop = first.cancellation();
    let release = tokio::spawn(async move { first.release().await });
    soon(stop.cancelled()).await?;
    let second = tokio::spawn(client.lease("second").duration(LONG).acquire());
    guard.sees(&["add lease default/first", "add lease default/second"]).await?;
    cluster.replicas[0].signal(Signal::CONT)?;
    release.await??;
    let _second = second.await??;
    guard.sees(&["add lease default/first", "add lease default/second", "drop first"]).await?;
    cluster.passed()
}

#[tokio::test]
async fn denial_cancellation_errors_and_loss_leave_nothing_registered() -> anyhow::Result<()> {
    let (cluster, guard, guarded) = start("sdk-guard-leaks").await?;
    let _taken = client(&cluster).lease("taken").duration(LONG).acquire().await?;
    let lease = |name| guarded.lease(name).duration(LONG);
    ensure!(matches!(lease("taken").try_acquire().await?, Acquired::Denied(_)));
    for is_dropped in [false, true] {
        let mut attempt = lease("taken").wait_forever().begin()?;
        let Step::Queued { .. } = attempt.next().await? else { bail!("not queued") };
        if is_dropped {
            drop(attempt)
        } else {
            attempt.give_up().await?
        }
        guarded.settled().await;
    }
    ensure!(lease("bad name").acquire().await.is_err());
    guarded.settled().await;
    ensure!(lease("bad name").shard_group(2).await.is_err());
    guarded.settled().await;
    let revoked = lease("revoked").renew_every(OFTEN).acquire().await?;
    guarded.revoke("revoked").await?;
    soon(revoked.lost()).await?;
    revoked.release().await?;
    let expected = [
        &["add lease default/taken", "drop taken"].repeat(3)[..],
        &["add lease default/bad name", "drop bad name", "add worker default/bad name", "drop bad name"],
        &["add lease default/revoked", "drop revoked"],
    ];
    guard.sees(&expected.concat()).await?;
    cluster.passed()
}

#[tokio::test]
async fn requests_whose_end_is_unknown_are_dropped_during_the_outage() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-outage").await?;
    let _lost = client.lease("job").duration(SHORT).acquire().await?;
    cluster.replicas[0].signal(Signal::STOP)?;
    let impatient = builder(&cluster, &guard).request_timeout(Duration::from_millis(100)).build()?;
    ensure!(impatient.lease("job").duration(SHORT).try_acquire().await.is_err());
    guard.sees(&["add lease default/job", "add lease default/job", "drop job", "drop job"]).await?;
    cluster.replicas[0].signal(Signal::CONT)?;
    cluster.passed()
}

#[tokio::test]
async fn lease_that_is_kept_on_purpose_is_dropped_but_one_that_a_panic_leaves_is_not() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-kept").await?;
    let panicking = client.lease("panic").duration(LONG).acquire().await?;
    let work = std::thread::spawn(move || {
        let _lease = panicking;
        panic!("the injected fault");
    });
    ensure!(work.join().is_err());
    let election = client.election("main").duration(LONG).build()?;
    ensure!(election.run_until(std::future::pending(), |_| async { panic!("the injected fault") }).await.is_err());
    drop(client.lease("kept").duration(LONG).acquire().await?);
    let mut heartbeat = client.heartbeat("node").duration(LONG).start()?;
    beats(&mut heartbeat).await?;
    drop(heartbeat);
    let mut group = client.lease("mail").duration(LONG).shard_group(1).await?;
    let _shard = soon(group.next()).await??;
    group.close_keeping_shards().await?;
    let expected = [
        ["add lease default/panic", "add lease default/main", "add lease default/kept", "drop kept"],
        ["add heartbeat nodes/node", "drop node", "add worker default/mail", "drop mail"],
    ];
    guard.sees(&expected.concat()).await?;
    cluster.passed()
}

#[tokio::test]
async fn excluded_requests_are_not_registered() -> anyhow::Result<()> {
    let (cluster, guard, client) = start("sdk-guard-excluded").await?;
    let _off = client.lease("off").guarded(false).acquire().await?;
    let _own_id = client.lease("own-id").request_id("mine").acquire().await?;
    let _set = Client::acquire_all([client.lease("set").request_id("ours")]).await?;
    let _run = client.lease("run").guarded(false).once(UNIX_EPOCH + LONG).await?;
    let _reclaiming = client.lease("reclaiming").reclaim(true).shard_group(1).await?;
    let _reclaimed = client.lease("reclaimed").holder("me").reclaim(true).acquire().await?;
    let _named = client.lease("named").request_id("worker").shard_group(1).await?;
    let mut heartbeat = client.heartbeat("node").guarded(false).start()?;
    beats(&mut heartbeat).await?;
    let election = client.election("main").guarded(false).build()?;
    let _leadership = lead(election.clone()).await?;
    let duration = Some(LONG.try_into()?);
    let raw = v1::AcquireRequest { name: "raw".into(), holder: "me".into(), duration, ..Default::default() };
    client.raw().acquire(raw).decision().await?;
    let _unguarded = builder(&cluster, &guard).guarded(false).build()?.lease("client").acquire().await?;
    let _seeded = builder(&cluster, &guard).seed(1).build()?.lease("seeded").acquire().await?;
    ensure!(guard.connections() == 0);

    let last = client.election("last").build()?;
    let _last = lead(last.clone()).await?;
    guard.sees(&["add lease default/last"]).await?;
    becomes_guarded(&last, true).await?;
    ensure!(!election.status().guarded);
    cluster.passed()
}

#[tokio::test]
async fn guard_that_starts_late_or_restarts_gets_the_open_requests_and_sets_the_status() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-guard-restart").await?;
    let guard = MockGuard::absent()?;
    let client = builder(&cluster, &guard).build()?;
    let election = client.election("main").build()?;
    let _leadership = lead(election.clone()).await?;
    let mut processes = Vec::new();
    for _ in 0..2 {
        becomes_guarded(&election, false).await?;
        client.lease("ended").acquire().await?.release().await?;
        guard.listen()?;
        guard.sees(&["add lease default/main"]).await?;
        becomes_guarded(&election, true).await?;
        guard.say(r#"{"guarded":false,"reason":"full"}"#)?;
        becomes_guarded(&election, false).await?;
        guard.say("no JSON\n{\"guarded\":true}")?;
        becomes_guarded(&election, true).await?;
        processes.push(guard.lines(1).await?[0].parse::<Value>()?["process"].clone());
        ensure!(guard.connections() == 1);
        guard.stop()?;
    }
    ensure!(processes[0] == processes[1]);
    cluster.passed()
}

#[tokio::test]
async fn frozen_guard_fails_no_call() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-guard-frozen").await?;
    let guard = MockGuard::absent()?;
    let _frozen = UnixListener::bind(guard.path())?;
    let client = builder(&cluster, &guard).build()?;
    // The socket's buffer holds fewer lines than this.
    for _ in 0..200 {
        soon(client.lease("job").acquire()).await??.release().await?;
    }
    let election = client.election("main").build()?;
    ensure!(lead(election.clone()).await?.is_leader() && !election.status().guarded);
    cluster.passed()
}

#[test]
fn registration_outlives_the_client_and_its_runtime() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let (cluster, guard, client) = runtime.block_on(start("sdk-guard-runtime"))?;
    let short_lived = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let lease = short_lived.block_on(client.lease("job").duration(LONG).acquire())?;
    drop((short_lived, client, lease));
    runtime.block_on(guard.sees(&["add lease default/job"]))?;
    guard.stop()?;
    guard.listen()?;
    runtime.block_on(guard.sees(&["add lease default/job"]))?;
    cluster.passed()
}

#[tokio::test]
async fn election_app_registers_only_with_the_variable() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-guard-app").await?;
    let guard = MockGuard::start()?;
    let program = binaries::examples()?.join("election-app");
    let start = |name: &str, fault: &str, variable: &std::path::Path| {
        let mut command = Command::new(&program);
        command.args([&cluster.endpoints(), name, "me", "15000", fault]).env("TENURE_GUARD", variable);
        Tool::spawn(command)
    };
    let prints = async |app: &Tool, word: &str| app.line(word, |line| line.starts_with(word).then_some(())).await;
    let plain = start("plain", "none", "".as_ref())?;
    prints(&plain, "working").await?;
    let lock = start("lock", "lock", &guard.path())?;
    prints(&lock, "working").await?;
    lock.signal(Signal::TERM)?;
    ensure!(lock.ended().await?.exited(0)?.out.ends_with("shut down\n"));
    guard.sees(&["add lease default/lock", "drop lock"]).await?;
    let blocked = start("main", "block", &guard.path())?;
    prints(&blocked, "guarded").await?;
    guard.sees(&["add lease default/lock", "drop lock", "add lease default/main"]).await?;
    guard.say(r#"{"guarded":false}"#)?;
    prints(&blocked, "unguarded").await?;
    ensure!(!plain.printed().contains("guarded"));
    cluster.passed()
}
