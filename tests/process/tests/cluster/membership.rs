//! Dead or wiped replicas are replaced while the cluster serves.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use tenure_client::Client;
use tenure_tests::{
    Cluster, History, Settings, Tool,
    api::{self, Api},
    clock,
    probe::Probe,
    v1::{self, AddMemberRequest, RemoveMemberRequest, TransferLeaderRequest, member},
    wait::{HANG_TIMEOUT, answered, eventually, soon},
    workload::{Ending, Holder, Outcome, Plan},
};
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_dead_replica_is_replaced_under_load() -> anyhow::Result<()> {
    // The log is small, so that the new replica needs a snapshot.
    let settings = Settings { snapshot_log_bytes: "64KiB", ..Settings::failovers() };
    let mut cluster = Cluster::start("replace", settings).await?;
    let history = Arc::new(History::of("dead-replica-is-replaced"));
    // The snapshot must contain these leases.
    for at in 0..300 {
        cluster.api().grant(api::acquire("old", &format!("lease-{at}"), "me", 600_000)).await?;
    }
    let survivors = cluster.apis()[..2].to_vec();
    let probe = Probe::spawn(&survivors, &history).await?;
    let mut holders = Vec::new();
    for at in 0..10_usize {
        let mut holder = Holder::spawn(
            Plan::new("load", &format!("lease-{at}"), &format!("holder-{at}"), 3000, &survivors, at),
            Arc::clone(&history),
        );
        holder.granted().await?;
        holders.push(holder);
    }

    let begun = clock::now();
    cluster.replica(3)?.kill()?;
    let removed = cluster.api().cluster.clone().remove_member(RemoveMemberRequest { node_id: 3 }).await?.into_inner();
    ensure!(removed.members.iter().all(|member| member.node_id != 3), "{removed:?}");
    // The old directory must not come back. The replacement begins with an empty one, and joins when it is added.
    let _addr = {
        let replica = cluster.replica(3)?;
        replica.wipe()?;
        replica.peer.addr()
    };
    let replica = cluster.replicas.last().expect("is there");
    cluster.configure(replica, &[], false)?;
    cluster.replica(3)?.spawn()?;
    // The call goes through another replica this time, so that one of the two did not reach the raft leader directly.
    let added = add(&cluster, 3, &cluster.apis()[1]).await?;
    ensure!(
        added.members.iter().any(|member| member.node_id == 3 && member.role() == member::Role::Voter),
        "{added:?}"
    );
    cluster.replica(3)?.ready().await?;
    println!("replaced in {:?}; longest time without a write: {:?}", clock::since(begun), probe.longest_silence(begun));

    let old = cluster.apis()[2].list("old", "").await?;
    ensure!(old.len() == 300, "the new replica shows {} of 300 leases", old.len());
    let statuses = cluster.settled().await?;
    ensure!(statuses.iter().all(|status| status.state_hash == statuses[0].state_hash), "replicas differ: {statuses:?}");

    // The new replica counts: it forms a quorum with one of the old ones, and can become the raft leader.
    cluster.replica(1)?.kill()?;
    let killed = clock::now();
    ensure!(probe.writes_again(killed, HANG_TIMEOUT).await, "no write with the new replica and an old one");
    let led = transfer(&cluster.apis()[2], 3).await?;
    ensure!(led == 3 && cluster.raft_leader().await? == 3, "replica {led} leads");
    cluster.start_all().await?;
    for holder in holders {
        let lease = holder.plan.lease.clone();
        let hold = holder.stop(Ending::Release).await?;
        ensure!(hold.outcome == Outcome::Stopped(Ending::Release), "{lease} was not kept: {hold:?}");
    }
    history.check()?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newcomer_learns_from_a_raft_leader_that_was_replaced_itself() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("replaced-leader").await?;
    for at in 0..40 {
        cluster.api().grant(api::acquire("default", &format!("lease-{at}"), "me", 600_000)).await?;
    }
    // Node 3 is replaced by another replica, which becomes the raft leader.
    cluster.replica(3)?.kill()?;
    cluster.api().cluster.clone().remove_member(RemoveMemberRequest { node_id: 3 }).await?;
    cluster.replica(3)?.wipe()?;
    let replica = cluster.replicas.last().expect("is there");
    cluster.configure(replica, &[], false)?;
    cluster.replica(3)?.spawn()?;
    add(&cluster, 3, &cluster.api()).await?;
    cluster.replica(3)?.ready().await?;
    eventually(async || {
        transfer(&cluster.api(), 3).await?;
        ensure!(cluster.raft_leader().await? == 3);
        Ok(())
    })
    .await?;
    // The new replica reads of the first node 3 in the log long before it reads of the second one.
    cluster.add_replica(4)?.spawn()?;
    add(&cluster, 4, &cluster.api()).await?;
    cluster.replica(4)?.ready().await?;
    let statuses = cluster.settled().await?;
    ensure!(statuses.iter().all(|status| status.state_hash == statuses[0].state_hash), "replicas differ: {statuses:?}");
    cluster.passed()
}

/// Adds a running replica, which may not listen yet.
async fn add(cluster: &Cluster, node_id: u64, through: &Api) -> anyhow::Result<v1::AddMemberResponse> {
    let replica = cluster.replicas.iter().rev().find(|replica| replica.id == node_id).expect("is there");
    let request = AddMemberRequest { node_id, peer_address: replica.peer.addr(), learner_only: false };
    Ok(answered(|| async { through.cluster.clone().add_member(request.clone()).await }).await?.into_inner())
}

