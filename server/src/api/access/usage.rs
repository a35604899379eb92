//! What each caller uses of this replica at present.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tonic::Status;

use super::policy::Quota;
use crate::ports::{
    admission::{Caller, Totals},
    reasons,
};

/// The number of callers from which on those that use nothing are looked for and forgotten.
const MANY_CALLERS: usize = 10_000;
/// The number of refusals of one caller in a second that get records of their own. More would crowd out the records of
/// other callers, so they are only counted.
const RECORDED_REFUSALS: u32 = 100;

/// The usage of all callers, by their names.
#[derive(Debug, Default)]
pub(super) struct Callers(Mutex<CallerTable>);

#[derive(Debug, Default)]
struct CallerTable {
    callers: HashMap<Arc<str>, Arc<Usage>>,
    /// The number of callers at which the next cleanup is due.
    cleanup_at: usize,
}

/// The usage of one caller.
#[derive(Debug, Default)]
pub(super) struct Usage {
    totals: Arc<Totals>,
    /// The share of a port that the caller has behind a front proxy, in the place of that of a source address.
    pub(super) share_of_port: Arc<Totals>,
    /// The number of calls that renew or release leases. They are not in the totals.
    renewing: AtomicUsize,
    watches: AtomicUsize,
    requests: Budget,
    recorded_refusals: Budget,
    /// The number of renewals that the audit does not have yet.
    renewed: AtomicU64,
    /// The same for refusals.
    refused: AtomicU64,
}

/// A number of things that may happen in a second.
#[derive(Debug, Default)]
struct Budget {
    /// The time at which the budget is full again, in nanoseconds.
    full_at: Mutex<u64>,
}

impl Budget {
    /// Takes one from a budget that fills up within a second. The error is the time until there is one.
    fn take(&self, now: u64, per_second: u32) -> Result<(), Duration> {
        const SECOND: u64 = 1_000_000_000;
        let mut full_at = self.full_at.lock();
        let after = full_at.max(now) + SECOND / u64::from(per_second.max(1));
        if after > now + SECOND {
            return Err(Duration::from_nanos(after - now - SECOND));
        }
        *full_at = after;
        Ok(())
    }
}

/// The kinds of calls that are counted apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// It renews or releases leases, so it is refused last.
    Renewal,
    Watch,
    Other,
}

impl CallKind {
    pub(super) fn of(path: &str) -> Self {
        match path {
            "/tenure.v1.LeaseService/Renew" | "/tenure.v1.LeaseService/Release" => Self::Renewal,
            "/tenure.v1.LeaseService/Watch" => Self::Watch,
            _ => Self::Other,
        }
    }
}

