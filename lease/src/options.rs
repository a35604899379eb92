//! The parameters of commands for sharing, priority and yielding. They travel beside the commands, because programs
//! build those field by field, and so no command can gain one.

use std::sync::Arc;

/// The further parameters of one command; see [`crate::LeaseTable::apply_with`]. Start from the default, and set fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The terms of an acquire. A yield reads only `drain_ms`.
    pub terms: Terms,
    /// The holder name of the waiter that a yield, or a release by token, puts before all others. An earlier successor
    /// goes back to its place.
    pub successor: Option<Arc<str>>,
    /// True to turn a [`crate::Command::Revoke`] into a yield: the hold can be renewed for the drain time, and then ends
    /// by its release or at its deadline. Without `drain_ms`, that of the holder counts, or else its duration.
    ///
    /// The outcome is [`crate::Outcome::Released`]. It says "released" if the hold yields, and "not holder" if the token
    /// is not live. It is [`crate::Outcome::Denied`], and nothing changes, if the successor is no attached waiter.
    pub yields: bool,
}

impl Options {
    /// The options of a command that has none.
    pub(crate) const NONE: Self = Self { terms: Terms::NONE, successor: None, yields: false };
}

/// The way in which a request shares a lease and competes for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    /// The share with which the request asks for a sublease. `None` asks for the whole lease.
    pub share: Option<Share>,
    /// The rank in the queue. Higher ones come first, and equal ones in the order of their arrival.
    pub priority: i64,
    /// The milliseconds of waiting after which a holder of lower priority is asked to yield. `None` never asks.
    pub preempt_after_ms: Option<u32>,
    /// The milliseconds that the holder needs to step down. With `None`, no waiter can make it yield.
    pub drain_ms: Option<u32>,
}

impl Terms {
    pub(crate) const NONE: Self = Self { share: None, priority: 0, preempt_after_ms: None, drain_ms: None };
}

/// The part of a lease that one of several holders has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The largest sum of the weights of all holders; 0 allows any.
    pub limit: u32,
    /// The weight of this holder. The caller checks that it is at least 1, and not above the limit.
    pub weight: u32,
}
