//! Entries of the Raft log. They are decoded, and applied to a lease table that is not empty.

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
    let (mut one, mut other) = (table::sample_for(input), table::sample_for(input));
    let stamp = entry.stamp;
    let first = table::apply(&mut one, entry.clone(), format);
    let second = table::apply(&mut other, entry, format);
    assert_eq!(
        (&first.outcomes, &first.events, &first.notices),
        (&second.outcomes, &second.events, &second.notices),
        "two equal tables must answer an entry in the same way"
    );
    assert_eq!(one.state_hash(), other.state_hash(), "two equal tables must stay equal after the same entry");
    for outcome in first.outcomes {
        let _encoded = server::outcome(outcome, stamp, &peer::Command::default());
    }
    table::check(&one);
    table::check_aging(one);
    true
}
