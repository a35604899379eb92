//! Damages copies of one replica's directory in many ways. The replica must start with everything that was
//! acknowledged, or refuse and say why. `tenured check` must predict which.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use crate::{
    Cluster, History, Settings,
    clock::{self, Rng},
    storage::{
        Layer, Round,
        damage::{self, Part},
        load::{Ledger, Load},
        verdict,
    },
    v1,
};

const NAMESPACE: &str = "storage";

/// A directory with known content.
struct Template {
    cluster: Cluster,
    dir: PathBuf,
    /// The same directory at an earlier time.
    older: PathBuf,
    ledger: Ledger,
    /// The files of the log, with the lengths at which a record ended.
    boundaries: Vec<(String, u64)>,
}

/// Returns the newest file of the log and its length. A write that is under way is there as a whole, or not at all.
fn newest(log: &Path) -> Option<(String, u64)> {
    let files = std::fs::read_dir(log)
        .ok()?
        .flatten()
        .filter(|entry| entry.path().extension().is_some_and(|extension| extension == "wal"));
    let last = files.max_by_key(std::fs::DirEntry::file_name)?;
    Some((last.file_name().to_string_lossy().into_owned(), last.metadata().ok()?.len()))
}

impl Template {
    async fn build(round: &mut Round) -> anyhow::Result<Self> {
        let rng = &mut round.rng;
        // A small log is purged after each of many snapshots. A large one never is.
        let small = rng.below(4) > 0;
        let snapshot_log_bytes = if small { "64KiB" } else { "64MiB" };
        let mut cluster = Cluster::start("storage-offline", Settings { snapshot_log_bytes, ..Settings::one() }).await?;
        let (dir, api) = (cluster.replica(1)?.data_dir.clone(), cluster.api());
        let older = cluster.dir().join("older");
        if rng.below(2) == 0 {
            // These leases make snapshots of several blocks.
            for number in 0..24 {
                let annotations = [("weight".to_owned(), "w".repeat(15_000))].into();
                let put = v1::PutRequest {
                    namespace: "weight".into(),
                    name: format!("w-{number}"),
                    annotations,
                    ..Default::default()
                };
                api.lease.clone().put(put).await?;
            }
        }
        let history = Arc::new(History::of("storage-offline"));
        let load = Load::spawn(&history, &[api], NAMESPACE, "lease", 6, rng);
        let (begun, length) = (clock::now(), Duration::from_millis(600 + rng.below(2500)));
        let mut boundaries = Vec::new();
        let mut copied = false;
        while clock::since(begun) < length || load.acknowledged() < 200 {
            boundaries.extend(newest(&dir.join("raft-log")));
            if !copied && clock::since(begun) > length / 2 {
                // Files may disappear while they are copied. The rest is good enough.
                copied = damage::copy(&dir, &older).is_ok();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // The directory is that of a crash, or of an orderly stop.
        let orderly = rng.below(3) == 0;
        let ledger = if orderly {
            let ledger = load.stop().await;
            cluster.replica(1)?.terminate().await?;
            ledger
        } else {
            cluster.replica(1)?.signal(Signal::KILL)?;
            cluster.replica(1)?.exited().await?;
            load.stop().await
        };
        boundaries.sort();
        boundaries.dedup();
        round.counts.operations += ledger.acknowledged;
        round.what = format!("log of {snapshot_log_bytes}, {}", if orderly { "stopped" } else { "killed" });
        Ok(Self { cluster, dir, older, ledger, boundaries })
    }
}

/// Builds a directory, and damages a number of copies of it.
pub async fn round(round: &mut Round, layer: Layer, cases: u64) -> anyhow::Result<()> {
    let mut template = Template::build(round).await?;
    let sound = verdict::check(&template.dir).await?;
    ensure!(sound.starts && !sound.said.contains("DAMAGED"), "what nobody damaged: {}", sound.said);
    let case_dir = template.cluster.dir().join("case");
    let mut done = 0;
    while done < cases {
        let mut rng = round.rng.fork();
        if case_dir.exists() {
            std::fs::remove_dir_all(&case_dir)?;
        }
        damage::copy(&template.dir, &case_dir)?;
        if case(round, layer, &mut template, &case_dir, &mut rng).await? {
            done += 1;
        }
    }
    // The undamaged directory must start, too.
    ensure!(
        verdict::start(&mut template.cluster, &template.dir, &template.ledger, NAMESPACE, None).await?,
        "what nobody damaged does not start"
    );
    template.cluster.passed()
}

/// Damages one copy and checks the replica. Returns `false` if there was nothing to damage in the chosen way.
async fn case(
    round: &mut Round,
    layer: Layer,
    template: &mut Template,
    dir: &Path,
    rng: &mut Rng,
) -> anyhow::Result<bool> {
    let Some(damage) = damage::apply(layer, dir, &template.older, &template.boundaries, rng)? else { return Ok(false) };
    round.counts.faults += 1;
    let description = || format!("{} (the damaged directory is kept in {})", damage.text, dir.display());
    let checked = verdict::check(dir).await.with_context(description)?;
    ensure!(
        checked.starts || !damage.must_start,
        "{}: a power loss leaves this behind, and it is refused: {}",
        description(),
        checked.said
    );
    if !checked.starts {
        verdict::helpful(&checked.said, &damage).with_context(description)?;
    }
    // A replica that would start must show that nothing is lost. Other cases start only now and then, to save time.
    let spare_snapshot = |line: &str| line.contains("DAMAGED") && line.contains("not the newest");
    let spare = matches!(damage.part, Part::History | Part::Mark) || checked.said.lines().any(spare_snapshot);
    if rng.below(if checked.starts && !spare { 1 } else { 5 }) == 0 {
        let started = verdict::start(&mut template.cluster, dir, &template.ledger, NAMESPACE, Some(&damage))
            .await
            .with_context(description)?;
        ensure!(started == checked.starts, "{}: started {started}, but check says: {}", description(), checked.said);
    }
    if checked.starts {
        round.counts.recovered += 1
    } else {
        round.counts.refused += 1
    }
    Ok(true)
}
