//! The beginning and the end of holds. No other code creates or ends a token.

use std::sync::Arc;

use super::{
    ApplyContext, LeaseTable, WITH_TERMS,
    index::{
        bid::Bid,
        ended::Ended,
        past::PastHold,
        slots::{Claim, Cold, Hot, Mark, RECENT_HOLDS, Rare, Retention, Slot},
    },
    requests::{ANY_FINGERPRINT, Numbered, RequestKey},
    settle::Ending,
    timers::{Kind, Timer},
    view,
};
use crate::{
    EndReason, EventKind, Hold, HoldFacts, Labels, LeaseKey, LeaseTime, WaiterId,
    engine::{ClosedHold, LeaseView, NoticeKind},
};

/// The time within which the holder must renew a grant from the queue for the first time, and thereby claim it.
pub(crate) const CLAIM_TIMEOUT_MS: u64 = 2000;

/// The parameters of a new hold.
#[derive(Clone, Debug)]
pub(super) struct Grant {
    pub(super) principal: Option<Arc<str>>,
    pub(super) holder: Arc<str>,
    pub(super) holder_data: Arc<[u8]>,
    pub(super) duration_ms: u32,
    pub(super) request: RequestKey,
    pub(super) fingerprint: u64,
    pub(super) numbered: Option<Numbered>,
    /// The waiter that is granted the lease; `None` if the request did not wait.
    pub(super) claim: Option<Claim>,
    pub(super) bid: Bid,
    /// The yield that the hold inherits from the one that it reclaims.
    pub(super) yield_at: Option<LeaseTime>,
    /// The deadline that the hold inherits from the one that it reclaims, or 0.
    pub(super) min_deadline: LeaseTime,
    pub(super) is_placeholder: bool,
}

impl Grant {
    /// Returns a grant that nobody can repeat or release by a request. It will have this token.
    pub(super) fn without_request(principal: Option<Arc<str>>, holder: Arc<str>, duration_ms: u32, token: u64) -> Self {
        Self::for_request(principal, holder, duration_ms, RequestKey::of_token(token), ANY_FINGERPRINT)
    }

    /// Returns a grant of the whole lease, without data, to a request that has not waited.
    pub(super) fn for_request(
        principal: Option<Arc<str>>,
        holder: Arc<str>,
        duration_ms: u32,
        request: RequestKey,
        fingerprint: u64,
    ) -> Self {
        Self {
            principal,
            holder,
            holder_data: Arc::default(),
            duration_ms,
            request,
            fingerprint,
            numbered: None,
            claim: None,
            bid: Bid::NONE,
            yield_at: None,
            min_deadline: LeaseTime(0),
            is_placeholder: false,
        }
    }

    /// Returns the deadline and the mark with which the hold begins.
    fn first_deadline(&self, now: LeaseTime) -> (LeaseTime, Mark) {
        let initial_ms = match self.claim {
            Some(_) => u64::from(self.duration_ms).min(CLAIM_TIMEOUT_MS),
            None => u64::from(self.duration_ms),
        };
        let deadline = now.after(initial_ms).max(self.min_deadline);
        match self.yield_at {
            _ if self.is_placeholder => (LeaseTime(u64::MAX), Mark::Placeholder),
            Some(_) => (deadline, Mark::Yields),
            None => (deadline, Mark::Plain),
        }
    }
}

impl LeaseTable {
    /// Creates a lease without a hold, as part of the change `revision`.
    pub(super) fn create(
        &mut self,
        key: &LeaseKey,
        labels: Arc<Labels>,
        annotations: Arc<Labels>,
        retention_ms: Option<u64>,
        context: &ApplyContext,
        revision: u64,
    ) -> Slot {
        let namespace =
            self.names.get_key_value(&key.namespace).map_or_else(|| key.namespace.clone(), |(known, _)| known.clone());
        let cold = Cold {
            namespace: namespace.clone(),
            name: key.name.clone(),
            labels,
            annotations,
            create_revision: revision,
            create_time: context.wall,
            revision,
            transitions: 0,
            retention: Retention::new(retention_ms),
            idle_since: self.clock,
            owner: context.sender.principal.clone(),
            holder: None,
            holder_data: Arc::default(),
            data_sequence: 0,
            acquire_time: context.wall,
            request: RequestKey::default(),
            fingerprint: 0,
            numbered: None,
            rare: None,
            past: None,
            attached: None,
        };
        let slot = self.slots.insert(Hot { renew_revision: revision, ..Hot::default() }, cold);
        let before = self.names.entry(namespace).or_default().insert(key.name.clone(), slot);
        assert!(before.is_none(), "a name belongs to one lease");
        self.charge(slot);
        slot
    }

