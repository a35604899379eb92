//! Entries of the Raft log. They are decoded, and applied to a lease table that is not empty.

use prost::Message as _;
use tenure_lease::{Entry, LeaseTable};
use tenure_proto::peer::v1 as peer;
use tenure_server::fuzzing as server;

use super::{LEASE_WORDS, Shape, Target, table};

pub(super) const TARGET: Target = Target {
    name: "entries",
    reads: "entries of the Raft log, decoded and applied",
    shape: Shape::Messages,
    words: LEASE_WORDS,
    mutations: 6_000,
    run,
};

fn run(input: &[u8]) -> bool {
    // The first byte, which chooses a type of message in other targets, has no meaning here.
    let Some(Ok((entry, format))) = input.get(1..).map(server::entry) else { return false };
    let needed = needed_format(&input[1..], &entry).unwrap_or(format);
    if needed > format {
        // No replica writes an entry in too old a format, whose snapshots cannot store what the commands add. It must
        // still apply safely. The snapshot is checked below, in the format that a replica would have written.
        // Valid entries of the formats that are only replayed also come here, because `entry_bytes` writes none.
        let mislabelled = apply_twice(input, &entry, format);
        mislabelled.check_invariants();
        table::check_aging(mislabelled);
    }
    let applied = apply_twice(input, &entry, format.max(needed));
    table::check(&applied);
    table::check_aging(applied);
    true
}

/// Returns the format in which a replica would write the commands of an encoded entry.
fn needed_format(bytes: &[u8], entry: &Entry) -> Option<u32> {
    let mut commands = peer::Entry::decode(bytes).ok()?.commands;
    // Each release bootstraps in its own newest format, so this command is valid in all of them.
    commands.retain(|command| !matches!(command.kind, Some(peer::command::Kind::Bootstrap(_))));
    let (_, format) = server::entry(&server::entry_bytes(entry.proposer, entry.stamp, &commands)).ok()?;
    Some(format)
}

/// Applies an entry to two equal tables, checks that they agree, and returns one of them.
fn apply_twice(input: &[u8], entry: &Entry, format: u32) -> LeaseTable {
    let (mut one, mut other) = (table::sample_for(input), table::sample_for(input));
    let first = table::apply(&mut one, entry.clone(), format);
    let second = table::apply(&mut other, entry.clone(), format);
    assert_eq!(
        (&first.outcomes, &first.events, &first.notices),
        (&second.outcomes, &second.events, &second.notices),
        "two equal tables must answer an entry in the same way"
    );
    assert_eq!(one.state_hash(), other.state_hash(), "two equal tables must stay equal after the same entry");
    for outcome in first.outcomes {
        let _encoded = server::outcome(outcome, entry.stamp, &peer::Command::default());
    }
    one
}
