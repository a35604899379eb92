//! Entries: their stamps, the order of their effects, and the cases in which they have none.

use tenure_lease::{
    Command, Compacted, EventKind, LeaseTable, LeaseTime, Limits, MAX_AHEAD_MS, Outcome, Put, RaftLeaderId, Refusal,
    RenewResult,
};

use super::fixture::{
    Fixture, LEADER, START, acquire, asking, delete, entry, granted, keep, key, labels, put, release, renew, waiting,
};

#[test]
fn inert_entry_changes_nothing_not_even_the_clock() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(10, "a", "x");
    let before = fixture.table.state_hash();
    for committed_by in [RaftLeaderId { term: 2, node: 1 }, RaftLeaderId { term: 1, node: 2 }] {
        let commands = [renew(token), release("a", token), keep(1), delete("a", true)];
        // The stamp is not so far ahead that it would make the entry inert.
        let applied = fixture.table.apply(committed_by, entry(10 + MAX_AHEAD_MS, commands), true);
        assert_eq!(applied.outcomes, vec![Outcome::Refused(Refusal::Inert); 4]);
        assert!(applied.events.is_empty() && applied.notices.is_empty());
    }
    assert_eq!(fixture.table.state_hash(), before);
    assert_eq!(fixture.table.clock(), LeaseTime(10));
}

#[test]
fn entry_stamped_more_than_a_minute_ahead_is_inert() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(10, "a", "x");
    let before = fixture.table.state_hash();
    for stamp in [10 + MAX_AHEAD_MS + 1, u64::MAX / 2] {
        let applied = fixture.table.apply(LEADER, entry(stamp, [renew(token), delete("a", true)]), true);
        assert_eq!(applied.outcomes, vec![Outcome::Refused(Refusal::Inert); 2]);
        assert_eq!(fixture.table.state_hash(), before);
    }
    let applied = fixture.table.apply(LEADER, entry(10 + MAX_AHEAD_MS, []), true);
    assert_eq!(applied.events[0].kind, EventKind::Expired);
}

#[test]
fn every_command_is_refused_before_the_bootstrap() {
    let mut table = LeaseTable::new();
    let commands = || {
        [
            renew(1),
            release("a", 1),
            keep(1),
            asking(acquire("a", "x", "1")),
            Command::Put(Box::new(put("a"))),
            delete("a", false),
            super::fixture::detach("a", 1, tenure_lease::WaiterId(1)),
        ]
    };
    let applied = table.apply(LEADER, entry(5, commands()), true);
    assert_eq!(applied.outcomes, vec![Outcome::Refused(Refusal::NotBootstrapped); 7]);
    assert!(!table.is_bootstrapped() && table.revision() == 0 && table.next_timer().is_none());
}

#[test]
fn a_second_bootstrap_does_nothing() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(1, "a", "x");
    assert_eq!(token, START + 1);
    let limits = Limits { leases_per_namespace: 0, waiters_per_lease: 0 };
    assert_eq!(fixture.one(2, Command::Bootstrap { counter_start: 1 << 40, limits }), Outcome::Done);
    assert_eq!(fixture.table.revision(), token);
    assert_eq!(fixture.grant(3, "b", "x"), token + 1);
}

#[test]
fn the_clock_never_goes_back() {
    let mut fixture = Fixture::new();
    fixture.grant(5000, "a", "x");
    fixture.tick(100);
    assert_eq!(fixture.table.clock(), LeaseTime(5000));
    fixture.grant(100, "b", "x");
    assert_eq!(
        fixture.lease("b").deadline,
        Some(LeaseTime(8000)),
        "the duration counts from the clock, not from the stamp"
    );
}

#[test]
fn renewal_in_the_same_entry_prevents_the_expiry() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let applied = fixture.at(9000, [asking(acquire("a", "y", "1")), renew(token)]);
    assert!(matches!(applied.outcomes[0], Outcome::Denied { .. }), "{:?}", applied.outcomes);
    assert_eq!(
        applied.outcomes[1],
        Outcome::Renewed { results: vec![RenewResult::Renewed { duration_ms: 3000 }], yields: None }
    );
    assert_eq!(fixture.lease("a").deadline, Some(LeaseTime(12_000)));
}

#[test]
fn release_takes_effect_before_an_earlier_acquire_of_the_same_entry() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let applied = fixture.at(1, [asking(acquire("a", "y", "1")), release("a", token)]);
    assert!(granted(&applied.outcomes[0]) > token);
}

