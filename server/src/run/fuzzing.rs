//! Entry points for the fuzz targets (tests/fuzz) to the code that reads bytes from clients, peers and disks, without a
//! replica around it. No release has them, and they have no logic of their own: each calls the function that the
//! replica calls.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "for one crate, which has them all in one place")]

use tenure_lease::{Entry, LeaseTime, Outcome, RaftLeaderId, UnixMillis};
use tenure_proto::peer::v1 as peer;

pub use crate::{
    api::grpc::fuzzing::{Checked, REQUESTS, call_timeout, limits, page_token, request},
    cluster::consensus::fuzzing::{
        LOG_RECORD_SUM, PEER_MESSAGES, log_payload, log_record_sum, log_records, peer_message, readable, snapshot,
    },
};
use crate::{
    replica::{history, write::rules},
    storage::{
        identity,
        wire::{entry, outcome},
    },
};

/// Decodes an entry of the log, and returns it with its format.
pub fn entry(bytes: &[u8]) -> Result<(Entry, u32), String> {
    entry::decode_entry(bytes).map_err(|error| error.to_string())
}

/// Encodes an entry of the log.
#[must_use]
pub fn entry_bytes(proposer: RaftLeaderId, stamp: LeaseTime, commands: &[peer::Command]) -> Vec<u8> {
    entry::encode_entry(proposer, stamp, UnixMillis(1_800_000_000_000), commands.iter(), 0).to_vec()
}

/// Tells whether a command from another replica would be accepted into the log.
#[must_use]
pub fn may_pass(command: &peer::Command) -> bool {
    rules::check(command, &limits()).is_ok()
}

/// Tells whether a command could be read from the log.
#[must_use]
pub fn can_be_logged(command: &peer::Command) -> bool {
    entry::can_be_logged(command)
}

/// Converts an outcome to its wire format.
#[must_use]
pub fn outcome(outcome: Outcome, now: LeaseTime, command: &peer::Command) -> peer::Outcome {
    outcome::outcome_to_wire(outcome, now, command)
}

/// Parses an identity file.
pub fn identity(bytes: &[u8]) -> Result<(), String> {
    identity::readable(bytes).map_err(|error| format!("{error:#}"))
}

/// Decodes a hold in the format of the history, and encodes it again.
pub fn past_hold(bytes: &[u8]) -> Result<Vec<u8>, String> {
    history::reencode(bytes).map_err(|error| format!("{error:#}"))
}
