//! The methods that read the table.

use std::sync::Arc;

use super::state::LeaseTable;
use crate::{
    core::{ownership, release, renew, yields},
    index::{
        past::PastHold,
        queue::{Presence, Waiter},
        slots::{HoldKind, RECENT_HOLDS},
        tail::Compacted,
        view,
    },
    shards,
    types::{
        Counts, EventView, Hold, HoldFacts, HoldNote, LeaseKey, LeaseTime, LeaseView, Limits, Lost, QueuePlace,
        RequestKey, Scope, Selector, SessionId, Totals, Usage, WaiterId, digest::NamespaceKey,
    },
};

/// The whole table.
impl LeaseTable {
    /// Returns the lease clock: the largest stamp that was applied.
    #[must_use]
    pub const fn clock(&self) -> LeaseTime {
        self.store.clock
    }

    /// Returns the number of the newest change.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.store.counter
    }

    /// Tells whether the bootstrap command was applied.
    #[must_use]
    pub const fn is_bootstrapped(&self) -> bool {
        self.store.bootstrapped
    }

    /// Returns the limits that are in force.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.store.limits
    }

    /// Returns the time after which a tick may change something. It can be too early, because the expiry index is
    /// updated lazily. `None` means that nothing depends on the lease clock now.
    #[must_use]
    pub fn next_timer(&self) -> Option<LeaseTime> {
        if self.store.may_have_orphans() {
            return Some(LeaseTime(0));
        }
        self.store.next_timer()
    }

    /// Returns the longest duration that was granted or waited for outside the system namespace, in milliseconds. Before
    /// cluster version 12, it visits every lease, and knows only the newest duration of each.
    #[must_use]
    pub fn longest_granted_ms(&self) -> u32 {
        if self.store.rules.waits_for_former_holders { self.store.longest_ms } else { self.store.longest_visible_ms() }
    }

    /// Returns the sizes of the table.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.store.totals()
    }

    /// Returns how often holds have yielded, shards have moved, and the like.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.store.counts
    }

    /// Returns the number of leases in a scope, subleases included.
    #[must_use]
    pub fn count(&self, scope: &Scope) -> u64 {
        match scope {
            Scope::All => self.store.slots.len() as u64,
            Scope::Namespace(namespace) => self.store.leases_in(namespace),
        }
    }

    /// Returns what a principal has, for example `user:alice`.
    #[must_use]
    pub fn usage_of(&self, principal: &str) -> Usage {
        self.store.usage_of(principal)
    }

    /// Returns the number of leases that have waiters, of which none takes over.
    #[must_use]
    pub fn unelected(&self) -> u64 {
        let store = &self.store;
        let queues = store.queues().iter();
        queues.filter(|(slot, queue)| view::is_unelected(store.hot(**slot), store.cold(**slot), queue.len())).count()
            as u64
    }

    /// Returns the events after `revision`, oldest first, without renewals.
    ///
    /// # Errors
    /// Returns [`Compacted`] if some of these events are no longer remembered.
    pub fn events_after(&self, revision: u64) -> Result<Vec<EventView>, Compacted> {
        self.store.tail.after(revision)
    }

    /// Returns the oldest revision after which a watch can still start.
    #[must_use]
    pub const fn watch_floor(&self) -> u64 {
        self.store.tail.floor()
    }
}

/// Leases and their recent holds.
impl LeaseTable {
    /// Returns a lease as it is now, or `None` if it does not exist.
    #[must_use]
    pub fn get(&self, key: &LeaseKey) -> Option<LeaseView> {
        self.store.slot(key).map(|slot| self.store.view(slot))
    }

    /// Returns the leases of a scope that match the selector, in the order of namespace and name. It visits every lease
    /// of the scope at once; for large scopes, [`crate::Leases`] lists page by page.
    #[must_use]
    pub fn list(&self, scope: &Scope, selector: &Selector) -> Vec<LeaseView> {
        let selected = self.store.slots_in(scope).filter(|slot| self.store.cold(*slot).is_selected_by(selector));
        selected.map(|slot| self.store.view(slot)).collect()
    }

