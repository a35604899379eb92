//! Says when commands wait a moment for others, to share their entry. A commit costs as much as dozens of commands.
//!
//! They wait in three cases:
//!
//! - All of them are routine renewals, and others of their kind have just left the queue (`api/grpc/routine.rs`).
//! - The last entry was busy. Its senders are about to send more, and would just miss the next one.
//! - All of them are acquires behind other waiters. After a hand-over, the old holder asks for the lease again while the
//!   new one releases it. If the acquire took an entry of its own, each hand-over would cost two commits.

use std::time::Duration;

use tenure_lease::{LeaseKey, LeaseTable};
use tenure_proto::peer::v1::{Command, command::Kind};

/// The time between two drains of a queue that has only routine commands. One that is sent to a follower can wait so
/// long there, and again at the raft leader.
pub(super) const ROUTINE_PAUSE: Duration = Duration::from_millis(50);

/// The largest number of routine commands that wait in a queue. More are worth an entry of their own.
pub(super) const MAX_ROUTINE: usize = 1_024;

/// The longest time for which other commands wait.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(2);

/// The largest number of acquires that wait. More are worth an entry of their own.
pub(super) const MAX_ACQUIRES: usize = 4;

/// The number of commands from which an entry is busy.
const BUSY_ENTRY: usize = 8;

/// The number of commands beside which the cost of their commit is small.
const MAX_EXPECTED: usize = 256;

/// Returns the number of commands to wait for, after an entry with `answered` commands, while `waiting` are in the
/// queue. It is a part of them only, so that the others are served while the next entry is under way.
pub(super) fn expected(answered: usize, waiting: usize) -> usize {
    if answered < BUSY_ENTRY { 0 } else { ((answered + waiting) * 2 / 3).min(MAX_EXPECTED) }
}

/// Tells whether a command can only get a place behind other waiters.
pub(super) fn only_queues(command: &Command, table: &LeaseTable) -> bool {
    let Some(Kind::Acquire(acquire)) = &command.kind else { return false };
    let Some(key) = acquire.key.as_ref().filter(|_| acquire.wait_ms > 0 && !acquire.reclaim) else { return false };
    table.view_of(&LeaseKey::trusted(key.namespace.as_str(), key.name.as_str())).is_some_and(|lease| lease.waiters > 0)
}
