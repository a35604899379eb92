//! A holder, which computes its deadline as the SDK does. It reads no clock but its own.

use crate::Bug;

/// The number of steps that a lease lasts.
pub const DURATION: u64 = 2;
/// The number of steps that a holder subtracts because clocks drift. With one step less, two clocks that are one step
/// apart each could let two holders believe to hold the lease at once.
pub(crate) const MARGIN: u64 = 1;

/// One holder. All times are readings of its own clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    /// The relation of the holder to the lease.
    pub state: HolderState,
    /// The number of acquires sent so far. The number of the latest one is its request id.
    pub attempts: u8,
    /// The number of renewals sent so far.
    pub renewals: u8,
    /// The holder's clock before it sent the acquire that waits, and the stamp of the entry that queued it.
    pub(crate) queued: Option<(u64, u64)>,
}

/// The relation of a holder to the lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HolderState {
    /// The holder neither has the lease nor waits for it.
    Idle,
    /// The holder waits for the response to its acquire, or for its turn in the queue.
    Acquiring,
    /// The holder was granted the lease, but may not rely on it before a renewal succeeds.
    Claiming {
        /// The token of the grant.
        token: u64,
    },
    /// The holder has the lease until the deadline.
    Holding {
        /// The token of the grant.
        token: u64,
        /// The time from which the holder no longer believes to hold the lease.
        deadline: u64,
        /// True while the response to a renewal is outstanding.
        renewing: bool,
    },
}

impl Holder {
    pub(crate) fn new() -> Self {
        Self { state: HolderState::Idle, attempts: 0, renewals: 0, queued: None }
    }

    /// Tells whether the holder believes to hold the lease at this time.
    pub(crate) fn believes(&self, now: u64) -> bool {
        self.believed_token(now).is_some()
    }

    /// Returns the token with which the holder believes to hold the lease at this time.
    pub(crate) fn believed_token(&self, now: u64) -> Option<u64> {
        match self.state {
            HolderState::Holding { token, deadline, .. } if now < deadline => Some(token),
            _ => None,
        }
    }

    /// Handles the successful response to an acquire or a renewal. The duration counts from `sent`, the time at which
    /// the holder sent that request.
    pub(crate) fn extend(&mut self, bug: Option<Bug>, token: u64, sent: u64, now: u64) {
        let start = if bug == Some(Bug::CountsFromTheAnswer) { now } else { sent };
        let margin = if bug == Some(Bug::NoMargin) { 0 } else { MARGIN };
        let before = match self.state {
            HolderState::Holding { token: held, deadline, .. } if held == token => {
                // A hold whose deadline has passed stays lost, even if a renewal succeeds later.
                if now >= deadline {
                    self.state = HolderState::Idle;
                    return;
                }
                deadline
            }
            HolderState::Holding { .. } | HolderState::Idle => return,
            HolderState::Acquiring | HolderState::Claiming { .. } => 0,
        };
        let deadline = before.max(start + DURATION - margin);
        self.state =
            if now < deadline { HolderState::Holding { token, deadline, renewing: false } } else { HolderState::Idle };
    }
}
