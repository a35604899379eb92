//! The metrics and the spans of the entries that this replica proposes.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use tenure_lease::LeaseTime;

use super::queue::QueuedCommand;
use crate::{
    base::{clock::Moment, telemetry::Durations},
    cluster::consensus::Consensus,
    replica::applied::AppliedState,
};

/// The metrics of proposed entries. Each entry counts once, however many commands it has.
#[derive(Debug, Default)]
pub(crate) struct EntryMetrics {
    /// The time for which the oldest command of an entry waited for it.
    pub(crate) queue: Durations,
    /// The time from proposing an entry to having applied it.
    pub(crate) commit: Durations,
    /// The time from the first deadline that an entry ends to having applied the entry.
    pub(crate) lateness: Durations,
    /// The number of entries that were not committed, or of which that is not known.
    pub(crate) failed: Counter,
}

impl EntryMetrics {
    /// Records an entry that was applied just now. The last apply and the last sync are those of this entry, unless
    /// entries overlap.
    pub(super) fn applied(
        &self,
        proposed: Moment,
        stamp: LeaseTime,
        jobs: &[QueuedCommand],
        state: &AppliedState,
        raft: &Consensus,
    ) {
        let now = Moment::now();
        self.commit.observe(now.since(proposed));
        if let Some(oldest) = jobs.iter().map(|job| job.queued_at).min() {
            self.queue.observe(proposed.since(oldest));
        }
        if let Some(deadline) = state.first_expired() {
            self.lateness.observe(Duration::from_millis(stamp.remaining_at(deadline)) + now.since(proposed));
        }
        for job in jobs {
            let Some(call) = &job.reply.span else { continue };
            call.step("queue", job.queued_at..proposed);
            let Some(entry) = call.step("propose", proposed..now) else { return };
            // The followers alone can be a majority, so the sync of this replica need not be over.
            if let Some(sync) = raft.log_syncs().last_since(proposed) {
                entry.step("sync", sync);
            }
            if let Some(apply) = state.applies.last_since(proposed) {
                entry.step("commit", proposed..apply.start);
                entry.step("apply", apply);
            }
        }
    }
}
