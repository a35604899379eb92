//! Priorities, yields, successors and preemption.

use std::assert_matches;

use tenure_lease::{
    Acquire, EndReason, EventKind, HoldChange, LeaseTime, Outcome, Refusal, ReleaseOutcome, RenewResult,
};

use super::{
    fixture::{Fixture, acquire, detach, granted, queued, release, release_request, released},
    terms::{granted_to, ranked, reader, request, share, writer},
};

fn lost(result: RenewResult) -> Option<EndReason> {
    if let RenewResult::Lost(lost) = result { Some(lost.reason) } else { None }
}

fn reclaim(request_id: &str) -> Acquire {
    Acquire { reclaim: true, ..acquire("a", "x", request_id) }
}

#[test]
fn queue_is_ordered_by_priority_and_then_by_arrival() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    let positions = [("low", i64::MIN), ("plain", 0), ("high", i64::MAX), ("later", i64::MAX), ("last", 0)]
        .map(|(holder, priority)| queued(&fixture.ask(0, request(holder), ranked(priority, None, None))).0);
    assert_eq!(positions, [1, 1, 1, 2, 4]);
    assert_eq!(fixture.waiting_names(), ["high", "later", "plain", "last", "low"]);
    assert_eq!(granted_to(&fixture.at(1, [release("a", token)])), ["high a"]);
    assert_eq!(fixture.lease("a").standing().priority, i64::MAX);
}

#[test]
fn hold_is_renewed_in_full_until_its_yield_and_then_lasts_until_its_deadline() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    let applied = fixture.yields(100, token, Some(400), None);
    let [event] = &applied.events[..] else { panic!("{:?}", applied.events) };
    assert_eq!((event.kind, event.standing().yield_in_ms), (EventKind::Updated, Some(400)));
    assert_eq!(event.lease.deadline, Some(LeaseTime(3000)));
    assert_eq!(fixture.renew(500, token), RenewResult::Renewed { duration_ms: 3000 });
    let revision = fixture.table.revision();
    assert_eq!(lost(fixture.renew(501, token)), Some(EndReason::Preempted));
    assert_eq!(fixture.table.revision(), revision, "a refused renewal changes nothing");
    fixture.waits(3000, "next", writer());
    assert!(fixture.tick(3500).events.is_empty());
    let applied = fixture.tick(3501);
    assert_eq!((granted_to(&applied), applied.events[0].reason()), (vec!["next a".into()], Some(EndReason::Preempted)));
    assert_eq!(fixture.lease("a").standing().yield_at, None, "the yield ends with its hold");
    assert_eq!(lost(fixture.renew(3502, token)), Some(EndReason::Preempted));
    assert_eq!(released(&fixture.one(3502, release_request("a", "x", "x"))), ReleaseOutcome::AlreadyReleased);
}

#[test]
fn hold_that_runs_out_before_its_yield_has_expired() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    fixture.yields(0, token, Some(10_000), None);
    assert_eq!(fixture.tick(3001).events[0].reason(), Some(EndReason::Expired));
    assert_eq!(released(&fixture.yields(3001, token, None, None).outcomes[0]), ReleaseOutcome::NotHolder);
}

#[test]
fn yield_can_be_brought_forward_but_never_postponed() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    for (now, drain_ms, time, events) in
        [(0, 1000, 1000, 1), (100, 1000, 1000, 0), (200, 300, 500, 1), (900, 0, 500, 0)]
    {
        let applied = fixture.yields(now, token, Some(drain_ms), None);
        assert_matches!(applied.outcomes[0], Outcome::Yielding { .. });
        assert_eq!(applied.events.len(), events);
        assert_eq!(fixture.table.yield_at(token), Some(LeaseTime(time)));
    }
}

#[test]
fn yield_without_a_drain_time_takes_that_of_the_holder_or_else_its_duration() {
    for (drain_ms, time) in [(Some(700), 800), (None, 3100)] {
        let mut fixture = Fixture::new();
        let token = fixture.holds(0, "x", ranked(0, None, drain_ms)).token;
        fixture.yields(100, token, None, None);
        assert_eq!(fixture.table.yield_at(token), Some(LeaseTime(time)));
    }
}

#[test]
fn reclaims_and_replaces_inherit_a_yield_and_are_refused_after_it() {
    let mut fixture = Fixture::new();
    let first = fixture.holds(0, "x", writer()).token;
    fixture.yields(0, first, Some(500), None);
    let second = granted(&fixture.acquire(100, reclaim("2")));
    assert_eq!(fixture.table.yield_at(second), Some(LeaseTime(500)));
    let changes =
        [HoldChange::Grant { holder: "x".into(), duration_ms: 3000 }, HoldChange::Renew { duration_ms: 3000 }];
    for change in changes.clone() {
        let Outcome::Put { lease } = fixture.one(500, fixture.replacing(change)) else { panic!("refused") };
        assert_eq!(lease.standing().yield_at, Some(LeaseTime(500)));
    }
    assert!(matches!(fixture.acquire(501, reclaim("3")), Outcome::Denied { .. }));
    for change in changes {
        assert!(matches!(fixture.one(501, fixture.replacing(change)), Outcome::Refused(Refusal::HeldByAnother { .. })));
    }
    assert_eq!(fixture.lease("a").deadline, Some(LeaseTime(3500)));
    fixture.one(502, fixture.replacing(HoldChange::Release));
    assert_eq!(fixture.holder("a"), None);
}

