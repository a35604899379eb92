//! The screens of `top` for given answers of a cluster.

use jiff::Timestamp;
use ratatui::{Terminal, backend::TestBackend, crossterm::event::KeyCode};
use tenure_client::v1::{self, event::Type, hold::EndReason, lease::State, member::Role};
use tokio::sync::Notify;

use super::{
    draw::{self, View},
    model::{Detail, Follower as _, Leases, MAX_ASKED, MAX_NODES, MAX_ROWS, Model, Nodes, Source},
    press,
};

use crate::output::sharing::SHARED_HOLDER;

const NOW: Timestamp = Timestamp::constant(100, 0);

fn lease(name: &str, holder: &str, state: State) -> v1::Lease {
    let acquire_time = Some(prost_types::Timestamp { seconds: 60, nanos: 0 });
    v1::Lease {
        name: name.into(),
        holder: holder.into(),
        state: state.into(),
        token: 1_838_470_498_952_221,
        acquire_time,
        ..Default::default()
    }
}

fn handed_over(name: &str, to: &str) -> v1::Event {
    v1::Event {
        r#type: Type::Acquired.into(),
        lease: Some(lease(name, to, State::Held)),
        previous_holder: "old".into(),
        reason: EndReason::Revoked.into(),
        ..Default::default()
    }
}

/// Returns a cluster of three, of which the raft leader reaches so many, after one event.
fn model(reached: u64, event: v1::Event) -> Model {
    let member = |node_id| v1::Member {
        node_id,
        role: Role::Voter.into(),
        is_raft_leader: node_id == 1,
        reachable: node_id <= reached,
        ..Default::default()
    };
    let mut model = Model::default();
    model.status.data =
        Some(v1::StatusResponse { members: (1..=3).map(member).collect(), progress_known: true, ..Default::default() });
    model.leases.data.insert(Leases::default()).apply(event, NOW);
    let mut nodes: Vec<_> = (0..50).map(|n| lease(&format!("node-{n}"), "node", State::Held)).collect();
    nodes.push(lease("silent", "", State::Expired));
    model.nodes.data.insert(Nodes::default()).add_page(nodes, false, NOW);
    model
}

fn screen(model: &Model, view: View, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw::screen(frame, model, view, NOW)).unwrap();
    terminal.backend().to_string()
}

/// Asserts that a screen of 80 by 24 has these texts, with any number of spaces between their words.
fn assert_shows(model: &Model, texts: &[&str]) {
    let screen = screen(model, View::Overview, 80, 24);
    let words = screen.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in texts {
        assert!(words.contains(text), "{text:?} is not in\n{screen}");
    }
}

#[test]
fn a_small_screen_shows_who_lost_what_and_why() {
    let model = model(3, handed_over("job", "new"));
    assert_shows(&model, &["HEALTHY", "1 Raft leader", "3 voter", "1 Gone, 50 Ready", "Gone - silent"]);
    assert_shows(&model, &["job new HELD 40s - -", "0s job old new REVOKED"]);
    assert!(screen(&model, View::Leases, 120, 24).contains("1838470498952221"));
}

