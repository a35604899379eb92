//! The requests of a dead process: what ends, what it records, and what stays.

use tenure_lease::{
    AbandonedRequest, Acquire, Applied, Command, EndReason, Entry, EventKind, Outcome, PROCESS_DIED, ReleaseOutcome,
    ReleaseOutcome::{AlreadyReleased, Barred, NotHolder, Released},
    Sender, Terms,
};

use super::{
    crew::{Crew, comeback, place, worker},
    fixture::{Fixture, LEADER, acquire, entry, granted, key, queued},
    runs::due,
    terms::{request, share, writer},
};

/// Returns the command for requests that are given as lease name, holder and request id.
fn abandon(requests: &[(&str, &str, &str)]) -> Command {
    let convert = |&(name, holder, id): &(&str, &str, &str)| AbandonedRequest {
        key: key(name),
        holder: holder.into(),
        request_id: id.into(),
    };
    Command::Abandon(requests.iter().map(convert).collect())
}

fn outcomes(applied: &Applied) -> Vec<ReleaseOutcome> {
    let Outcome::Abandoned(outcomes) = &applied.outcomes[0] else { panic!("another outcome: {applied:?}") };
    outcomes.clone()
}

fn new() -> Fixture {
    Fixture::of_version(11)
}

impl Fixture {
    fn dies(&mut self, requests: &[(&str, &str, &str)]) -> Applied {
        self.execute(self.table.clock().0, vec![abandon(requests)])
    }

    fn has_died(&self, name: &str, token: u64) -> bool {
        self.table.hold_note(&key(name), token).result.is_some_and(|it| it.failed && &*it.message == PROCESS_DIED)
    }

    fn failures(&self, name: &str) -> u32 {
        self.table
            .get(&key(name))
            .expect("the lease exists")
            .work()
            .results
            .as_ref()
            .map_or(0, |results| results.failures)
    }

    fn holders_of_shards(&self, count: u32) -> Vec<Option<String>> {
        (0..count).map(|number| self.holder(&format!("a:{number}"))).collect()
    }
}

#[test]
fn hold_expires_now_with_a_failure_and_a_retry_changes_nothing() {
    let mut fixture = new();
    let token = fixture.holds(0, "x", writer()).token;
    let applied = fixture.dies(&[("a", "x", "x")]);
    assert_eq!(outcomes(&applied), [Released]);
    assert!(matches!(&applied.events[..], [event] if event.kind == EventKind::Expired));
    assert!(matches!(&applied.closed[..], [closed] if closed.process_died) && applied.first_expired.is_none());
    assert_eq!(fixture.table.recent_holds(&key("a"))[0].end_reason, Some(EndReason::Expired));
    assert_eq!((fixture.has_died("a", token), fixture.failures("a")), (true, 0));

    fixture.ask(1, Acquire { request_id: "restarted".into(), ..request("x") }, writer());
    let repeated = fixture.dies(&[("a", "x", "x")]);
    assert_eq!((outcomes(&repeated), repeated.events.len()), (vec![AlreadyReleased], 0));
    assert_eq!(fixture.holder("a").as_deref(), Some("x"));
}

#[test]
fn nothing_passes_to_a_waiter_of_the_same_dead_process() {
    let mut fixture = new();
    fixture.holds(0, "dead", share(1, 1));
    fixture.waits(0, "dead-too", share(1, 1));
    fixture.waits(0, "alive", share(1, 1));
    let applied = fixture.dies(&[("a", "dead", "dead"), ("a", "dead-too", "dead-too")]);
    assert_eq!(outcomes(&applied), [Released, Released]);
    let holders = Vec::from_iter(fixture.table.recent_holds(&key("a:0")).into_iter().map(|hold| hold.holder));
    assert_eq!(holders, ["alive".into(), "dead".into()]);
    assert_eq!(applied.closed.iter().filter(|closed| closed.process_died).count(), 1);
}

#[test]
fn request_that_arrives_after_the_death_is_not_granted() {
    let mut fixture = new();
    assert_eq!(outcomes(&fixture.dies(&[("a", "x", "late"), ("a", "x", "late")])), [Barred, Barred]);
    let outcome = fixture.acquire(1, acquire("a", "x", "late"));
    assert_eq!(outcome, Outcome::Ended { token: 0, reason: EndReason::Barred });
}

#[test]
fn another_user_holder_or_lease_frees_nothing() {
    let mut fixture = new();
    fixture.holds(0, "x", writer());
    assert_eq!(outcomes(&fixture.dies(&[("a", "y", "x"), ("b", "x", "x")])), [Barred, Barred]);
    let senders = vec![Sender { principal: Some("user:other".into()), ..Sender::default() }];
    let commands = vec![abandon(&[("a", "x", "x")])];
    let entry = Entry { senders, ..entry(1, commands) };
    assert_eq!(outcomes(&fixture.table.apply(LEADER, entry, false)), [Barred]);
    assert_eq!(fixture.holder("a").as_deref(), Some("x"));
}

