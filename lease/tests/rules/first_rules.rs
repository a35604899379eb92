//! Entries of the first release lead to the table that they lead to there. The hashes are the ones that the lease table
//! of commit f1037ef has after the same entries.

use tenure_lease::{Command, LeaseTable, Outcome, Put, Refusal};

use crate::fixture::{Fixture, LEADER, acquire, asking, entry, labels, put, release, release_request};

fn first_release() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.table.follow_first_rules(true);
    fixture
}

fn through_a_snapshot(table: &LeaseTable) -> LeaseTable {
    let mut bytes = Vec::new();
    table.freeze().write_to(&mut bytes).expect("memory can be written");
    LeaseTable::restore(&mut &bytes[..]).expect("a written snapshot can be restored")
}

#[test]
fn bars_and_ended_holds_of_one_entry_keep_their_order() {
    let mut fixture = first_release();
    let token = fixture.grant(1, "a", "x");
    fixture.at(2, [release_request("b", "x", "1"), release_request("other.b", "x", "1"), release("a", token)]);
    assert_eq!(fixture.table.state_hash(), 5_754_810_707_127_481_526);
    assert!(through_a_snapshot(&fixture.table).follows_first_rules());
    fixture.table.follow_first_rules(false);
    assert!(!through_a_snapshot(&fixture.table).follows_first_rules());
}

#[test]
fn events_are_bounded_only_by_their_number_until_the_rules_change() {
    let mut fixture = first_release();
    let edit = |n: u32| {
        let annotations = Some(labels(&[("note", &n.to_string().repeat(5_000))]));
        Command::Put(Box::new(Put { annotations, ..put("a") }))
    };
    let floor = fixture.table.watch_floor();
    fixture.at(1, (1_000..4_500).map(edit));
    assert_eq!(fixture.table.state_hash(), 17_561_126_099_882_288_646);
    fixture.table = through_a_snapshot(&fixture.table);
    assert_eq!(fixture.table.watch_floor(), floor);
    fixture.table.follow_first_rules(false);
    fixture.one(2, edit(0));
    assert!(fixture.table.watch_floor() > floor);
}

#[test]
fn no_bar_is_forgotten_early_and_two_million_refuse_every_new_request() {
    let mut fixture = first_release();
    for batch in 0..200 {
        let bars = (0..10_000).map(|n| release_request("a", "x", &(batch * 10_000 + n).to_string()));
        fixture.table.apply(LEADER, entry(1, bars), false);
    }
    let commands =
        [release_request("a", "x", "one more"), asking(acquire("other.a", "x", "new")), asking(acquire("a", "x", "0"))];
    let outcomes = fixture.table.apply(LEADER, entry(2, commands), false).outcomes;
    let refused = Outcome::Refused(Refusal::TooManyEnded { retry_ms: 300_000 });
    assert_eq!(outcomes[..2], [refused.clone(), refused]);
    assert!(matches!(outcomes[2], Outcome::Ended { token: 0, .. }), "{outcomes:?}");
    assert_eq!(fixture.table.state_hash(), 11_803_080_806_102_549_459);
}
