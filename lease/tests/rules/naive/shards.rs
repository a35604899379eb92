//! Groups of workers in the naive table, which counts all shards anew for each decision. Its groups are too small for
//! the limits on unclaimed shards and on the steps of an entry.

use tenure_lease::{Acquire, EndReason, QUARANTINE_HOLDER, Refusal, SHARED_HOLDER, Terms};

use super::{Ended, Hold, Lease, NaiveTable, NoticeSummary, OutcomeSummary, Request, Waiter, sharing::parent};

/// The next thing that must happen in a group. Shards are named in full.
enum Step {
    Reclaim(Waiter, String),
    Grant(Waiter, String),
    Yield(String),
    Review(usize),
}

impl Request {
    /// Tells whether the places and the shards of the two count for the same worker.
    pub(super) fn is_worker_of(&self, other: &Self) -> bool {
        self.principal == other.principal && self.holder == other.holder
    }
}

impl NaiveTable {
    /// Returns the number of shards that the users of a lease have named, or `None` if it has none.
    pub(super) fn shards_in_use(&self, name: &str) -> Option<u32> {
        let lease = self.leases.get(name)?;
        // This table is never restored, so only callers have the name of the quarantine.
        let counts = |request: &&Request| request.holder != QUARANTINE_HOLDER || self.version >= 8;
        let holder = lease.hold.iter().map(|hold| &hold.request).filter(counts);
        lease.waiters.iter().map(|waiter| &waiter.request).chain(holder).map(|request| request.terms.shards).next()
    }

    /// Returns the number of shards of the group that has a lease, if one does.
    pub(super) fn group(&self, name: &str) -> Option<usize> {
        let placeholder = self.leases.get(name)?.hold.as_ref().filter(|hold| hold.is_placeholder)?;
        Some(placeholder.request.terms.shards as usize).filter(|count| *count != 0)
    }

    pub(super) fn join(&mut self, acquire: &Acquire, request: Request) -> OutcomeSummary {
        let (name, limit) = (&*acquire.key.name, self.limits.waiters_per_lease);
        let places = self.leases.get(name).map(|lease| lease.waiters.clone()).unwrap_or_default();
        let earlier = places.iter().find(|place| place.request.is_worker_of(&request));
        if earlier.is_none() && places.len() >= limit as usize {
            return OutcomeSummary::Refused(Refusal::QueueFull { limit });
        }
        let needed = (0..request.terms.shards).map(|number| format!("{name}:{number}")).chain([name.into()]);
        let missing = needed.filter(|lease| !self.leases.contains_key(lease)).count() as u64;
        if let Some(refused) = self.namespace_full(name, missing).filter(|_| self.shards_in_use(name).is_none()) {
            return refused;
        }
        self.keep_session(acquire.session.0);
        if let Some(earlier) = earlier {
            self.end_wait(name, earlier.id, EndReason::Reclaimed);
            let Request { principal, holder, id, .. } = earlier.request.clone();
            let (request, reason, at) = (Some(earlier.request.clone()), EndReason::Reclaimed, self.clock);
            self.bar(Ended { name: name.into(), principal, holder, id, request, token: 0, reason, at, number: None });
        }
        if self.leases.get(name).is_none_or(|lease| lease.hold.is_none()) {
            let revision = self.next_revision();
            let new = Lease { retention: Some(acquire.retention_ms), ..self.new_lease(revision) };
            self.leases.entry(name.into()).or_insert(new);
            self.begin_group(name, &request, revision, None);
        }
        let now = self.clock;
        if self.group(name).is_some() && self.hold(name).yields_from <= now {
            self.hold(name).yields_from = now + 2000;
        }
        self.lease(name).is_missed = false;
        self.wait(acquire, request)
    }

