//! The chart's checks read the tables of `tenure cluster status` and `tenure cluster health`.

use anyhow::{Context as _, ensure};
use tenure_tests::{Cluster, Settings, binaries, wait::eventually};

use super::printed;

const MEMBER_ROWS: &str = "grep '^[0-9][0-9]*  *[VL]'";
const STATUS_COLUMNS: &str = "read -r id _ _ _ _ _ peer";
const HEALTHY_ROW: &str = r#"grep -q "^$id  *[A-Z]*  *yes""#;
const CLUSTER_ID: &str = r#"read -r _ id _ && [ "$id" != -, ] && echo "${id%,}""#;

/// Returns the command that prints a table as replica 1 knows it.
fn table(cluster: &Cluster, command: &str) -> String {
    format!("tenure cluster {command} --output table --timeout 5s --endpoints {} 2>/dev/null", cluster.api().addr)
}

/// Returns the cluster id that the chart reads, which is empty if it finds none.
async fn parsed_cluster_id(cluster: &Cluster) -> anyhow::Result<String> {
    let status = table(cluster, "status");
    printed(
        cluster.dir(),
        &format!("status=$({status}); [ \"$status\" ] && echo \"$status\" | {{ {CLUSTER_ID} || :; }}"),
    )
    .await
}

/// Waits until the chart finds every replica with its peer address, and finds exactly these healthy.
async fn chart_observes(cluster: &Cluster, healthy: &str) -> anyhow::Result<()> {
    let members = Vec::from_iter(cluster.replicas.iter().map(|it| format!("{}={}", it.id, it.peer_addr())));
    let read_members =
        format!("{} | {MEMBER_ROWS} | while {STATUS_COLUMNS}; do echo \"$id=$peer\"; done", table(cluster, "status"));
    let read_healthy = format!(
        "health=$({} | {MEMBER_ROWS}) || exit
         for id in 1 2 3 4; do if echo \"$health\" | {HEALTHY_ROW}; then printf '%s ' \"$id\"; fi; done",
        table(cluster, "health")
    );
    eventually(async || {
        let found = printed(cluster.dir(), &read_members).await?;
        ensure!(found == members.join("\n"), "the members are {found:?}");
        let found = printed(cluster.dir(), &read_healthy).await?;
        ensure!(found == healthy, "the healthy members are {found:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn rows_give_the_address_and_health_of_voters_and_learners() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("script-tables").await?;
    let learner = cluster.add_replica(4)?;
    learner.spawn()?;
    let add = format!("tenure cluster add-member 4 {} --learner-only", learner.peer_addr());
    eventually(async || printed(cluster.dir(), &format!("{add} --endpoints {}", cluster.api().addr)).await).await?;
    chart_observes(&cluster, "1 2 3 4").await?;
    cluster.replica(3)?.kill()?;
    chart_observes(&cluster, "1 2 4").await?;
    cluster.passed()
}

#[tokio::test]
async fn first_line_gives_the_cluster_id_without_quorum_and_none_for_an_empty_replica() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("script-cluster-id", Settings::calm())?;
    cluster.replica(1)?.spawn()?;
    let of_empty_replica = eventually(async || parsed_cluster_id(&cluster).await).await?;
    ensure!(of_empty_replica.is_empty(), "{of_empty_replica}");
    cluster.start_all().await?;
    let id = cluster.api().status().await?.header.context("a response has a header")?.cluster_id;
    ensure!(!id.is_empty() && parsed_cluster_id(&cluster).await? == id);
    cluster.kill_all()?;
    cluster.replica(1)?.spawn()?;
    ensure!(eventually(async || parsed_cluster_id(&cluster).await).await? == id);
    cluster.passed()
}

#[tokio::test]
async fn chart_reads_a_cluster_version_that_allows_a_rolling_upgrade() -> anyhow::Result<()> {
    let cluster = Cluster::one("script-version").await?;
    let script = binaries::repository().join("packaging/helm/tenure/files/check-cluster.sh");
    let code = format!(
        r#"eval "$(sed -n '/^cluster_version()/,/^}}/p' {script:?})"; TENURE_ENDPOINTS={} cluster_version"#,
        cluster.api().addr
    );
    let version: u32 = printed(cluster.dir(), &code).await?.parse()?;
    ensure!(version >= tenure_tests::releases::latest()?.version, "the chart reads the version {version}");
    cluster.passed()
}
