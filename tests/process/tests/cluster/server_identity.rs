//! The lease by which each replica announces itself. Operators read it, and clients find the servers by it.

use std::{collections::BTreeMap, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_client::{Client, Error, LostReason};
use tenure_tests::{
    Cluster, Settings, Tool, api, binaries,
    v1::{self, lease::State},
    wait::{Fatal, HANG_TIMEOUT, eventually, eventually_within},
};

const NAMESPACE: &str = "tenure-system";
const SELECTOR: &str = "tenure.dev/identity=tenured";
/// Short durations, but long enough for a busy machine.
const SHORT: &str = "server_identity_duration = \"4s\"\nhost_name = \"box-1.example.net\"\n";

/// The identity leases by node id.
type Servers = BTreeMap<u64, v1::Lease>;

/// Returns the holder data of a lease as JSON.
fn said(lease: &v1::Lease) -> anyhow::Result<serde_json::Value> {
    serde_json::from_slice(&lease.holder_data).with_context(|| format!("no JSON in {lease:?}"))
}

/// Waits until the identity leases are as wanted. Asks the replicas that run.
async fn servers(cluster: &Cluster, what: &str, wanted: impl Fn(&Servers) -> bool) -> anyhow::Result<Servers> {
    let mut running = cluster.replicas.iter().filter(|replica| replica.running()).cycle();
    eventually_within(HANG_TIMEOUT, async || {
        let replica = running.next().context("no replica runs")?;
        let leases = tokio::time::timeout(Duration::from_secs(2), replica.api.list(NAMESPACE, SELECTOR)).await??;
        let servers =
            leases.into_iter().map(|lease| Ok((said(&lease)?["node_id"].as_u64().context("a number")?, lease)));
        let servers = servers.collect::<anyhow::Result<Servers>>().context(Fatal)?;
        ensure!(wanted(&servers), "not {what}: {servers:#?}");
        Ok(servers)
    })
    .await
}

fn states(servers: &Servers) -> Vec<State> {
    servers.values().map(v1::Lease::state).collect()
}

fn all_live(servers: &Servers) -> bool {
    states(servers) == [State::Held; 3]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_publishes_itself_and_its_end_shows() -> anyhow::Result<()> {
    let mut cluster = Cluster::start("identity", Settings { top: SHORT, ..Settings::failovers() }).await?;
    let born = servers(&cluster, "three live servers", all_live).await?;
    for (id, lease) in &born {
        ensure!(lease.name.starts_with("tenured-") && lease.name.len() == 34, "{lease:?}");
        ensure!(lease.holder.starts_with(&format!("{}_", lease.name)), "{lease:?}");
        ensure!(lease.labels["kubernetes.io/hostname"] == "box-1.example.net", "{lease:?}");
        ensure!(api::milliseconds(lease.retention) == 3_600_000, "{lease:?}");
        let (said, replica) = (said(lease)?, cluster.replica(*id)?);
        ensure!(said["client"] == replica.client.addr() && said["http"] == replica.http.addr(), "{said}");
    }

    // Operators see the leases with this command.
    let printed = Command::new(binaries::tenure()?)
        .args(["--endpoints", &cluster.endpoints(), "get", "lease", "-n", NAMESPACE, "-l", SELECTOR, "-o", "name"])
        .output()?;
    let names: Vec<String> = born.values().map(|lease| format!("lease/{}", lease.name)).collect();
    let printed: Vec<String> = String::from_utf8(printed.stdout)?.lines().map(str::to_owned).collect();
    ensure!(printed.len() == 3 && names.iter().all(|name| printed.contains(name)), "{printed:?} is not {names:?}");

    // The lease of a killed replica expires, and the others do not change.
    cluster.replica(2)?.kill()?;
    let killed = servers(&cluster, "one expired server", |servers| {
        states(servers) == [State::Held, State::Expired, State::Held]
    })
    .await?;
    ensure!([1, 3].iter().all(|id| killed[id].token == born[id].token), "{killed:#?}");
    ensure!(killed[&2].last_holder == born[&2].holder, "{killed:#?}");

    // The replica takes the same lease again, with a larger token.
    cluster.start_all().await?;
    let back = servers(&cluster, "three live servers again", all_live).await?;
    ensure!(
        back[&2].name == born[&2].name && back[&2].uid == born[&2].uid && back[&2].token > born[&2].token,
        "{back:#?}"
    );
    ensure!([1, 3].iter().all(|id| back[id].token == born[id].token), "{back:#?}");

    // A replica that is stopped releases its lease at once.
    cluster.replica(1)?.terminate().await?;
    let stopped = servers(&cluster, "a server that has left", |servers| states(servers)[0] != State::Held).await?;
    ensure!(stopped[&1].state() == State::Free, "it was not released: {stopped:#?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_replica_reclaims_its_lease_as_soon_as_it_is_back() -> anyhow::Result<()> {
    // The duration is an hour, so that no lease can expire during the test.
    let top = "server_identity_duration = \"1h\"\n";
    let mut cluster = Cluster::start("identity-reclaim", Settings { top, ..Settings::failovers() }).await?;
    let born = servers(&cluster, "three live servers", all_live).await?;
    cluster.replica(3)?.kill()?;
    cluster.move_away(3)?;
    cluster.start_all().await?;
    let addr = cluster.replica(3)?.client.addr();
    let back =
        servers(&cluster, "a new token", |servers| all_live(servers) && servers[&3].token > born[&3].token).await?;
    ensure!(back[&3].name == born[&3].name && back[&3].transitions == born[&3].transitions, "{back:#?}");
    ensure!(said(&back[&3])?["client"] == addr, "the new address is not in {:?}", back[&3]);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turned_off_nothing_is_published() -> anyhow::Result<()> {
    let cluster =
        Cluster::start("identity-off", Settings { top: "server_identity = false\n", ..Settings::calm() }).await?;
    // A replica publishes itself as soon as it knows a raft leader. This loop lasts much longer.
    for at in 0..20 {
        cluster.api().grant(api::acquire("ns", &format!("lease-{at}"), "me", 10_000)).await?;
    }
    let statuses = cluster.settled().await?;
    ensure!(statuses.iter().all(|status| status.leases == 20), "{statuses:#?}");
    ensure!(cluster.api().list(NAMESPACE, "").await?.is_empty(), "something was published");
    cluster.passed()
}

/// Waits until a client knows the wanted servers.
async fn knows(client: &Client, what: &str, wanted: impl Fn(&[String]) -> bool) -> anyhow::Result<()> {
    eventually(async || {
        ensure!(wanted(&client.endpoints()), "{what}: the client knows {:?}", client.endpoints());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_was_given_one_endpoint_goes_on_when_that_replica_is_killed() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("identity-discover").await?;
    servers(&cluster, "three live servers", all_live).await?;
    let addresses: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let simple = Client::builder().endpoints([&addresses[0]]).build()?;
    let client = Client::builder().endpoints([&addresses[0]]).discover(true).build()?;
    let lease = client.lease("found").duration(Duration::from_secs(6)).acquire().await?;
    knows(&client, "the other two", |known| addresses.iter().all(|address| known.contains(address))).await?;
    ensure!(
        simple.cluster().status().await.is_ok() && simple.endpoints() == addresses[..1],
        "not asked to, it learned {:?}",
        simple.endpoints()
    );

    cluster.replica(1)?.kill()?;
    let found = client.get("found").await?;
    ensure!(
        found.token == lease.token() && addresses[1..].contains(&client.endpoint()),
        "{found:?} at {}",
        client.endpoint()
    );
    // Discovery is off by default, so this client is lost.
    let error = simple.get("found").await.err().context("nobody is there")?;
    ensure!(matches!(error, Error::NotApplied(_)), "{error}");
    // This is longer than the lease lasts without a renewal.
    let kept = tokio::time::timeout(Duration::from_secs(8), lease.lost()).await;
    ensure!(kept.is_err() && lease.is_held(), "it was lost: {kept:?}");
    lease.release().await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_with_discover_goes_on_when_the_only_server_that_it_was_given_is_killed() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("identity-command").await?;
    servers(&cluster, "three live servers", all_live).await?;
    let addresses: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let heartbeat = Tool::start(
        &cluster,
        &["heartbeat", "node-1", "--duration", "6s", "-o", "name", "--discover", "--endpoints", &addresses[0]],
    )?;
    heartbeat.line("that it is heard", |line| (line == "READY").then_some(())).await?;
    let api = cluster.apis().remove(1);
    let renewed = async |after: u64| {
        eventually(async || {
            // There may be no raft leader at the moment.
            let revision = api.get("nodes", "node-1").await?.renew_revision;
            ensure!(revision > after, "not renewed after revision {after}; it printed {}", heartbeat.printed());
            Ok(revision)
        })
        .await
    };
    // A new client learns all addresses at once, and the command has had the time of two heartbeats.
    let client = Client::builder().endpoints([&addresses[0]]).discover(true).build()?;
    client.list().await?;
    knows(&client, "the other two", |known| addresses.iter().all(|address| known.contains(address))).await?;
    let before = renewed(renewed(0).await?).await?;

    cluster.replica(1)?.kill()?;
    renewed(renewed(before).await?).await?;
    ensure!(heartbeat.printed() == "READY\n", "it was lost: {}", heartbeat.printed());
    heartbeat.signal(Signal::TERM)?;
    let ended = heartbeat.ended().await?.exited(0)?;
    ensure!(ended.err.contains("nodes/node-1 is released"), "{ended:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_lease_survives_the_move_of_every_replica_to_another_address() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("identity-move").await?;
    servers(&cluster, "three live servers", all_live).await?;
    let old: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let client = Client::builder().endpoints(old.clone()).discover(true).build()?;
    let lease = client.lease("held").duration(Duration::from_secs(6)).acquire().await?;
    for id in 1..=3 {
        cluster.replica(id)?.terminate().await?;
        cluster.move_away(id)?;
        cluster.start_all().await?;
        let now = cluster.replica(id)?.client.addr();
        servers(&cluster, "three live servers", |servers| {
            all_live(servers) && said(&servers[&id]).is_ok_and(|said| said["client"] == now)
        })
        .await?;
        knows(&client, "the new address", |known| known.contains(&now)).await?;
        ensure!(lease.is_held(), "lost when replica {id} moved: {:?}", lease.lost_reason());
    }
    // No replica is at the old addresses any more, and the client does not need them.
    let new: Vec<String> = cluster.replicas.iter().map(|replica| replica.client.addr()).collect();
    let found = client.get("held").await?;
    ensure!(found.token == lease.token() && new.contains(&client.endpoint()), "{found:?} at {}", client.endpoint());
    ensure!(old.iter().chain(&new).all(|address| client.endpoints().contains(address)), "{:?}", client.endpoints());
    // The members have one vote each and new addresses, and the cluster still works without one of them.
    let statuses = cluster.settled().await?;
    ensure!(
        statuses.iter().all(|status| status.members.iter().all(|member| new.contains(&member.client_address))),
        "{statuses:#?}"
    );
    cluster.replica(2)?.kill()?;
    let kept = tokio::time::timeout(Duration::from_secs(8), lease.lost()).await;
    ensure!(kept.is_err() && lease.is_held(), "it was lost: {kept:?}");
    lease.release().await?;
    ensure!(matches!(lease.lost_reason(), Some(LostReason::Released)), "{:?}", lease.lost_reason());
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn address_where_another_cluster_answers_is_not_learned() -> anyhow::Result<()> {
    let one = || Settings::one();
    let (mine, other) = (Cluster::start("identity-mine", one()).await?, Cluster::start("identity-other", one()).await?);
    let is_live = |servers: &Servers| states(servers) == [State::Held];
    servers(&mine, "a live server", is_live).await?;
    servers(&other, "a live server", is_live).await?;
    // The replicas advertise wrong addresses, as containers may do: one of another process, and one where no process
    // listens.
    let nobody = tenure_tests::ports::find()?;
    for (name, address) in [("tenured-elsewhere", other.endpoints()), ("tenured-nowhere", nobody.addr())] {
        let labels = [("tenure.dev/identity".to_owned(), "tenured".to_owned())].into();
        let holder_data = format!("{{\"client\":\"{address}\"}}").into_bytes().into();
        mine.api()
            .grant(v1::AcquireRequest { labels, holder_data, ..api::acquire(NAMESPACE, name, "x", 60_000) })
            .await?;
    }
    let client = Client::builder().endpoints([mine.endpoints()]).build()?;
    ensure!(client.discover().await? == [mine.endpoints()], "{:?}", client.endpoints());
    let given = Client::builder().endpoints([nobody.addr(), mine.endpoints()]).build()?;
    ensure!(given.discover().await?.len() == 2, "what was given is forgotten: {:?}", given.endpoints());
    other.passed()?;
    mine.passed()
}
