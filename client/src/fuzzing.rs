//! Entry points for the fuzz targets (tests/fuzz) into the code that reads the answers of a server. No release has
//! them.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "only one crate uses them")]

use tenure_proto::v1::Lease;
use tonic::{Code, Status};

use crate::{
    NodeCondition,
    base::{convert, error::Failure},
    recipes::{leader_watch, nodes::Node},
};

/// Returns a refusal as it is shown, and what is concluded from it.
#[must_use]
pub fn failure(code: i32, message: &str, details: &[u8]) -> (String, String) {
    let status = Status::with_details(Code::from_i32(code), message, details.to_vec().into());
    let failure = Failure::from_status("get default/job".into(), "a:1".into(), &status);
    (failure.to_string(), format!("{:?}", failure.conclusion()))
}

/// Returns the tokens of the elected leaders that an observer of these states sees; `None` where nobody leads.
#[must_use]
pub fn observed(states: &[(Lease, bool)]) -> Vec<Option<u64>> {
    let mut changes = leader_watch::changes(states);
    // New data makes no new elected leader.
    changes.dedup_by_key(|leader| leader.as_ref().map(|leader| leader.token));
    changes.into_iter().map(|leader| leader.map(|leader| leader.token)).collect()
}

/// Returns the condition of the node with this lease.
#[must_use]
pub fn condition(lease: Lease) -> NodeCondition {
    Node::new(convert::lease(lease)).condition
}
