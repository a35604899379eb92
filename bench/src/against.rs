//! Compares two builds of `tenured` in turns, or one build with and without TLS.

use std::path::PathBuf;

use anyhow::ensure;
use tenure_text::errln;

use crate::{
    MAX_COUNT,
    cluster::{Binaries, Target},
    load::Plan,
    report::{Figure, Quantity},
    scenario::Case,
    tenure::contend::Claim,
    turns::{self, Side},
};

const CONNECTIONS: usize = 16;

/// What is compared. The counts hardly change with the speed of the machine, as long as commits stay as large.
const QUANTITIES: [Quantity; 7] = [
    Quantity::RATE,
    Quantity::P50,
    Quantity::CPU,
    Quantity::new("operations_per_commit", "in a commit", "operations"),
    Quantity::new("syncs", "fsyncs", "for each"),
    Quantity::new("wakeups", "wake-ups of threads", "for each"),
    Quantity::new("system_calls", "system calls", "for each"),
];

/// The command `against`.
#[derive(Debug, clap::Args)]
pub(crate) struct Against {
    /// The other tenured binary. Ratios are this one by the other.
    #[arg(value_name = "OTHER_TENURED", required_unless_present = "plain")]
    other: Option<PathBuf>,
    /// Give this tenured mutual TLS and a policy, and the other one none [default for the other: this one].
    #[arg(long)]
    plain: bool,
    /// The loads, separated by commas: renew:STREAMS, pair:CLIENTS, contend:WAITERS, or claim:WAITERS for
    /// `contend --claim-first`.
    #[arg(long, value_delimiter = ',', value_parser = load, default_value = "renew:256,pair:1,pair:64,contend:64")]
    loads: Vec<Case>,
    /// Number of times to measure each load on both.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=100))]
    pairs: u32,
}

fn load(text: &str) -> Result<Case, String> {
    let (kind, size) = text.split_once(':').unwrap_or_default();
    match (kind, size.parse()) {
        ("renew", Ok(streams @ 1..=MAX_COUNT)) => Ok(Case::Renew { streams, connections: CONNECTIONS, leases: 1 }),
        ("pair", Ok(clients @ 1..=MAX_COUNT)) => Ok(Case::Pair { clients, connections: CONNECTIONS }),
        ("contend", Ok(waiters @ 1..=MAX_COUNT)) => {
            Ok(Case::Contend { waiters, connections: CONNECTIONS, claim: Claim::IfLate })
        }
        ("claim", Ok(waiters @ 1..=MAX_COUNT)) => {
            Ok(Case::Contend { waiters, connections: CONNECTIONS, claim: Claim::First })
        }
        _ => Err(format!("a load is renew:N, pair:N, contend:N or claim:N, with N from 1 to {MAX_COUNT}")),
    }
}

impl Against {
    pub(crate) async fn run(&self, binaries: &Binaries, plan: Plan, json: bool) -> anyhow::Result<()> {
        let mut other = binaries.clone();
        if let Some(file) = &self.other {
            ensure!(file.is_file(), "{} does not exist: specify the other tenured binary", file.display());
            other.tenured = Some(std::path::absolute(file)?);
        }
        let sides = match self.plain {
            true => [("with TLS", binaries.secured()?), ("plain", Binaries { certificates: None, ..other })],
            false => [("this", binaries.clone()), ("other", other)],
        };
        for case in &self.loads {
            let sides =
                sides.clone().map(|(name, binaries)| Side { name: name.to_owned(), binaries, case: case.clone() });
            let show = |figure: &Figure| errln!("  {}", figure.line());
            let turns = turns::on_new_clusters(case.what(Target::Tenure), &sides, self.pairs, plan, show).await?;
            turns.print(&QUANTITIES, json);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_has_a_kind_and_a_size() {
        assert_eq!(load("pair:64"), Ok(Case::Pair { clients: 64, connections: CONNECTIONS }));
        for wrong in ["pair", "pair:0", "pair:10001", "pair:x", "storm:1", ""] {
            assert!(load(wrong).is_err(), "{wrong}");
        }
    }
}