#[test]
fn a_deleted_lease_goes_to_nobody() {
    let deleted = v1::Event { r#type: Type::Deleted.into(), ..handed_over("job", "old") };
    assert_shows(&model(3, deleted), &["Leases 0 in", "job old - REVOKED"]);
}

#[test]
fn a_quarantine_is_a_state_of_its_own() {
    assert_shows(&model(3, handed_over("job", "tenure.dev/quarantine")), &["QUARANTINED 40s"]);
}

#[test]
fn a_missing_majority_is_told() {
    assert_shows(&model(2, handed_over("job", "new")), &["DEGRADED", "is not reached"]);
    assert_shows(&model(1, handed_over("job", "new")), &["NO MAJORITY"]);
}

#[test]
fn missing_and_old_data_is_marked() {
    let mut model = model(3, handed_over("job", "new"));
    model.status.trouble = Some("no answer".into());
    model.nodes = Source { data: None, trouble: Some("no role allows list".into()) };
    model.leases.trouble = Some("no role allows watch".into());
    assert_shows(&model, &["HEALTH UNKNOWN", "Not known: no role allows list", "Not live: no role allows watch"]);
    model.leases.replace(Leases::default(), NOW);
    assert_shows(&model, &["some may be missing GAP", "job old new REVOKED"]);
}

#[test]
fn control_characters_are_shown_and_long_names_keep_their_ends() {
    let name = format!("a{}-17", "x".repeat(200));
    assert_shows(&model(3, handed_over(&name, "\u{1b}[2J\n")), &["x…x", r"x-17 \u{1b}[2J\n HELD"]);
}

#[test]
fn every_view_can_be_drawn_at_any_size() {
    let model = model(3, handed_over("job", &"鍵".repeat(80)));
    for view in [View::Overview, View::Leases, View::Changes, View::Heartbeats] {
        for (width, height) in [(1, 1), (3, 30), (20, 5), (300, 90)] {
            screen(&model, view, width, height);
        }
    }
}

#[test]
fn the_model_is_bounded_and_says_so() {
    let mut model = model(3, handed_over("job", "new"));
    let (leases, nodes) = (model.leases.data.as_mut().unwrap(), model.nodes.data.as_mut().unwrap());
    for n in 0..=MAX_NODES {
        leases.apply(v1::Event { revision: n as u64, ..handed_over(&n.to_string(), "new") }, NOW);
        nodes.apply(handed_over(&n.to_string(), "new"), NOW);
    }
    assert_eq!((leases.recent.len(), leases.changes.len(), nodes.known.len()), (MAX_ROWS, MAX_ROWS, MAX_NODES));
    assert_shows(&model, &["some leases", "further nodes are not tracked"]);
}

fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

fn shared(name: &str, subleases: u32) -> v1::Lease {
    v1::Lease { subleases, ..lease(name, SHARED_HOLDER, State::Held) }
}

fn changed(kind: Type, lease: v1::Lease) -> v1::Event {
    v1::Event { r#type: kind.into(), lease: Some(lease), ..Default::default() }
}

fn sublease(number: u32, limit: u32, weight: u32) -> v1::Lease {
    v1::Lease {
        number: Some(number),
        share: Some(v1::Share { limit, weight }),
        expires_in: seconds(12),
        ..lease(&format!("gpus:{number}"), &format!("trainer-{number}"), State::Held)
    }
}

/// Returns a model in which the user has opened a lease with these subleases and two waiters.
fn opened(subleases: Vec<v1::Lease>, more: bool) -> Model {
    let heavy = Some(v1::Share { limit: 8, weight: 4 });
    let queue = vec![
        v1::Waiter { holder: "heir".into(), successor: true, waited: seconds(3), ..Default::default() },
        v1::Waiter { holder: "heavy".into(), share: heavy, priority: -5, ..Default::default() },
    ];
    let held = subleases.iter().filter(|sublease| sublease.state() == State::Held).count();
    let lease = Some(v1::Lease { waiters: 2, ..shared("gpus", held.try_into().unwrap()) });
    let mut detail = Detail::new(v1::GetResponse { lease, queue, ..Default::default() }, NOW);
    detail.add_page(subleases, more, NOW);
    Model { detail: Some(Source { data: Some(detail), trouble: None }), ..Model::default() }
}

/// Gives the model the answer about a lease.
fn learn(model: &mut Model, lease: v1::Lease, queue: Vec<v1::Waiter>) {
    let key = (lease.namespace.clone(), lease.name.clone());
    let answer = v1::GetResponse { lease: Some(lease), queue, ..Default::default() };
    model.leases.data.as_mut().unwrap().learn(&key, Some(answer), NOW);
}

fn at(seconds: i64) -> Option<prost_types::Timestamp> {
    Some(prost_types::Timestamp { seconds, nanos: 0 })
}

#[test]
fn a_shared_lease_shows_its_count_only_while_that_is_followed() {
    let mut model = model(3, changed(Type::Acquired, shared("gpus", 1)));
    assert_shows(&model, &["gpus shared by 1 HELD 40s -", "gpus - shared ACQUIRED"]);
    learn(&mut model, shared("gpus", 7), Vec::new());
    assert_shows(&model, &["gpus shared by 7 HELD"]);
    model.leases.data.as_mut().unwrap().learn(&(String::new(), "gpus".into()), None, NOW);
    assert_shows(&model, &["gpus shared HELD"]);
}

#[test]
fn held_leases_are_asked_for_in_turn_and_free_ones_once() {
    let mut leases = Leases::default();
    (0..MAX_ASKED).for_each(|n| leases.apply(handed_over(&n.to_string(), "new"), NOW));
    leases.apply(changed(Type::Released, lease("free", "", State::Free)), NOW);
    let rounds = [(); 3].map(|()| leases.next_to_ask());
    let times = |name: &str| rounds.iter().flatten().filter(|(_, asked)| asked == name).count();
    assert_eq!((rounds[0].len(), times("free"), times("0"), times("1")), (MAX_ASKED, 1, 2, 3));
}

#[test]
fn waiters_and_earlier_changes_are_shown_once() {
    let mut model = model(3, v1::Event { revision: 9, ..handed_over("job", "new") });
    let hold = |holder: &str, token, end_revision, reason: EndReason| v1::Hold {
        holder: holder.into(),
        token,
        acquire_time: at(10),
        end_time: at(20).filter(|_| end_revision > 0),
        end_revision,
        end_reason: reason.into(),
        ..Default::default()
    };
    let recent_holds = vec![
        hold("new", 9, 0, EndReason::Unspecified),
        hold("old", 5, 9, EndReason::Revoked),
        hold("dead", 1, 5, EndReason::Expired),
    ];
    let waiter = |holder: &str, detached| v1::Waiter { holder: holder.into(), detached, ..Default::default() };
    let job = v1::Lease { waiters: 2, recent_holds, ..lease("job", "new", State::Held) };
    for _ in 0..2 {
        learn(&mut model, job.clone(), vec![waiter("away", true), waiter("heir", false)]);
    }
    assert_shows(&model, &["job new HELD 40s 2 heir", "job old new REVOKED", "80s job dead old EXPIRED"]);
    assert_eq!(model.leases.data.unwrap().changes.len(), 3);
}

#[test]
fn a_group_shows_its_shards_by_worker() {
    let group = v1::Lease { shards: 4, waiters: 2, ..shared("mail", 3) };
    assert_shows(&model(3, changed(Type::Acquired, group.clone())), &["mail 3/4 shards HELD 40s 2 -"]);
    let mut detail = Detail::new(v1::GetResponse { lease: Some(group), ..Default::default() }, NOW);
    let shard = |number, worker| v1::Lease { number: Some(number), ..lease("mail:n", worker, State::Held) };
    detail.add_page(
        vec![shard(3, "a"), shard(0, "a"), v1::Lease { yield_in: seconds(5), ..shard(1, "b") }],
        false,
        NOW,
    );
    let model = Model { detail: Some(Source { data: Some(detail), trouble: None }), ..Model::default() };
    assert_shows(&model, &["3 of 4 held, 1 without a holder", "a 2 - 0 3", "b 1 1 1", "Workers 2 in the group"]);
}

#[test]
fn a_schedule_shows_its_next_due_time_its_runs_and_that_it_is_overdue() {
    let report = |next_due: &str, done: bool, end: i64| {
        let run = v1::Hold { holder: "a".into(), due_time: at(5), done, end_time: at(end), ..Default::default() };
        v1::Lease {
            holder_data: format!(r#"{{"nextDue":"1970-01-01T00:{next_due}Z"}}"#).into(),
            done_until: at(5).filter(|_| done),
            recent_holds: vec![run],
            ..lease("report", "", State::Free)
        }
    };
    for (lease, row) in [
        (report("02:00", true, 10), "FREE - - due in 20s"),
        (report("00:40", true, 10), "FREE - - due 60s ago"),
        (report("00:39", true, 10), "OVERDUE - - due 61s ago"),
        (report("00:05", true, 10), "FREE - - -"),
        (report("02:00", false, 40), "FREE - - due in 20s"),
        (report("02:00", false, 39), "OVERDUE - - due in 20s"),
    ] {
        assert_shows(&model(3, changed(Type::Released, lease)), &[row]);
    }
    let detail = Detail::new(v1::GetResponse { lease: Some(report("02:00", false, 39)), ..Default::default() }, NOW);
    let model = Model { detail: Some(Source { data: Some(detail), trouble: None }), ..Model::default() };
    assert_shows(&model, &["Runs next due in 20s", "1970-01-01T00:00:05Z a - NOT COMPLETED"]);
}

#[test]
fn a_yield_counts_down_and_ends_as_a_preemption() {
    let asked =
        changed(Type::Updated, v1::Lease { yield_in: seconds(20), priority: 10, ..lease("db", "a", State::Held) });
    let mut model = model(3, asked.clone());
    assert_shows(&model, &["db a YIELD 20s 40s - - 10"]);
    for (second, state) in [(85, "db a YIELD 5s"), (80, "db a PREEMPTED")] {
        model.leases.data.as_mut().unwrap().apply(asked.clone(), Timestamp::constant(second, 0));
        assert_shows(&model, &[state]);
    }
}

#[test]
fn the_detail_shows_subleases_by_number_and_the_queue() {
    let free = v1::Lease { state: State::Free.into(), ..sublease(1, 2, 2) };
    let yielding = v1::Lease { yield_in: seconds(9), ..sublease(2, 8, 3) };
    let model = opened(vec![free, sublease(10, 16, 2), yielding], false);
    let subleases = "2 trainer-2 3 YIELD 9s 12s 1838470498952221\" \"10 trainer-10 2 HELD 12s";
    assert_shows(&model, &["shared by 2", "2 held, 5 of 8 used", subleases]);
    assert_shows(&model, &["2 waiting", "heir exclusive - 3s SUCCESSOR", "heavy weight 4 of 8 -5"]);
    for (width, height) in [(1, 1), (3, 30), (20, 5), (300, 90)] {
        screen(&model, View::Overview, width, height);
    }
}

#[test]
fn the_detail_of_many_holders_is_bounded_and_leaves_room_for_the_queue() {
    let model = opened((0..10_000).map(|number| sublease(number, 20_000, 1)).collect(), true);
    assert_shows(&model, &["10000 held, at least 10000 of 20000 used", "heir exclusive", "heavy weight"]);
    assert_eq!(model.detail.unwrap().data.unwrap().subleases.len(), MAX_ROWS);
}

#[test]
fn keys_choose_and_open_a_lease_while_the_rows_move() {
    let (mut model, opened) = (model(3, handed_over("older", "a")), Notify::new());
    model.leases.data.as_mut().unwrap().apply(handed_over("newer", "b"), NOW);
    for key in [KeyCode::Down, KeyCode::Char('j'), KeyCode::Down] {
        press(key, View::Leases, &mut model, &opened);
    }
    model.leases.data.as_mut().unwrap().apply(handed_over("newest", "c"), NOW);
    press(KeyCode::Enter, View::Leases, &mut model, &opened);
    assert_eq!(model.selected.as_ref().map(|(_, name)| name.as_str()), Some("older"));
    assert_shows(&model, &["No response yet", "Esc: back"]);
    press(KeyCode::Esc, View::Leases, &mut model, &opened);
    assert_shows(&model, &["newest c HELD"]);
}

#[test]
fn failing_jobs_and_dead_groups_are_shown_and_usual_runs_are_no_changes() {
    let ended = |state: v1::job::State, failed| v1::Event {
        reason: EndReason::Released.into(),
        result: Some(v1::HoldResult { failed, ..Default::default() }),
        ..changed(
            Type::Released,
            v1::Lease {
                job: Some(Box::new(v1::Job { states: vec![state.into()], ..Default::default() })),
                ..lease("backup", "", State::Free)
            },
        )
    };
    assert_shows(&model(3, ended(v1::job::State::Failing, true)), &["backup (job) FAILING", "backup - - FAILED"]);
    assert_shows(&model(3, ended(v1::job::State::WithoutRunner, false)), &["NO RUNNER"]);
    assert!(model(3, ended(v1::job::State::Idle, false)).leases.data.unwrap().changes.is_empty());
    let group = Some(v1::Group { shards: 3, without_holder: 3, ..Default::default() });
    assert_shows(
        &model(3, changed(Type::Released, v1::Lease { group, ..lease("mail", "", State::Free) })),
        &["mail 0/3 shards NO WORKER"],
    );
}

#[test]
fn leases_in_trouble_stay_above_any_number_of_newer_ones() {
    let job = Some(Box::new(v1::Job { states: vec![v1::job::State::Overdue.into()], ..Default::default() }));
    let group = Some(v1::Group { shards: 3, workers: 1, failing: 1, ..Default::default() });
    let mut model = model(3, changed(Type::Updated, v1::Lease { job, ..lease("backup", "", State::Free) }));
    let leases = model.leases.data.as_mut().unwrap();
    leases.apply(changed(Type::Updated, v1::Lease { group, ..lease("mail", "", State::Free) }), NOW);
    for number in 0..MAX_ROWS {
        leases.apply(handed_over(&format!("lock-{number}"), "a"), NOW);
    }
    // This one has had no event, and so no row.
    let job = Some(Box::new(v1::Job { states: vec![v1::job::State::WithoutRunner.into()], ..Default::default() }));
    let silent = v1::Lease { job, ..lease("silent", "", State::Free) };
    leases.add_trouble(vec![silent.clone(), silent], NOW);
    assert_eq!(leases.recent.iter().filter(|lease| lease.name == "silent").count(), 1);
    assert_shows(&model, &["backup (job) OVERDUE", "mail - FAILING", "silent (job) NO RUNNER"]);
}