    /// Returns the milliseconds for which a lease without a holder cannot be granted, because of a deletion or a restore.
    #[must_use]
    pub fn former_holder_left_ms(&self, key: &LeaseKey) -> Option<u64> {
        self.store.former_holder_deadline(key).map(|deadline| deadline.remaining_at(self.store.clock))
    }

    /// Returns the last 8 holds of a lease, newest first, the current one included.
    #[must_use]
    pub fn recent_holds(&self, key: &LeaseKey) -> Vec<Hold> {
        let Some(slot) = self.store.slot(key) else { return Vec::new() };
        let cold = self.store.cold(slot);
        let past = cold.past_holds().iter().rev().map(PastHold::hold);
        view::present_hold(self.store.hot(slot), cold).into_iter().chain(past).take(RECENT_HOLDS).collect()
    }

    /// Returns the facts about the current hold of a lease or one of its last 8, and the default for any other token.
    #[must_use]
    pub fn hold_facts(&self, key: &LeaseKey, token: u64) -> HoldFacts {
        let Some(slot) = self.store.slot(key) else { return HoldFacts::default() };
        view::facts(self.store.hot(slot), self.store.cold(slot), token)
    }

    /// Returns the note of the current hold of a lease or one of its last 8, and the default if it has none.
    #[must_use]
    pub fn hold_note(&self, key: &LeaseKey, token: u64) -> HoldNote {
        self.store.slot(key).and_then(|slot| self.store.cold(slot).work().note(token).cloned()).unwrap_or_default()
    }

    /// Returns the holders that have missed their claims since a lease was last claimed, as far as it remembers them.
    pub fn missed_claims(&self, key: &LeaseKey) -> impl Iterator<Item = &str> {
        self.store.slot(key).into_iter().flat_map(|slot| view::missed_claims(self.store.cold(slot)))
    }
}

/// Tokens.
impl LeaseTable {
    /// Returns the response that a renewal of this token by `principal` would get now if the hold is lost, or `None` if
    /// the hold would be renewed. `key` is the lease that the renewal names, if it names one.
    ///
    /// A lost hold stays lost, and its renewal changes nothing. Such a renewal therefore need not be replicated: a
    /// linearizable read can answer it.
    #[must_use]
    pub fn lost(&self, token: u64, key: Option<&LeaseKey>, principal: Option<&Arc<str>>) -> Option<Lost> {
        renew::loss(&self.store, token, key, principal)
    }

    /// Returns the milliseconds of lease clock since a token was released, if that is remembered.
    #[must_use]
    pub fn released_ago_ms(&self, token: u64) -> Option<u64> {
        release::time_of_release(&self.store, token).map(|at| self.store.clock.remaining_at(at))
    }

    /// Tells whether a request has ended without a grant.
    #[must_use]
    pub fn has_ended_ungranted(&self, namespace: &str, request: RequestKey) -> bool {
        self.store.ended.by_request(NamespaceKey::of(namespace), request).is_some_and(|ended| ended.token == 0)
    }

    /// Returns the lease that a token holds now.
    #[must_use]
    pub fn key_of_token(&self, token: u64) -> Option<LeaseKey> {
        self.store.slot_of_token(token).map(|slot| self.store.key_of(slot))
    }

    /// Returns the milliseconds of lease clock until the deadline of a hold, or `None` if the token holds nothing.
    #[must_use]
    pub fn time_left_ms(&self, token: u64) -> Option<u64> {
        let slot = self.store.slot_of_token(token)?;
        Some(self.store.hot(slot).deadline.remaining_at(self.store.clock))
    }

    /// Tells whether a token belongs to another principal than this one. It knows the live tokens, and those of the
    /// recent holds of the lease `key`.
    #[must_use]
    pub fn is_of_another(&self, key: &LeaseKey, token: u64, principal: &str) -> bool {
        ownership::belongs_to_another(&self.store, key, token, principal)
    }

