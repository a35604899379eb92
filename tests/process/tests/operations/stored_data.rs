//! The present build opens everything that a release has stored, and finds it whole.

use anyhow::ensure;
use tenure_tests::{
    releases,
    stored::{self, Kind},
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
