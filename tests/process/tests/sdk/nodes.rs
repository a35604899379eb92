//! Heartbeats and the view of all nodes, against real replicas.

use std::time::{Duration, SystemTime};

use anyhow::ensure;
use tenure_client::{Client, Heartbeat, HeartbeatBuilder, HeartbeatStatus, NodeCondition, Nodes, NodesView};
use tenure_tests::{Cluster, proxy::Proxy, wait::soon};

fn client(cluster: &Cluster) -> Client {
    Client::builder()
        .endpoints(cluster.replicas.iter().map(|replica| replica.client.addr()))
        .build()
        .expect("they are addresses")
}

fn heartbeat(client: &Client, name: &str) -> HeartbeatBuilder {
    client.heartbeat(name).duration(Duration::from_secs(1)).label("tier", "web")
}

async fn pulse(heartbeat: &mut Heartbeat, so: impl Fn(&HeartbeatStatus) -> bool) -> anyhow::Result<HeartbeatStatus> {
    let waiting = async {
        let mut now = heartbeat.status();
        while !so(&now) {
            now = heartbeat.changed().await;
        }
        now
    };
    soon(waiting).await
}

async fn members(members: &mut Nodes, so: impl Fn(&NodesView) -> bool) -> anyhow::Result<NodesView> {
    let waiting = async {
        let mut now = members.view();
        while !so(&now) {
            now = members.changed().await;
        }
        now
    };
    match soon(waiting).await {
        Ok(now) => Ok(now),
        Err(_) => anyhow::bail!("not seen: {:?}", members.view()),
    }
}

fn is(snapshot: &NodesView, name: &str, so: impl Fn(NodeCondition) -> bool) -> bool {
    snapshot.nodes.iter().any(|member| member.name() == name && so(member.condition))
}

#[tokio::test]
async fn members_show_who_is_ready_who_fell_silent_and_who_left() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("sdk-members").await?;
    let client = client(&cluster);
    let mut view = client.nodes().selector("tier=web").watch().await?;
    ensure!(view.view().nodes.is_empty());
    let proxy = Proxy::start(&cluster.replicas[0].client.addr()).await?;
    let far = Client::builder().endpoints([&proxy.addr]).build()?;
    // This one must outlast a failover on a busy machine.
    let mut a = heartbeat(&client, "a").duration(Duration::from_secs(600)).start()?;
    let mut b = heartbeat(&far, "b").data("10.0.0.2").start()?;
    let _other = client.heartbeat("c").start()?;
    let beating = |pulse: &HeartbeatStatus| matches!(pulse, HeartbeatStatus::Beating { .. });
    pulse(&mut a, beating).await?;
    pulse(&mut b, beating).await?;
    let ready = |condition| condition == NodeCondition::Ready;
    let seen = members(&mut view, |now| is(now, "a", ready) && is(now, "b", ready)).await?;
    ensure!(seen.nodes.len() == 2 && seen.nodes[1].lease.data == b"10.0.0.2", "{seen:?}");

    proxy.cut(true);
    pulse(&mut b, |pulse| matches!(pulse, HeartbeatStatus::Lost(_) | HeartbeatStatus::Waiting { .. })).await?;
    let seen =
        members(&mut view, |now| is(now, "b", |condition| matches!(condition, NodeCondition::Unknown { .. }))).await?;
    let NodeCondition::Unknown { since: Some(since) } = seen.nodes[1].condition else {
        anyhow::bail!("since when? {seen:?}")
    };
    ensure!(since > SystemTime::UNIX_EPOCH + Duration::from_secs(1_600_000_000));
    proxy.cut(false);
    pulse(&mut b, beating).await?;
    members(&mut view, |now| is(now, "b", ready)).await?;

    // The death of a replica disturbs neither the heartbeats nor the view.
    cluster.replica(1)?.kill()?;
    b.stop().await.ok();
    a.stop().await?;
    members(&mut view, |now| is(now, "a", |condition| condition == NodeCondition::Left) && now.error.is_none()).await?;
    cluster.passed()
}

#[tokio::test]
async fn restarted_node_has_its_lease_back_at_once_and_two_of_one_name_do_not_fight() -> anyhow::Result<()> {
    let cluster = Cluster::one("sdk-heartbeat").await?;
    let client = client(&cluster);
    let mut old = heartbeat(&client, "a").duration(Duration::from_secs(3)).start()?;
    let HeartbeatStatus::Beating { token } =
        pulse(&mut old, |pulse| matches!(pulse, HeartbeatStatus::Beating { .. })).await?
    else {
        anyhow::bail!("not beating")
    };
    let mut new = heartbeat(&client, "a").duration(Duration::from_secs(3)).start()?;
    let HeartbeatStatus::Beating { token: newer } =
        pulse(&mut new, |pulse| matches!(pulse, HeartbeatStatus::Beating { .. })).await?
    else {
        anyhow::bail!("not beating")
    };
    ensure!(newer > token);
    pulse(&mut old, |pulse| matches!(pulse, HeartbeatStatus::Waiting { holder, .. } if holder == "a")).await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    ensure!(
        matches!(new.status(), HeartbeatStatus::Beating { token } if token == newer),
        "they fight: {:?}",
        new.status()
    );
    // When the new one leaves, the old one is back.
    new.stop().await?;
    pulse(&mut old, |pulse| matches!(pulse, HeartbeatStatus::Beating { token } if *token > newer)).await?;
    old.stop().await?;
    cluster.passed()
}