#[test]
fn expired_lease_is_free_for_the_acquires_of_the_same_entry() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let applied = fixture.at(3001, [asking(acquire("a", "y", "1"))]);
    assert!(granted(&applied.outcomes[0]) > token);
    let kinds: Vec<_> = applied.events.iter().map(|event| event.kind).collect();
    assert_eq!(kinds, [EventKind::Expired, EventKind::Acquired]);
}

#[test]
fn one_entry_ends_at_most_two_thousand_leases_in_order_of_their_deadlines() {
    let mut fixture = Fixture::new();
    let commands = (0..2500).map(|number| {
        let mut acquire = acquire(&format!("n{number}"), "x", "1");
        // Leases that are acquired later expire sooner.
        acquire.duration_ms = 10_000 - number;
        asking(acquire)
    });
    fixture.at(0, commands);
    let applied = fixture.tick(20_000);
    assert!(applied.more_expiries);
    assert_eq!(applied.events.len(), 2000);
    assert_eq!(&*applied.events[0].lease.name, "n2499");
    assert_eq!(fixture.table.totals().held, 500);
    let applied = fixture.tick(20_000);
    assert!(!applied.more_expiries);
    assert_eq!(applied.events.len(), 500);
    assert_eq!(&*applied.events[499].lease.name, "n0");
}

#[test]
fn command_sees_an_expiry_even_if_the_entry_has_run_all_its_timers() {
    let mut fixture = Fixture::new();
    fixture.at(0, (0..2010).map(|number| asking(acquire(&format!("n{number}"), "x", "1"))));
    fixture.at(1, [asking(waiting("n2006", "w", "1", 60_000, 1))]);
    fixture.keep_until(2000);
    let commands = [
        asking(acquire("n2009", "y", "1")),
        asking(acquire("n2006", "y", "1")),
        delete("n2008", false),
        Command::Put(Box::new(put("n2007"))),
        keep(1),
    ];
    let applied = fixture.at(3500, commands);
    assert!(applied.more_expiries);
    granted(&applied.outcomes[0]);
    assert!(
        matches!(&applied.outcomes[1], Outcome::Denied { lease } if lease.holder.as_deref() == Some("w")),
        "the lease went to the waiter first"
    );
    assert!(matches!(applied.outcomes[2], Outcome::Deleted { .. }));
    assert!(matches!(&applied.outcomes[3], Outcome::Put { lease } if lease.holder.is_none()));
}

#[test]
fn every_event_has_its_own_revision_and_can_be_read_again() {
    let mut fixture = Fixture::new();
    let floor = fixture.table.watch_floor();
    assert_eq!(floor, START);
    let token = fixture.grant(0, "a", "x");
    fixture.one(1, renew(token));
    fixture.one(2, release("a", token));
    fixture.one(3, delete("a", false));
    let events = fixture.table.events_after(floor).expect("all events are remembered");
    let seen: Vec<_> = events.iter().map(|event| (event.revision, event.kind)).collect();
    assert_eq!(
        seen,
        [(token, EventKind::Acquired), (token + 2, EventKind::Released), (token + 3, EventKind::Deleted)],
        "renewals are not remembered"
    );
    assert_eq!(fixture.table.events_after(token).expect("remembered")[0].revision, token + 2);
    assert!(fixture.table.events_after(token + 3).expect("remembered").is_empty());
    assert_eq!(
        fixture.table.events_after(START - 1).expect_err("before the first revision"),
        Compacted { floor: START }
    );
    assert!(fixture.table.get(&key("a")).is_none());
}

#[test]
fn number_of_remembered_events_is_bounded_and_the_floor_follows() {
    let mut fixture = Fixture::new();
    for round in 0..40 {
        let puts = (0..1000).map(|number| {
            let mut put = put(&format!("n{number}"));
            put.retention_ms = Some(Some(10_000_000 + round));
            Command::Put(Box::new(put))
        });
        let applied = fixture.table.apply(LEADER, entry(round, puts), false);
        assert_eq!(applied.events.len(), 1000);
    }
    let floor = fixture.table.watch_floor();
    assert_eq!(floor, START + 40_000 - 32_768);
    assert_eq!(fixture.table.events_after(floor).expect("all events after the floor").len(), 32_768);
    assert_eq!(fixture.table.events_after(floor - 1), Err(Compacted { floor }));
}