    /// Grants a lease that has room, or one of its subleases, beginning with the change `revision`. `ended` is the hold
    /// that the same change ended, if it did.
    pub(super) fn grant(
        &mut self,
        slot: Slot,
        grant: Grant,
        revision: u64,
        ended: Option<Hold>,
        context: &mut ApplyContext,
    ) -> LeaseView {
        match grant.bid.terms.share {
            Some(_) => self.grant_sublease(slot, grant, revision, ended, context),
            None => self.begin_hold(slot, grant, revision, ended, context),
        }
    }

    /// Grants a whole lease as the change `revision`, which reclaims a present hold.
    pub(super) fn take_over(
        &mut self,
        slot: Slot,
        mut grant: Grant,
        revision: u64,
        context: &mut ApplyContext,
    ) -> LeaseView {
        let ended = self.reclaim(slot, &mut grant, revision, context);
        let lease = self.begin_hold(slot, grant, revision, ended, context);
        self.settle(slot, None, context);
        lease
    }

    /// Ends the hold of a slot as RECLAIMED, if it has one. The grant inherits its yield, its rank as a successor, and its
    /// deadline: the request may be a late one of a dead process, while a living one relies on that deadline.
    pub(super) fn reclaim(
        &mut self,
        slot: Slot,
        grant: &mut Grant,
        revision: u64,
        context: &mut ApplyContext,
    ) -> Option<Hold> {
        let (hot, before) = (*self.slots.hot(slot), self.slots.cold(slot).rare());
        (grant.yield_at, grant.bid.is_successor) = (before.yield_at, before.bid.is_successor);
        // bug_reclaim_shortens: a late reclaim runs out, and another holder begins while the first still works.
        if self.has_safeguards() && !crate::bug!("bug_reclaim_shortens") {
            grant.min_deadline = hot.deadline;
        }
        hot.held.then(|| self.close_hold(slot, EndReason::Reclaimed, revision, context))
    }

    /// Gives a free slot its hold as the change `revision`. `ended` is the hold that the same change ended, if it did.
    pub(super) fn begin_hold(
        &mut self,
        slot: Slot,
        grant: Grant,
        revision: u64,
        ended: Option<Hold>,
        context: &mut ApplyContext,
    ) -> LeaseView {
        self.disarm_retention(slot);
        self.discharge(slot);
        let (deadline, mark) = grant.first_deadline(self.clock);
        let hot = self.slots.hot_mut(slot);
        assert!(
            !hot.held && hot.token < revision,
            "a lease has one live token, and each is larger than the one before"
        );
        *hot = Hot {
            deadline,
            filed_at: deadline,
            token: revision,
            renew_revision: revision,
            renew_time: context.wall,
            duration_ms: grant.duration_ms,
            held: true,
            unclaimed: grant.claim.is_some(),
            expired: false,
            mark,
        };
        let cold = self.slots.cold_mut(slot);
        let holder_changes = cold.holder.as_ref().is_some_and(|previous| *previous != grant.holder);
        cold.transitions += u64::from(holder_changes);
        cold.owner = grant.principal;
        cold.holder = Some(grant.holder);
        (cold.holder_data, cold.data_sequence) = (grant.holder_data, 0);
        cold.acquire_time = context.wall;
        cold.request = grant.request;
        cold.fingerprint = grant.fingerprint;
        cold.numbered = grant.numbered;
        // The event of a placeholder shows the sublease that the next change grants.
        let subleases = (grant.is_placeholder && grant.bid.terms.shards == 0).into();
        let lasting = cold.rare().lasting();
        let mut rare = Rare { claim: grant.claim, bid: grant.bid, yield_at: grant.yield_at, subleases, ..lasting };
        // bug_grant_uses_run_up: a run whose runner dies is never made up (dkron-io/dkron#1210).
        if let Some(due_time) = grant.bid.terms.due_time.filter(|_| crate::bug!("bug_grant_uses_run_up")) {
            rare.complete(due_time);
        }
        cold.rare = rare.stored();
        cold.revision = revision;
        self.charge(slot);
        self.yielding += usize::from(mark == Mark::Yields);
        self.placeholders += usize::from(grant.is_placeholder);
        if !grant.is_placeholder {
            self.tokens.insert(slot, &self.slots);
            self.expiries.insert(deadline, slot);
        }
        self.begin_work(slot, context);
        let lease = self.view(slot);
        self.record(context, EventKind::Acquired, lease.clone(), ended);
        lease
    }