#[test]
fn one_sublease_yields_alone_and_may_have_a_successor() {
    let mut fixture = Fixture::new();
    let tokens = ["x", "y"].map(|holder| fixture.holds(0, holder, share(2, 1)).token);
    fixture.waits(0, "first", share(2, 1));
    fixture.waits(0, "chosen", share(2, 1));
    fixture.yields(0, tokens[1], Some(0), Some("chosen"));
    assert_eq!(tokens.map(|token| lost(fixture.renew(1, token))), [None, Some(EndReason::Preempted)]);
    assert_eq!(granted_to(&fixture.at(2, [release("a", tokens[1])])), ["chosen a:1"]);
}

#[test]
fn successor_comes_before_all_priorities_and_no_priority_undoes_the_switchover() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    fixture.waits(0, "preferred", ranked(i64::MAX, Some(0), None));
    fixture.waits(0, "chosen", ranked(-1, None, Some(0)));
    fixture.yields(0, token, None, Some("chosen"));
    assert_eq!(granted_to(&fixture.at(1, [release("a", token)])), ["chosen a"]);
    let reclaim = Acquire { reclaim: true, ..acquire("a", "chosen", "again") };
    granted(&fixture.ask(2, reclaim, ranked(-1, None, Some(0))));
    fixture.keep_until(2000);
    assert_eq!(fixture.lease("a").standing().yield_at, None);
}

#[test]
fn second_successor_puts_the_first_back_to_its_place() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    for holder in ["p", "q", "r"] {
        fixture.waits(0, holder, writer());
    }
    fixture.yields(0, token, None, Some("q"));
    assert_eq!(fixture.waiting_names(), ["q", "p", "r"]);
    assert_eq!(granted_to(&fixture.release_to(1, token, "r")), ["r a"]);
    assert_eq!(fixture.waiting_names(), ["p", "q"]);
}

#[test]
fn successor_that_does_not_wait_refuses_a_yield_but_no_release() {
    for successor in ["nobody", "detached"] {
        let mut fixture = Fixture::new();
        let token = fixture.holds(0, "x", writer()).token;
        let detached = fixture.waits(0, "detached", writer());
        fixture.waits(0, "next", writer());
        fixture.one(0, detach("a", 1, detached));
        fixture.table.use_version(7);
        let before = fixture.table.state_hash();
        assert!(matches!(fixture.yields(0, token, None, Some(successor)).outcomes[0], Outcome::NoSuchWaiter { .. }));
        assert_eq!(fixture.table.state_hash(), before);
        assert_eq!(granted_to(&fixture.release_to(1, token, successor)), ["next a"]);
    }
}

#[test]
fn successor_that_is_gone_does_not_stall_the_lease() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", writer()).token;
    fixture.waits(0, "next", writer());
    let chosen = fixture.waits(0, "chosen", writer());
    fixture.yields(0, token, None, Some("chosen"));
    fixture.one(1, detach("a", 1, chosen));
    assert_eq!(granted_to(&fixture.at(2, [release("a", token)])), ["next a"]);
}

#[test]
fn holder_is_asked_to_yield_when_a_higher_waiter_has_waited_long_enough_also_from_a_snapshot() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", ranked(0, None, Some(300))).token;
    fixture.waits(100, "y", ranked(1, Some(500), None));
    fixture.go_through_snapshot();
    assert_eq!(fixture.table.next_timer(), Some(LeaseTime(599)));
    assert!(fixture.tick(599).events.is_empty());
    assert_eq!(fixture.tick(600).events[0].standing().yield_at, Some(LeaseTime(900)));
    fixture.one(601, release_request("a", "y", "y"));
    assert_eq!(fixture.table.yield_at(token), Some(LeaseTime(900)), "a yield is never withdrawn");
    assert_eq!((fixture.table.counts().yields, fixture.table.counts().preemptions), (1, 1));
}

#[test]
fn nobody_is_preempted_unless_both_sides_agreed() {
    let (mut draining_reader, eager) = (reader(), ranked(1, Some(0), None));
    draining_reader.drain_ms = Some(0);
    for (case, holder, waiter) in [
        ("the holder has named no drain time", writer(), eager),
        ("the waiter does not preempt", ranked(0, None, Some(0)), ranked(1, None, None)),
        ("the priorities are equal", ranked(1, None, Some(0)), eager),
        ("the holder has a sublease", draining_reader, eager),
    ] {
        let mut fixture = Fixture::new();
        let token = fixture.holds(0, "x", holder).token;
        fixture.waits(0, "y", waiter);
        fixture.keep_until(2000);
        assert_eq!(fixture.renew(2001, token), RenewResult::Renewed { duration_ms: 3000 }, "{case}");
        assert_eq!(fixture.table.yield_at(token), None, "{case}");
    }
}

#[test]
fn only_the_first_attached_waiter_preempts() {
    let mut fixture = Fixture::new();
    let token = fixture.holds(0, "x", ranked(0, None, Some(0))).token;
    let patient = fixture.waits(0, "patient", ranked(2, None, None));
    let eager = fixture.waits(0, "eager", ranked(1, Some(100), None));
    fixture.tick(200);
    fixture.at(200, [detach("a", 1, eager), detach("a", 1, patient)]);
    assert_eq!(fixture.table.yield_at(token), None);
    fixture.waits(300, "eager", ranked(1, Some(100), None));
    assert_eq!(fixture.table.yield_at(token), Some(LeaseTime(300)), "its wait counts from its first request");
}
