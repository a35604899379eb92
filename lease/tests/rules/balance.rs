//! How the shards of a group are divided, and how few of them move.

use tenure_lease::WaiterId;

use super::{
    crew::{Crew, DURATION_MS, STEP_MS, comeback, names, place, worker},
    fixture::{asking_with, detach, queued, release},
    terms::revoke,
};

fn moves(crew: &mut Crew) -> Vec<String> {
    crew.moves.drain(..).map(|moved| format!("{} {}", moved.from, moved.to)).collect()
}

/// Lets a worker die: its stream ends, and it renews nothing.
fn kill(crew: &mut Crew, holder: &str, id: WaiterId) {
    crew.silent.insert(holder.into());
    crew.send(detach("a", 1, id));
}

#[test]
fn free_shards_go_in_their_order_to_the_worker_with_the_fewest_and_the_older_place_wins_a_tie() {
    let crew = Crew::running(8, 3);
    assert_eq!(["w0", "w1", "w2"].map(|name| crew.shards_of(name)), [vec![0, 3, 6], vec![1, 4, 7], vec![2, 5]]);
    assert!(crew.tokens().is_sorted() && crew.moves.is_empty());
}

#[test]
fn join_moves_only_what_the_new_worker_gets_and_a_leave_only_what_the_worker_had() {
    for count in [1, 2, 5, 7, 12, 31] {
        let mut crew = Crew::running(count, 1);
        for (before, name) in names(7).iter().enumerate().skip(1) {
            crew.join(name);
            crew.run_for(2200);
            crew.assert_balanced(before + 1);
            assert_eq!(crew.moves.len(), count as usize / (before + 1), "{name} joins {count} shards");
            assert!(crew.moves.drain(..).all(|moved| *moved.to == **name && moved.gap_ms == 0));
        }
        for (gone, name) in ["w3", "w0", "w6", "w1", "w5", "w2"].into_iter().enumerate() {
            let had = crew.shards_of(name).len();
            crew.stop(name);
            crew.assert_balanced(6 - gone);
            crew.run_for(2200);
            assert_eq!(crew.moves.len(), had, "{name} leaves {count} shards");
            assert!(crew.moves.drain(..).all(|moved| *moved.from == *name && moved.gap_ms == 0));
        }
    }
}

#[test]
fn fullest_worker_with_the_newest_place_yields_its_newest_shard() {
    let mut crew = Crew::running(4, 2);
    crew.stuck.extend(names(2));
    crew.join("new");
    crew.run_for(2100);
    assert_eq!((crew.shards_of("w1"), crew.yielding()), (vec![1, 3], vec![3]));
    crew.send(release("a", crew.held[&3].token));
    assert_eq!((crew.shards_of("new"), crew.fixture.table.counts().moves), (vec![3], 1));
}

#[test]
fn join_delays_yields_by_two_seconds_and_later_joins_do_not_prolong_that() {
    let mut crew = Crew::running(6, 1);
    crew.stuck.insert("w0".into());
    crew.join("w1");
    crew.run_for(1500);
    crew.join("w2");
    crew.run_for(480);
    assert_eq!(crew.yielding(), []);
    crew.run_for(40);
    assert_eq!(crew.yielding(), [2, 3, 4, 5]);
}

#[test]
fn free_shard_is_granted_during_the_pause_after_a_join() {
    let mut crew = Crew::running(4, 2);
    crew.join("new");
    crew.stop("w0");
    assert_eq!(moves(&mut crew), ["w0 new", "w0 new"]);
    crew.run_for(3000);
    crew.assert_balanced(2);
    assert_eq!(crew.moves, []);
}

#[test]
fn shard_goes_back_to_its_last_holder_while_that_has_less_than_its_part() {
    let mut crew = Crew::running(9, 2);
    crew.join("new");
    let (first, second) = (crew.held[&1].token, crew.held[&3].token);
    crew.send(release("a", first));
    crew.send(revoke("a:3", second));
    assert_eq!((crew.shards_of("new"), crew.shards_of("w1")), (vec![1], vec![3, 5, 7]));
    assert!(crew.held[&3].token > second);
}

#[test]
fn last_holder_wins_a_tie_against_an_older_place() {
    let mut crew = Crew::running(3, 2);
    queued(&crew.ask(comeback("w0")));
    assert_eq!(crew.fixture.waiting_names(), ["w1", "w0"]);
    crew.send(release("a", crew.held[&2].token));
    assert_eq!(crew.shards_of("w0"), [0, 2]);
}

#[test]
fn group_that_starts_again_gives_each_worker_the_shards_that_it_had() {
    let mut crew = Crew::running(9, 3);
    names(3).iter().for_each(|name| _ = crew.leave(name));
    names(3).iter().for_each(|name| crew.stop(name));
    assert_eq!(crew.fixture.holder("a"), None);
    for name in ["w2", "w0", "w1"] {
        queued(&crew.ask(comeback(name)));
    }
    crew.run_for(2100);
    crew.assert_balanced(3);
    assert_eq!(crew.moves, []);
}

#[test]
fn shards_of_a_worker_without_a_place_are_left_alone_and_not_counted() {
    let mut crew = Crew::running(12, 2);
    crew.leave("w1");
    crew.join("new");
    crew.run_for(20_000);
    assert_eq!(["w0", "w1", "new"].map(|name| crew.shards_of(name).len()), [3, 6, 3]);
    assert_eq!(moves(&mut crew), ["w0 new"; 3]);
}