/// A call under way. Dropping it ends the count.
#[derive(Debug)]
pub(super) struct CountedCall {
    usage: Arc<Usage>,
    pub(super) kind: CallKind,
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        for counter in self.usage.counters(self.kind) {
            counter.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Callers {
    /// Returns the usage of a caller.
    pub(super) fn usage_of(&self, name: &Arc<str>) -> Arc<Usage> {
        let mut table = self.0.lock();
        if let Some(usage) = table.callers.get(name) {
            return Arc::clone(usage);
        }
        if table.callers.len() >= table.cleanup_at.max(MANY_CALLERS) {
            table.callers.retain(|_, usage| Arc::strong_count(usage) > 1 || usage.is_in_use());
            table.cleanup_at = 2 * table.callers.len();
        }
        Arc::clone(table.callers.entry(Arc::clone(name)).or_default())
    }

    /// Returns the callers with their numbers of renewals and of refusals without a record, since the last call of this
    /// method.
    pub(super) fn take_counts(&self) -> Vec<(Arc<str>, [u64; 2])> {
        let table = self.0.lock();
        let take = |usage: &Usage| [&usage.renewed, &usage.refused].map(|counter| counter.swap(0, Ordering::Relaxed));
        let counts = table.callers.iter().map(|(name, usage)| (name, take(usage)));
        counts.filter(|(_, counts)| *counts != [0, 0]).map(|(name, counts)| (Arc::clone(name), counts)).collect()
    }
}

impl Usage {
    fn is_in_use(&self) -> bool {
        self.totals.connections.load(Ordering::Relaxed) > 0
            || [&self.renewed, &self.refused].iter().any(|counter| counter.load(Ordering::Relaxed) > 0)
    }

    fn counters(&self, kind: CallKind) -> impl Iterator<Item = &AtomicUsize> {
        let (one, other) = match kind {
            CallKind::Renewal => (&self.renewing, None),
            CallKind::Watch => (&self.totals.calls, Some(&self.watches)),
            CallKind::Other => (&self.totals.calls, None),
        };
        std::iter::once(one).chain(other)
    }

    /// Counts renewals for the audit.
    pub(super) fn count_renewals(&self, n: u64) {
        self.renewed.fetch_add(n, Ordering::Relaxed);
    }

    /// Tells whether a refusal gets a record of its own, and counts it otherwise.
    pub(super) fn may_record_refusal(&self, now: u64) -> bool {
        let has_room = self.recorded_refusals.take(now, RECORDED_REFUSALS).is_ok();
        self.refused.fetch_add((!has_room).into(), Ordering::Relaxed);
        has_room
    }

    /// Counts a call, and its connection if that is new, until both have ended. `name` is the caller, and `now` is in
    /// nanoseconds.
    ///
    /// # Errors
    /// The status with which to refuse the call, because the caller uses as much as its quota allows.
    pub(super) fn begin_call(
        self: &Arc<Self>,
        name: &str,
        connection: Option<&Caller>,
        kind: CallKind,
        quota: &Quota,
        now: u64,
    ) -> Result<CountedCall, Status> {
        let exceeded = |reason: reasons::Reason, quota: &str, limit: usize, what: &str| {
            let message = format!("not applied: {name} may have {limit} {what} at this replica");
            let metadata = [("scope", "principal"), ("quota", quota), ("limit", &limit.to_string())];
            reason.with(message, metadata.map(|(key, value)| (key, value.to_owned())))
        };
        if let Some(connection) = connection {
            let limit = quota.connections.unwrap_or(usize::MAX);
            let bytes = quota.request_bytes.unwrap_or(usize::MAX);
            if !connection.count_connection_for(&self.totals, limit, bytes) {
                return Err(exceeded(reasons::TOO_MANY_CALLS, "connections", limit, "connections"));
            }
        }
        if kind != CallKind::Renewal {
            self.check_rate(name, quota, now)?;
        }
        let call = CountedCall { usage: Arc::clone(self), kind };
        let limits = [
            (reasons::TOO_MANY_CALLS, "calls", quota.calls, "calls in progress"),
            (reasons::TOO_MANY_WATCHES, "watches", quota.watches, "watches"),
        ];
        let mut refusal = None;
        // Every counter is increased, because dropping the call decreases all.
        for (counter, (reason, quota, limit, what)) in self.counters(kind).zip(limits) {
            let before = counter.fetch_add(1, Ordering::Relaxed);
            if let Some(limit) = limit.filter(|limit| before >= *limit) {
                refusal = Some(exceeded(reason, quota, limit, what));
            }
        }
        refusal.map_or(Ok(call), Err)
    }

    /// Counts a call against the calls a second that a quota allows, and returns the refusal if it is one too many.
    pub(super) fn check_rate(&self, name: &str, quota: &Quota, now: u64) -> Result<(), Status> {
        let Some(per_second) = quota.requests_per_second else { return Ok(()) };
        self.requests.take(now, per_second).map_err(|wait| {
            reasons::TOO_MANY_REQUESTS.retried_after(
                format!("not applied: {name} may send {per_second} calls per second to this replica"),
                [("scope", "principal".to_owned()), ("limit", per_second.to_string())],
                Some(wait),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_beyond_the_budget_are_counted_and_not_recorded() {
        let (callers, name) = (Callers::default(), Arc::from("user:alice"));
        let usage = callers.usage_of(&name);
        assert_eq!((0..130).filter(|_| usage.may_record_refusal(7)).count(), RECORDED_REFUSALS as usize);
        assert_eq!(callers.take_counts(), [(name, [0, 30])]);
    }

    fn begin(usage: &Arc<Usage>, kind: CallKind, quota: &Quota) -> Result<CountedCall, Status> {
        usage.begin_call("user:alice", None, kind, quota, 0)
    }

    #[test]
    fn calls_and_watches_are_counted_until_they_end_and_renewals_are_counted_apart() {
        let usage = Arc::new(Usage::default());
        let quota = Quota { calls: Some(3), watches: Some(1), ..Quota::default() };
        let watch = begin(&usage, CallKind::Watch, &quota).expect("the first");
        let refused = begin(&usage, CallKind::Watch, &quota).expect_err("a second watch");
        assert!(refused.message().contains("user:alice may have 1 watches"), "{refused}");
        let others = [(); 2].map(|()| begin(&usage, CallKind::Other, &quota).expect("room for two"));
        let refused = begin(&usage, CallKind::Other, &quota).expect_err("a fourth call");
        assert!(refused.message().contains("3 calls in progress"), "{refused}");
        let renewing = [(); 3].map(|()| begin(&usage, CallKind::Renewal, &quota).expect("counted apart"));
        begin(&usage, CallKind::Renewal, &quota).expect_err("a fourth");
        drop((watch, others, renewing));
        begin(&usage, CallKind::Watch, &quota).expect("all have ended");
        assert_eq!(usage.totals.calls.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn budget_of_calls_fills_up_within_a_second() {
        let usage = Usage::default();
        for _ in 0..4 {
            usage.requests.take(7, 4).expect("a full budget");
        }
        assert_eq!(usage.requests.take(7, 4), Err(Duration::from_millis(250)));
        usage.requests.take(250_000_007, 4).expect("a quarter of a second later");
    }

    #[test]
    fn callers_that_use_nothing_are_forgotten() {
        let callers = Callers::default();
        let name = |n: usize| Arc::from(format!("user:{n}"));
        let in_use = callers.usage_of(&name(0));
        callers.usage_of(&name(1)).count_renewals(5);
        for n in 2..2 * MANY_CALLERS {
            callers.usage_of(&name(n));
        }
        assert!(callers.0.lock().callers.len() <= MANY_CALLERS);
        assert!(Arc::ptr_eq(&in_use, &callers.usage_of(&name(0))));
        assert_eq!(callers.take_counts(), [(name(1), [5, 0])]);
        assert!(callers.take_counts().is_empty());
    }
}
