//! Tells which commands lose nothing if they wait a moment for the next entry.
//!
//! After a hand-over, the old holder asks for the lease again while the new one releases it. If the acquire took an
//! entry of its own, the release would wait for it, and each hand-over would cost two commits.

use std::time::Duration;

use tenure_lease::{LeaseKey, LeaseTable};
use tenure_proto::peer::v1::{Command, command::Kind};

/// The longest time for which such commands wait for another one.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(2);

/// The largest number of commands that wait. More are worth an entry of their own.
pub(super) const MAX_COMMANDS: usize = 4;

/// Tells whether a command can only get a place behind other waiters.
pub(super) fn only_queues(command: &Command, table: &LeaseTable) -> bool {
    let Some(Kind::Acquire(acquire)) = &command.kind else { return false };
    let Some(key) = acquire.key.as_ref().filter(|_| acquire.wait_ms > 0 && !acquire.reclaim) else { return false };
    table.get(&LeaseKey::trusted(key.namespace.as_str(), key.name.as_str())).is_some_and(|lease| lease.waiters > 0)
}
