//! The record of a session. `core/sessions.rs` has the rules.

use std::collections::BTreeMap;

use super::{
    queue::DETACHED_TIMEOUT_MS,
    slots::Slot,
    timer::{Timer, TimerKind},
};
use crate::types::{LeaseTime, SessionId, WaiterId};

/// The time after which a session lapses if nothing keeps it alive.
const SESSION_TIMEOUT_MS: u64 = 2000;

const _: () = assert!(
    DETACHED_TIMEOUT_MS > SESSION_TIMEOUT_MS,
    "a session that comes back soon after its lapse still has its waiters"
);

/// One run of a replica, and the waiters whose streams it serves.
#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    /// The time at which the session was last kept alive.
    pub(crate) last: LeaseTime,
    /// True if the session has lapsed or was closed. The table then keeps it only for its waiters, without a timer.
    pub(crate) lapsed: bool,
    pub(crate) waiters: BTreeMap<WaiterId, Slot>,
}

impl Session {
    pub(crate) const fn timer(&self, id: SessionId) -> Timer {
        Timer { at: self.last.after(SESSION_TIMEOUT_MS), kind: TimerKind::SessionLapse, id: id.0 }
    }
}
