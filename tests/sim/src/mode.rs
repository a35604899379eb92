//! The kinds of runs.

use std::path::Path;

use crate::{deaths, liveness, overload, plan::Plan, procedures, run, run_state::COVERED, world::Report};

/// The way in which a seed becomes a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Mode {
    /// Faults come and go, and all are healed before progress is demanded.
    Safety,
    /// Faults last, and a majority that can talk must go on.
    Liveness,
    /// As liveness, but the seeds 0..768 are all patterns of links, raft leader and hung disk among three voters.
    Patterns,
    /// An operator performs the procedures of the manual during faults.
    Procedures,
    /// As safety, but guarded processes die, and a guard abandons their requests.
    Deaths,
    /// Requests and handshakes cost time, and an overload must end with its cause.
    Overload,
}

impl Mode {
    /// Returns the value of `--mode`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Safety => "safety",
            Self::Liveness => "liveness",
            Self::Patterns => "patterns",
            Self::Procedures => "procedures",
            Self::Deaths => "deaths",
            Self::Overload => "overload",
        }
    }

    /// Returns the situations that a campaign must reach.
    pub(crate) fn situations(self) -> &'static [&'static str] {
        match self {
            Self::Safety => &COVERED,
            Self::Liveness | Self::Patterns => &[],
            Self::Procedures => &procedures::SITUATIONS,
            Self::Deaths => &deaths::SITUATIONS,
            Self::Overload => &overload::SITUATIONS,
        }
    }

    /// Runs a seed, once in a process, because randomness belongs to the process.
    ///
    /// # Errors
    /// The trace cannot be written, or a simulated program ended that must not end.
    pub(crate) fn run(self, seed: u64, trace: Option<&Path>) -> anyhow::Result<Report> {
        mad_turmoil::rand::set_rng(rand::SeedableRng::seed_from_u64(seed));
        let _clocks = mad_turmoil::time::SimClocksGuard::init();
        match self {
            Self::Safety => run::run(Plan::of(seed), trace),
            Self::Liveness => liveness::run(liveness::Scenario::of(seed), trace),
            Self::Patterns => liveness::run(liveness::Scenario::pattern(seed), trace),
            Self::Procedures => procedures::run(seed, trace),
            Self::Deaths => deaths::run(seed, trace),
            Self::Overload => overload::run(seed, trace),
        }
    }
}
