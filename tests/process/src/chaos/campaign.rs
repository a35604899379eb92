//! Runs many scenarios, each in a process of its own, and prints a table of their results.

use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
};

use anyhow::Context as _;

use super::{Scenario, all};

/// The exit code of a run that needs something that this machine lacks.
pub const SKIPPED: u8 = 3;

/// A plan of many runs.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The scenarios in order.
    pub scenarios: Vec<&'static Scenario>,
    /// The number of times that each scenario runs.
    pub times: u64,
    /// The seed of the first round. Each further round has the next one.
    pub seed: u64,
    /// The time for which faults happen in each run, in seconds.
    pub seconds: u64,
    /// The number of replicas.
    pub replicas: u64,
    /// The round trip between replicas, in milliseconds.
    pub round_trip_ms: u16,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    passed: u64,
    failed: u64,
    skipped: u64,
    numbers: [u64; 4],
}

/// The numbers of a [`super::Summary`] that are added up.
const ADDED: [&str; 4] = ["operations", "faults", "checks", "violations"];

impl Tally {
    fn add(&mut self, other: &Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        for (sum, number) in self.numbers.iter_mut().zip(other.numbers) {
            *sum += number;
        }
    }
}

impl Campaign {
    /// Runs everything, and prints the line of each run and a table. Returns whether no run failed.
    pub fn run(&self) -> anyhow::Result<bool> {
        let mut tallies: BTreeMap<&str, Tally> = BTreeMap::new();
        for time in 0..self.times {
            for scenario in &self.scenarios {
                let tally = self.one(scenario, self.seed + time)?;
                tallies.entry(scenario.name).or_default().add(&tally);
            }
        }
        println!(
            "\n{:<30} {:>6} {:>6} {:>7} {:>10} {:>7} {:>9} {:>10}",
            "scenario", "passed", "failed", "skipped", "operations", "faults", "checks", "violations"
        );
        let mut total = Tally::default();
        for scenario in all() {
            let Some(tally) = tallies.get(scenario.name) else { continue };
            let Tally { passed, failed, skipped, numbers: [operations, faults, checks, violations] } = tally;
            println!(
                "{:<30} {passed:>6} {failed:>6} {skipped:>7} {operations:>10} {faults:>7} {checks:>9} {violations:>10}",
                scenario.name
            );
            total.add(tally);
        }
        let Tally { passed, failed, skipped, numbers: [operations, faults, checks, violations] } = total;
        println!(
            "chaos: {} scenarios {} times: {passed} passed, {failed} failed, {skipped} skipped; {operations} operations, {faults} faults, {checks} checks, {violations} violations",
            tallies.len(),
            self.times
        );
        Ok(failed == 0)
    }

    fn one(&self, scenario: &Scenario, seed: u64) -> anyhow::Result<Tally> {
        let (seed, seconds, replicas) = (seed.to_string(), self.seconds.to_string(), self.replicas.to_string());
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["run", scenario.name, "--seed", &seed, "--seconds", &seconds, "--replicas", &replicas]);
        command.arg(format!("--round-trip-ms={}", self.round_trip_ms));
        let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output().context("cannot start a run")?;
        let text = String::from_utf8_lossy(&output.stdout);
        let line = text.lines().last().unwrap_or_default();
        let mut tally = Tally::default();
        match output.status.code() {
            Some(0) => tally.passed = 1,
            Some(code) if code == i32::from(SKIPPED) => tally.skipped = 1,
            _ => tally.failed = 1,
        }
        for (sum, name) in tally.numbers.iter_mut().zip(ADDED) {
            let value = line.split(' ').filter_map(|word| word.split_once('=')).find(|(key, _)| *key == name);
            *sum = value.and_then(|(_, number)| number.parse().ok()).unwrap_or(0);
        }
        // A failed run shows all of its output.
        println!("{}", if tally.failed > 0 { text.trim_end() } else { line });
        Ok(tally)
    }
}
