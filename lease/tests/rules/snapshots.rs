//! Snapshots: a restored table is the same one and behaves in the same way, and no bytes break a replica.

use tenure_lease::{Acquire, Command, EndReason, LeaseTable, Outcome, Put, ReleaseOutcome, Scope, Selector};

use super::{
    fixture::{
        Fixture, acquire, asking, delete, detach, granted, keep, labels, put, queued, release, release_request,
        released, renew, waiting,
    },
    random_commands::{bytes, restore},
    terms::{ranked, reader, share, writer},
};

/// Returns a table with leases in all states, waiters in all states, sessions and ended requests.
fn varied_table() -> Fixture {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "held", "x");
    fixture.one(0, renew(token));
    let first = fixture.enqueue(1, "held", "y");
    fixture.enqueue(1, "held", "z");
    queued(
        &fixture.acquire(1, Acquire { holder_data: b"data".as_slice().into(), ..waiting("held", "w", "1", 5000, 2) }),
    );
    fixture.one(2, detach("held", 1, first));
    let token = fixture.grant(2, "claimed", "x");
    fixture.enqueue(2, "claimed", "y");
    fixture.one(3, release("claimed", token));
    let token = granted(&fixture.acquire(
        3,
        Acquire { retention_ms: 5000, labels: labels(&[("a", "b"), ("c", "")]), ..acquire("idle", "x", "1") },
    ));
    fixture.one(4, release("idle", token));
    fixture.one(
        4,
        Command::Put(Box::new(Put {
            labels: Some(labels(&[("d", "e")])),
            annotations: Some(labels(&[("n", "text")])),
            ..put("idle")
        })),
    );
    fixture.one(4, Command::Put(Box::new(put("declared"))));
    fixture.grant(4, "gone", "x");
    fixture.one(4, delete("gone", true));
    fixture.one(5, release_request("held", "late", "1"));
    let short = Acquire { duration_ms: 500, ..acquire("expired", "x", "1") };
    granted(&fixture.acquire(5, short));
    fixture.tick(600);
    fixture
}

#[test]
fn restored_table_is_the_same_and_writes_the_same_bytes() {
    let fixture = varied_table();
    let written = bytes(&fixture.table);
    let restored = restore(&written).expect("a written snapshot can be restored");
    restored.check_invariants();
    assert_eq!(restored.state_hash(), fixture.table.state_hash());
    assert_eq!(bytes(&restored), written);
    assert_eq!(restored.totals(), fixture.table.totals());
    assert_eq!(restored.list(&Scope::All, &Selector::default()), fixture.table.list(&Scope::All, &Selector::default()));
    assert_eq!(restored.events_after(restored.watch_floor()), fixture.table.events_after(fixture.table.watch_floor()));
    assert_eq!(
        (restored.clock(), restored.revision(), restored.next_timer()),
        (fixture.table.clock(), fixture.table.revision(), fixture.table.next_timer())
    );
}

#[test]
fn restored_table_has_the_same_future() {
    let mut fixture = varied_table();
    let mut twin = Fixture { table: restore(&bytes(&fixture.table)).expect("a written snapshot can be restored") };
    for now in (700..320_000).step_by(777) {
        let commands = || if now % 2 == 0 { vec![keep(1)] } else { vec![asking(acquire("held", "new", "1"))] };
        let (one, other) = (fixture.at(now, commands()), twin.at(now, commands()));
        assert_eq!((one.outcomes, one.events, one.notices), (other.outcomes, other.events, other.notices), "at {now}");
    }
    assert_eq!(fixture.table.state_hash(), twin.table.state_hash());
}

#[test]
fn ended_requests_are_in_the_snapshot() {
    let fixture = varied_table();
    let mut twin = Fixture { table: restore(&bytes(&fixture.table)).expect("a written snapshot can be restored") };
    assert!(matches!(twin.acquire(700, acquire("held", "late", "1")), Outcome::Ended { token: 0, .. }));
    assert!(matches!(
        twin.acquire(700, Acquire { duration_ms: 500, ..acquire("expired", "x", "1") }),
        Outcome::Ended { .. }
    ));
}

