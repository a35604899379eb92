//! Compares Tenure with etcd on the same machine and disk. They are measured in turns, each time on a new cluster, and
//! are never under load at the same time.

mod plots;
mod rows;
mod table;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_text::{errln, out, outln};

use self::{
    rows::{Row, Side, Sizes, System},
    table::Line,
};
use crate::{
    clock,
    cluster::{Binaries, Cluster, Target},
    cluster_factory::ClusterFactory,
    load::Plan,
    report::Figure,
    scenario::Case,
    usage,
};

/// The command `compare`.
#[derive(Debug, clap::Args)]
pub(crate) struct Compare {
    /// Groups of rows to measure, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "GROUP", value_parser = rows::GROUPS)]
    rows: Vec<String>,
    /// Check in a few minutes that every measurement works, at sizes that say nothing about speed.
    #[arg(long)]
    quick: bool,
    /// Load Tenure for this many minutes at the end, and count elections; the goal needs 30.
    #[arg(long, default_value_t = 0, value_name = "N")]
    soak_minutes: u64,
    /// Number of times to measure the groups renew, pair, contend, tls-renew and tls-pair. The others are measured
    /// twice, or --rounds times.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=100))]
    pairs: u32,
    /// An earlier tenured, with which the rate of renewals and the CPU for holders are compared.
    #[arg(long, value_name = "FILE")]
    earlier_tenured_bin: Option<PathBuf>,
    /// Acquire and release for this many minutes; the goal needs 10 [default: 10 if --rows names endurance, or none].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_440))]
    endurance_minutes: Option<u64>,
    /// Folder for the tables (JSON and Markdown) and the plots.
    #[arg(long, default_value = "target/tenure-bench", value_name = "DIR")]
    out: PathBuf,
}

/// The result of one measurement.
#[derive(Debug)]
struct Measured {
    side: Side,
    /// The number of the round, by which results are paired. `None` for a measurement that belongs to no row.
    round: Option<u32>,
    figure: Figure,
}

/// A measurement that failed. The others continue, and the rows of this one say that it failed.
#[derive(Debug)]
struct Failed {
    side: Side,
    error: String,
}

/// The systems that this run can start.
type Systems = [(System, Binaries)];

/// All results so far, in the order of the measurements.
#[derive(Debug, Default)]
struct Results {
    measured: Vec<Measured>,
    failed: Vec<Failed>,
}

impl Results {
    /// Measures a side, unless this run does not have its system.
    async fn add(&mut self, side: Side, round: Option<u32>, plan: Plan, systems: &Systems) {
        let Some((_, binaries)) = systems.iter().find(|(system, _)| *system == side.system) else { return };
        let when = round.map_or_else(|| "beside the rows".to_owned(), |round| format!("round {round}"));
        errln!("{when}, {}: {}", side.system.name(), side.case.what(side.system.target()));
        match one(&side, plan, binaries).await {
            Ok(figure) => self.measured.push(Measured { side, round, figure }),
            Err(error) => {
                let error = format!("{error:#}");
                errln!("  FAILED: {error}");
                self.failed.push(Failed { side, error });
            }
        }
    }
}

impl Compare {
    fn wants(&self, group: &str) -> bool {
        self.rows.is_empty() || self.rows.iter().any(|name| name == group)
    }

    fn sizes(&self) -> Sizes {
        let mut sizes = if self.quick { Sizes::QUICK } else { Sizes::FULL };
        let named = self.rows.iter().any(|name| name == "endurance") && !self.quick;
        if let Some(minutes) = self.endurance_minutes.or(named.then_some(10)) {
            sizes.endurance = Some(Duration::from_secs(minutes * 60));
        }
        sizes
    }

    fn systems(&self, binaries: &Binaries) -> anyhow::Result<Vec<(System, Binaries)>> {
        let secured = binaries.secured()?;
        let mut systems = vec![(System::Tenure, binaries.clone()), (System::Secured, secured.clone())];
        let install = || {
            let installed = (!self.quick).then(|| install_etcd(&self.out.join("etcd")))?;
            installed.inspect_err(|error| errln!("cannot install Debian's etcd: {error:#}")).ok()
        };
        match binaries.etcd.clone().or_else(install) {
            Some(etcd) => systems.extend([
                (System::Etcd, Binaries { etcd: Some(etcd.clone()), ..binaries.clone() }),
                (System::SecuredEtcd, Binaries { etcd: Some(etcd), ..secured }),
            ]),
            None => errln!("no --etcd-bin: only Tenure is measured, and nothing is compared with etcd"),
        }
        if let Some(earlier) = &self.earlier_tenured_bin {
            ensure!(earlier.is_file(), "--earlier-tenured-bin: {} does not exist", earlier.display());
            systems.push((System::Earlier, Binaries { tenured: Some(earlier.clone()), ..binaries.clone() }));
        }
        Ok(systems)
    }

    /// Returns the number of times that a group is measured.
    fn rounds(&self, group: &str, rounds: u32) -> u32 {
        match group {
            _ if self.quick => 1,
            "endurance" | "most" => 1,
            _ if rows::PAIRED.contains(&group) => rounds.max(self.pairs),
            _ => rounds.max(2),
        }
    }

