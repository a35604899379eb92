//! The record of who holds which shard, as the workers believe it. It checks every grant.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use tenure_client::Lease;

use crate::clock::{self, Moment};

/// The time after which a group that has not come to rest is an error.
const REST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The record that all workers of a group share.
#[derive(Debug)]
pub(super) struct Ledger(Mutex<Record>);

#[derive(Debug)]
struct Record {
    shards: Vec<Option<Grant>>,
    /// The number of shards on which each worker works.
    counts: Vec<usize>,
    changes: Changes,
    error: Option<anyhow::Error>,
}

/// The newest grant of a shard.
#[derive(Debug)]
struct Grant {
    worker: usize,
    lease: Arc<Lease>,
    stopped: Option<Moment>,
}

/// The changes of one stage.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The time at which the SDK returned the newest shard.
    pub(super) last_grant: Option<Moment>,
    /// The number of shards that went to another worker.
    pub(super) moves: usize,
    /// The number of shards that a worker has lost without giving them up.
    pub(super) losses: usize,
    /// The time of each move from the stop of one worker to the start of the next.
    pub(super) gaps: Vec<Duration>,
}

impl Ledger {
    pub(super) fn new(shards: usize, workers: usize) -> Arc<Self> {
        let shards = (0..shards).map(|_| None).collect();
        Arc::new(Self(Mutex::new(Record {
            shards,
            counts: vec![0; workers],
            changes: Changes::default(),
            error: None,
        })))
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a worker begins to work on a shard. Fails if another one may still do so.
    pub(super) fn begin(&self, worker: usize, lease: &Arc<Lease>) -> anyhow::Result<()> {
        let (now, number) = (clock::now(), lease.number().context("a shard has no number")?);
        let record = &mut *self.record();
        let newest = record.shards.get_mut(number as usize).context("a shard's number is too large")?;
        if let Some(before) = newest.replace(Grant { worker, lease: Arc::clone(lease), stopped: None }) {
            ensure!(!before.lease.is_held(), "the workers {} and {worker} both hold shard {number}", before.worker);
            ensure!(before.lease.token() < lease.token(), "the token of shard {number} did not increase");
            record.counts[before.worker] -= usize::from(before.stopped.is_none());
            if before.worker != worker {
                record.changes.moves += 1;
                record.changes.gaps.extend(before.stopped.map(|stopped| stopped.until(now)));
            }
        }
        record.counts[worker] += 1;
        record.changes.last_grant = Some(now);
        Ok(())
    }

    /// Notes that the work on a shard has stopped.
    pub(super) fn stop(&self, lease: &Lease, is_loss: bool) {
        let record = &mut *self.record();
        record.changes.losses += usize::from(is_loss);
        let newest = lease.number().and_then(|number| record.shards.get_mut(number as usize)?.as_mut());
        if let Some(grant) = newest.filter(|grant| grant.lease.token() == lease.token()) {
            grant.stopped = Some(clock::now());
            record.counts[grant.worker] -= 1;
        }
    }

    /// Keeps the first error of a worker for [`Ledger::at_rest`].
    pub(super) fn check(&self, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.record().error.get_or_insert(error);
        }
    }

    /// Waits until the first `workers` hold all shards, and their counts differ by at most 1.
    pub(super) async fn at_rest(&self, workers: usize) -> anyhow::Result<()> {
        let begun = clock::now();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut record = self.record();
            if let Some(error) = record.error.take() {
                return Err(error);
            }
            let (counts, shards) = (&record.counts[..workers], record.shards.len());
            let (held, even) = (counts.iter().sum::<usize>(), shards / workers..=shards.div_ceil(workers));
            let uneven = counts.iter().filter(|count| !even.contains(count)).count();
            if held == shards && uneven == 0 {
                return Ok(());
            }
            if begun.passed() > REST_TIMEOUT {
                bail!(
                    "after {REST_TIMEOUT:?}, {held} of {shards} shards are held, and {uneven} workers are unbalanced"
                );
            }
        }
    }

    /// Returns what has happened since the last call.
    pub(super) fn changes(&self) -> Changes {
        std::mem::take(&mut self.record().changes)
    }
}
