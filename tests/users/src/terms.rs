//! The leases that users share or compete for, and the terms on which they ask. Every holder name is on record with its
//! terms before anything is sent.

use std::time::{Duration, UNIX_EPOCH};

use rand::RngExt as _;
use tenure_checker::history::{Call, HistoryEvent, Outcome, Share, Terms};
use tenure_client::{LeaseBuilder, v1};

use crate::{AcquireCall, Environment, User, from_wire};

/// The semaphore, whose users disagree about its limit.
pub(crate) const POOL: &str = "pool";
/// The lease that has readers and writers.
pub(crate) const SCHEMA: &str = "schema";
/// The lease for which users of different priorities compete.
pub(crate) const PRIMARY: &str = "primary";
/// The leases of which users take several at once.
pub(crate) const ACCOUNTS: [&str; 3] = ["account-a", "account-b", "account-c"];
/// The lease whose shards workers divide.
pub const GROUP: &str = "mail";
/// The lease of the job that has due times.
pub const JOB: &str = "report";

impl AcquireCall {
    /// Returns the call as a replica receives it, with these terms.
    pub(crate) fn request_on(&self, terms: Terms) -> v1::AcquireRequest {
        let time = |ms: Option<u64>| Duration::from_millis(ms?).try_into().ok();
        v1::AcquireRequest {
            share: terms.share.map(|Share { limit, weight }| v1::Share { limit, weight }),
            priority: terms.priority,
            preempt_after: time(terms.preempt_after_ms),
            drain: time(terms.drain_ms),
            shards: terms.shards.unwrap_or(0),
            due_time: terms.due_ms.map(|ms| (UNIX_EPOCH + Duration::from_millis(ms)).into()),
            ..self.request()
        }
    }
}

impl<E: Environment> User<E> {
    /// Picks one of several things.
    pub(crate) fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.rng.random_range(0..from.len())].clone()
    }

    /// Picks terms that suit a lease, and records them for a holder.
    pub(crate) fn new_terms(&mut self, name: &str, holder: &str) -> Terms {
        let (limit, weight) = self.pick(&[(2, 1), (3, 1), (3, 2), (4, 1), (4, 1), (4, 3), (6, 1), (6, 2)]);
        let reader = Share { limit: 0, weight: 1 };
        let (share, competes) = match name {
            POOL => (self.rng.random_bool(0.95).then_some(Share { limit, weight }), self.rng.random_bool(0.2)),
            SCHEMA => (self.rng.random_bool(0.7).then_some(reader), self.rng.random_bool(0.2)),
            PRIMARY => (None, true),
            _ => (self.rng.random_bool(0.2).then_some(reader), self.rng.random_bool(0.2)),
        };
        let mut terms = Terms { share, ..Terms::default() };
        if competes {
            terms.priority = self.pick(&[-1, 0, 1, 5]);
            terms.preempt_after_ms = self.pick(&[None, Some(0), Some(100), Some(400)]);
            terms.drain_ms = self.pick(&[None, Some(0), Some(200), Some(700)]);
        }
        self.environment.record(HistoryEvent::Terms { lease: self.full_name(name), holder: holder.into(), terms });
        terms
    }

    /// Makes up a request of the SDK with terms that suit the lease.
    pub(crate) fn new_lease(&mut self, name: &str, holder: &str, duration: Duration) -> LeaseBuilder {
        let terms = self.new_terms(name, holder);
        self.lease_on(name, holder, duration, terms)
    }

    /// Makes a request of the SDK with the share, the priority and the times of these terms.
    pub(crate) fn lease_on(&mut self, name: &str, holder: &str, duration: Duration, terms: Terms) -> LeaseBuilder {
        let mut lease =
            self.client.lease(name).namespace(&self.habits.namespace).holder(holder).narrow_duration(duration);
        lease = lease.claim_first(self.rng.random_bool(0.3)).priority(terms.priority);
        lease = match terms.share {
            Some(Share { limit: 0, .. }) => lease.shared(),
            Some(Share { limit, weight }) => lease.limit(limit).weight(weight),
            None => lease,
        };
        if let Some(ms) = terms.preempt_after_ms {
            lease = lease.preempt_after(Duration::from_millis(ms));
        }
        if let Some(ms) = terms.drain_ms {
            lease = lease.drain(Duration::from_millis(ms));
        }
        lease
    }

    /// Acquires a lease on the terms that were recorded for the holder.
    pub(crate) async fn acquire_on(&self, asked: &AcquireCall, terms: Terms, reclaims: bool) -> Outcome {
        let request = v1::AcquireRequest { reclaim: reclaims, ..asked.request_on(terms) };
        let mut call = asked.call();
        if let Call::Acquire { reclaim, .. } = &mut call {
            *reclaim = reclaims;
        }
        self.send_acquire(call, request).await
    }

    /// Reads a lease, and picks one of its waiters. Records that it may be named as the successor.
    pub(crate) async fn pick_successor(&mut self, name: &str) -> Option<String> {
        let op = self.begin(None, Call::Get { lease: self.full_name(name), stale: false });
        let namespace = self.habits.namespace.clone();
        let request = v1::GetRequest { namespace, name: name.into(), include_queue: true, ..v1::GetRequest::default() };
        let answer = self.client.raw().get(request).await;
        self.end(op, answer.as_ref().map_or_else(from_wire::failed, from_wire::got));
        let queue = answer.ok().map(|answer| answer.queue).filter(|queue| !queue.is_empty())?;
        let holder = self.pick(&queue).holder;
        self.environment.record(HistoryEvent::Successor { lease: self.full_name(name), holder: holder.clone() });
        Some(holder)
    }
}

/// Makes a holder rely on its lease almost until the deadline. The default margin would hide an early expiry.
pub trait NarrowMargin {
    /// Sets the duration, and the least careful timing that goes with it.
    #[must_use]
    fn narrow_duration(self, duration: Duration) -> Self;
}

impl NarrowMargin for LeaseBuilder {
    fn narrow_duration(self, duration: Duration) -> Self {
        self.duration(duration).stop_before((duration / 20).min(Duration::from_millis(250))).renew_every(duration / 3)
    }
}