    /// Tells whether a token is revoked, and its hold has not ended yet.
    #[must_use]
    pub fn is_revoked(&self, token: u64) -> bool {
        self.store.slot_of_token(token).is_some_and(|slot| self.store.hot(slot).kind == HoldKind::Revoked)
    }

    /// Tells whether [`Self::yield_at`] has a time for any token.
    #[must_use]
    pub const fn has_yields(&self) -> bool {
        self.store.has_yields()
    }

    /// Returns the time after which a live token is not renewed any more, if its holder was asked to yield.
    #[must_use]
    pub fn yield_at(&self, token: u64) -> Option<LeaseTime> {
        yields::time_of(&self.store, token)
    }
}

/// Waiters.
impl LeaseTable {
    /// Returns the waiters of a lease in the order of the queue, each with whether it is attached.
    #[must_use]
    pub fn queue(&self, key: &LeaseKey) -> Vec<(WaiterId, bool)> {
        let waiters = self.store.slot(key).into_iter().flat_map(|slot| self.store.waiters(slot));
        waiters.map(|(id, waiter)| (id, waiter.presence == Presence::Attached)).collect()
    }

    /// Returns the first waiters of a lease, in the order of the queue.
    #[must_use]
    pub fn first_waiters(&self, key: &LeaseKey, limit: usize) -> Vec<QueuePlace> {
        let Some(slot) = self.store.slot(key) else { return Vec::new() };
        let place = |(id, waiter): (_, &Waiter)| QueuePlace {
            holder: waiter.holder.clone(),
            waited_ms: waiter.since.map(|since| self.store.clock.since(since)),
            is_attached: waiter.presence == Presence::Attached,
            terms: waiter.options.terms,
            is_successor: waiter.options.is_successor,
            is_left_out: self.extensions.shards.is_left_out(slot, id),
        };
        self.store.waiters(slot).take(limit).map(place).collect()
    }

    /// Returns the session through which a waiter has asked last, or `None` if it has left the queue.
    #[must_use]
    pub fn session_of(&self, key: &LeaseKey, id: WaiterId) -> Option<SessionId> {
        Some(self.store.waiter(self.store.slot(key)?, id)?.session)
    }

    /// Returns the waiters of a session that lack a stream but are not detached, with their leases and requests. This
    /// includes those of a lapsed session, which are attached again if it comes back.
    pub fn abandoned_waiters(
        &self,
        session: SessionId,
        has_stream: impl Fn(WaiterId) -> bool,
    ) -> Vec<(WaiterId, LeaseKey, RequestKey)> {
        let Some(session) = self.store.sessions().get(&session) else { return Vec::new() };
        let mut abandoned = Vec::new();
        for (&id, &slot) in &session.waiters {
            if !has_stream(id)
                && let Some(waiter) = self.store.waiter(slot, id)
                && !matches!(waiter.presence, Presence::Detached(_))
            {
                abandoned.push((id, self.store.key_of(slot), waiter.request.key));
            }
        }
        abandoned
    }
}

/// Subleases and shards.
impl LeaseTable {
    /// Returns the number of subleases that are held.
    #[must_use]
    pub fn subleases_held(&self) -> u64 {
        self.store.subleases_held()
    }

    /// Returns the shards that were granted to this place of a worker and are not claimed yet, oldest first. Those of
    /// an earlier place of the same holder are left out, because another process may know their tokens.
    #[must_use]
    pub fn offered(&self, key: &LeaseKey, id: WaiterId) -> Vec<LeaseView> {
        let Some(group) = self.store.slot(key) else { return Vec::new() };
        self.extensions.shards.offered(&self.store, group, id)
    }

    /// Returns the number of shards that nobody holds, in all groups that are in use or missed.
    #[must_use]
    pub fn shards_without_holder(&self) -> u64 {
        let without_holder = |slot| {
            let cold = self.store.cold(slot);
            let shards = shards::count_in_use(&self.store, slot).unwrap_or(cold.work().missed);
            u64::from(shards.saturating_sub(cold.extra().subleases))
        };
        self.extensions.jobs_and_groups().into_iter().map(without_holder).sum()
    }
}