#[test]
fn reclaim_that_was_never_renewed_stays_because_the_earlier_holder_may_work() {
    let mut fixture = new();
    fixture.holds(0, "x", writer());
    let token = granted(&fixture.acquire(1, Acquire { reclaim: true, ..acquire("a", "x", "second") }));
    assert_eq!(outcomes(&fixture.dies(&[("a", "x", "second")])), [NotHolder]);
    fixture.renew(2, token);
    assert_eq!(outcomes(&fixture.dies(&[("a", "x", "second")])), [Released]);
}

#[test]
fn run_counts_as_failed_and_goes_to_the_next_runner() {
    let mut fixture = new();
    let token = fixture.holds(0, "x", due(1)).token;
    fixture.waits(0, "y", due(1));
    fixture.dies(&[("a", "x", "x")]);
    assert_eq!((fixture.has_died("a", token), fixture.failures("a")), (true, 1));
    assert_eq!((fixture.holder("a").as_deref(), fixture.lease("a").standing().done_until), (Some("y"), None));
}

fn group(shards: u32, workers: &[&str]) -> Crew {
    let mut crew = Crew::on(new(), shards);
    workers.iter().for_each(|name| _ = crew.join(name));
    crew.run_for(3000);
    crew
}

#[test]
fn shards_of_a_worker_move_after_the_failure_backoff() {
    let crew = group(4, &["dead", "alive"]);
    let now = crew.now();
    let mut fixture = crew.fixture;
    let token = fixture.lease("a:0").token;
    assert_eq!(outcomes(&fixture.dies(&[("a", "dead", "dead")])), [Released]);
    let alive = || Some("alive".to_owned());
    assert_eq!(fixture.holders_of_shards(4), [None, alive(), None, alive()]);
    assert_eq!((fixture.has_died("a:0", token), fixture.failures("a:0"), fixture.lease("a").waiters), (true, 1, 1));
    fixture.keep(now + 101, 1);
    assert_eq!(fixture.holders_of_shards(4), [alive(), alive(), alive(), alive()]);
}

#[test]
fn shard_that_was_asked_to_yield_ends_too() {
    let mut crew = group(2, &["dead"]);
    crew.stuck.insert("dead".into());
    crew.join("alive");
    crew.run_for(3000);
    assert!(crew.held.values().any(|shard| shard.standing().yield_at.is_some()));
    crew.fixture.dies(&[("a", "dead", "dead")]);
    assert_eq!(crew.fixture.holders_of_shards(2), [None, None]);
}

#[test]
fn group_whose_last_worker_dies_is_missed() {
    let mut fixture = group(3, &["dead"]).fixture;
    fixture.dies(&[("a", "dead", "dead")]);
    assert_eq!((fixture.holder("a"), fixture.table.shards_without_holder()), (None, 3));
}

#[test]
fn shards_of_an_earlier_worker_with_the_same_name_stay() {
    for second in [Acquire { reclaim: false, ..comeback("w") }, comeback("w")] {
        let mut crew = group(2, &["w"]);
        let now = crew.now();
        queued(&crew.fixture.ask(now, second, worker(2)));
        assert_eq!(outcomes(&crew.fixture.dies(&[("a", "w", "w-again")])), [Released]);
        assert_eq!(crew.fixture.holders_of_shards(2), [Some("w".into()), Some("w".into())]);
    }
}

#[test]
fn one_command_ends_at_most_4096_shards_and_the_rest_expire() {
    let mut crew = group(4100, &["dead"]);
    assert_eq!(crew.held.len(), 4100);
    let now = crew.now();
    assert_eq!(crew.fixture.dies(&[("a", "dead", "dead")]).closed.len(), 4096);
    assert_eq!(crew.fixture.table.subleases_held(), 4);
    crew.fixture.tick(now + u64::from(place("dead").duration_ms) + 1);
    assert_eq!(crew.fixture.table.subleases_held(), 0);
}

#[test]
fn waiter_behind_a_dead_one_gets_a_permit_that_fits() {
    let mut fixture = new();
    fixture.holds(0, "reader", share(0, 1));
    fixture.waits(0, "dead", Terms::default());
    fixture.waits(0, "behind", share(0, 1));
    fixture.dies(&[("a", "dead", "dead")]);
    assert_eq!(fixture.holder("a:1").as_deref(), Some("behind"));
}
