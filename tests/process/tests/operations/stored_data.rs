//! The present build opens everything that a release has stored, and finds it whole.

use anyhow::ensure;
use tenure_tests::{
    api,
    releases::{self, Release},
    stored::{self, Kind, cluster::Tail},
    v1,
    wait::eventually,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_every_release_gives_the_answers_that_the_release_gave() -> anyhow::Result<()> {
    let mut report = Vec::new();
    for release in releases::all()? {
        for &kind in Kind::of(&release) {
            let found = stored::differences(&release, kind).await.unwrap_or_else(|error| vec![format!("{error:#}")]);
            report.extend(found.iter().map(|line| format!("{} {kind:?} {line}", release.name())));
        }
    }
    ensure!(report.is_empty(), "{} differences:\n{}", report.len(), report.join("\n"));
    Ok(())
}

async fn migrate(release: &Release, tail: Tail) -> anyhow::Result<()> {
    let (cluster, found) = stored::cluster::migrate(release, tail).await?;
    ensure!(found.is_empty(), "{} differences:\n{}", found.len(), found.join("\n"));
    let last = cluster.api().get("default", "last").await?;
    for api in cluster.apis() {
        api.renewed(last.token).await?;
        let lease = api.grant(api::acquire("default", &format!("new-{}", api.addr.replace(':', "-")), "me", 60_000));
        ensure!(lease.await?.token > last.token, "a token has gone back");
    }
    let statuses = cluster.settled().await?;
    ensure!(statuses.iter().all(|status| status.state_hash == statuses[0].state_hash), "{statuses:?}");
    eventually(async || {
        let request = v1::StatusRequest { include_health: true, ..Default::default() };
        let members = cluster.api().cluster.status(request).await?.into_inner().members;
        let versions = Vec::from_iter(members.iter().flat_map(|member| &member.health).map(|it| it.needed_version));
        ensure!(versions == [11; 3], "the members use the cluster versions {versions:?}");
        Ok(())
    })
    .await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_cluster_of_every_release_migrates_to_equal_tables_with_the_same_holders() -> anyhow::Result<()> {
    let mut report = Vec::new();
    for release in releases::all()? {
        for tail in [Tail::Committed, Tail::Discarded] {
            let failure = migrate(&release, tail).await.err();
            report.extend(failure.map(|error| format!("{} {tail:?}: {error:#}", release.name())));
        }
    }
    ensure!(report.is_empty(), "{}", report.join("\n"));
    Ok(())
}
