//! The methods that take and return the released types. Each converts to or from those of the engine.

use std::sync::Arc;

use super::state::LeaseTable;
use crate::{
    index::tail::Compacted,
    store::Rules,
    types::{
        Applied, Entry, Event, Lease, LeaseKey, Lost, Options, RaftLeaderId, Scope, Selector, WaiterId,
        engine::{self, LeaseView},
        released_events,
    },
};

impl LeaseTable {
    /// Applies one committed entry. `committed_by` is the leader id of its log id. With `want_renewals`, the events
    /// include renewals.
    ///
    /// An entry that another raft leader proposed, or that is stamped more than [`crate::MAX_AHEAD_MS`] ahead of the
    /// lease clock, is inert: it changes nothing, and each of its commands is refused as [`crate::Refusal::Inert`].
    ///
    /// Renewals, releases and session commands run first, then the timers that are due at the stamp, then all other
    /// commands. A renewal that reached the raft leader in time is therefore never overtaken by the expiry that it
    /// prevents.
    pub fn apply(&mut self, committed_by: RaftLeaderId, entry: Entry, want_renewals: bool) -> Applied {
        self.apply_with(committed_by, entry, Vec::new(), want_renewals)
    }

    /// Applies an entry like [`Self::apply`], with the options of its commands in their order. Options that are missing
    /// at the end are the default. Any other has the effect of [`Self::use_version`] with 7.
    pub fn apply_with(
        &mut self,
        committed_by: RaftLeaderId,
        entry: Entry,
        options: Vec<Options>,
        want_renewals: bool,
    ) -> Applied {
        let has_options = options.iter().any(|options| *options != Options::default());
        let entry = engine::Entry::from_released(entry, options);
        if has_options && !self.is_inert(committed_by, &entry) {
            self.use_version(Rules::VERSION_WITH_OPTIONS);
        }
        self.execute(committed_by, entry, want_renewals).released()
    }

    /// Returns a lease as it is now, or `None` if it does not exist.
    #[must_use]
    pub fn get(&self, key: &LeaseKey) -> Option<Arc<Lease>> {
        self.view_of(key).map(LeaseView::released)
    }

    /// Returns the leases of a scope that match the selector, in the order of namespace and name. It visits every lease
    /// of the scope at once; for large scopes, [`crate::Leases`] lists page by page.
    #[must_use]
    pub fn list(&self, scope: &Scope, selector: &Selector) -> Vec<Arc<Lease>> {
        self.views(scope, selector).into_iter().map(LeaseView::released).collect()
    }

    /// Returns the events after `revision`, oldest first, without renewals.
    ///
    /// # Errors
    /// Returns [`Compacted`] if some of these events are no longer remembered.
    pub fn events_after(&self, revision: u64) -> Result<Vec<Arc<Event>>, Compacted> {
        self.event_views_after(revision).map(|events| released_events(&events))
    }

    /// Returns the response that a renewal of this token by `principal` would get now if the hold is lost, or `None` if
    /// the hold would be renewed. `key` is the lease that the renewal names, if it names one.
    ///
    /// A lost hold stays lost, and its renewal changes nothing. Such a renewal therefore need not be replicated: a
    /// linearizable read can answer it.
    #[must_use]
    pub fn lost(&self, token: u64, key: Option<&LeaseKey>, principal: Option<&Arc<str>>) -> Option<Lost> {
        self.loss(token, key, principal).map(engine::Lost::released)
    }

    /// Returns the shards that were granted to this place of a worker and are not claimed yet, oldest first. Those of
    /// an earlier place of the same holder are left out, because another process may know their tokens.
    #[must_use]
    pub fn offered(&self, key: &LeaseKey, id: WaiterId) -> Vec<Arc<Lease>> {
        self.offered_views(key, id).into_iter().map(LeaseView::released).collect()
    }
}
