//! Lease tables in the encoding of snapshots. A table that can be restored must be sound, and must stay sound while
//! time passes. Other targets use the checks of this file too.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
};

use tenure_lease::{
    Applied, Entry, Labels, LeaseTable, LeaseTime, MAX_AHEAD_MS, RaftLeaderId, Scope, Selector, UnixMillis,
};
use tenure_proto::peer::v1 as peer;
use tenure_server::fuzzing as server;

use super::{LEASE_WORDS, Shape, Target, group_seeds, seeds, shared_seeds};

pub(super) const TARGET: Target = Target {
    name: "table",
    reads: "lease tables in snapshots",
    shape: Shape::Bytes,
    words: LEASE_WORDS,
    mutations: 12_000,
    run,
};

const RAFT_LEADER: RaftLeaderId = RaftLeaderId { term: 1, node: 1 };

fn run(input: &[u8]) -> bool {
    let Ok(table) = LeaseTable::restore(&mut &*input) else { return false };
    check(&table);
    check_aging(table);
    true
}

/// Checks the invariants of a table, and that it is the same after it is written and read again.
pub(super) fn check(table: &LeaseTable) {
    table.check_invariants();
    let written = bytes(table);
    let restored = LeaseTable::restore(&mut &*written).expect("a written table can be read");
    restored.check_invariants();
    assert_eq!(restored.state_hash(), table.state_hash(), "a restored table must have the same state");
    assert_eq!(bytes(&restored), written, "a restored table must write the same bytes");
    assert_eq!(restored.list(&Scope::All, &Selector::default()), table.list(&Scope::All, &Selector::default()));
}

/// Lets time pass until the table has forgotten all ended requests, and checks its invariants. The last step is one
/// that no raft leader makes.
pub(super) fn check_aging(mut table: LeaseTable) {
    for passes in [1, 1_000, 2_500, 11_000].into_iter().chain([MAX_AHEAD_MS; 6]).chain([u64::MAX]) {
        let stamp = LeaseTime(table.clock().0.saturating_add(passes));
        table.apply(
            RAFT_LEADER,
            Entry { proposer: RAFT_LEADER, stamp, wall: UnixMillis(1), ..Entry::default() },
            false,
        );
        table.check_invariants();
    }
}

/// Returns a table that has leases, waiters, ended requests and sessions.
pub(super) fn sample() -> LeaseTable {
    let mut table = LeaseTable::new();
    for entry in seeds::entries() {
        table.apply(entry.proposer, entry, false);
    }
    table
}

/// Applies an entry by the rules of its format, if that is 7 or later.
pub(super) fn apply(table: &mut LeaseTable, entry: Entry, format: u32) -> Applied {
    if format >= 7 {
        table.use_version(format);
    }
    table.apply(entry.proposer, entry, true)
}

/// Returns the sample table after it has got subleases, priorities and yields.
pub(super) fn shared_sample() -> LeaseTable {
    static ENTRY: LazyLock<Vec<u8>> = LazyLock::new(shared_seeds::sample_entry);
    let (mut table, (entry, format)) = (sample(), server::entry(&ENTRY).expect("a written entry can be read"));
    apply(&mut table, entry, format);
    assert!(table.subleases_held() == 2 && table.counts().yields == 1, "the sample has what it is meant to have");
    table
}

/// Returns a sample table with a group and a job.
pub(super) fn group_sample() -> LeaseTable {
    static ENTRIES: LazyLock<[Vec<u8>; 2]> = LazyLock::new(group_seeds::sample_entries);
    let mut table = LeaseTable::new();
    for bytes in &*ENTRIES {
        let (entry, format) = server::entry(bytes).expect("a written entry can be read");
        apply(&mut table, entry, format);
    }
    let has_run = table.key_of_token(group_seeds::RUN).is_some_and(|key| &*key.name == "report");
    assert!(has_run && table.subleases_held() == 4 && table.counts().completions == 1, "the sample is complete");
    table
}

/// Returns the sample table for an encoded entry: the one that has the leases which the entry names.
pub(super) fn sample_for(entry: &[u8]) -> LeaseTable {
    let names = |name: &str| entry.windows(name.len()).any(|window| window == name.as_bytes());
    if names("mail") || names("report") {
        group_sample()
    } else if names("pool") || names("db") {
        shared_sample()
    } else {
        sample()
    }
}

/// Writes commands into a log entry, reads them back, and applies them to a sample table.
pub(super) fn check_commands(commands: &[peer::Command]) {
    // The clocks of all samples stand at 2,000.
    let stamp = LeaseTime(2_005);
    let logged = server::entry_bytes(RAFT_LEADER, stamp, commands);
    let (entry, format) = server::entry(&logged).expect("an accepted command can be read from the log");
    let mut table = sample_for(&logged);
    assert_eq!(entry.commands.len(), commands.len());
    let applied = apply(&mut table, entry, format);
    assert_eq!(applied.outcomes.len(), commands.len(), "each command has its outcome");
    for (outcome, command) in applied.outcomes.into_iter().zip(commands) {
        let _encoded = server::outcome(outcome, stamp, command);
    }
    check(&table);
    check_aging(table);
}

/// Returns a table in the encoding of snapshots.
pub(super) fn bytes(table: &LeaseTable) -> Vec<u8> {
    let mut bytes = Vec::new();
    table.freeze().write_to(&mut bytes).expect("a vector takes all bytes");
    bytes
}

/// Converts the labels of a command for the lease table.
pub(super) fn labels(map: &HashMap<String, String>) -> Labels {
    map.iter().map(|(key, value)| (Arc::from(key.as_str()), Arc::from(value.as_str()))).collect()
}
