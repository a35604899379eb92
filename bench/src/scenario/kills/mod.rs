//! Measures the time from `kill -9` of a leader's process until its successor's process leads, with mTLS.
//!
//! - Each election has a fresh name, and two candidates that are copies of this program. Tenure's register with one
//!   `tenure guard`, which has its default settings.
//! - The kills of a round are spread evenly over two thirds of the lease duration, as in `succession.rs`.
//! - The time ends when this process has read the successor's line of output.

mod guard;
mod process;

use std::{rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_text::errln;
use tokio::time::{sleep, timeout};

pub(crate) use self::process::Victim;
use self::{
    guard::Guard,
    process::{Launcher, Process},
};
use super::holders::NO_SOURCE_LIMIT;
use crate::{
    clock,
    cluster::{Binaries, Cluster, Target},
    load::{histogram, nanos},
    report::Figure,
    storm::in_flight,
};

/// The number of elections that exist at the same time.
const ROUND: usize = 50;
/// The number of elections that are set up at the same time.
const MAX_IN_FLIGHT: usize = 4;
/// How long to wait for a successor beyond the lease duration.
const GRACE: Duration = Duration::from_secs(15);

/// The settings of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Kills {
    pub(crate) count: usize,
    pub(crate) lease: Duration,
}

impl Kills {
    pub(super) fn what(self, target: Target) -> String {
        let guard = if target == Target::Tenure { ", with tenure guard" } else { "" };
        format!(
            "kill -9 of a leader until its successor leads, {} times, mTLS, {:?} leases{guard}",
            self.count, self.lease
        )
    }

    pub(super) fn prepare(binaries: &Binaries) -> anyhow::Result<Binaries> {
        Ok(Binaries { settings: NO_SOURCE_LIMIT.to_owned(), ..binaries.secured()? })
    }

    pub(super) async fn run(self, what: String, cluster: &Cluster) -> anyhow::Result<Figure> {
        let guard = if cluster.target == Target::Tenure { Some(Guard::start(cluster).await?) } else { None };
        let launcher = Rc::new(Launcher::new(cluster, self.lease, guard.as_ref().map(Guard::socket))?);
        let mut times = histogram()?;
        for first in (0..self.count).step_by(ROUND) {
            let numbers = first..self.count.min(first + ROUND);
            let starts = numbers.map(|number| start_election(Rc::clone(&launcher), number));
            let elections = in_flight(MAX_IN_FLIGHT, starts).await?;
            // Lets the standbys queue, and the clients settle on a member.
            sleep(self.lease / 3).await;
            let pause = (self.lease * 2 / 3).div_f64(elections.len() as f64);
            let kills = (0..).zip(elections).map(|(place, pair)| self.replace_leader(pair, pause * place));
            // A successor lives until the round ends, because its death would be work for the guard.
            for (time, _successor) in in_flight(ROUND, kills).await? {
                times.record(nanos(time)?)?;
            }
            errln!("  {} leaders were replaced", times.len());
        }
        let mut figure = Figure::of_times(what, cluster.target, times);
        if let Some(guard) = guard {
            figure.values.extend(guard.measure(&launcher).await?);
        }
        Ok(figure)
    }

    async fn replace_leader(
        self,
        [mut leader, mut standby]: [Process; 2],
        delay: Duration,
    ) -> anyhow::Result<(Duration, Process)> {
        ensure!(timeout(delay, standby.leads()).await.is_err(), "a standby led or ended while its leader was alive");
        let killed = clock::now();
        leader.kill()?;
        timeout(self.lease + GRACE, standby.leads()).await.context("a killed leader has no successor")??;
        Ok((killed.passed(), standby))
    }
}

/// Returns a leader and its standby.
async fn start_election(launcher: Rc<Launcher>, number: usize) -> anyhow::Result<[Process; 2]> {
    let name = format!("kill-{number}");
    let mut leader = launcher.candidate(&name, number)?;
    timeout(GRACE, leader.leads()).await.with_context(|| format!("{name} has no leader"))??;
    Ok([leader, launcher.candidate(&name, number + 1)?])
}
