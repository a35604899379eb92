//! The chart's scripts and probes recognise errors of `tenured health` and `tenure cluster` by their words.

use std::fs;

use rustix::process::Signal;
use tenure_tests::{Cluster, Settings, wait::eventually};

use super::{ensure_matches, printed, security_section};

const NOT_SILENT: &str = r#"'' | *"is not ready"* | *"cannot resolve"* | *refused*"#;
const REPLACED_VOLUME: &str = r#"*"is a member with another data directory"*"#;
const REMOVED_MEMBER: &str = r#"*"is that of a removed member"*"#;
const REQUIRES_TLS: &str = "grep 'requires TLS'";

#[tokio::test]
async fn health_tells_a_silent_replica_from_all_others() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("script-health", Settings::calm())?;
    let dir = cluster.dir().to_owned();
    let health = format!("tenured health --addr {} --timeout 5s", cluster.replicas[0].http.addr());
    let is_recognised = async |command: &str, pattern: &str| {
        anyhow::ensure!(NOT_SILENT.split(" | ").any(|it| it == pattern));
        eventually(async || ensure_matches(&dir, command, pattern).await).await
    };
    // The resolver rejects an empty label without asking a name server.
    is_recognised("tenured health --addr empty..label:7402 --timeout 5s", r#"*"cannot resolve"*"#).await?;
    is_recognised(&health, "*refused*").await?;
    cluster.replica(1)?.spawn()?;
    is_recognised(&health, r#"*"is not ready"*"#).await?;
    cluster.start_all().await?;
    is_recognised(&health, "''").await?;
    cluster.replica(1)?.signal(Signal::STOP)?;
    let is_silent = format!("case $({} 2>&1) in {NOT_SILENT}) exit 1 ;; esac", health.replace(" 5s", " 500ms"));
    eventually(async || printed(&dir, &is_silent).await).await?;
    cluster.passed()
}

#[tokio::test]
async fn add_member_names_a_replaced_volume_and_that_of_a_removed_member() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("script-add-member").await?;
    let dir = cluster.dir().to_owned();
    let tenure = format!("tenure --endpoints {} cluster", cluster.api().addr);
    let add = format!("{tenure} add-member 3 {}", cluster.replicas[2].peer_addr());
    let old_volume = cluster.replica(3)?.copy_data()?;

    let replica = cluster.replica(3)?;
    replica.kill()?;
    replica.wipe()?;
    replica.spawn()?;
    eventually(async || ensure_matches(&dir, &add, REPLACED_VOLUME).await).await?;

    eventually(async || printed(&dir, &format!("{tenure} remove-member 3")).await).await?;
    replica.set_back_to(&old_volume)?;
    replica.spawn()?;
    eventually(async || ensure_matches(&dir, &add, REMOVED_MEMBER).await).await?;
    cluster.passed()
}

#[tokio::test]
async fn plaintext_status_says_that_the_replica_requires_tls() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("script-tls", Settings::one())?;
    let section = security_section(cluster.dir()).await?;
    let replica = cluster.replica(1)?;
    fs::write(&replica.config, fs::read_to_string(&replica.config)? + &section)?;
    replica.spawn()?;
    let probe = format!("tenure cluster status --timeout 1s --endpoints {} 2>&1 | {REQUIRES_TLS}", replica.api.addr);
    eventually(async || printed(cluster.dir(), &probe).await).await?;
    cluster.passed()
}
