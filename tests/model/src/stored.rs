//! The real lease table for the models that apply one command at a time. It goes through a snapshot at every step.

use std::sync::Arc;

use tenure_lease::{Acquire, Applied, Command, Entry, LeaseKey, LeaseTable, LeaseTime, Release, ReleaseBy, SessionId};

use crate::replicated::{ReplicatedTable, raft_leader};

/// The session of all waiters. It never lapses.
pub(crate) const SESSION: SessionId = SessionId(1);

/// A lease table as the bytes of its snapshot.
#[derive(Clone)]
pub(crate) struct StoredTable(Arc<[u8]>);

impl StoredTable {
    pub(crate) fn new() -> Self {
        Self::of(&ReplicatedTable::new().table())
    }

    pub(crate) fn of(table: &LeaseTable) -> Self {
        let mut bytes = Vec::new();
        table.freeze().write_to(&mut bytes).expect("writing to a Vec cannot fail");
        Self(bytes.into())
    }

    pub(crate) fn table(&self) -> LeaseTable {
        LeaseTable::restore(&mut &*self.0).expect("a written snapshot can be restored")
    }
}

/// Applies one command at the present time. Without a command, the lease clock advances by a step.
pub(crate) fn apply(table: &mut LeaseTable, command: Option<Command>) -> Applied {
    apply_after(table, command.is_none().into(), command.into_iter().collect())
}

/// Applies an entry so many milliseconds from now.
pub(crate) fn apply_after(table: &mut LeaseTable, ms: u64, commands: Vec<Command>) -> Applied {
    let stamp = LeaseTime(table.clock().0 + ms);
    let mut entry = Entry { proposer: raft_leader(1), stamp, commands, ..Entry::default() };
    // A shard that is released without a success waits, which `work` explores.
    for command in &mut entry.commands {
        if let Command::Release { release, result, .. } = command
            && let ReleaseBy::Token(token) = release.by
            && table.key_of_token(token).is_some_and(|key| key.name.contains(':'))
        {
            *result = Some(Arc::default());
        }
    }
    table.apply(raft_leader(1), entry, false)
}

pub(crate) fn release(key: LeaseKey, by: ReleaseBy) -> Command {
    Command::Release { release: Box::new(Release { key, by }), successor: None, result: None }
}

/// Returns a request that waits for longer than any path lasts.
pub(crate) fn request(key: LeaseKey, holder: &str, request_id: &str, duration_ms: u32) -> Acquire {
    Acquire {
        key,
        holder: holder.into(),
        duration_ms,
        request_id: request_id.into(),
        wait_ms: 1_000_000,
        reclaim: false,
        holder_data: Arc::default(),
        session: SESSION,
        retention_ms: 1_000_000,
        labels: Arc::default(),
        annotations: Arc::default(),
    }
}
