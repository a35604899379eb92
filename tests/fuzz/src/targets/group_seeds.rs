//! Valid inputs with shards and due times. [`super::seeds`] adds them to those of each target.

use prost::Message;
use prost_types::Timestamp;
use tenure_proto::{
    peer::v1::{self as peer, command::Kind},
    v1,
};

use super::{
    leases,
    seeds::{NamedInputs, START, entry, keep, key, seconds, with_kind},
    shared_seeds::on_terms,
    table,
};

/// The token of the run that is held in the sample table. Those of its four shards follow.
pub(super) const RUN: u64 = START + 8;
const FIRST_DUE_SECOND: u64 = 1_800_000_000;

/// Returns the valid inputs of a target that use these features.
pub(super) fn of(target: &str) -> NamedInputs {
    match target {
        "requests" => requests(),
        "entries" => vec![("shards-and-runs", with_kind(0, &entry(3_000, &commands())))],
        "peers" => {
            let job = |(id, kind): (u64, Kind)| peer::Job { id, command: Some(kind.into()), ..peer::Job::default() };
            let forward = peer::ForwardRequest { jobs: (1..).zip(commands()).map(job).collect() };
            vec![("forward-shards-and-runs", with_kind(8, &forward.encode_to_vec()))]
        }
        "table" => vec![("shards-and-runs", table::bytes(&table::group_sample()))],
        "leases" => vec![("shards", leases::shard_rounds()), ("runs", leases::run_rounds())],
        "answers" => answers(),
        _ => Vec::new(),
    }
}

/// Encodes the entries of a table with a group that a third worker has just joined, and a job in its second run.
pub(super) fn sample_entries() -> [Vec<u8>; 2] {
    let first = [
        Kind::Bootstrap(peer::Bootstrap { counter_start: START, leases_per_namespace: 12, waiters_per_lease: 6 }),
        worker("worker-1"),
        worker("worker-2"),
        run("worker-1", 0),
        run("worker-2", 1),
        run("worker-3", 1),
    ];
    let release = Kind::Release(peer::Release { key: key("report"), token: START + 4, ..Default::default() });
    [entry(0, &first), entry(2_000, &[keep(7), complete(START + 4), release, worker("worker-3")])]
}

fn worker(holder: &str) -> Kind {
    on_terms("mail", holder, peer::Terms { shards: 4, drain_ms: Some(700), ..Default::default() })
}

fn run(holder: &str, number: u64) -> Kind {
    on_terms("report", holder, peer::Terms { due_time_ms: (FIRST_DUE_SECOND + number) * 1_000, ..Default::default() })
}

fn complete(token: u64) -> Kind {
    Kind::Complete(peer::Complete { key: key("report"), token, ..Default::default() })
}

/// Returns commands that work on the table of [`sample_entries`].
fn commands() -> Vec<Kind> {
    let Kind::Acquire(first) = worker("worker-1") else { unreachable!("it is an acquire") };
    let leave =
        peer::Release { key: key("mail"), holder: "worker-2".into(), request_id: "r-1".into(), ..Default::default() };
    vec![
        Kind::Renew(peer::Renew { tokens: (RUN..RUN + 4).collect(), ..Default::default() }),
        Kind::Release(leave),
        Kind::Release(peer::Release { key: key("mail:1"), token: RUN + 2, ..Default::default() }),
        Kind::Acquire(peer::Acquire { request_id: "r-2".into(), reclaim: true, ..first }),
        run("worker-4", 2),
        complete(RUN),
        run("worker-5", 1),
    ]
}

fn due_time() -> Option<Timestamp> {
    Some(Timestamp { seconds: FIRST_DUE_SECOND.cast_signed() + 2, nanos: 0 })
}

fn requests() -> NamedInputs {
    let plain = v1::AcquireRequest { holder: "worker-1".into(), duration: seconds(15), ..Default::default() };
    let join = v1::AcquireRequest { name: "mail".into(), shards: 4, reclaim: true, drain: seconds(2), ..plain.clone() };
    let once = v1::AcquireRequest { name: "report".into(), due_time: due_time(), wait_for: seconds(30), ..plain };
    let complete = v1::CompleteRequest { name: "report".into(), token: RUN, ..Default::default() };
    let next = Some(v1::NextRun { due_time: due_time(), ..Default::default() });
    let result = Some(v1::HoldResult { failed: true, code: 42, message: "disk full".into() });
    let cancel =
        v1::UpdateJobRequest { name: "report".into(), action: 6, runner: "runner".into(), ..Default::default() };
    let attend = v1::UpdateJobRequest { action: 1, schedules: vec!["@daily".into()], next, ..cancel.clone() };
    vec![
        ("complete-result", with_kind(13, &v1::CompleteRequest { result, next, ..complete.clone() }.encode_to_vec())),
        ("job-attend", with_kind(14, &attend.encode_to_vec())),
        ("job-cancel", with_kind(14, &cancel.encode_to_vec())),
        ("acquire-shards", with_kind(0, &join.encode_to_vec())),
        ("acquire-due-time", with_kind(0, &once.encode_to_vec())),
        ("complete", with_kind(13, &complete.encode_to_vec())),
    ]
}

fn answers() -> NamedInputs {
    let plain = v1::Lease { namespace: "default".into(), holder: "worker-1".into(), token: RUN, ..Default::default() };
    let hold = v1::Hold { token: 9, due_time: due_time(), done: true, renew_time: due_time(), ..Default::default() };
    let leases = vec![
        v1::Lease { name: "mail".into(), holder: "tenure.dev/shared".into(), shards: 4, subleases: 3, ..plain.clone() },
        v1::Lease { name: "mail:2".into(), number: Some(2), shards: 4, ..plain.clone() },
        v1::Lease {
            name: "report".into(),
            due_time: due_time(),
            done_until: due_time(),
            recent_holds: vec![hold],
            ..plain
        },
    ];
    vec![("shards-and-runs", with_kind(0, &v1::ListResponse { leases, ..Default::default() }.encode_to_vec()))]
}
