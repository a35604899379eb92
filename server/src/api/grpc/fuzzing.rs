//! Entry points for the fuzz targets (tests/fuzz) to the code that reads clients' requests.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "for one crate, which has them all in one place")]

use std::time::Duration;

use prost::Message;
use tenure_proto::{
    peer::v1::{Command, command::Kind},
    v1,
};
use tonic::{Status, metadata::MetadataMap};

use super::{pages, validate};
use crate::config::ServiceLimits;

/// The requests that [`request`] can decode; an index into this list selects one.
pub const REQUESTS: [&str; 19] = [
    "AcquireRequest",
    "RenewRequest",
    "ReleaseRequest",
    "PutRequest",
    "DeleteRequest",
    "GetRequest",
    "ListRequest",
    "WatchRequest",
    "HistoryRequest",
    "AddMemberRequest",
    "RemoveMemberRequest",
    "RevokeRequest",
    "YieldRequest",
    "CompleteRequest",
    "UpdateJobRequest",
    "ExplainRequest",
    "ListEndedRequest",
    "ReportRequest",
    "AbandonRequest",
];

/// The wall clock against which due times are checked, in milliseconds since 1970.
const WALL_MS: u64 = 2_000_000_000_000;

/// The result of a request that keeps to every rule.
#[derive(Debug)]
pub enum Checked {
    /// A command for the log.
    Command(Box<Command>),
    /// A read: it changes no lease.
    Read,
}

/// Returns the limits that [`request`] checks durations against.
#[must_use]
pub fn limits() -> ServiceLimits {
    ServiceLimits::default()
}

/// Decodes and checks a request. Returns `None` if the bytes are not protobuf.
#[must_use]
pub fn request(kind: usize, bytes: &[u8]) -> Option<Result<Checked, Status>> {
    let limits = limits();
    match kind {
        0 => checked(bytes, |request| command(validate::acquire(request, &limits, WALL_MS), Kind::Acquire)),
        1 => checked(bytes, |request| command(validate::renew(request, &limits), Kind::Renew)),
        2 => checked(bytes, |request| command(validate::release(request), Kind::Release)),
        3 => checked(bytes, |request| command(validate::put(request, &limits), Kind::Put)),
        4 => checked(bytes, |request| command(validate::delete(request), Kind::Delete)),
        5 => checked(bytes, |request: v1::GetRequest| read(validate::get(&request))),
        6 => checked(bytes, |request: v1::ListRequest| read(validate::list(&request))),
        7 => checked(bytes, |request| read(validate::watch(request))),
        8 => checked(bytes, |request| read(validate::history(request))),
        9 => checked(bytes, |request| read(validate::add_member(request))),
        10 => checked(bytes, |request: v1::RemoveMemberRequest| read(validate::remove_member(&request))),
        11 => checked(bytes, |request| command(validate::revoke(request), Kind::Revoke)),
        12 => checked(bytes, |request| command(validate::ask_to_yield(request), Kind::Yield)),
        13 => checked(bytes, |request| command(validate::complete(request), Kind::Complete)),
        14 => checked(bytes, |request| command(validate::update_job(request, &limits), Kind::UpdateJob)),
        15 => checked(bytes, |request| read(validate::explain(request))),
        16 => checked(bytes, |request| read(validate::list_ended(request))),
        17 => checked(bytes, |request| command(validate::report(request), Kind::Report)),
        _ => checked(bytes, |request| command(validate::abandon(request), Kind::Abandon)),
    }
}

fn checked<M: Message + Default>(
    bytes: &[u8],
    check: impl FnOnce(M) -> Result<Checked, Status>,
) -> Option<Result<Checked, Status>> {
    M::decode(bytes).ok().map(check)
}

fn command<T>(checked: Result<T, Status>, kind: impl FnOnce(T) -> Kind) -> Result<Checked, Status> {
    checked.map(|checked| Checked::Command(Box::new(validate::command(kind(checked)))))
}

fn read<T>(checked: Result<T, Status>) -> Result<Checked, Status> {
    checked.map(|_| Checked::Read)
}

/// Parses a page token and returns it as text again, or `None` if it is not one.
#[must_use]
pub fn page_token(text: &str) -> Option<String> {
    pages::PageToken::parse(text).map(|token| token.to_string())
}

/// Returns how long a replica would work on a call with this `grpc-timeout`.
#[must_use]
pub fn call_timeout(timeout: &str) -> Option<Duration> {
    let mut metadata = MetadataMap::new();
    metadata.insert("grpc-timeout", timeout.parse().ok()?);
    Some(super::call_timeout(&metadata))
}
