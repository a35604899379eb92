//! Revocations, deletions and edits: nobody else gets a lease while its holder may still work.

use std::sync::Arc;

use tenure_lease::{
    AbandonedRequest, Acquire, Command, Delete, EndReason, EventKind, HoldChange, LeaseKey, LeaseState, Outcome, Put,
    PutHold, QUARANTINE_HOLDER, Refusal, ReleaseBy, ReleaseOutcome, RenewResult, Replace, Revoke, Sender, Terms,
};

use super::{
    crew::{Crew, DURATION_MS},
    fixture::{
        Fixture, acquire, asking, delete, granted, key, labels, put, release, release_by, release_request, released,
    },
    terms::{self, granted_to, reader, request, share},
};

pub(crate) fn revoke(name: &str, token: u64) -> Command {
    Command::Revoke(Box::new(Revoke { key: key(name), token, waits: true }))
}

/// Returns a table in which `old` holds the lease `a` until 3,000 ms, by the request `first`, and its token.
fn held() -> (Fixture, u64) {
    let mut fixture = Fixture::of_version(12);
    let token = granted(&fixture.acquire(0, acquire("a", "old", "first")));
    (fixture, token)
}

fn abandon() -> Command {
    Command::Abandon(vec![AbandonedRequest { key: key("a"), holder: "old".into(), request_id: "first".into() }])
}

fn replace(fixture: &Fixture, hold: HoldChange) -> Command {
    let if_renew_revision = fixture.table.get(&key("a")).map_or(0, |lease| lease.renew_revision);
    let (labels, annotations) = Default::default();
    Command::Replace(Box::new(Replace {
        key: key("a"),
        if_renew_revision,
        labels,
        annotations,
        attachment: None,
        hold,
    }))
}

fn grant_to(holder: &str) -> HoldChange {
    HoldChange::Grant { holder: holder.into(), duration_ms: 1000 }
}

pub(crate) fn declare(holder: &str) -> Command {
    let hold =
        PutHold { holder: holder.into(), duration_ms: 1000, request_id: "put".into(), holder_data: Arc::default() };
    Command::Put(Box::new(Put { hold: Some(hold), ..put("a") }))
}

#[track_caller]
fn assert_held_by_another(outcome: &Outcome) {
    assert!(matches!(outcome, Outcome::Refused(Refusal::HeldByAnother { .. })), "{outcome:?}");
}

/// Takes the lease from `old` in one of the two ways, and lets `next` wait for it.
fn taken_away(deletes: bool) -> (Fixture, u64) {
    let (mut fixture, token) = held();
    fixture.execute(100, vec![if deletes { delete("a", true) } else { revoke("a", token) }]);
    assert_eq!(fixture.table.get(&key("a")).is_none(), deletes);
    assert!(matches!(fixture.renew(100, token), RenewResult::Lost(lost) if lost.reason == EndReason::Revoked));
    assert!(matches!(fixture.acquire(100, acquire("a", "next", "try")), Outcome::Denied { .. }));
    fixture.enqueue(100, "a", "next");
    fixture.go_through_snapshot();
    assert!(fixture.lease("a").standing().is_revoked);
    assert_eq!(fixture.holder("a").as_deref(), Some(if deletes { QUARANTINE_HOLDER } else { "old" }));
    (fixture, token)
}

#[test]
fn next_holder_waits_for_the_deadline_of_a_silent_one() {
    for deletes in [false, true] {
        let (mut fixture, _) = taken_away(deletes);
        assert!(fixture.keep_until(3000).is_empty());
        assert_eq!(granted_to(&fixture.keep(3001, 1)), ["next a"]);
    }
}

#[test]
fn release_death_or_an_operator_s_word_ends_the_wait() {
    for deletes in [false, true] {
        for way in 0..4 {
            let (mut fixture, token) = taken_away(deletes);
            let shown = fixture.lease("a").token;
            let command =
                [release("a", token), release_request("a", "old", "first"), abandon(), terms::revoke("a", shown)];
            assert_eq!(granted_to(&fixture.at(200, [command[way].clone()])), ["next a"], "{deletes} {way}");
            assert!(matches!(fixture.renew(200, token), RenewResult::Lost(lost) if lost.reason == EndReason::Revoked));
        }
    }
}