    /// Gives a free lease to the group of its first worker, as the change `revision`.
    pub(super) fn begin_group(&mut self, name: &str, first: &Request, revision: u64, ended: Option<(u64, EndReason)>) {
        let mut request = Request::without_id(first.principal.clone(), SHARED_HOLDER, first.duration, revision);
        request.terms.shards = first.terms.shards;
        self.begin_hold(name, request, None, revision, ended);
        self.hold(name).is_placeholder = true;
        self.pause_group(name, 2000);
    }

    fn pause_group(&mut self, name: &str, ms: u64) {
        let until = self.hold(name).yields_from.max(self.clock + ms);
        (self.hold(name).grants_from, self.hold(name).yields_from) = (until, until);
    }

    /// Returns the shards of a group that do not yield, the oldest first, each with its token.
    fn kept_shards(&self, name: &str) -> Vec<(u64, String, Hold)> {
        let kept = self.holds(name).into_iter().filter(|(_, hold)| hold.yield_at.is_none());
        let mut kept: Vec<_> = kept.map(|(shard, hold)| (self.leases[&shard].token, shard, hold)).collect();
        kept.sort_by_key(|(token, ..)| *token);
        kept
    }

    fn next_step(&self, name: &str) -> Option<Step> {
        let (count, kept) = (self.group(name)?, self.kept_shards(name));
        let workers: Vec<&Waiter> = self.leases[name].waiters.iter().filter(|it| it.detached.is_none()).collect();
        let shards_of = |worker: &Waiter| {
            let own = kept.iter().filter(|(.., hold)| hold.request.is_worker_of(&worker.request));
            own.map(|(token, shard, _)| (*token, shard.clone())).collect::<Vec<_>>()
        };
        for worker in workers.iter().filter(|worker| worker.reclaims) {
            if let Some((_, shard)) = shards_of(worker).into_iter().find(|(token, _)| *token < worker.id) {
                return Some(Step::Reclaim((*worker).clone(), shard));
            }
        }
        let shards_of = |worker: &Waiter| {
            shards_of(worker).into_iter().filter(|(_, shard)| !self.trouble(shard).is_on_trial).collect::<Vec<_>>()
        };
        let load = |worker: &Waiter| shards_of(worker).len();
        let emptiest = workers.iter().min_by_key(|worker| (load(worker), worker.id))?;
        let rest = count - kept.len() + workers.iter().map(|worker| load(worker)).sum::<usize>();
        let rest = if self.version >= 8 { count } else { rest };
        let (q, r) = (rest / workers.len(), rest % workers.len());
        let is_free = |shard: &String| {
            self.leases.get(shard).is_none_or(|lease| lease.hold.is_none()) && self.trouble(shard).waits_until.is_none()
        };
        if let Some(shard) = (0..count).map(|number| format!("{name}:{number}")).find(is_free) {
            let has_held_it = |Request { principal, holder, .. }: &Request| {
                self.leases
                    .get(&shard)
                    .is_some_and(|it| it.owner == *principal && it.last_holder.as_ref() == Some(holder))
            };
            let last =
                workers.iter().find(|it| has_held_it(&it.request) && (load(it) < q || load(it) == load(emptiest)));
            return Some(Step::Grant((*last.unwrap_or(emptiest)).clone(), shard));
        }
        let fullest = workers.iter().max_by_key(|worker| (load(worker), worker.id))?;
        let has_too_many = load(fullest) > q + 1 || workers.iter().filter(|worker| load(worker) > q).count() > r;
        shards_of(fullest).pop().filter(|_| has_too_many).map(|(_, shard)| Step::Yield(shard))
    }

    /// Returns the time from which a group has something to do, if it has.
    pub(super) fn balancing_time(&self, name: &str) -> Option<u64> {
        self.first_step(name).map(|(time, _)| time)
    }