#[test]
fn frozen_table_does_not_see_later_changes() {
    let mut fixture = varied_table();
    let before = bytes(&fixture.table);
    let frozen = fixture.table.freeze();
    let leases = fixture.table.leases();
    let list = fixture.table.list(&Scope::All, &Selector::default());
    for now in (1000..400_000).step_by(1000) {
        fixture.at(now, [keep(1), asking(acquire("idle", "x", &now.to_string()))]);
    }
    let mut after = Vec::new();
    frozen.write_to(&mut after).expect("writing to a Vec cannot fail");
    assert_eq!(before, after);
    assert_eq!(
        leases.matching(leases.places(&Scope::All), &Selector::default()).map(|(_, lease)| lease).collect::<Vec<_>>(),
        list
    );
}

#[test]
fn different_tables_have_different_hashes() {
    let base = varied_table().table.state_hash();
    for change in [
        keep(9),
        renew(varied_table().lease("held").token),
        Command::Put(Box::new(put("another"))),
        release_request("held", "other", "1"),
    ] {
        let mut fixture = varied_table();
        fixture.one(600, change);
        assert_ne!(fixture.table.state_hash(), base);
    }
    let mut fixture = varied_table();
    fixture.tick(601);
    assert_ne!(fixture.table.state_hash(), base, "the hash includes the clock");
    assert_eq!(varied_table().table.state_hash(), base);
}

#[test]
fn unknown_formats_are_named() {
    let mut written = bytes(&varied_table().table);
    written[0] = 11;
    let problem = restore(&written).expect_err("unknown format").to_string();
    assert_eq!(problem, "the snapshot has format 11, but this build reads only formats up to 10: use a newer tenured");
}

/// Returns the snapshot of a version that did not remember the namespaces of ended requests.
fn without_additions(fixture: &Fixture) -> Vec<u8> {
    let mut written = bytes(&fixture.table);
    let additions = 1 + 8 * fixture.table.totals().ended as usize + 4;
    written.truncate(written.len() - additions);
    written
}

#[test]
fn every_cut_is_found() {
    let written = bytes(&varied_table().table);
    let whole_once = without_additions(&varied_table()).len();
    for end in (0..written.len()).filter(|end| *end != whole_once) {
        assert!(restore(&written[..end]).is_err(), "cut at {end} of {}", written.len());
    }
}

#[test]
fn snapshot_of_an_earlier_version_keeps_its_ended_requests() {
    let fixture = varied_table();
    let mut restored =
        Fixture { table: restore(&without_additions(&fixture)).expect("a written snapshot can be restored") };
    restored.table.check_invariants();
    assert_eq!(
        (restored.table.totals(), restored.table.state_hash()),
        (fixture.table.totals(), fixture.table.state_hash())
    );
    assert_eq!(
        bytes(&restore(&bytes(&restored.table)).expect("a written snapshot can be restored")),
        bytes(&restored.table)
    );
    let barred = Outcome::Ended { token: 0, reason: EndReason::Barred };
    assert_eq!(restored.acquire(700, acquire("held", "late", "1")), barred);
    assert_eq!(released(&restored.one(700, release_request("held", "late", "1"))), ReleaseOutcome::Barred);
    assert!(fixture.table.has_comparable_hash() && !restored.table.has_comparable_hash());
    restored.tick(800_000);
    assert_eq!(restored.table.totals().ended, 0, "they are forgotten in time, like others");
}

