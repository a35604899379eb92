//! The simulation in CI: one seed gives one run, distant replicas serve, and the rules of entries judge rightly.
//!
//! Each run is a process of its own. Longer campaigns: `tests/run tenure-sim --seeds A..B`.

#[path = "../src/entry_rules.rs"]
mod entry_rules;

use std::{fs, process::Command, sync::Arc};

use tenure_lease::{
    Acquire, EndReason, Entry, LeaseKey, LeaseTable, LeaseTime, Limits, Lost, Outcome, RaftLeaderId, RenewResult,
    SessionId, Terms, UnixMillis,
};

fn sim() -> Command {
    Command::new(env!("CARGO_BIN_EXE_tenure-sim"))
}

/// Runs a command and prints its output if it failed.
fn run(mut command: Command) {
    let output = command.output().expect("it starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let tail = out.lines().count().saturating_sub(200);
    println!("{}{err}", out.lines().skip(tail).collect::<Vec<_>>().join("\n"));
    assert!(output.status.success(), "{command:?} failed");
}

#[test]
fn the_same_seed_is_the_same_run_to_the_byte() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let traces: Vec<Vec<u8>> = ["first", "second"]
        .iter()
        .map(|name| {
            let path = dir.path().join(name);
            let mut command = sim();
            // Log lines must not change the run.
            command.args(if *name == "second" { &["--verbose"][..] } else { &[] });
            command.args(["--seed", "7", "--trace"]).arg(&path).arg("--history").arg(dir.path().join("history"));
            run(command);
            fs::read(path).expect("the trace")
        })
        .collect();
    assert!(traces[0].len() > 100_000, "a trace of everything on the network is long");
    let differs = traces[0].iter().zip(&traces[1]).position(|(one, other)| one != other);
    assert_eq!(differs, None, "they differ from this byte on");
    assert_eq!(traces[0].len(), traces[1].len());
}

#[test]
fn replicas_far_from_each_other_elect_serve_and_survive_the_loss_of_one() {
    for one_way_ms in ["25", "50", "100", "200", "250"] {
        for timing in [None, Some("--untimed")] {
            let mut command = sim();
            command.args(["--far", one_way_ms]).args(timing);
            run(command);
        }
    }
}

/// In this scenario, the Raft leader's quorum includes a replica that is 500 ms from it, but close to the other follower.
#[test]
fn follower_serves_reads_while_only_the_raft_leader_has_a_slow_link() {
    let mut command = sim();
    command.args(["--mode", "liveness", "--seed", "148"]);
    run(command);
}

#[test]
fn only_a_renewal_that_is_lost_by_the_expiry_of_its_own_entry_breaks_the_order() {
    let leader = RaftLeaderId { term: 1, node: 1 };
    let mut table = LeaseTable::new();
    let mut apply = |stamp, commands| {
        let entry =
            Entry { proposer: leader, stamp: LeaseTime(stamp), wall: UnixMillis(0), commands, senders: Vec::new() };
        table.apply(leader, entry, true)
    };
    let acquire = Acquire {
        key: LeaseKey::trusted("sim", "lease"),
        holder: "holder".into(),
        duration_ms: 500,
        request_id: "request".into(),
        wait_ms: 0,
        reclaim: false,
        holder_data: Arc::default(),
        session: SessionId(0),
        retention_ms: 3_600_000,
        labels: Arc::default(),
        annotations: Arc::default(),
    };
    apply(0, vec![tenure_lease::Command::Bootstrap { counter_start: 1, limits: Limits::default() }]);
    apply(0, vec![tenure_lease::Command::Acquire(Box::new((acquire, Terms::default())))]);
    let expiry = apply(600, Vec::new());
    let token = expiry.events[0].ended.as_ref().expect("the hold has expired").token;
    let broken_rules = |reason| {
        let mut applied = expiry.clone();
        let lost = RenewResult::Lost(Box::new(Lost { reason, holder: None, token }));
        applied.outcomes.push(Outcome::Renewed { results: vec![lost], yields: None });
        let broken = entry_rules::Before::of(&table).next(&table, &applied, false);
        broken.into_iter().map(|(rule, _)| rule).collect::<Vec<_>>()
    };
    assert_eq!(broken_rules(EndReason::Expired), ["order"]);
    // The renewal of another principal is refused for this reason, and prevents no expiry.
    assert!(broken_rules(EndReason::UnknownToken).is_empty());
}
