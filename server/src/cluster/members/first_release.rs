//! Failed changes of the members as the first release sends and reads them: as the status of the call. That release
//! takes every response for a success, whatever error is in it.

use tenure_proto::peer::v1::ChangeMembersResponse;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::MembershipError;
use crate::{cluster::peer::PeerError, storage::wire::format::FIRST_VERSION};

/// The reason and the domain that tell a replica which cannot be reached from a broken connection to the raft leader.
const UNREACHABLE: &str = "NEW_REPLICA_UNREACHABLE";
const DOMAIN: &str = "tenure.dev";

/// Returns an answer in the form that every member of a cluster of this version reads.
pub(crate) fn answer_for(version: u32, answer: ChangeMembersResponse) -> Result<ChangeMembersResponse, Status> {
    match answer.error {
        Some(error) if version == FIRST_VERSION => Err(status_of(&error.into())),
        _ => Ok(answer),
    }
}

fn status_of(error: &MembershipError) -> Status {
    let text = error.to_string();
    match error {
        MembershipError::NotLeader | MembershipError::NoRaftLeader(_) => Status::aborted(text),
        MembershipError::NotAMember(_) => Status::not_found(text),
        MembershipError::NewReplicaUnreachable(_) => {
            let details = ErrorDetails::with_error_info(UNREACHABLE, DOMAIN, []);
            Status::with_error_details(Code::Unavailable, text, details)
        }
        MembershipError::Refused(_) => Status::failed_precondition(text),
        MembershipError::OutcomeUnknown(_) => Status::deadline_exceeded(text),
    }
}

/// Reads the status of a failed change that concerns this node.
pub(super) fn error_of(status: Status, node: u64) -> MembershipError {
    let is_unreachable = status.get_details_error_info().is_some_and(|info| info.reason == UNREACHABLE);
    match status.code() {
        Code::Aborted => MembershipError::NotLeader,
        Code::NotFound => MembershipError::NotAMember(node),
        Code::DeadlineExceeded => MembershipError::OutcomeUnknown(status.message().to_owned()),
        _ if is_unreachable => MembershipError::NewReplicaUnreachable(status.message().to_owned()),
        _ => PeerError::from(status).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_cross_the_peer_port_as_a_status_only_beside_the_first_release() {
        let text = || "why".to_owned();
        for error in [
            MembershipError::NotLeader,
            MembershipError::NotAMember(7),
            MembershipError::NewReplicaUnreachable(text()),
            MembershipError::Refused(text()),
            MembershipError::OutcomeUnknown(text()),
        ] {
            let answer = ChangeMembersResponse { error: Some(error.clone().into()) };
            assert_eq!(answer_for(4, answer.clone()).unwrap(), answer);
            assert_eq!(error_of(answer_for(FIRST_VERSION, answer).unwrap_err(), 7), error);
        }
    }
}