/// Hands raft leadership to a replica. Returns the raft leader that the answer names.
async fn transfer(through: &Api, node_id: u64) -> anyhow::Result<u64> {
    let call = || async { through.cluster.clone().transfer_leader(TransferLeaderRequest { node_id }).await };
    Ok(answered(call).await?.into_inner().raft_leader_id)
}

/// Returns the reason in an error that a replica sent.
fn reason(error: &Status) -> Option<String> {
    error.get_details_error_info().map(|info| info.reason)
}

/// Waits for the end of a stream. Returns the reason of its error.
async fn end<T>(mut stream: Streaming<T>) -> anyhow::Result<Option<String>> {
    let ended = async {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(error) => return reason(&error),
            }
        }
    };
    soon(ended).await.context("the stream goes on")
}

/// Returns the reason with which a replica refuses every call, if it is the same for all.
async fn refusal_of_all(api: &Api) -> Option<String> {
    let (mut lease, mut cluster) = (api.lease.clone(), api.cluster.clone());
    let (namespace, name) = ("default".to_owned(), "held".to_owned());
    let stale = v1::GetRequest { namespace: namespace.clone(), name: name.clone(), stale: true, ..Default::default() };
    let refused = [
        lease.get(stale).await.err(),
        lease.list(v1::ListRequest { stale: true, ..Default::default() }).await.err(),
        lease
            .history(v1::HistoryRequest { namespace: namespace.clone(), name: name.clone(), ..Default::default() })
            .await
            .err(),
        lease.watch(v1::WatchRequest::default()).await.err(),
        lease.acquire(api::acquire(&namespace, "new", "me", 10_000)).await.err(),
        lease.renew(tokio_stream::pending()).await.err(),
        lease.release(v1::ReleaseRequest { namespace, name, token: 7, ..Default::default() }).await.err(),
        cluster.status(v1::StatusRequest::default()).await.err(),
        cluster.transfer_leader(TransferLeaderRequest { node_id: 1 }).await.err(),
    ];
    let reasons: Vec<Option<String>> = refused.iter().map(|error| reason(error.as_ref()?)).collect();
    reasons.iter().all(|reason| *reason == reasons[0]).then(|| reasons[0].clone()).flatten()
}

const REMOVED: Option<&str> = Some("REMOVED_FROM_CLUSTER");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_replica_that_still_runs_refuses_everything_and_ends_its_streams() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("removed").await?;
    let there = cluster.apis()[2].clone();
    cluster.api().grant(api::acquire("default", "held", "me", 600_000)).await?;
    let watch = there.lease.clone().watch(v1::WatchRequest::default()).await?.into_inner();
    let renewals = there.lease.clone().renew(tokio_stream::pending()).await?.into_inner();
    let queue = v1::AcquireRequest { wait_for: api::seconds(600), ..api::acquire("default", "held", "you", 10_000) };
    let mut waiting = there.lease.clone().acquire(queue).await?.into_inner();
    ensure!(matches!(
        waiting.message().await?.and_then(|answer| answer.result),
        Some(v1::acquire_response::Result::Queued(_))
    ));

    let removed = Tool::start(&cluster, &["cluster", "remove-member", "3"])?.ended().await?.exited(0)?;
    ensure!(removed.out.contains("node 3 removed") && removed.err.contains("two voters are left"), "{removed:?}");
    let ends = [end(watch).await?, end(renewals).await?, end(waiting).await?];
    ensure!(ends.iter().all(|end| end.as_deref() == REMOVED), "{ends:?}");
    ensure!(refusal_of_all(&there).await.as_deref() == REMOVED);
    let (status, ready) = tenure_tests::page(&cluster.replicas[2].http.addr(), "/readyz").await?;
    ensure!(status == 503 && ready.ends_with("removed from the cluster\n"), "{ready}");
    let notice = "was removed from its cluster";
    let notices = cluster.replicas[2].log_with(notice).await?.matches(notice).count();
    ensure!(notices == 1, "its log says so {notices} times");

    // A client finds another replica. A client that knows no other one gets an error at once.
    let addrs: Vec<String> = cluster.replicas.iter().rev().map(|replica| replica.client.addr()).collect();
    Client::builder().endpoints(&addrs).build()?.get("held").await?;
    let lonely = Client::builder().endpoints([&addrs[0]]).request_timeout(10 * HANG_TIMEOUT).build()?;
    let error = soon(lonely.get("held")).await?.expect_err("it was removed");
    ensure!(error.reason() == REMOVED, "{error}");

    // The replica remembers its removal after a restart.
    let replica = cluster.replica(3)?;
    replica.terminate().await?;
    replica.spawn()?;
    eventually(async || {
        let refusal = refusal_of_all(&there).await;
        ensure!(refusal.as_deref() == REMOVED, "{refusal:?}");
        Ok(())
    })
    .await?;

    // The replica serves again after it was added anew.
    let replica = cluster.replica(3)?;
    replica.terminate().await?;
    replica.wipe()?;
    replica.spawn()?;
    add(&cluster, 3, &cluster.api()).await?;
    cluster.replica(3)?.ready().await?;
    ensure!(there.get("default", "held").await?.holder == "me");
    cluster.passed()
}
