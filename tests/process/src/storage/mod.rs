//! Makes the storage of replicas fail and looks for lost data: `tests/run storage`. A few bounded
//! rounds run as process tests.
//!
//! Each layer is a kind of fault and has rounds. The choices of a round follow from its seed. A round finds a violation
//! or not, and counts what it did.

pub mod damage;
pub mod enospc;
pub mod failpoints;
pub mod grid;
pub mod load;
pub mod offline;
pub mod outage;
pub mod points;
pub mod powerloss;
pub mod quorum;
pub mod slow;
pub mod syscalls;
pub mod terms;
pub mod tracer;
pub mod verdict;

use std::{fmt, str::FromStr, time::Duration};

use crate::clock::{self, Rng};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// The process dies at a named place.
    Failpoints,
    /// Bits of files change.
    Bitflips,
    /// Files are cut, removed, copied, swapped or replaced by older ones.
    Truncation,
    /// A system call on the disk fails, or is the last one of the process.
    Eio,
    /// The disk is full.
    Enospc,
    /// An fsync takes half a minute.
    Slow,
    /// The power fails, and data that was not synced is lost.
    Powerloss,
    /// Each part of a data directory fails in each possible way.
    Grid,
}

/// All layers.
pub const LAYERS: [Layer; 8] = [
    Layer::Failpoints,
    Layer::Bitflips,
    Layer::Truncation,
    Layer::Eio,
    Layer::Enospc,
    Layer::Slow,
    Layer::Powerloss,
    Layer::Grid,
];

impl fmt::Display for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failpoints => "failpoints",
            Self::Bitflips => "bitflips",
            Self::Truncation => "truncation",
            Self::Eio => "eio",
            Self::Enospc => "enospc",
            Self::Slow => "slow",
            Self::Powerloss => "powerloss",
            Self::Grid => "grid",
        })
    }
}

impl FromStr for Layer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        LAYERS.into_iter().find(|layer| layer.to_string() == text).ok_or_else(|| format!("no layer {text:?}"))
    }
}

impl Layer {
    /// Returns the default number of rounds, in which everything that can fail fails at least once.
    #[must_use]
    pub fn rounds(self) -> u64 {
        match self {
            Self::Failpoints => points::POINTS.len() as u64,
            Self::Eio => syscalls::CASES.len() as u64,
            Self::Bitflips | Self::Truncation => 4,
            Self::Enospc | Self::Powerloss => 6,
            Self::Slow => 2,
            Self::Grid => 3 * grid::PARTS.len() as u64,
        }
    }

    async fn round(self, round: &mut Round) -> anyhow::Result<()> {
        match self {
            Self::Failpoints => failpoints::round(round).await,
            Self::Bitflips | Self::Truncation => {
                offline::round(round, self, 150).await?;
                quorum::round(round, self, 6).await
            }
            Self::Eio => syscalls::round(round).await,
            Self::Enospc => enospc::round(round).await,
            Self::Slow => slow::round(round).await,
            Self::Powerloss => powerloss::round(round).await,
            Self::Grid => grid::round(round).await,
        }
    }
}

/// The sums of a number of rounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// The number of rounds.
    pub rounds: u64,
    /// The number of rounds that this machine does not allow.
    pub skipped: u64,
    /// The number of acknowledged calls.
    pub operations: u64,
    /// The number of kills, failed system calls and damaged directories.
    pub faults: u64,
    /// The number of starts that were rightly refused.
    pub refused: u64,
    /// The number of starts, or verdicts of `tenured check`, with all data.
    pub recovered: u64,
    /// The number of violations.
    pub violations: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.rounds += other.rounds;
        self.skipped += other.skipped;
        self.operations += other.operations;
        self.faults += other.faults;
        self.refused += other.refused;
        self.recovered += other.recovered;
        self.violations += other.violations;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rounds, skipped, operations, faults, refused, recovered, violations } = self;
        write!(
            f,
            "{rounds} rounds ({skipped} skipped), {operations} operations, {faults} faults, {refused} refused starts, {recovered} recovered, "
        )?;
        write!(f, "{violations} violations")
    }
}

/// A running round.
#[derive(Debug)]
pub struct Round {
    /// The seed of all its choices.
    pub seed: u64,
    /// The source of its choices.
    pub rng: Rng,
    /// The counts so far.
    pub counts: Counts,
    /// A description of its choices.
    pub what: String,
}

impl Round {
    /// Begins a round.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        // The extra step keeps neighbouring seeds from making similar choices.
        Self { seed, rng: Rng::of(Rng::of(seed).bits()), counts: Counts::default(), what: String::new() }
    }
}

/// An error that says that this machine does not allow a round.
#[derive(Debug)]
pub struct Skipped(pub String);

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not possible on this machine: {}", self.0)
    }
}

impl std::error::Error for Skipped {}

/// The time after which a round counts as hanging.
const ROUND_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs rounds of a layer, one after the other, and prints their results. Begins no round after `within`.
pub async fn campaign(layer: Layer, seed: u64, rounds: u64, within: Option<Duration>) -> Counts {
    let begun = clock::now();
    let mut counts = Counts::default();
    for seed in seed..seed + rounds {
        if within.is_some_and(|within| clock::since(begun) > within) {
            println!("{layer}: time is up");
            break;
        }
        counts += one(layer, seed).await;
    }
    println!("{layer}: {counts}");
    counts
}

/// Runs one round, and prints its result.
pub async fn one(layer: Layer, seed: u64) -> Counts {
    let (begun, mut round) = (clock::now(), Round::new(seed));
    let result = tokio::time::timeout(ROUND_TIMEOUT, layer.round(&mut round)).await;
    round.counts.rounds = 1;
    let took = clock::since(begun).as_secs_f64();
    let what = &round.what;
    match result {
        Ok(Ok(())) => println!(
            "{layer} {seed}: {what}: {} operations, {} faults, {took:.1} s",
            round.counts.operations, round.counts.faults
        ),
        Ok(Err(error)) if error.is::<Skipped>() => {
            round.counts.skipped = 1;
            println!("{layer} {seed}: {what}: SKIPPED, {error:#}");
        }
        other => {
            round.counts.violations = 1;
            let why = other.map_or_else(
                |_| format!("it hangs: not done after {ROUND_TIMEOUT:?}"),
                |result| format!("{:#}", result.expect_err("is an error")),
            );
            println!("{layer} {seed}: {what}: VIOLATION: {why}");
            println!("again: tests/run storage --layer {layer} --seed {seed} --rounds 1");
        }
    }
    round.counts
}
