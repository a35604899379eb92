//! An outdated table as the first one of a new cluster.

use tenure_lease::{Acquire, EndReason, Outcome, QUARANTINE_HOLDER, Quarantined, RenewResult, UnixMillis};

use super::{
    fixture::{Fixture, acquire, granted, release, renew_for, waiting},
    terms::{reader, request, share},
};

const NEW_START: u64 = 1 << 40;

fn refound(fixture: &mut Fixture, quarantine: bool) -> Quarantined {
    fixture.table.refound(NEW_START, UnixMillis(0), |_| quarantine)
}

fn hold(fixture: &mut Fixture, name: &str, duration_ms: u32) -> u64 {
    granted(&fixture.acquire(0, Acquire { duration_ms, ..acquire(name, "old", "first") }))
}

#[test]
fn each_lease_that_was_held_is_granted_to_nobody_for_its_own_full_duration() {
    let mut fixture = Fixture::new();
    hold(&mut fixture, "short", 1_000);
    hold(&mut fixture, "long", 3_000);
    hold(&mut fixture, "awaited", 1_000);
    fixture.acquire(0, Acquire { duration_ms: 5_000, ..waiting("awaited", "next", "waits", 60_000, 1) });
    let shortened = hold(&mut fixture, "shortened", 9_000);
    fixture.one(900, renew_for(shortened, 1_000));
    assert_eq!(refound(&mut fixture, true), Quarantined { leases: 4, longest_ms: 8_100 });
    assert!(fixture.grant(900, "unknown", "new") > NEW_START);
    for (name, end) in [("short", 1_900), ("long", 3_900), ("awaited", 5_900), ("shortened", 9_000)] {
        assert!(matches!(fixture.acquire(end, acquire(name, "new", "early")), Outcome::Denied { .. }), "{name}");
        assert!(fixture.grant(end + 1, name, "new") > NEW_START);
    }
}

#[test]
fn holder_in_a_backup_can_neither_go_on_nor_end_the_quarantine() {
    let mut fixture = Fixture::new();
    let token = hold(&mut fixture, "a", 1_000);
    refound(&mut fixture, true);
    assert!(matches!(fixture.renew(1, token), RenewResult::Lost(lost) if lost.reason == EndReason::Revoked));
    let repeated = fixture.acquire(1, Acquire { duration_ms: 1_000, ..acquire("a", "old", "first") });
    assert_eq!(repeated, Outcome::Ended { token, reason: EndReason::Revoked });
    fixture.one(1, release("a", token));
    fixture.acquire(1, Acquire { reclaim: true, ..acquire("a", "old", "again") });
    assert_eq!(fixture.holder("a").as_deref(), Some(QUARANTINE_HOLDER));
}

#[test]
fn without_quarantine_leases_are_free_and_no_old_watch_resumes_either() {
    let mut fixture = Fixture::new();
    let token = hold(&mut fixture, "a", 1_000);
    assert_eq!(refound(&mut fixture, false), Quarantined::default());
    for seen in [token - 1, token, NEW_START - 1] {
        assert!(fixture.table.events_after(seen).is_err(), "{seen}");
    }
    assert!(fixture.grant(0, "a", "new") > NEW_START);
}

#[test]
fn shared_lease_gets_one_quarantine_as_long_as_its_longest_holder_or_waiter() {
    for (of_holder, of_waiter) in [(7_000, 4_000), (4_000, 7_000)] {
        let mut fixture = Fixture::new();
        let first = fixture.holds(0, "first", share(2, 1)).token;
        let second = granted(&fixture.ask(0, Acquire { duration_ms: of_holder, ..request("second") }, share(2, 1)));
        fixture.ask(0, Acquire { duration_ms: of_waiter, ..request("third") }, share(2, 1));
        assert_eq!(refound(&mut fixture, true), Quarantined { leases: 1, longest_ms: 7_000 });
        fixture.go_through_snapshot();
        assert_eq!((fixture.holder("a").as_deref(), fixture.table.subleases_held()), (Some(QUARANTINE_HOLDER), 0));
        for token in [first, second] {
            assert!(matches!(fixture.renew(1, token), RenewResult::Lost(lost) if lost.reason == EndReason::Revoked));
        }
        assert!(matches!(fixture.ask(7_000, acquire("a", "new", "early"), reader()), Outcome::Denied { .. }));
        assert!(fixture.holds(7_001, "new", reader()).token > NEW_START);
    }
}
