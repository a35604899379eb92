//! Subleases, the order of the queue, and the decision on who holds next in the naive table.

use std::cmp::Reverse;

use tenure_lease::{EndReason, SHARED_HOLDER, Share, Terms};

use super::{EXPIRED, Hold, Lease, NaiveTable, NoticeSummary, OutcomeSummary, RELEASED, Request, Waiter};

/// A hold that has ended in a change without an event so far.
#[derive(Clone, Copy)]
pub(super) struct Ending {
    pub(super) revision: u64,
    pub(super) hold: (u64, EndReason),
    pub(super) expired: bool,
}

/// Returns the name of the lease whose queue grants this lease or sublease.
pub(super) fn parent(name: &str) -> &str {
    name.split_once(':').map_or(name, |(parent, _)| parent)
}

/// Returns a key by which waiters are sorted: the successor first, then by priority, and then by arrival.
pub(super) fn place(is_successor: bool, terms: Terms, id: u64) -> (bool, Reverse<i64>, u64) {
    (!is_successor, Reverse(terms.priority), id)
}

impl Waiter {
    pub(super) fn place(&self) -> (bool, Reverse<i64>, u64) {
        place(self.is_successor, self.request.terms, self.id)
    }
}

impl NaiveTable {
    /// Returns the holds of a lease and of its subleases, each with the name that it holds. A placeholder is none.
    pub(super) fn holds(&self, name: &str) -> Vec<(String, Hold)> {
        let family = self.leases.iter().filter(|(other, _)| parent(other) == name);
        let held = family.filter_map(|(other, lease)| Some((other.clone(), lease.hold.clone()?)));
        held.filter(|(_, hold)| !hold.is_placeholder).collect()
    }

    /// Returns the name of the lease or sublease that a command with this name and token means.
    pub(super) fn meant(&self, name: &str, token: u64) -> String {
        let held = self.holds(name).into_iter().find(|(held, _)| self.leases[held].token == token);
        held.map_or_else(|| name.to_owned(), |(held, _)| held)
    }

    /// Tells whether a request with this share, or without one, can hold beside the present holders.
    fn fits(&self, name: &str, share: Option<Share>) -> bool {
        let holds = self.holds(name);
        let all: Option<Vec<Share>> = holds.iter().map(|(_, hold)| hold.request.terms.share).chain([share]).collect();
        let Some(all) = all else { return holds.is_empty() };
        let weight: u64 = all.iter().map(|share| u64::from(share.weight)).sum();
        all.iter().all(|share| share.limit == 0 || weight <= u64::from(share.limit))
    }

    pub(super) fn first_attached(&self, name: &str) -> Option<&Waiter> {
        self.leases[name].waiters.iter().find(|waiter| waiter.detached.is_none())
    }

    /// Tells whether a request at this place fits, and would overtake no attached waiter.
    pub(super) fn is_next(&self, name: &str, share: Option<Share>, place: (bool, Reverse<i64>, u64)) -> bool {
        self.fits(name, share) && self.first_attached(name).is_none_or(|first| first.place() >= place)
    }

    fn lowest_free(&self, name: &str) -> usize {
        let holds = self.holds(name);
        let is_free = |number: &usize| holds.iter().all(|(held, _)| *held != format!("{name}:{number}"));
        (0..=holds.len()).find(is_free).expect("one of them is free")
    }

    /// Returns the refusal if the namespace has no room for the sublease of a request behind so many others.
    pub(super) fn no_room_for_sublease(&self, name: &str, share: Share, ahead: usize) -> Option<OutcomeSummary> {
        if !self.leases.contains_key(name) {
            return self.namespace_full(name, 2);
        }
        let highest = if share.limit == 0 { usize::MAX } else { share.limit as usize - 1 };
        let number = (self.lowest_free(name) + ahead).min(highest);
        self.namespace_full(name, 1).filter(|_| !self.leases.contains_key(&format!("{name}:{number}")))
    }

    /// Grants a lease or a sublease, beginning with the change `revision`. Returns the name that is held.
    pub(super) fn grant(
        &mut self,
        name: &str,
        request: Request,
        claim: Option<(u64, u64)>,
        mut revision: u64,
        ended: Option<(u64, EndReason)>,
    ) -> String {
        if request.terms.share.is_none() {
            self.begin_hold(name, request, claim, revision, ended);
            return name.into();
        }
        if self.lease(name).hold.is_none() {
            let principal = self.lease(name).owner.clone();
            let placeholder = Request::without_id(principal, SHARED_HOLDER, request.duration, revision);
            self.begin_hold(name, placeholder, None, revision, ended);
            self.hold(name).is_placeholder = true;
            revision = self.next_revision();
        }
        let sublease = format!("{name}:{}", self.lowest_free(name));
        let new =
            Lease { create_revision: revision, idle_since: self.clock, retention: Some(3_600_000), ..Lease::default() };
        self.leases.entry(sublease.clone()).or_insert(new);
        self.begin_hold(&sublease, request, claim, revision, None);
        sublease
    }

    /// Grants to a waiter, and ties the grant to this session. Returns the token.
    pub(super) fn grant_waiter(&mut self, name: &str, id: u64, session: u64, ending: Option<Ending>) -> u64 {
        let revision = ending.map_or_else(|| self.next_revision(), |ending| ending.revision);
        let waiter = self.remove_waiter(name, id);
        let held = self.grant(name, waiter.request, Some((id, session)), revision, ending.map(|ending| ending.hold));
        self.hold(&held).is_successor = waiter.is_successor;
        self.lease(&held).token
    }

    /// Ends a placeholder that stands for nobody, grants to the waiters that fit, and asks the holders to yield.
    pub(super) fn settle(&mut self, name: &str, mut ending: Option<Ending>) {
        let goes_on = self.first_attached(name).is_some_and(|first| first.request.terms.share.is_some())
            || self.leases[name].waiters.iter().any(|waiter| waiter.request.terms.shards != 0);
        if self.lease(name).is_shared() && self.holds(name).is_empty() && !goes_on {
            let revision = self.next_revision();
            ending =
                Some(Ending { revision, hold: self.close_hold(name, EndReason::Released, revision), expired: false });
        }
        while let Some(next) = self.first_attached(name).filter(|it| self.fits(name, it.request.terms.share)).cloned() {
            if next.request.terms.shards != 0 {
                if self.lease(name).hold.is_none() {
                    let revision = ending.map_or_else(|| self.next_revision(), |ending| ending.revision);
                    self.begin_group(name, &next.request, revision, ending.take().map(|ending| ending.hold));
                }
                break;
            }
            let token = self.grant_waiter(name, next.id, next.session, ending.take());
            self.notices.push(NoticeSummary::Granted(next.session, next.id, token));
        }
        if let Some(Ending { revision, hold, expired }) = ending {
            self.lease(name).expired = expired;
            self.events.push((revision, if expired { EXPIRED } else { RELEASED }, name.into(), Some(hold)));
        }
        if self.preemption_time(name).is_some_and(|time| time <= self.clock) {
            self.begin_yield(name, None);
        }
        self.balance(name);
    }

    /// Settles the leases for which the waiters of a session wait, beginning with that of its oldest waiter.
    pub(super) fn settle_session(&mut self, session: u64) {
        let mut waiters: Vec<(u64, String)> = Vec::new();
        for (name, lease) in &self.leases {
            waiters.extend(lease.waiters.iter().filter(|it| it.session == session).map(|it| (it.id, name.clone())));
        }
        waiters.sort();
        for (_, name) in waiters {
            self.settle(&name, None);
        }
    }
}