#[test]
fn no_changed_byte_breaks_the_reader() {
    let written = bytes(&varied_table().table);
    for at in 0..written.len() {
        for change in [1, 0x80, 0xff] {
            let mut damaged = written.clone();
            damaged[at] ^= change;
            // Most changes are detected, and the caller's checksum detects the others. None may cause a panic, or a
            // table that contradicts itself.
            if let Ok(table) = restore(&damaged) {
                std::hint::black_box(table.state_hash());
            }
        }
    }
}

#[test]
fn two_leases_of_one_creation_are_damage() {
    let mut fixture = Fixture::new();
    fixture.one(0, Command::Put(Box::new(put("a"))));
    fixture.one(1, Command::Put(Box::new(put("b"))));
    let (first, second) =
        (fixture.lease("a").create_revision.to_le_bytes(), fixture.lease("b").create_revision.to_le_bytes());
    let mut written = bytes(&fixture.table);
    // The first occurrence is the counter of the table, the second the create revision of the lease.
    let at: Vec<usize> = (0..written.len() - 8).filter(|at| written[*at..at + 8] == second).collect();
    written[at[1]..at[1] + 8].copy_from_slice(&first);
    let problem = restore(&written).expect_err("contradictory leases").to_string();
    assert_eq!(problem, "the snapshot is damaged: two leases were created by one change");
}

#[test]
fn empty_table_can_be_restored() {
    let restored = restore(&bytes(&LeaseTable::new())).expect("a written snapshot can be restored");
    assert!(!restored.is_bootstrapped());
    assert_eq!(restored.state_hash(), LeaseTable::new().state_hash());
}

/// Returns a table with held and free subleases, yields, a successor, priorities, and a preemption that is to come.
fn shared_table() -> Fixture {
    let mut fixture = Fixture::new();
    let tokens = ["p", "q", "r"].map(|holder| fixture.holds(0, holder, share(5, 1)).token);
    fixture.one(1, release("a", tokens[1]));
    fixture.waits(1, "heavy", share(5, 4));
    fixture.waits(1, "chosen", ranked(-3, None, Some(5)));
    fixture.waits(1, "reader", reader());
    fixture.waits(1, "high", ranked(7, Some(9), None));
    fixture.yields(2, tokens[2], Some(700), Some("chosen"));
    granted(&fixture.ask(2, acquire("b", "x", "1"), ranked(1, None, Some(200))));
    queued(&fixture.ask(2, waiting("b", "y", "1", 9000, 1), ranked(2, Some(1000), None)));
    fixture
}

#[test]
fn restored_table_with_subleases_and_yields_has_the_same_future() {
    let (mut fixture, mut twin) = (shared_table(), shared_table());
    for now in (100..15_000).step_by(300) {
        twin.go_through_snapshot();
        let (one, other) = (fixture.keep(now, 1), twin.keep(now, 1));
        assert_eq!((one.events, one.notices), (other.events, other.notices), "at {now}");
        assert!(bytes(&fixture.table) == bytes(&twin.table), "at {now}");
    }
    assert_eq!(fixture.table.totals().waiters, 0, "every waiter has had its turn");
}

#[test]
fn table_with_subleases_and_a_changed_byte_is_refused_or_sound() {
    let written = bytes(&shared_table().table);
    for at in 0..written.len() {
        for change in [1, 0xff] {
            let mut damaged = written.clone();
            damaged[at] ^= change;
            if let Ok(table) = restore(&damaged) {
                table.check_invariants();
                let now = table.clock().0.saturating_add(4000);
                Fixture { table }.keep(now, 1);
            }
        }
    }
}

/// A request that is repeated across an upgrade would be a mismatch otherwise.
#[test]
fn request_without_terms_has_the_fingerprint_that_earlier_releases_wrote() {
    const FINGERPRINT: u64 = 0xf113_1393_b381_5222;
    let mut fixture = Fixture::new();
    fixture.table.use_version(7);
    fixture.holds(0, "x", writer());
    assert!(bytes(&fixture.table).windows(8).any(|window| window == FINGERPRINT.to_le_bytes()));
}