    /// Measures everything and writes the report. `seconds` is the length of each load.
    pub(crate) async fn run(
        &self,
        factory: &ClusterFactory,
        seconds: u64,
        rounds: u32,
        round_trip: Option<Duration>,
    ) -> anyhow::Result<()> {
        let (begun, sizes, systems) = (clock::now(), self.sizes(), self.systems(&factory.binaries)?);
        // Without etcd, a row still shows the value of Tenure.
        let is_there =
            |side: &Side| side.system.target() == Target::Etcd || systems.iter().any(|(is, _)| *is == side.system);
        let mut rows = rows::all(&sizes, round_trip);
        rows.retain(|row| self.wants(row.group) && row.sides().all(is_there));
        if factory.binaries.certificates.is_some() {
            // With --secure, there is no plaintext Tenure to compare with.
            rows.retain(|row| row.beside.as_ref().is_none_or(|side| side.system != System::Tenure));
        }
        let setting = Setting::new(&systems, &factory.binaries, seconds)?;
        errln!("{}", setting.line());
        let (warm_up, time) = match self.quick {
            true => (Duration::from_millis(200), Duration::from_millis(500)),
            false => (Duration::from_secs(1), Duration::from_secs(seconds)),
        };
        let (plan, mut results) = (Plan { warm_up, time, rate: None, count_system_calls: false }, Results::default());
        // One group comes after the other, so that compared results are close in time.
        for group in rows.chunk_by(|one, next| one.group == next.group) {
            for round in 1..=self.rounds(group[0].group, rounds) {
                for side in in_order(group, round) {
                    results.add(side, Some(round), plan, &systems).await;
                }
            }
        }
        if self.wants("plots") {
            for system in [System::Tenure, System::Etcd] {
                for case in plots::cases(&sizes, system.target()) {
                    results.add(Side { system, case }, None, plan, &systems).await;
                }
            }
        }
        if self.soak_minutes > 0 {
            let (case, plan) = (rows::soak(), Plan { time: Duration::from_secs(self.soak_minutes * 60), ..plan });
            results.add(Side { system: System::Tenure, case }, None, plan, &systems).await;
        }
        let Results { measured, failed } = results;
        let mut lines: Vec<Line> = rows.iter().map(|row| Line::new(row, &measured, &failed, self.quick)).collect();
        lines.push(Line::elections(&measured));
        out!("\n{}\n\n{}", setting.line(), table::text(&lines));
        fs::create_dir_all(&self.out).with_context(|| format!("cannot create {}", self.out.display()))?;
        let (json, markdown) = (table::json(&lines, &measured, &setting), table::markdown(&lines, &setting));
        fs::write(self.out.join("compare.json"), format!("{json:#}\n"))?;
        fs::write(self.out.join("compare.md"), markdown)?;
        for (file, plot) in plots::all(&sizes, &measured) {
            fs::write(self.out.join(file), plot.svg())?;
        }
        let (count, took) = (measured.len(), begun.passed().as_secs());
        outln!("\n{count} measurements in {took} s; compare.json, compare.md and plots are in {}", self.out.display());
        for Failed { side: Side { system, case }, error } in &failed {
            errln!("FAILED: {}: {}: {error}", system.name(), case.what(system.target()));
        }
        ensure!(failed.is_empty(), "{} of {} measurements failed", failed.len(), failed.len() + count);
        Ok(())
    }
}

/// Unpacks the newest etcd that Debian has into a folder, and returns its path.
fn install_etcd(folder: &Path) -> anyhow::Result<PathBuf> {
    let script = ["-c", include_str!("../../install-etcd.sh"), "install-etcd.sh"];
    let output = Command::new("bash").args(script).arg(folder).output().context("cannot run bash")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

/// The machine and the versions, for the head of the report.
#[derive(Debug)]
pub(crate) struct Setting {
    machine: String,
    file_system: String,
    versions: Vec<String>,
    seconds: u64,
    round_trip: Duration,
}

impl Setting {
    fn new(systems: &Systems, binaries: &Binaries, seconds: u64) -> anyhow::Result<Self> {
        let named = systems.iter().filter(|(system, _)| !system.is_secured());
        let versions = named.map(|(system, its)| its.version(system.target())).collect::<anyhow::Result<_>>()?;
        let file_system = binaries.file_system();
        if file_system.contains("memory") {
            errln!("the data will be in memory, where fsync costs nothing: set --data-dir to a folder on a disk");
        }
        Ok(Self { machine: usage::machine(), file_system, versions, seconds, round_trip: binaries.round_trip })
    }

    fn line(&self) -> String {
        let Self { machine, file_system, round_trip, .. } = self;
        let delay = if round_trip.is_zero() { String::new() } else { format!("; round trip {round_trip:?}") };
        format!("{}; {machine}; data on {file_system}{delay}", self.versions.join(" and "))
    }
}

/// Returns the measurements of a group for one round. Every second round has them in reverse, so that a machine that
/// becomes faster or slower favours no side.
fn in_order(group: &[Row], round: u32) -> Vec<Side> {
    let mut sides = Vec::new();
    for side in group.iter().flat_map(Row::sides) {
        if !sides.contains(side) {
            sides.push(side.clone());
        }
    }
    if round.is_multiple_of(2) {
        sides.reverse();
    }
    sides
}

async fn one(Side { system, case }: &Side, plan: Plan, binaries: &Binaries) -> anyhow::Result<Figure> {
    let mut cluster = Cluster::start(system.target(), &case.needs(binaries)?).await?;
    let figure = case.run(&mut cluster, plan).await?;
    errln!("  {}", figure.line());
    check(case, &figure)?;
    Ok(figure)
}

/// Checks that a result has as many measurements as it must have at any speed.
fn check(case: &Case, figure: &Figure) -> anyhow::Result<()> {
    let n = figure.latency.as_ref().map_or(0, hdrhistogram::Histogram::len);
    let has_no_latency = matches!(case, Case::Holders { .. } | Case::MostHolders { .. } | Case::Succession(_));
    ensure!(n > 0 || has_no_latency, "{}: nothing was measured", figure.what);
    if let Case::Failover { times } | Case::Transfer { times } | Case::Expiry { times } = case {
        ensure!(n == *times as u64, "{}: {n}", figure.what);
    }
    Ok(())
}