#[test]
fn stuck_worker_loses_only_the_shard_that_it_was_asked_for() {
    let mut crew = Crew::running(3, 1);
    crew.stuck.insert("w0".into());
    crew.join("new");
    crew.run_for(2020);
    let (tokens, yield_at) = (crew.tokens(), crew.held[&2].standing().yield_at.expect("the shard yields").0);
    assert!((crew.now() + 29_980..=crew.now() + 30_000).contains(&yield_at), "the default of the drain time is 30 s");
    crew.run_for(yield_at - crew.now());
    assert_eq!(crew.tokens(), tokens);
    crew.run_for(DURATION_MS + STEP_MS);
    assert_eq!((crew.shards_of("new"), &crew.tokens()[..2]), (vec![2], &tokens[..2]));
}

#[test]
fn shard_yields_with_the_drain_time_of_its_worker() {
    let mut crew = Crew::new(2);
    let mut terms = worker(2);
    terms.drain_ms = Some(700);
    crew.send(asking_with(place("w0"), terms));
    crew.stuck.insert("w0".into());
    crew.run_for(3000);
    crew.join("new");
    while crew.yielding().is_empty() && crew.now() < 6000 {
        crew.step();
    }
    assert_eq!(crew.held[&1].standing().yield_at.map(|time| time.0), Some(crew.now() + 700));
}

/// In awslabs/amazon-kinesis-client#708, a new worker took shards only every 6 minutes.
#[test]
fn new_worker_has_its_whole_part_after_one_pause_unlike_in_kcl() {
    let mut crew = Crew::running(1000, 1);
    crew.join("new");
    crew.run_for(2000 + 5 * STEP_MS);
    crew.assert_balanced(2);
    assert_eq!(crew.moves.len(), 500);
}

/// Dicer notices a crash after about 30 s.
#[test]
fn crash_costs_one_duration_unlike_in_dicer() {
    let mut crew = Crew::running(9, 3);
    crew.run_for(2000);
    let id = crew.join("w1");
    kill(&mut crew, "w1", id);
    crew.run_for(DURATION_MS);
    assert_eq!(crew.shards_of("w1"), [1, 4, 7], "the worker may rely on them until their deadline");
    crew.step();
    crew.assert_balanced(2);
    assert_eq!(moves(&mut crew), ["w1 w0", "w1 w2", "w1 w0"]);
}

/// In Azure/durabletask#1389, a partition had no owner for days.
#[test]
fn shards_of_a_worker_that_never_claims_them_go_to_others_unlike_in_durabletask() {
    let mut crew = Crew::running(6, 2);
    crew.silent.insert("deaf".into());
    crew.join("deaf");
    crew.run_for(2100);
    assert_eq!(crew.shards_of("deaf").len(), 2);
    crew.run_for(2100);
    crew.assert_balanced(2);
    assert_eq!(crew.fixture.waiting_names(), ["w0", "w1"]);
}

/// In akka/akka-core#31715, a shard that had moved did not release its lease.
#[test]
fn shard_that_moves_is_released_and_granted_in_one_entry_unlike_in_akka() {
    let mut crew = Crew::running(2, 1);
    crew.stuck.insert("w0".into());
    crew.join("new");
    crew.run_for(5000);
    let old = crew.held[&1].token;
    assert_eq!((crew.shards_of("w0"), crew.yielding()), (vec![0, 1], vec![1]), "it moves only after it has drained");
    crew.send(release("a:1", old));
    assert!(crew.shards_of("new") == [1] && crew.held[&1].token > old);
}

/// Kafka's assignors block a thread at each change of a large group (KIP-1263). Here an entry has at most 2,000 steps,
/// and a change takes as many as it moves shards.
#[test]
fn thousand_workers_with_a_hundred_thousand_shards_move_only_what_they_must_unlike_in_kafka() {
    let mut crew = Crew::new(100_000);
    for twenty in names(1000).chunks(20) {
        twenty.iter().for_each(|name| _ = crew.join(name));
        crew.step();
    }
    crew.run_for(3000);
    crew.assert_balanced(1000);
    assert!(crew.moves.is_empty() && crew.most_events <= 2001, "{} events", crew.most_events);

    let before = crew.fixture.table.counts().yields;
    let id = crew.join("new");
    crew.run_for(2100);
    crew.assert_balanced(1001);
    assert_eq!((moves(&mut crew).len(), crew.fixture.table.counts().yields - before), (99, 99));

    kill(&mut crew, "new", id);
    crew.run_for(DURATION_MS + 100);
    crew.assert_balanced(1000);
    assert_eq!(moves(&mut crew).len(), 99);

    let old = crew.held[&7].token;
    queued(&crew.ask(comeback("w7")));
    crew.run_for(2100);
    assert!(crew.held[&7].token > old && crew.moves.is_empty(), "a restart moves nothing");

    // After a change of raft leader the sessions have lapsed, and the workers come back one by one.
    let tokens = crew.tokens();
    crew.sessions = vec![2];
    crew.run_for(3000);
    for twenty in names(1000).chunks(20) {
        twenty.iter().filter(|name| *name != "w7").for_each(|name| crew.come_back(name, 2));
        crew.step();
    }
    crew.run_for(2100);
    assert!(crew.tokens() == tokens && crew.fixture.table.counts().yields == before + 99);
}

#[test]
fn replacement_moves_each_shard_once_if_it_joins_within_the_pause() {
    for (overlap_ms, moved) in [(1000, 10), (5000, 19)] {
        let mut crew = Crew::running(100, 10);
        crew.join("new");
        crew.run_for(overlap_ms);
        crew.stop("w0");
        crew.run_for(3000);
        crew.assert_balanced(10);
        assert_eq!(crew.moves.len(), moved, "after {overlap_ms} ms");
    }
}
