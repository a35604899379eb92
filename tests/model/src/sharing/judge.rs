//! The rules of a shared lease, checked after each step. They are judged by what the clients know, never by the queue
//! or the counts that the table keeps.

use tenure_lease::{Applied, EventKind, Lease, LeaseTable, SHARED_HOLDER};

use super::{
    Kind, Rule, Seen, SharingState,
    state::{DURATION, Hold},
};
use crate::{replicated::key, unseen::Unseen};

impl SharingState {
    pub(super) fn demand(&mut self, rule: Rule, holds: bool) {
        if !holds && !self.broken.contains(&rule) {
            self.broken.push(rule);
        }
    }

    /// Judges the grants of an entry in their order, and turns their waiters into holders.
    pub(super) fn judge_grants(&mut self, applied: &Applied) {
        let is_placeholder = |holder: Option<&str>| holder == Some(SHARED_HOLDER);
        let mut grants = 0;
        for event in &applied.events {
            // A hold that has run out keeps its number until its own event.
            self.holds.retain(|hold| hold.left >= 0 || event.ended.as_ref().is_none_or(|it| it.token != *hold.token));
            if event.kind != EventKind::Acquired {
                continue;
            }
            if !is_placeholder(event.lease.holder.as_deref()) {
                grants += 1;
                self.judge_grant(&event.lease);
            }
            if is_placeholder(event.previous_holder().map(|holder| &**holder)) && event.lease.number().is_none() {
                self.seen.push(Seen::WriterAfterReaders);
            }
        }
        if grants > 1 {
            self.seen.push(Seen::SeveralGrants);
        }
    }

    fn judge_grant(&mut self, lease: &Lease) {
        let Some(at) = self.waiters.iter().position(|it| Some(&it.request.holder) == lease.holder.as_ref()) else {
            return self.demand(Rule::GrantedOnce, false);
        };
        self.demand(Rule::Order, self.first_attached() == Some(at));
        let waiter = self.waiters.remove(at);
        if waiter.is_successor
            && self.waiters.iter().any(|it| it.is_attached && it.kind.priority > waiter.kind.priority)
        {
            self.seen.push(Seen::SuccessorGranted);
        }
        self.demand(Rule::Exclusion, !self.excludes(waiter.kind));
        self.demand(Rule::Limits, self.has_room_for(waiter.kind));
        let lowest = (0..).find(|number| self.holds.iter().all(|hold| hold.number != Some(*number)));
        self.demand(Rule::Numbers, lease.number() == waiter.kind.share.and(lowest) && lease.token > *self.newest_token);
        self.newest_token = Unseen(lease.token);
        self.holds.push(Hold {
            kind: waiter.kind,
            number: lease.number(),
            left: DURATION.cast_signed(),
            yield_in: None,
            is_successor: waiter.is_successor,
            token: Unseen(lease.token),
            request: waiter.request,
        });
    }

    /// Compares the deadline and the yield of each hold with what its holder was told, and learns of preemptions.
    pub(super) fn judge_holds(&mut self, table: &LeaseTable) {
        let steps_until = |time: u64| (time.cast_signed() - table.clock().0.cast_signed()).clamp(-1, 100) as i8;
        let has_placeholder = self.holds.iter().any(|hold| hold.number.is_some());
        let is_shared = table.get(&key()).is_some_and(|lease| lease.standing().is_placeholder);
        self.demand(Rule::Exclusion, is_shared || !has_placeholder);
        self.demand(Rule::Deadlines, table.totals().held == self.holds.len() as u64 + u64::from(has_placeholder));
        for at in 0..self.holds.len() {
            let Hold { kind, left, yield_in, token: Unseen(token), .. } = self.holds[at];
            let deadline = table.key_of_token(token).and_then(|held| table.get(&held)?.deadline);
            self.demand(Rule::Deadlines, deadline.map(|deadline| steps_until(deadline.0)) == Some(left) && left >= 0);
            let actual = table.yield_at(token).map(|time| steps_until(time.0));
            if actual != yield_in {
                let is_agreed = self.preempts_in(&self.holds[at]) == Some(0);
                let is_earlier = yield_in.is_none() || actual < yield_in;
                self.demand(Rule::Consent, is_agreed && is_earlier && actual == kind.drain.map(u8::cast_signed));
                self.holds[at].yield_in = actual;
                self.seen.push(Seen::Preemption);
            }
            self.demand(Rule::Settled, actual.is_some() || self.preempts_in(&self.holds[at]) != Some(0));
        }
    }

    /// Demands that the first attached waiter does not fit.
    pub(super) fn judge_queue(&mut self) {
        let Some(kind) = self.first_attached().map(|at| self.waiters[at].kind) else { return };
        self.demand(Rule::Settled, self.excludes(kind) || !self.has_room_for(kind));
        if kind == Kind::READER && !self.excludes(kind) {
            self.seen.push(Seen::LimitOfAnother);
        }
    }

    fn first_attached(&self) -> Option<usize> {
        let successor = self.waiters.iter().position(|waiter| waiter.is_attached && waiter.is_successor);
        successor.or_else(|| self.waiters.iter().position(|waiter| waiter.is_attached))
    }

    /// Returns the number of steps until the first attached waiter may make this hold yield, if it ever may.
    fn preempts_in(&self, hold: &Hold) -> Option<i8> {
        let waiter = &self.waiters[self.first_attached()?];
        let is_higher = !hold.is_successor && waiter.kind.priority > hold.kind.priority;
        waiter.preempts_in.filter(|_| is_higher && hold.number.is_none() && hold.kind.drain.is_some())
    }

    /// Tells whether a request of this kind and a present hold cannot be together, whatever the limits are.
    fn excludes(&self, kind: Kind) -> bool {
        self.holds.iter().any(|hold| hold.kind.share.is_none() || kind.share.is_none())
    }

    /// Tells whether the weights, with that of a request of this kind, are within every limit.
    fn has_room_for(&self, kind: Kind) -> bool {
        let shares = || self.holds.iter().map(|hold| hold.kind).chain([kind]).filter_map(|kind| kind.share);
        let total: u32 = shares().map(|(_, weight)| weight).sum();
        shares().all(|(limit, _)| limit == 0 || total <= limit)
    }
}
