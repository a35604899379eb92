//! A replica that cannot serve sends its clients away, and one that only waits for an election does not.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tenure_client::{Client, LeaderState};
use tenure_tests::{
    Api, Cluster, api,
    kube::{self, KubeApi},
    replica::Replica,
    v1,
    wait::{HANG_TIMEOUT, answered, eventually, eventually_within, soon},
    waiter::Waiter,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::{Code, Request, Status, Streaming};

fn request(holder: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { request_id: holder.into(), ..api::acquire("default", "lock", holder, 600_000) }
}

async fn watch(api: &Api, after_revision: u64) -> Result<Streaming<v1::WatchResponse>, Status> {
    Ok(api.lease.clone().watch(v1::WatchRequest { after_revision, ..Default::default() }).await?.into_inner())
}

fn is_shed<T: std::fmt::Debug>(result: Result<T, Status>) -> anyhow::Result<()> {
    api::refused_as(result, Code::Unavailable, "NO_RAFT_LEADER")
}

async fn drain(mut changes: Streaming<v1::WatchResponse>) -> Result<(), Status> {
    while changes.message().await?.is_some() {}
    Ok(())
}

/// Checks that each API rejects a read without using its time, serves a stale one, and closes a connection.
async fn rejects_calls(replica: &Replica) -> anyhow::Result<()> {
    let get = async |stale| {
        let mut request = Request::new(v1::GetRequest { name: "lock".into(), stale, ..Default::default() });
        request.set_timeout(Duration::from_secs(3_600));
        Api::new(&replica.api.addr).lease.get(request).await
    };
    is_shed(soon(get(false)).await?)?;
    get(true).await?;
    let lease = format!("{}/lock", kube::leases("default"));
    let stale =
        KubeApi::new(&replica.kube.addr()).send("GET", &format!("{lease}?resourceVersion=0"), &Value::Null).await?;
    ensure!(stale.0 == 200, "{stale:?}");
    for path in ["/v1/namespaces/default/leases/lock", &lease] {
        let mut connection = tokio::net::TcpStream::connect(replica.kube.addr()).await?;
        connection
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: {}\r\n\r\n", replica.kube.addr()).as_bytes())
            .await?;
        let mut response = String::new();
        soon(connection.read_to_string(&mut response)).await??;
        ensure!(
            ["HTTP/1.1 503", "connection: close", "several seconds"].iter().all(|it| response.contains(it)),
            "{response}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn replica_without_a_quorum_sheds_its_clients_and_waiters_keep_their_places() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("shedding").await?;
    let api = cluster.replica(1)?.api.clone();
    let fresh = || Api::new(&api.addr);
    let token = api.grant(request("first")).await?.token;
    let waiters = [Waiter::join(&api, request("second")).await?, Waiter::join(&api, request("third")).await?];
    let changes = watch(&api, 0).await?;
    let kube = KubeApi::new(&cluster.replica(1)?.kube.addr());
    let client = Client::builder().endpoints([&api.addr]).request_timeout(Duration::from_secs(4)).build()?;
    let election = client.election("lock").build()?;
    let mut observer = election.observe().await?;
    let mut plain = election.observe().await?;
    ensure!(matches!(observer.next_state().await?, LeaderState::Led(_)) && plain.next().await?.is_some());
    let mut nodes = client.nodes().watch().await?;

    cluster.replica(2)?.kill()?;
    cluster.replica(3)?.kill()?;
    is_shed(soon(drain(changes)).await?)?;
    for waiter in waiters {
        is_shed(Err::<(), _>(waiter.granted().await.unwrap_err().downcast()?))?;
    }
    let ended = tokio::time::timeout(Duration::from_secs(15), kube.watch("default", token, u64::MAX)).await?;
    ensure!(ended.is_err_and(|error| error.to_string().contains("ended before")));
    rejects_calls(&cluster.replicas[0]).await?;
    let mut resumed = watch(&fresh(), token).await?;
    ensure!(resumed.message().await?.context("no response")?.stale);
    is_shed(soon(drain(resumed)).await?)?;
    ensure!(matches!(soon(observer.next_state()).await??, LeaderState::Unknown(_)));
    ensure!(soon(nodes.changed()).await?.error.is_some());
    ensure!(soon(plain.next()).await?.is_err());

    cluster.replica(2)?.spawn()?;
    let third = eventually(async || Waiter::join(&fresh(), request("third")).await).await?;
    ensure!(third.queued.position == 2, "{third:?}");
    let second = Waiter::join(&fresh(), request("second")).await?;
    ensure!(matches!(soon(observer.next_state()).await??, LeaderState::Led(leader) if leader.token == token));
    while soon(nodes.changed()).await?.error.is_some() {}
    fresh().release("default", "lock", token).await?;
    let next = second.granted().await?;
    eventually(async || plain.next().await?.filter(|leader| leader.token == next.token).context("the old leader"))
        .await?;
    cluster.passed()
}

#[tokio::test]
async fn waiters_whose_streams_end_without_a_quorum_are_skipped_afterwards() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("shed-waiters").await?;
    // A follower cannot append to the log by itself, so everything that it submits without a quorum is lost.
    let raft_leader = cluster.raft_leader().await?;
    let survivor = raft_leader % 3 + 1;
    let api = cluster.replica(survivor)?.api.clone();
    let token = api.grant(request("first")).await?.token;
    let impatient = Waiter::join(&api, request("hangs-up")).await?;
    let without_id = v1::AcquireRequest { request_id: String::new(), ..request("without-id") };
    let shed = [Waiter::join(&api, without_id).await?, Waiter::join(&api, request("gives-up")).await?];

    cluster.replica(raft_leader)?.kill()?;
    cluster.replica(survivor % 3 + 1)?.kill()?;
    drop(impatient);
    for waiter in shed {
        is_shed(Err::<(), _>(waiter.granted().await.unwrap_err().downcast()?))?;
    }
    cluster.replica(raft_leader)?.spawn()?;

    // This waiter keeps the replica's session alive, to which the others belong too.
    let live = eventually(async || Waiter::join(&Api::new(&api.addr), request("live")).await).await?;
    let api = Api::new(&api.addr);
    eventually_within(HANG_TIMEOUT, async || {
        let queue = api.queue("lock").await?;
        ensure!(queue.iter().all(|waiter| waiter.detached == (waiter.holder != "live")), "{queue:?}");
        Ok(())
    })
    .await?;
    answered(|| api.release("default", "lock", token)).await?;
    let holds = live.granted().await?.recent_holds;
    ensure!(holds.iter().all(|hold| ["first", "live"].contains(&hold.holder.as_str())), "{holds:?}");
    cluster.passed()
}

#[tokio::test]
async fn raft_election_closes_no_stream_of_a_surviving_replica() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("no-shedding").await?;
    let raft_leader = cluster.raft_leader().await?;
    let api = cluster.replica(raft_leader % 3 + 1)?.api.clone();
    let token = api.grant(request("first")).await?.token;
    let waiter = Waiter::join(&api, request("second")).await?;
    let changes = watch(&api, 0).await?;
    cluster.replica(raft_leader)?.kill()?;
    let ended = tokio::time::timeout(Duration::from_secs(10), drain(changes)).await;
    ensure!(ended.is_err(), "{ended:?}");
    answered(|| api.release("default", "lock", token)).await?;
    waiter.granted().await?;
    cluster.passed()
}
