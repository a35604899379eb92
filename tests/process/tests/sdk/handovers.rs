//! Leadership that is handed to a named successor: that of an election, and that of Raft.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_client::{Client, EndReason, Error, LeaderElection, LostReason, RunError, Term};
use tenure_tests::{
    Cluster,
    wait::{Fatal, eventually, soon},
};
use tenure_users::{Leading, lead};
use tokio::task::JoinHandle;

use crate::{
    leases::client,
    sharing::{MINUTE, until},
};

const ELECTION: &str = "main";

/// Returns a candidate whose leadership does not expire during a test.
fn candidate(client: &Client, holder: &str) -> Result<LeaderElection, Error> {
    client.election(ELECTION).holder(holder).duration(10 * MINUTE).build()
}

async fn is_queued(client: &Client, holder: &str) -> anyhow::Result<()> {
    until(client, ELECTION, |lease| lease.queue.iter().any(|waiter| waiter.holder == holder)).await?;
    Ok(())
}

/// Queues the candidate that is expected to lead next.
async fn queue_successor(client: &Client, holder: &str) -> anyhow::Result<JoinHandle<Result<Leading, RunError>>> {
    let campaign = tokio::spawn(lead(candidate(client, holder)?));
    is_queued(client, holder).await?;
    Ok(campaign)
}

/// Queues a candidate that resigns as soon as it leads. On a busy machine the successor may claim its grant too late,
/// and must then still get its turn.
async fn queue_rival(client: &Client, holder: &str) -> anyhow::Result<JoinHandle<Result<(), RunError>>> {
    let rival = candidate(client, holder)?;
    let campaign = tokio::spawn(async move { lead(rival).await?.resign().await });
    is_queued(client, holder).await?;
    Ok(campaign)
}

/// Fails unless `old` was released, the very next grant went to `holder`, and `new` is that candidate's leadership.
async fn was_handed_over(client: &Client, old: &Term, new: &Term, holder: &str) -> anyhow::Result<()> {
    ensure!(!old.is_leader() && old.is_cancelled());
    let reason = soon(old.lease().lost()).await?;
    ensure!(matches!(reason, LostReason::Released), "{reason}");
    ensure!(new.is_leader() && new.token() > old.token());

    let lease = client.get(ELECTION).await?;
    ensure!(lease.holder == holder && lease.token == new.token(), "{lease:?}");
    let mut holds = lease.recent_holds.iter().rev();
    let first = holds.next().context("no grant is recorded")?;
    ensure!(first.token == old.token() && first.end_reason == Some(EndReason::Released), "{lease:?}");
    ensure!(holds.next().is_some_and(|second| second.holder == holder), "{lease:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_resigns_to_the_named_candidate_although_another_has_waited_longer() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-resign-to").await?;
    let client = client(&cluster);
    let leading = soon(lead(candidate(&client, "old")?)).await??;
    let old = leading.clone();
    let early = queue_rival(&client, "early").await?;
    let late = queue_successor(&client, "late").await?;

    old.set_successor("late")?;
    leading.resign().await?;
    let new = soon(late).await???;
    was_handed_over(&client, &old, &new, "late").await?;

    // The candidate that was passed over is still in the election.
    new.resign().await?;
    soon(early).await???;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_candidate_leads_if_the_named_one_is_not_waiting() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-resign-to-absent").await?;
    let client = client(&cluster);
    let leading = soon(lead(candidate(&client, "old")?)).await??;
    let old = leading.clone();
    let early = queue_successor(&client, "early").await?;
    let late = queue_rival(&client, "late").await?;

    let invalid = old.set_successor("");
    ensure!(matches!(invalid, Err(Error::Misuse(_))), "{invalid:?}");
    ensure!(old.is_leader() && client.get(ELECTION).await?.holder == "old", "an invalid name must end nothing");

    old.set_successor("absent")?;
    leading.resign().await?;
    let new = soon(early).await???;
    was_handed_over(&client, &old, &new, "early").await?;

    new.resign().await?;
    soon(late).await???;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_replica_becomes_raft_leader_and_a_held_lease_survives() -> anyhow::Result<()> {
    let cluster = Cluster::calm("sdk-transfer").await?;
    let client = client(&cluster);
    let lease = client.lease("job").duration(10 * MINUTE).renew_every(Duration::from_millis(200));
    let lease = soon(lease.acquire()).await??;

    // Each follower is named once, so a transfer to a voter of the cluster's own choice is unlikely to pass.
    let first = cluster.raft_leader().await?;
    for target in (1..=3).filter(|id| *id != first) {
        // On a busy machine a transfer may time out, or an election may follow it. A retry is harmless.
        let reported = eventually(async || {
            let reported = client.cluster().transfer_raft_leader(Some(target)).await?;
            let raft_leader = cluster.raft_leader().await?;
            ensure!(raft_leader == target, "replica {raft_leader} leads instead of {target}");
            Ok(reported)
        })
        .await?;
        ensure!(reported == target, "replica {reported} was reported instead of {target}");

        let before = until(&client, "job", |_| true).await?;
        let renewed = until(&client, "job", |now| now.renew_revision > before.renew_revision).await?;
        ensure!(renewed.holder == lease.holder() && renewed.token == lease.token(), "{renewed:?}");
        ensure!(lease.is_held(), "{:?}", lease.lost_reason());
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_to_an_unknown_node_id_is_rejected() -> anyhow::Result<()> {
    let cluster = Cluster::calm("sdk-transfer-unknown").await?;
    let client = client(&cluster);
    let error = eventually(async || {
        let result = client.cluster().transfer_raft_leader(Some(99)).await;
        let error = result.err().context("the transfer succeeded").context(Fatal)?;
        ensure!(!error.is_retryable() && !error.outcome_unknown(), "{error}");
        Ok(error)
    })
    .await?;
    ensure!(matches!(error, Error::Refused(_)) && error.reason() == Some("MEMBER_NOT_FOUND"), "{error:?}");
    cluster.passed()
}