#[test]
fn nothing_else_ends_the_wait() {
    for deletes in [false, true] {
        let (mut fixture, token) = taken_away(deletes);
        let shown = fixture.lease("a").token;
        let commands = [
            revoke("a", shown),
            release_by("a", ReleaseBy::Undelivered(token)),
            release_request("a", "old", "other"),
            asking(Acquire { reclaim: true, ..acquire("a", "old", "again") }),
            declare("old"),
            replace(&fixture, grant_to("old")),
            replace(&fixture, HoldChange::Release),
        ];
        for command in commands.into_iter().chain(deletes.then(|| release("a", shown))) {
            fixture.one(200, command.clone());
            assert_eq!(fixture.lease("a").token, shown, "{command:?}");
        }
        fixture.one(200, delete("a", true));
        assert!(matches!(fixture.acquire(3000, acquire("a", "next", "early")), Outcome::Denied { .. }));
        fixture.grant(3001, "a", "next");
    }
}

#[test]
fn release_of_a_revoked_hold_can_be_retried() {
    for deletes in [false, true] {
        let (mut fixture, token) = taken_away(deletes);
        assert_eq!(released(&fixture.one(200, release("a", token))), ReleaseOutcome::Released);
        assert_eq!(released(&fixture.one(300, release("a", token))), ReleaseOutcome::AlreadyReleased);
        assert_eq!(fixture.holder("a").as_deref(), Some("next"));
    }
}

#[test]
fn revocation_is_one_update_and_its_end_is_revoked() {
    let (mut fixture, token) = held();
    let applied = fixture.at(100, [revoke("a", token), revoke("a", token)]);
    assert!(applied.outcomes.iter().all(|outcome| released(outcome) == ReleaseOutcome::Released));
    let [event] = &applied.events[..] else { panic!("{:?}", applied.events) };
    assert_eq!((event.kind, event.standing().is_revoked), (EventKind::Updated, true));
    let event = fixture.tick(3001).events.remove(0);
    assert_eq!((event.lease.state, event.reason()), (LeaseState::Expired, Some(EndReason::Revoked)));
}

#[test]
fn revoked_lease_is_deleted_without_force_and_keeps_its_deadline() {
    let (mut fixture, token) = held();
    fixture.one(0, revoke("a", token));
    assert!(matches!(fixture.one(0, delete("a", false)), Outcome::Deleted { .. }));
    assert_held_by_another(&fixture.one(3000, declare("next")));
    fixture.grant(3001, "a", "next");

    let (mut fixture, token) = held();
    fixture.one(0, revoke("a", token));
    fixture.acquire(0, super::fixture::waiting("a", "waiter", "second", 60_000, 1));
    assert!(matches!(fixture.one(0, delete("a", false)), Outcome::Refused(Refusal::InUse { .. })));
}

#[test]
fn only_the_owner_releases_the_hold_of_a_deleted_lease() {
    let by = |user: &str| Sender { principal: Some(user.into()), ..Sender::default() };
    let mut fixture = Fixture::of_version(12);
    let token = granted(&fixture.send_as(by("alice"), 0, asking(acquire("a", "old", "first"))).outcomes[0]);
    fixture.one(0, delete("a", true));
    assert_eq!(released(&fixture.send_as(by("eve"), 0, release("a", token)).outcomes[0]), ReleaseOutcome::NotHolder);
    assert_eq!(released(&fixture.send_as(by("alice"), 0, release("a", token)).outcomes[0]), ReleaseOutcome::Released);
    fixture.grant(0, "a", "next");
}

#[test]
fn dead_holder_of_a_deleted_lease_is_revoked_without_a_token() {
    let (mut fixture, token) = held();
    fixture.one(0, delete("a", true));
    assert_held_by_another(&fixture.one(0, declare("next")));
    assert_eq!(fixture.one(0, terms::revoke("a", token + 1)), Outcome::Refused(Refusal::NotFound));
    assert_eq!(fixture.one(0, terms::revoke("a", 0)), Outcome::Interrupted { token, lease: None });
    fixture.grant(0, "a", "next");
}

#[test]
fn reclaim_succeeds_if_nobody_waits_and_inherits_the_deadline() {
    for deletes in [false, true] {
        let (mut fixture, token) = held();
        fixture.one(0, if deletes { delete("a", true) } else { revoke("a", token) });
        granted(&fixture.acquire(0, Acquire { reclaim: true, duration_ms: 1000, ..acquire("a", "old", "again") }));
        assert_eq!(released(&fixture.one(0, release_request("a", "old", "again"))), ReleaseOutcome::NotHolder);
        fixture.tick(3000);
        assert_eq!(fixture.holder("a").as_deref(), Some("old"));
    }
}

#[test]
fn revoked_permit_or_read_lock_keeps_its_room_until_its_release() {
    for (first, second) in [(share(1, 1), share(1, 1)), (reader(), Terms::default())] {
        let mut fixture = Fixture::of_version(12);
        let token = fixture.holds(0, "old", first).token;
        fixture.ask(0, request("next"), second);
        assert_held_by_another(&fixture.one(100, delete("a", true)));
        assert!(granted_to(&fixture.execute(100, vec![revoke("a", token)])).is_empty());
        assert!(matches!(fixture.renew(100, token), RenewResult::Lost(lost) if lost.reason == EndReason::Revoked));
        assert_eq!(granted_to(&fixture.at(200, [release("a", token)])).len(), 1);
    }
}