    /// Ends the hold as the change `revision`, and remembers its request. The caller then grants the lease again or
    /// records that it is free.
    pub(super) fn close_hold(
        &mut self,
        slot: Slot,
        reason: EndReason,
        revision: u64,
        context: &mut ApplyContext,
    ) -> Hold {
        let hot = *self.slots.hot(slot);
        let hold = view::present_hold(&hot, self.slots.cold(slot)).expect("only a held lease has a hold to end");
        let hold = Hold { end_time: Some(context.wall), end_reason: Some(reason), end_revision: revision, ..hold };
        context.applied.closed.push(ClosedHold {
            token: hot.token,
            end_revision: revision,
            renew_time: hot.renew_time,
            duration_ms: hot.duration_ms,
            was_asked_to_yield: hot.mark == Mark::Yields,
            process_died: hot.token == context.dead_token,
        });
        self.remember_hold(slot, &hold);
        self.end_work(slot, reason, context);
        // The holds of a group change the number of leases that count.
        let is_of_group = self.slots.cold(slot).rare().bid.terms.shards != 0;
        if is_of_group {
            self.discharge(slot);
        }
        self.yielding -= usize::from(hot.mark == Mark::Yields);
        self.placeholders -= usize::from(hot.is_placeholder());
        if !hot.is_placeholder() {
            self.tokens.remove(slot, &self.slots);
            self.expiries.remove(hot.filed_at, slot);
            self.leave_group(slot);
        }
        *self.slots.hot_mut(slot) = Hot {
            deadline: Default::default(),
            filed_at: Default::default(),
            held: false,
            unclaimed: false,
            mark: Mark::Plain,
            renew_revision: revision,
            ..hot
        };

        let (idle_since, namespace) = (self.clock, self.counted_in(&self.slots.cold(slot).namespace));
        let cold = self.slots.cold_mut(slot);
        let ended = Ended {
            namespace,
            request: std::mem::take(&mut cold.request),
            token: hot.token,
            reason,
            fingerprint: std::mem::take(&mut cold.fingerprint),
            ended_at: idle_since,
        };
        cold.rare = cold.rare().lasting().stored();
        cold.revision = revision;
        cold.idle_since = idle_since;
        let numbered = cold.numbered.take();
        if is_of_group {
            self.charge(slot);
        }
        if hot.is_placeholder() {
            return hold;
        }
        let new = match numbered {
            Some(numbered) => self.ended.remember_numbered(ended, numbered),
            None => self.ended.remember(ended),
        };
        self.ended.numbered.keep_to_capacity();
        let may_be_known = crate::bug!("bug_granted_twice") || crate::bug!("bug_sublease_granted_twice");
        assert!(new || may_be_known, "a request is granted once");
        hold
    }

