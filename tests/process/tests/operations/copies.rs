//! Machines that are set back to an older copy, or cloned.

use anyhow::ensure;
use tenure_tests::{Cluster, Settings, replica::Replica, wait::eventually};

use crate::operator::{granted, healthy, logged, metric, says, start_led_by_first, tenure, tenured};

async fn calm(name: &str) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::prepare(name, Settings::calm())?;
    start_led_by_first(&mut cluster).await?;
    Ok(cluster)
}

/// Starts a replica, which must end with an error that has these words.
async fn stops(replica: &mut Replica, words: &str) -> anyhow::Result<()> {
    replica.spawn()?;
    ensure!(replica.exited().await?.code() == Some(1) && replica.log_tail(1).contains(words), replica.log_tail(5));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_from_an_older_copy_is_reported_and_repaired() -> anyhow::Result<()> {
    let mut cluster = calm("older-copy").await?;
    let copy = cluster.replicas[2].copy_data()?;
    let token = granted(&cluster.replicas[0], "lock", "first").await?.token;
    // Only the acknowledgement of replica 3 can commit this.
    cluster.replica(2)?.kill()?;
    granted(&cluster.replicas[0], "other", "first").await?;
    cluster.start_all().await?;
    // Without a write meanwhile, a heartbeat finds the loss. With one, an append may be first.
    for writes in [false, true, true, true] {
        cluster.settled().await?;
        healthy(&cluster).await?;
        let before = metric(&cluster.replicas[0], "tenure_log_reversions_total").await?;
        cluster.replica(3)?.set_back_to(&copy)?;
        if writes {
            granted(&cluster.replicas[0], "other", "first").await?;
        }
        cluster.start_all().await?;
        cluster.settled().await?;
        ensure!(metric(&cluster.replicas[0], "tenure_log_reversions_total").await? > before, "the loss is not counted");
    }
    logged(&cluster.replicas[0], "a member has lost log entries").await?;
    healthy(&cluster).await?;
    cluster.replica(2)?.kill()?;
    granted(&cluster.replicas[2], "later", "first").await?;
    ensure!(cluster.replicas[2].api.get("default", "lock").await?.token == token);
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_whose_committed_log_is_contradicted_stops_for_good_and_rejoins_as_it_says() -> anyhow::Result<()> {
    let mut cluster = calm("contradicted").await?;
    cluster.replica(2)?.kill()?;
    let copy = cluster.replicas[2].copy_data()?;
    for name in ["lock", "a", "b", "c"] {
        granted(&cluster.replicas[0], name, "first").await?;
    }
    cluster.replica(1)?.kill()?;
    cluster.replica(3)?.set_back_to(&copy)?;
    [2, 3].into_iter().try_for_each(|id| cluster.replica(id)?.spawn())?;
    // No running replica knows of the first holder.
    granted(&cluster.replicas[1], "lock", "second").await?;
    stops(cluster.replica(1)?, "contradicts what is committed here").await?;
    stops(cluster.replica(1)?, "prevents this replica from starting").await?;
    says(&tenured(&cluster, "check --data-dir data-1", 1).await?, "tenure cluster remove-member 1")?;
    tenure(&cluster, "cluster health", 1).await?;

    tenure(&cluster, "cluster remove-member 1", 0).await?;
    cluster.replica(1)?.wipe()?;
    cluster.replica(1)?.spawn()?;
    let [first, second] = [0, 1].map(|at| &cluster.replicas[at]);
    let add = format!("cluster add-member 1 {} --endpoints {}", first.peer_addr(), second.client.addr());
    eventually(async || tenure(&cluster, &add, 0).await).await?;
    healthy(&cluster).await?;
    ensure!(first.api.get("default", "lock").await?.holder == "second");
    cluster.passed()
}

/// A lone voter that starts twice from one copy uses one term twice, so no id of an entry shows the difference.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_with_another_table_under_the_same_log_ids_stops() -> anyhow::Result<()> {
    for top in ["", "server_identity = false"] {
        let mut cluster = Cluster::start("other-table", Settings { top, ..Settings::one() }).await?;
        cluster.add_replica(2)?.spawn()?;
        let (address, voter) = (cluster.replicas[1].peer_addr(), cluster.replicas[0].client.addr());
        let add = format!("cluster add-member 2 {address} --learner-only --endpoints {voter}");
        eventually(async || tenure(&cluster, &add, 0).await).await?;
        cluster.replica(2)?.kill()?;
        let copy = cluster.replicas[0].copy_data()?;
        cluster.replica(1)?.set_back_to(&copy)?;
        cluster.start_all().await?;
        let token = granted(&cluster.replicas[0], "lock", "first").await?.token;
        cluster.api().release("default", "lock", token).await?;
        cluster.settled().await?;
        cluster.replica(2)?.terminate().await?;
        let end = cluster.api().status().await?.last_log_index;

        cluster.replica(1)?.set_back_to(&copy)?;
        cluster.replica(1)?.spawn()?;
        for _ in 0..end {
            let token = granted(&cluster.replicas[0], "other", "second").await?.token;
            cluster.api().release("default", "other", token).await?;
        }
        stops(cluster.replica(2)?, "a different lease table from the quorum").await?;
        cluster.passed()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clone_stops_while_the_member_answers_and_the_member_takes_its_place_back() -> anyhow::Result<()> {
    let mut cluster = calm("clone").await?;
    let dir = tempfile::tempdir_in(cluster.dir())?;
    let mut clone = Replica::new(3, dir.path(), cluster.replicas[2].copy_data()?)?;
    cluster.configure(&clone, &[], false)?;
    let api = cluster.api();
    let on_record = async |address: String| {
        ensure!(api.status().await?.members[2].peer_address == address, "{address} is not on record");
        Ok(())
    };
    stops(&mut clone, "is a clone of it").await?;
    on_record(cluster.replicas[2].peer_addr()).await?;

    // While the member is down, its clone counts as that member after a move.
    cluster.replica(3)?.kill()?;
    clone.spawn()?;
    // Until the clone is in touch with the raft leader, it goes by the record from before the move, and would give way.
    clone.ready().await?;
    eventually(async || on_record(clone.peer_addr()).await).await?;
    stops(cluster.replica(3)?, "is a clone of it").await?;
    clone.kill()?;
    cluster.start_all().await?;
    eventually(async || on_record(cluster.replicas[2].peer_addr()).await).await?;
    healthy(&cluster).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clone_that_advertises_the_address_of_the_member_stops() -> anyhow::Result<()> {
    let cluster = calm("same-address").await?;
    let dir = tempfile::tempdir_in(cluster.dir())?;
    let mut clone = Replica::new(3, dir.path(), cluster.replicas[2].copy_data()?)?;
    clone.advertised_peer = Some(cluster.replicas[2].peer_addr());
    cluster.configure(&clone, &[], false)?;
    stops(&mut clone, "is a clone of it").await?;
    healthy(&cluster).await?;
    cluster.passed()
}
