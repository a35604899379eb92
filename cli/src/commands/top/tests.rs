//! The screens of `top` for given answers of a cluster.

use jiff::Timestamp;
use ratatui::{Terminal, backend::TestBackend};
use tenure_client::v1::{self, event::Type, hold::EndReason, lease::State, member::Role};

use super::{
    draw::{self, View},
    model::{Follower as _, Leases, MAX_NODES, MAX_ROWS, Model, Nodes, Source},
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
    model.nodes.data.insert(Nodes::default()).add_page(nodes, false);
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
