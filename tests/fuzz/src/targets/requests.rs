//! Requests of clients. They are decoded, validated, and turned into commands.
//!
//! A refusal must be an answer that every client can receive. An accepted command must obey the limits, which this file
//! states a second time. It must also be readable from the log, and must leave the lease table sound.

use tenure_lease::{LeaseKey, check_annotations, check_labels, split_sublease};
use tenure_proto::peer::v1::{Acquire, Command, Key, Put, Release, Renew, Terms, Yield, command::Kind};
use tenure_server::fuzzing::{self as server, Checked, REQUESTS};
use tonic::{Code, Status};

use super::{LEASE_WORDS, Shape, Target, table};

pub(super) const TARGET: Target = Target {
    name: "requests",
    reads: "requests of clients, and their validation",
    shape: Shape::Messages,
    words: LEASE_WORDS,
    mutations: 9_000,
    run,
};

/// The greatest size of the headers of an answer. grpc-java accepts 8 KiB, and other clients accept more.
const MAX_HEADER_BYTES: usize = 8_000;

fn run(input: &[u8]) -> bool {
    let Some((kind, bytes)) = input.split_first() else { return false };
    match server::request(usize::from(*kind) % REQUESTS.len(), bytes) {
        None => false,
        Some(Err(refusal)) => {
            check_refusal(&refusal);
            false
        }
        Some(Ok(Checked::Read)) => true,
        Some(Ok(Checked::Command(mut command))) => {
            check_limits(&command);
            if let Some(Kind::Acquire(acquire)) = &mut command.kind
                && acquire.request_id.is_empty()
            {
                acquire.request_id = "minted".into();
            }
            assert!(
                server::may_pass(&command),
                "the raft leader refuses a command that a replica accepted: {command:?}"
            );
            table::check_commands(&[*command]);
            true
        }
    }
}

fn check_refusal(refusal: &Status) {
    assert_eq!(refusal.code(), Code::InvalidArgument);
    assert!(!refusal.message().is_empty());
    let mut headers = http::HeaderMap::new();
    refusal.add_header(&mut headers).expect("a status can be sent");
    let size: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
    assert!(size <= MAX_HEADER_BYTES, "a refusal has {size} bytes of headers");
}

fn check_limits(command: &Command) {
    match command.kind.as_ref().expect("a command has a kind") {
        Kind::Acquire(Acquire {
            key,
            holder,
            duration_ms,
            request_id,
            wait_ms,
            holder_data,
            retention_ms,
            labels,
            annotations,
            session,
            reclaim,
            terms,
            ..
        }) => {
            check_name(key.as_ref());
            assert!((1..=256).contains(&holder.len()) && request_id.len() <= 128 && holder_data.len() <= 4096);
            check_duration(*duration_ms);
            assert!(*wait_ms <= 86_400_000 && *retention_ms <= 10 * 365 * 86_400_000 && *session == 0);
            check_labels(&table::labels(labels)).expect("an accepted command has valid labels");
            check_annotations(&table::labels(annotations)).expect("an accepted command has valid annotations");
            terms.iter().for_each(|terms| check_terms(terms, *reclaim, *wait_ms));
        }
        Kind::Renew(Renew { tokens, durations_ms, keys }) => {
            assert!(tokens.len() <= 10_000 && tokens.iter().all(|token| *token != 0));
            durations_ms.iter().filter(|ms| **ms != 0).for_each(|ms| check_duration(*ms));
            keys.iter().filter(|key| !key.name.is_empty()).for_each(|key| check_any_name(Some(key)));
        }
        Kind::Release(Release { key, token, holder, request_id, undelivered, successor, result, report }) => {
            assert!(report.as_ref().is_none_or(|report| *token != 0 && report.message.len() <= 256), "{report:?}");
            assert!(result.as_ref().is_none_or(|result| result.message.len() <= 256 && *token != 0));
            (if *token == 0 { check_name } else { check_any_name })(key.as_ref());
            assert!(successor.len() <= 256 && (successor.is_empty() || *token != 0));
            assert!(!undelivered, "only a replica may mark a release as undelivered");
            assert!(if *token == 0 { !request_id.is_empty() && !holder.is_empty() } else { request_id.is_empty() });
        }
        Kind::Put(Put { key, labels, annotations, if_revision, must_not_exist, .. }) => {
            check_name(key.as_ref());
            check_labels(&table::labels(labels)).expect("an accepted command has valid labels");
            check_annotations(&table::labels(annotations)).expect("an accepted command has valid annotations");
            assert!(!(*must_not_exist && *if_revision != 0));
        }
        Kind::Delete(delete) => check_name(delete.key.as_ref()),
        Kind::Revoke(revoke) => check_any_name(revoke.key.as_ref()),
        Kind::Yield(Yield { key, drain_ms, successor, .. }) => {
            check_any_name(key.as_ref());
            assert!(drain_ms.unwrap_or(0) <= 86_400_000 && successor.len() <= 256);
        }
        Kind::Complete(complete) => {
            check_any_name(complete.key.as_ref());
            assert_ne!(complete.token, 0);
        }
        Kind::UpdateJob(job) => {
            check_name(job.key.as_ref());
            assert!(job.runner.len() <= 256 && job.schedules.len() <= 8 && job.schedules.concat().len() <= 4096);
        }
        Kind::SetData(set) => check_any_name(set.key.as_ref()),
        Kind::Abandon(abandon) => {
            assert!(abandon.items.len() <= 512);
            for item in &abandon.items {
                check_any_name(item.key.as_ref());
                assert!((1..=256).contains(&item.holder.len()) && (1..=128).contains(&item.request_id.len()));
            }
        }
        Kind::Report(report) => check_any_name(report.key.as_ref()),
        Kind::KeepSession(_) | Kind::Detach(_) | Kind::Replace(_) | Kind::SetLimits(_) | Kind::Bootstrap(_) => {
            panic!("no request of a client may become this command: {command:?}")
        }
    }
}

fn check_name(key: Option<&Key>) {
    let Key { namespace, name } = key.expect("a command names its lease");
    LeaseKey::new(namespace, name).expect("an accepted command has a valid name");
}

/// Checks the name of a lease or of a sublease.
fn check_any_name(key: Option<&Key>) {
    let Key { namespace, name } = key.expect("a command names its lease");
    let lease = split_sublease(name).map_or(name.as_str(), |(lease, _)| lease);
    LeaseKey::new(namespace, lease).expect("an accepted command has a valid name");
}

fn check_terms(terms: &Terms, reclaim: bool, wait_ms: u64) {
    assert_ne!(*terms, Terms::default(), "a request without terms must stay readable for earlier releases");
    assert!(terms.preempt_after_ms.max(terms.drain_ms).unwrap_or(0) <= 86_400_000);
    assert!(terms.share.is_none_or(|share| !reclaim && (share.limit == 0 || share.weight <= share.limit)));
    let of_worker = Terms { shards: terms.shards, drain_ms: terms.drain_ms, ..Terms::default() };
    assert!(terms.shards == 0 || (terms.shards <= 131_072 && wait_ms > 0 && *terms == of_worker));
    // The replica of this target has its wall clock at 2,000,000,000 s.
    assert!(terms.due_time_ms.is_multiple_of(1_000) && terms.due_time_ms <= 2_000_000_060_000);
    assert!(terms.due_time_ms == 0 || terms.share.is_none());
}

fn check_duration(ms: u32) {
    let limits = server::limits();
    assert!((limits.min_duration.as_millis()..=limits.max_duration.as_millis()).contains(&u128::from(ms)), "{ms} ms");
}
