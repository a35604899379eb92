//! Finds outages and changes of the Raft leader in the sequence of applied entries.
//!
//! While any lease is held, the Raft leader proposes an entry at least every 500 ms. A longer gap between two entries
//! is therefore a time in which nothing could be committed. Every replica derives the same gaps from the same log.

use std::collections::VecDeque;

use tenure_lease::UnixMillis;
use tenure_proto::v1;

use crate::storage::wire::public::{duration_to_wire, timestamp_to_wire};

/// The longest gap between two entries that is not an outage.
const MAX_NORMAL_GAP_MS: u64 = 1_000;
/// The time after an outage in which requests that were sent during it may still be committed.
pub(crate) const BACKLOG_MS: u64 = 2_000;
const MAX_GAPS: usize = 256;

#[derive(Clone, Copy, Debug)]
struct Gap {
    from: UnixMillis,
    to: UnixMillis,
}

/// The recent gaps in the log.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The time of the last entry, and the node that proposed it.
    last: Option<(UnixMillis, u64)>,
    /// Every gap and leader change after this time is known.
    complete_since: UnixMillis,
    gaps: VecDeque<Gap>,
    leader_change: Option<UnixMillis>,
}

impl Timeline {
    /// Adds an entry that `node` proposed at this time.
    pub(super) fn add(&mut self, wall: UnixMillis, node: u64) {
        let Some((before, node_before)) = self.last.replace((wall, node)) else {
            self.complete_since = wall;
            return;
        };
        if node != node_before {
            self.leader_change = Some(wall);
        }
        if wall.0.saturating_sub(before.0) > MAX_NORMAL_GAP_MS {
            self.gaps.push_back(Gap { from: before, to: wall });
        }
        if self.gaps.len() > MAX_GAPS
            && let Some(forgotten) = self.gaps.pop_front()
        {
            self.complete_since = forgotten.to;
        }
    }

    /// Adds to an ending what happened to the cluster since the lease's last renewal.
    pub(super) fn describe(&self, ending: &mut v1::Ending, acquired: UnixMillis, renewed: UnixMillis) {
        let since = UnixMillis(renewed.0.saturating_sub(BACKLOG_MS));
        // A gap before the grant may be a time in which the cluster was only idle.
        let relevant = self.gaps.iter().rev().take_while(|gap| gap.to >= since && gap.from >= acquired);
        let longest = relevant.max_by_key(|gap| gap.to.0 - gap.from.0);
        ending.outage = longest.map(|gap| {
            let duration = duration_to_wire(gap.to.0 - gap.from.0);
            Box::new(v1::Outage { start_time: Some(timestamp_to_wire(gap.from)), duration: Some(duration) })
        });
        let changed_since = longest.map_or(renewed, |gap| gap.from.min(renewed));
        ending.raft_leader_changed = self.leader_change.is_some_and(|at| at > changed_since);
        ending.incomplete = self.complete_since > since.max(acquired);
    }
}