    /// Adds the present hold of a lease, with its end, to the recent ones.
    fn remember_hold(&mut self, slot: Slot, hold: &Hold) {
        let ran_out = matches!(hold.end_reason, Some(EndReason::Expired | EndReason::Unclaimed | EndReason::PREEMPTED));
        let renew_time = (ran_out && self.version >= WITH_TERMS).then_some(self.slots.hot(slot).renew_time);
        let cold = self.slots.cold_mut(slot);
        let facts = HoldFacts { renew_time, ..view::present_facts(cold) };
        let past = &mut Arc::make_mut(cold.past.get_or_insert_default()).holds;
        if past.len() == RECENT_HOLDS {
            past.remove(0);
        }
        // Most leases have had one or two holds. Growing by doubling would begin with room for four.
        past.reserve_exact(1);
        past.extend(PastHold::of(hold.clone(), facts));
    }

    /// Ends the hold and grants the lease to the next attached waiter, in one change. `expired` tells whether the
    /// deadline has passed.
    pub(super) fn end_hold(&mut self, slot: Slot, reason: EndReason, expired: bool, context: &mut ApplyContext) {
        let revision = self.next_revision();
        self.end_hold_in(revision, slot, reason, expired, context);
    }

    /// Ends the hold like [`Self::end_hold`], as part of the change `revision`.
    pub(super) fn end_hold_in(
        &mut self,
        revision: u64,
        slot: Slot,
        reason: EndReason,
        expired: bool,
        context: &mut ApplyContext,
    ) {
        let lease = self.granted_by(slot);
        let hold = self.close_hold(slot, reason, revision, context);
        self.settle(slot, Some(Ending { hold, expired }), context);
        if lease == slot {
            return;
        }
        // bug_writer_beside_readers: the first reader that leaves lets the writer in (apache/curator#1138).
        if crate::bug!("bug_writer_beside_readers") && self.slots.hot(lease).is_placeholder() && !self.is_group(lease) {
            return self.end_hold(lease, EndReason::Released, false, context);
        }
        self.settle(lease, None, context);
    }

    /// Grants a lease that has room to a waiter, and removes it from the queue. With `notify`, the waiter gets a notice
    /// through its session; without, the caller returns the grant as an outcome.
    pub(super) fn grant_waiter(
        &mut self,
        slot: Slot,
        id: WaiterId,
        revision: u64,
        ended: Option<Hold>,
        notify: bool,
        context: &mut ApplyContext,
    ) -> LeaseView {
        let waiter = self.take_waiter(slot, id);
        let grant = Grant {
            principal: waiter.principal,
            holder: waiter.holder,
            holder_data: waiter.holder_data,
            duration_ms: waiter.duration_ms,
            request: waiter.request,
            fingerprint: waiter.fingerprint,
            numbered: waiter.numbered,
            claim: Some(Claim { waiter: id, session: waiter.session }),
            bid: waiter.bid,
            yield_at: None,
            min_deadline: LeaseTime(0),
            is_placeholder: false,
        };
        let lease = self.grant(slot, grant, revision, ended, context);
        if notify {
            context.notify(waiter.session, id, NoticeKind::Granted(lease.clone()));
        }
        lease
    }

    /// Starts the retention timer of a lease that has neither a holder nor waiters.
    pub(super) fn arm_retention(&mut self, slot: Slot) {
        if let Some(timer) = self.retention_timer(slot) {
            self.timers.insert(timer, slot);
            if let Some(lease) = self.parent_key(slot) {
                self.note_orphans(lease);
            }
        }
    }

    /// Stops the retention timer of a lease. Call this before changing any field on which the timer depends.
    pub(super) fn disarm_retention(&mut self, slot: Slot) {
        if let Some(timer) = self.retention_timer(slot) {
            self.timers.remove(&timer);
        }
    }

    /// Returns the retention timer that a lease must have in its present state.
    pub(super) fn retention_timer(&self, slot: Slot) -> Option<Timer> {
        let cold = self.slots.cold(slot);
        let idle = !self.slots.hot(slot).held && !self.queues.contains_key(&slot);
        let retention_ms = cold.retention_ms().filter(|_| idle)?;
        Some(Timer { at: cold.idle_since.after(retention_ms), kind: Kind::Retention, id: cold.create_revision })
    }
}