    fn first_step(&self, name: &str) -> Option<(u64, Step)> {
        let lease = &self.leases[name];
        let Hold { yields_from, grants_from, .. } = *lease.hold.as_ref()?;
        let usual =
            self.next_step(name).map(|step| (if let Step::Yield(_) = step { yields_from } else { grants_from }, step));
        let retry = lease.troubles.iter().filter_map(|(number, it)| Some((it.waits_until?, *number))).min().and_then(
            |(time, number)| {
                let trouble = lease.troubles[&number];
                let after = if trouble.strikes <= 1 { lease.turn? } else { trouble.worker };
                let attached = lease.waiters.iter().filter(|it| it.detached.is_none());
                let next = attached.min_by_key(|it| (it.id == trouble.worker, it.id <= after, it.id))?;
                Some((time.max(grants_from), Step::Grant(next.clone(), format!("{name}:{number}"))))
            },
        );
        let is_used = !lease.waiters.is_empty()
            || self.holds(name).iter().any(|(_, hold)| hold.yield_at.is_none() || hold.claim.is_some());
        let review =
            lease.troubles.iter().filter_map(|(number, it)| Some((it.review_at?, *number))).min().filter(|_| is_used);
        [usual, retry, review.map(|(time, number)| (time, Step::Review(number)))]
            .into_iter()
            .flatten()
            .min_by_key(|(time, _)| *time)
    }

    /// Reclaims, grants and asks for yields, until a group has nothing to do for now.
    pub(super) fn balance(&mut self, name: &str) {
        while self.balancing_time(name).is_some_and(|time| time <= self.clock) {
            match self.first_step(name).expect("there is a time for it").1 {
                Step::Review(number) => self.review(name, number),
                _ if self.too_many_ended(name).is_some() => self.pause_group(name, 1000),
                Step::Yield(shard) => self.begin_yield(&shard, None),
                Step::Grant(_, shard) if !self.leases.contains_key(&shard) && self.over_limit(name, 1).is_some() => {
                    self.pause_group(name, 1000);
                }
                Step::Grant(worker, shard) | Step::Reclaim(worker, shard) => self.grant_shard(&shard, &worker),
            }
        }
    }

    /// Grants a shard in one change, which also ends its hold as RECLAIMED if it has one.
    fn grant_shard(&mut self, shard: &str, worker: &Waiter) {
        let token = self.next_revision();
        let new =
            Lease { create_revision: token, idle_since: self.clock, retention: Some(3_600_000), ..Lease::default() };
        let before = self.leases.entry(shard.into()).or_insert(new).hold.clone();
        let ended = before.is_some().then(|| self.close_hold(shard, EndReason::Reclaimed, token));
        let Request { principal, holder, duration, terms: Terms { shards, drain_ms, .. }, .. } = worker.request.clone();
        let mut request = Request::without_id(principal, &holder, duration, token);
        (request.terms.shards, request.terms.drain_ms) = (shards, drain_ms.or(Some(30_000)));
        self.begin_hold(shard, request, Some((worker.id, worker.session)), token, ended);
        self.inherit(shard, before);
        self.note_grant(shard, worker.id);
        self.notices.push(NoticeSummary::Offered(worker.session, worker.id, token));
    }

    /// Ends the place to which a hold was granted, if the hold is an unclaimed shard and the place is still there.
    pub(super) fn drop_silent_worker(&mut self, shard: &str) {
        let Some((id, _)) = self.hold(shard).claim else { return };
        if self.lease(parent(shard)).waiters.iter().any(|waiter| waiter.id == id) {
            self.end_wait(parent(shard), id, EndReason::Unclaimed);
        }
    }

    /// Returns the tokens of the shards that were granted to a place and are not claimed, the oldest first.
    pub(super) fn offered(&self, name: &str, id: u64) -> Vec<u64> {
        let unclaimed = self.holds(name).into_iter().filter(|(_, hold)| hold.claim.is_some_and(|claim| claim.0 == id));
        let mut tokens: Vec<u64> = unclaimed.map(|(shard, _)| self.leases[&shard].token).collect();
        tokens.sort_unstable();
        tokens
    }
}
