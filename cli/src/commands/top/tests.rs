//! The screens of `top` for given answers of a cluster.

use jiff::Timestamp;
use ratatui::{Terminal, backend::TestBackend, crossterm::event::KeyCode};
use tenure_client::v1::{self, event::Type, hold::EndReason, lease::State, member::Role};
use tokio::sync::Notify;

use super::{
    draw::{self, View},
    model::{Detail, Follower as _, Leases, MAX_COUNTED, MAX_NODES, MAX_ROWS, Model, Nodes, SHARED_HOLDER, Source},
    press,
};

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
    assert_shows(&model, &["HEALTHY", "1 raft leader", "3 voter", "1 Unknown, 50 Ready", "Unknown - silent"]);
    assert_shows(&model, &["job new HELD 40s 1838470498952221", "0s job old new REVOKED"]);
}

#[test]
fn a_deleted_lease_goes_to_nobody() {
    let deleted = v1::Event { r#type: Type::Deleted.into(), ..handed_over("job", "old") };
    assert_shows(&model(3, deleted), &["Leases 0 in", "job old - REVOKED"]);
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
        leases.apply(handed_over(&n.to_string(), "new"), NOW);
        nodes.apply(handed_over(&n.to_string(), "new"), NOW);
    }
    assert_eq!((leases.recent.len(), leases.changes.len(), nodes.known.len()), (MAX_ROWS, MAX_ROWS, MAX_NODES));
    assert_shows(&model, &["a part of those", "further nodes are not followed"]);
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

#[test]
fn a_shared_lease_shows_its_count_only_while_that_is_followed() {
    let mut model = model(3, changed(Type::Acquired, shared("gpus", 1)));
    assert_shows(&model, &["gpus shared by 1 HELD 40s -", "gpus - shared ACQUIRED"]);
    let leases = model.leases.data.as_mut().unwrap();
    let keys = leases.shared_to_count();
    leases.set_count(&keys[0], 7);
    assert_shows(&model, &["gpus shared by 7 HELD"]);

    let leases = model.leases.data.as_mut().unwrap();
    (0..MAX_COUNTED).for_each(|n| leases.apply(changed(Type::Acquired, shared(&n.to_string(), 1)), NOW));
    assert_eq!(leases.shared_to_count().len(), MAX_COUNTED);
    model.selected = keys.into_iter().next();
    assert_shows(&model, &["gpus shared HELD"]);
}

#[test]
fn a_yield_counts_down_and_ends_as_a_preemption() {
    let asked =
        changed(Type::Updated, v1::Lease { yield_in: seconds(20), priority: 10, ..lease("db", "a", State::Held) });
    let mut model = model(3, asked.clone());
    assert_shows(&model, &["db a YIELD 20s 40s 1838470498952221 10"]);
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
    let subleases = "2 trainer-2 3 YIELD 9s 12s 1838470498952221 \" \"10 trainer-10 2 HELD 12s";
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
    assert_shows(&model, &["No answer yet", "Esc: back"]);
    press(KeyCode::Esc, View::Leases, &mut model, &opened);
    assert_shows(&model, &["newest c HELD"]);
}