#[test]
fn size_of_remembered_events_is_bounded() {
    let mut fixture = Fixture::new();
    for round in 0..60 {
        let puts = (0..100).map(|number| {
            let note = format!("{round} {number} {}", "x".repeat(16_000));
            Command::Put(Box::new(Put { annotations: Some(labels(&[("note", &note)])), ..put("large") }))
        });
        fixture.table.apply(LEADER, entry(round, puts), false);
    }
    let floor = fixture.table.watch_floor();
    let kept = fixture.table.events_after(floor).expect("all events after the floor");
    let bytes: usize = kept.iter().flat_map(|event| event.lease.annotations.values()).map(|note| note.len()).sum();
    assert!((60 << 20..64 << 20).contains(&bytes), "{bytes} bytes of notes in {} events", kept.len());
    assert_eq!(fixture.table.events_after(floor - 1), Err(Compacted { floor }));
    // Large events leave their room to small ones when they are dropped.
    let puts = (0..32_768).map(|number| Command::Put(Box::new(put(&format!("n{number}")))));
    fixture.table.apply(LEADER, entry(60, puts), false);
    assert_eq!(
        fixture.table.events_after(fixture.table.watch_floor()).expect("all events after the floor").len(),
        32_768
    );
}

#[test]
fn renewals_are_events_only_if_the_caller_wants_them() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    assert!(fixture.table.apply(LEADER, entry(1, [renew(token)]), false).events.is_empty());
    let events = fixture.table.apply(LEADER, entry(2, [renew(token)]), true).events;
    assert_eq!(
        (events[0].kind, events[0].revision, events[0].lease.renew_revision),
        (EventKind::Renewed, token + 2, token + 2)
    );
    assert_eq!(events[0].lease.revision, token, "a renewal does not change the revision");
}

#[test]
fn event_has_the_time_of_its_change_if_that_is_stored() {
    let mut fixture = Fixture::new();
    let mut applied = vec![fixture.at(1, [asking(acquire("a", "x", "1"))])];
    let token = granted(&applied[0].outcomes[0]);
    applied.push(fixture.at(2, [renew(token)]));
    applied.push(fixture.tick(4000));
    let edit = Put { labels: Some(labels(&[("a", "b")])), ..put("a") };
    applied.push(fixture.at(5000, [Command::Put(Box::new(edit)), Command::Put(Box::new(put("b")))]));
    let times: Vec<_> =
        applied.iter().flat_map(|applied| &applied.events).map(|event| (event.kind, event.time())).collect();
    let at = |now| Some(entry(now, []).wall);
    let expected = [
        (EventKind::Acquired, at(1)),
        (EventKind::Renewed, at(2)),
        (EventKind::Expired, at(4000)),
        (EventKind::Updated, None),
        (EventKind::Created, at(5000)),
    ];
    assert_eq!(times, expected);
}

#[test]
fn deadline_that_was_renewed_asks_for_no_tick_when_it_is_near() {
    let mut fixture = Fixture::new();
    let tokens = [0, 10, 20].map(|now| fixture.grant(now, &format!("lease-{now}"), "x"));
    fixture.one(1000, renew(tokens[0]));
    fixture.one(1000, renew(tokens[1]));
    fixture.tick(2950);
    assert_eq!(fixture.table.next_timer(), Some(LeaseTime(3020)), "the first deadline that still counts");
    assert_eq!(tokens.map(|token| fixture.table.time_left_ms(token)), [Some(1050), Some(1050), Some(70)]);
    fixture.tick(3021);
    assert_eq!(fixture.table.time_left_ms(tokens[2]), None);
    assert_eq!(fixture.table.next_timer(), Some(LeaseTime(4000)));
}

#[test]
fn next_timer_is_none_once_nothing_depends_on_the_clock() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.table.next_timer(), None);
    let mut forever = put("a");
    forever.retention_ms = Some(None);
    fixture.one(0, Command::Put(Box::new(forever)));
    assert_eq!(fixture.table.next_timer(), None);
    let token = fixture.grant(0, "a", "x");
    assert_eq!(fixture.table.next_timer(), Some(LeaseTime(3000)));
    fixture.one(5, release("a", token));
    assert_eq!(fixture.table.next_timer(), Some(LeaseTime(300_005)), "the ended request is to be forgotten then");
    fixture.tick(300_006);
    assert_eq!(fixture.table.next_timer(), None);
}
