//! Groups of shards, with workers that talk to followers.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_tests::{
    Api, Cluster, Worker,
    api::{self, refused_as, shared, whole, worker},
    v1::{self, hold::EndReason, lease::State},
    wait::{Fatal, answered, eventually},
};
use tonic::Code;
use tonic_types::StatusExt as _;

use super::{PLACEHOLDER, quiet};

/// A time that is longer than the pause after a join, so a yield that would come has come.
const PAUSE: Duration = Duration::from_millis(2_500);

/// Returns the holder and the token of each shard of `mail`.
async fn holds(api: &Api) -> anyhow::Result<Vec<(String, u64)>> {
    Ok(api.subleases("mail").await?.into_iter().map(|shard| (shard.holder, shard.token)).collect())
}

/// Waits until a worker is asked to yield this many shards, and returns their numbers.
async fn asked_to_yield(worker: &Worker, count: usize) -> anyhow::Result<Vec<u32>> {
    eventually(async || {
        let numbers = worker.yielding().await.context(Fatal)?;
        ensure!(numbers.len() >= count, "only {numbers:?} are asked to yield");
        Ok(numbers)
    })
    .await
}

/// Waits until a replica has a raft leader again.
async fn serves(api: &Api) -> anyhow::Result<()> {
    answered(|| api.get("default", "mail")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_and_leave_move_shards_after_their_release_and_a_new_raft_leader_moves_none() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("shards").await?;
    let apis = cluster.followers_first().await?;
    let (api, mut first) = (&apis[0], Worker::join(&apis[0], worker("mail", "first", 4)).await?);
    ensure!((&*first.group.holder, first.group.shards) == (PLACEHOLDER, 4), "{:?}", first.group);
    ensure!(first.claim(4).await? == [0, 1, 2, 3]);
    for (number, shard) in &first.shards {
        ensure!((&*shard.name, &*shard.holder, shard.shards) == (&*format!("mail:{number}"), "first", 4), "{shard:?}");
    }

    let (before, mut second) = (holds(api).await?, Worker::join(&apis[1], worker("mail", "second", 4)).await?);
    ensure!(asked_to_yield(&first, 2).await? == [2, 3], "the newest shards yield");
    ensure!(holds(api).await? == before, "a shard has moved before its release");
    first.release(2).await?;
    first.release(3).await?;
    ensure!(second.claim(2).await? == [2, 3] && second.shards[&2].token > before[3].1, "{:?}", second.shards);
    let group = api.get("default", "mail").await?;
    ensure!((group.shards, group.subleases, group.waiters) == (4, 4, 2), "{group:?}");

    let (before, raft_leader) = (holds(api).await?, cluster.raft_leader().await?);
    cluster.replica(raft_leader)?.kill()?;
    for (api, worker) in apis.iter().zip([&mut first, &mut second]) {
        serves(api).await?;
        worker.reattach().await?;
    }
    tokio::time::sleep(PAUSE).await;
    ensure!(first.yielding().await?.is_empty() && second.yielding().await?.is_empty());
    ensure!(holds(api).await? == before && api.queue("mail").await?.len() == 2);

    second.leave().await?;
    ensure!(second.ended().await? == EndReason::Released);
    ensure!(holds(api).await? == before, "the end of a place has ended a hold");
    second.release(3).await?;
    ensure!(first.claim(3).await? == [0, 1, 3] && holds(api).await?[..3] == before[..3]);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_with_reclaim_keeps_its_shards_and_a_worker_that_claims_nothing_loses_its_place() -> anyhow::Result<()>
{
    let cluster = Cluster::start("shards-places", quiet()).await?;
    let api = cluster.api();
    let mut silent = Worker::join(&api, worker("other", "silent", 2)).await?;
    let mut old = Worker::join(&api, worker("mail", "me", 3)).await?;
    old.claim(3).await?;
    let again = v1::AcquireRequest { request_id: "again".into(), reclaim: true, ..worker("mail", "me", 3) };
    let mut new = Worker::join(&api, again).await?;
    ensure!(new.claim(3).await? == [0, 1, 2] && old.ended().await? == EndReason::Reclaimed);
    for (number, shard) in &old.shards {
        ensure!(api.renewed(shard.token).await.is_err() && new.shards[number].token > shard.token, "{shard:?}");
    }
    let before = holds(&api).await?;
    new.reattach().await?;
    ensure!(holds(&api).await? == before, "a repeated request has reclaimed again");

    ensure!(silent.ended().await? == EndReason::Unclaimed && api.queue("other").await?.is_empty());
    let reason = api.history("other:0").await?.first().map(v1::Hold::end_reason);
    ensure!(reason == Some(EndReason::Unclaimed), "{reason:?}");
    silent.reattach().await?;
    ensure!(silent.claim(2).await? == [0, 1]);
    cluster.passed()
}

/// Fails unless a request is refused because the lease is in use with this number of shards.
async fn mismatches(api: &Api, request: v1::AcquireRequest, shards: &str) -> anyhow::Result<()> {
    let answer = api.acquire(v1::AcquireRequest { wait_for: api::seconds(60), ..request }).await;
    let info = answer.as_ref().err().and_then(|status| status.get_details_error_info());
    refused_as(answer, Code::FailedPrecondition, "SHARDS_MISMATCH")?;
    let metadata = info.context("the refusal has no details")?.metadata;
    ensure!(metadata.get("shards").is_some_and(|told| told == shards), "{metadata:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn number_of_shards_changes_only_while_the_lease_is_not_in_use() -> anyhow::Result<()> {
    let (cluster, api) = super::at_follower("shards-mismatch").await?;
    let mut first = Worker::join(&api, worker("mail", "first", 1)).await?;
    let others = || [worker("mail", "other", 2), whole("mail", "other"), shared("mail", "other", 2, 1)];
    for request in others() {
        mismatches(&api, request, "1").await?;
    }
    // A held shard keeps the group, although no worker has a place.
    first.claim(1).await?;
    first.leave().await?;
    for request in others() {
        mismatches(&api, request, "1").await?;
    }
    let revoke = api.lease.clone().revoke(v1::RevokeRequest { name: "mail".into(), ..Default::default() }).await;
    refused_as(revoke, Code::FailedPrecondition, "LEASE_IS_SHARED")?;
    first.release(0).await?;
    let free = api.get("default", "mail").await?;
    ensure!(free.state() != State::Held && free.shards == 0, "{free:?}");
    ensure!(Worker::join(&api, worker("mail", "other", 2)).await?.group.shards == 2);

    for request in [whole("db", "first"), shared("gpus", "first", 2, 1)] {
        api.grant(request.clone()).await?;
        mismatches(&api, worker(&request.name, "other", 2), "0").await?;
    }
    cluster.passed()
}