#[test]
fn revoked_shard_is_granted_again_only_after_its_release() {
    let mut crew = Crew::running(2, 2);
    crew.fixture.table.use_version(12);
    let (token, now) = (crew.tokens()[0], crew.now());
    let fixture = &mut crew.fixture;
    assert!(granted_to(&fixture.execute(now, vec![revoke("a:0", token)])).is_empty());
    assert!(granted_to(&fixture.keep(now + DURATION_MS / 10, 1)).is_empty());
    assert_eq!(granted_to(&fixture.at(now + DURATION_MS / 10, [release("a:0", token)])).len(), 1);
}

#[test]
fn identity_of_a_node_or_an_api_server_is_free_at_once() {
    let api_server = labels(&[("apiserver.kubernetes.io/identity", "kube-apiserver")]);
    for (namespace, holder, labels, is_free) in [
        ("kube-node-lease", "apiserver-x", Arc::default(), true),
        ("nodes", "apiserver-x", Arc::default(), true),
        ("kube-system", "apiserver-x_1234", api_server.clone(), true),
        ("nodes", "maintenance", Arc::default(), false),
        ("kube-system", "apiserver-x_1234", Arc::default(), false),
        ("default", "apiserver-x_1234", api_server, false),
    ] {
        let mut fixture = Fixture::of_version(12);
        let key = LeaseKey::trusted(namespace, "apiserver-x");
        granted(&fixture.acquire(0, Acquire { key: key.clone(), labels, ..acquire("n", holder, "first") }));
        let delete = Delete { key: key.clone(), if_revision: None, if_renew_revision: None, force: true };
        fixture.one(0, Command::Delete(Box::new(delete)));
        let outcome = fixture.acquire(0, Acquire { key, ..acquire("n", "next", "second") });
        assert_eq!(matches!(outcome, Outcome::Granted { .. }), is_free, "{namespace} {holder}");
    }
}

#[test]
fn edit_changes_no_hold_that_was_acquired() {
    let (mut fixture, token) = held();
    assert_held_by_another(&fixture.one(0, declare("old")));
    for hold in [grant_to("old"), HoldChange::Release, HoldChange::Renew { duration_ms: 1000 }] {
        assert_held_by_another(&fixture.one(0, replace(&fixture, hold)));
    }
    assert_eq!(fixture.lease("a").token, token);
}

#[test]
fn kubernetes_leader_outlasts_a_deletion_and_releases_after_a_revocation() {
    let mut fixture = Fixture::of_version(12);
    fixture.one(0, replace(&fixture, HoldChange::Grant { holder: "old".into(), duration_ms: 3000 }));
    fixture.one(0, delete("a", true));
    assert_held_by_another(&fixture.one(0, replace(&fixture, grant_to("next"))));
    fixture.one(0, replace(&fixture, grant_to("old")));
    assert_eq!(fixture.table.time_left_ms(fixture.lease("a").token), Some(3000));
    // The lease may have been created by `kubectl replace --force`, so its release proves nothing yet.
    assert_held_by_another(&fixture.one(0, replace(&fixture, HoldChange::Release)));
    fixture.one(3000, replace(&fixture, HoldChange::Renew { duration_ms: 1000 }));

    fixture.one(3001, revoke("a", fixture.lease("a").token));
    for hold in [grant_to("old"), grant_to("next"), HoldChange::Renew { duration_ms: 1000 }] {
        assert_held_by_another(&fixture.one(3001, replace(&fixture, hold)));
    }
    fixture.one(3001, replace(&fixture, HoldChange::Release));
    fixture.grant(3001, "a", "next");
}

#[test]
fn metadata_keeps_a_lock_unless_somebody_has_chosen_its_retention() {
    const HOUR: u64 = 3_600_000;
    let annotate = || Command::Put(Box::new(Put { annotations: Some(labels(&[("k", "v")])), ..put("a") }));
    for (of_acquire, of_put, kept) in [(HOUR, None, None), (5000, None, Some(5000)), (HOUR, Some(HOUR), Some(HOUR))] {
        let mut fixture = Fixture::of_version(12);
        fixture.acquire(0, Acquire { retention_ms: of_acquire, ..acquire("a", "old", "first") });
        fixture.one(0, Command::Put(Box::new(Put { retention_ms: of_put.map(Some), ..put("a") })));
        fixture.go_through_snapshot();
        fixture.one(0, annotate());
        assert_eq!(fixture.lease("a").retention_ms, kept);
    }
}
