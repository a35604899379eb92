//! Timers, and the order in which they run.

use crate::types::LeaseTime;

/// A timer, which runs once the lease clock is past `at`.
///
/// Timers are ordered by their fields, from top to bottom. All are replicated, so every replica has the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timer {
    pub(crate) at: LeaseTime,
    pub(crate) kind: TimerKind,
    /// The session, the waiter, the token or the create revision of the lease, depending on the kind.
    pub(crate) id: u64,
}

/// The kinds of timers, in the order in which timers with the same time run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerKind {
    /// A session was not kept alive. This comes first, so that no lease is granted to one of its waiters.
    SessionLapse,
    /// A waiter has been disconnected for too long.
    DetachedWaiter,
    /// A hold has reached its deadline.
    Expiry,
    /// A waiter has waited for as long as it asked to. This follows `Expiry`, so that it still gets a lease that
    /// expires at the same time.
    WaitEnd,
    /// A lease has had no holder and no waiters for its retention time.
    Retention,
    /// A lease has a step to take that had to wait, such as a preemption.
    Reconcile,
}
