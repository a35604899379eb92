//! Releases: they are idempotent, and grant the lease to the next waiter in the same change.

use tenure_lease::{EndReason, EventKind, LeaseState, NoticeKind, Outcome, ReleaseBy, ReleaseOutcome};

use super::fixture::{
    Fixture, acquire, delete, grants, notices, queued, release, release_by, release_request, released, waiting,
};

#[test]
fn release_frees_the_lease_and_can_be_repeated() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let applied = fixture.at(1, [release("a", token)]);
    assert_eq!(released(&applied.outcomes[0]), ReleaseOutcome::Released);
    assert_eq!((applied.events[0].kind, applied.events[0].reason()), (EventKind::Released, Some(EndReason::Released)));
    let lease = fixture.lease("a");
    assert_eq!(
        (lease.state, lease.holder.as_deref(), lease.last_holder.as_deref()),
        (LeaseState::Free, None, Some("x"))
    );
    let before = fixture.table.revision();
    assert_eq!(released(&fixture.one(2, release("a", token))), ReleaseOutcome::AlreadyReleased);
    assert_eq!(fixture.table.revision(), before);
}

#[test]
fn undelivered_grant_is_released_unless_its_holder_has_renewed_it() {
    let give_back = |token| release_by("a", ReleaseBy::Undelivered(token));
    let mut fixture = Fixture::new();
    let lost = fixture.grant(0, "a", "x");
    assert_eq!(released(&fixture.one(1, give_back(lost))), ReleaseOutcome::Released);
    assert_eq!(fixture.holder("a"), None);

    // The holder repeated its request through another replica and has renewed the hold.
    let delivered = fixture.grant(2, "a", "y");
    fixture.renew(3, delivered);
    assert_eq!(released(&fixture.one(4, give_back(delivered))), ReleaseOutcome::NotHolder);
    assert_eq!(fixture.holder("a").as_deref(), Some("y"));
}

#[test]
fn release_of_an_expired_newest_token_is_no_error() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    fixture.tick(5000);
    assert_eq!(released(&fixture.one(5001, release("a", token))), ReleaseOutcome::AlreadyReleased);
}

#[test]
fn release_with_a_token_that_does_not_hold_the_lease_changes_nothing() {
    let mut fixture = Fixture::new();
    let old = fixture.grant(0, "a", "x");
    let new = fixture.grant(3001, "a", "y");
    let other = fixture.grant(3001, "b", "y");
    for token in [0, old, other, new + 100] {
        let Outcome::Released { outcome: ReleaseOutcome::NotHolder, lease: Some(lease) } =
            fixture.one(3002, release("a", token))
        else {
            panic!("{token}")
        };
        assert_eq!(lease.token, new);
    }
    assert_eq!(
        fixture.one(3002, release("none", new)),
        Outcome::Released { outcome: ReleaseOutcome::NotHolder, lease: None }
    );
    assert_eq!(fixture.holder("a").as_deref(), Some("y"));
    fixture.one(3003, delete("a", true));
    assert_eq!(
        fixture.one(3004, release("a", new)),
        Outcome::Released { outcome: ReleaseOutcome::NotHolder, lease: None }
    );
}

#[test]
fn repeated_release_gets_the_same_answer_whatever_has_happened_to_the_lease() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    fixture.enqueue(1, "a", "y");
    assert_eq!(released(&fixture.one(2, release("a", token))), ReleaseOutcome::Released);
    assert_eq!(fixture.holder("a").as_deref(), Some("y"));
    assert_eq!(
        released(&fixture.one(3, release("a", token))),
        ReleaseOutcome::AlreadyReleased,
        "the lease has another holder"
    );
    fixture.one(4, delete("a", true));
    assert_eq!(
        released(&fixture.one(5, release("a", token))),
        ReleaseOutcome::AlreadyReleased,
        "the lease was deleted"
    );
    assert_eq!(
        released(&fixture.one(300_003, release("a", token))),
        ReleaseOutcome::AlreadyReleased,
        "a release runs before old requests are forgotten"
    );
    assert_eq!(
        released(&fixture.one(300_004, release("a", token))),
        ReleaseOutcome::NotHolder,
        "the request is forgotten"
    );
}

#[test]
fn release_hands_over_in_the_same_change() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let waiter = fixture.enqueue(1, "a", "y");
    let applied = fixture.at(2, [release("a", token)]);
    assert_eq!(applied.events.len(), 1);
    let event = &applied.events[0];
    assert_eq!(
        (event.kind, event.reason(), event.lease.holder.as_deref()),
        (EventKind::Acquired, Some(EndReason::Released), Some("y"))
    );
    assert_eq!(event.ended.as_ref().map(|hold| (hold.token, hold.end_revision)), Some((token, event.revision)));
    assert_eq!(grants(&applied), [(1, waiter.0, event.revision)]);
    let Outcome::Released { outcome: ReleaseOutcome::Released, lease: Some(lease) } = &applied.outcomes[0] else {
        panic!()
    };
    assert_eq!(lease.holder.as_deref(), Some("y"));
}

#[test]
fn release_by_request_removes_a_waiter_and_bars_its_request() {
    let mut fixture = Fixture::new();
    fixture.grant(0, "a", "x");
    let (_, waiter) = queued(&fixture.acquire(0, waiting("a", "y", "1", 5000, 7)));
    let applied = fixture.at(1, [release_request("a", "y", "1")]);
    assert_eq!(released(&applied.outcomes[0]), ReleaseOutcome::Released);
    assert_eq!(notices(&applied), [(7, waiter.0, NoticeKind::Ended(EndReason::Released))]);
    assert_eq!(fixture.lease("a").waiters, 0);
    let again = fixture.acquire(2, waiting("a", "y", "1", 5000, 7));
    assert_eq!(
        again,
        Outcome::Ended { token: 0, reason: EndReason::Released },
        "a late copy of the request does not queue again"
    );
}

#[test]
fn release_past_the_deadline_is_a_release() {
    let mut fixture = Fixture::new();
    let token = fixture.grant(0, "a", "x");
    let applied = fixture.at(9000, [release("a", token)]);
    assert_eq!(applied.events[0].reason(), Some(EndReason::Released));
    fixture.acquire(9001, acquire("a", "y", "1"));
    assert_eq!(fixture.holder("a").as_deref(), Some("y"));
}
