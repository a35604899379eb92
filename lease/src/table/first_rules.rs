//! The rules of the first release, where they differ from today's.
//!
//! That release bounds ended holds and bars together and for the whole cluster, and bounds events only by their number.
//! Its entries are applied by its rules, because it may have answered them already, and because its replicas may apply
//! them beside this one. Snapshots are then byte for byte the ones that it writes.

use super::{
    LeaseTable,
    index::ended::REMEMBER_MS,
    requests::{NO_NAMESPACE, NamespaceKey},
};
use crate::Refusal;

/// The number of ended requests from which the first release refuses new ones.
const MAX_ENDED: usize = 2_000_000;

impl LeaseTable {
    /// Chooses whether the next entries are applied by the rules of the first release. All replicas must call it at the
    /// same places of the log. A table that has anything which that release cannot store keeps today's rules.
    pub const fn follow_first_rules(&mut self, follow: bool) {
        self.first_rules = follow;
    }

    /// Tells whether the table follows the rules of the first release, which can then read its snapshots.
    #[must_use]
    pub const fn follows_first_rules(&self) -> bool {
        self.first_rules && self.version == 0 && !self.has_principals && !self.has_attachments
    }

    /// Returns the key under which an ended request of this namespace is counted.
    pub(super) fn counted_in(&self, namespace: &str) -> NamespaceKey {
        if self.follows_first_rules() { NO_NAMESPACE } else { NamespaceKey::of(namespace) }
    }

    /// Returns the refusal with which the first release answers a new request or a new bar, if its rules are followed.
    pub(super) fn too_many_ended_by_first_rules(&self) -> Option<Refusal> {
        (self.follows_first_rules() && self.ended.len() >= MAX_ENDED).then(|| self.wait_for_room())
    }

    /// Returns the refusal that says when the oldest ended hold is forgotten.
    pub(super) fn wait_for_room(&self) -> Refusal {
        let until = self.ended.oldest_hold().map_or(self.clock, |oldest| oldest.after(REMEMBER_MS));
        // The hold is forgotten once the clock is past that time.
        Refusal::TooManyEnded { retry_ms: until.remaining_at(self.clock).saturating_add(1) }
    }
}
