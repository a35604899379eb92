//! The errors of changes of the members, and their form on the peer port.

use std::time::Duration;

use tenure_proto::peer::v1::{self as peer, membership_error::Reason};

use crate::cluster::{consensus::ChangeMembersError, peer::PeerError};

/// The reason for which a change of the members was not made, or for which that is not known. Texts are for people, and
/// say what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MembershipError {
    /// Nothing was changed: only the raft leader can, and this replica is not it.
    #[error("this replica is not the Raft leader")]
    NotLeader,
    /// Nothing was changed: no raft leader took the change within this time.
    #[error("no Raft leader accepted the change within {0:?}: try again")]
    NoRaftLeader(Duration),
    /// Nothing was changed: no member has this node id.
    #[error("node {0} is not a member")]
    NotAMember(u64),
    /// Nothing was changed: no replica answers at the address of the new one.
    #[error("{0}")]
    NewReplicaUnreachable(String),
    /// Nothing was changed: the members do not allow it, or the new replica does not fit.
    #[error("{0}")]
    Refused(String),
    /// The change may have been made or not, or only a part of it.
    #[error("{0}")]
    OutcomeUnknown(String),
}

impl From<ChangeMembersError> for MembershipError {
    fn from(error: ChangeMembersError) -> Self {
        match error {
            ChangeMembersError::NotLeader => Self::NotLeader,
            ChangeMembersError::Refused(why) => Self::Refused(why),
        }
    }
}

impl From<PeerError> for MembershipError {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Refused(why) => Self::Refused(why),
            PeerError::NoAnswer(why) => Self::OutcomeUnknown(format!(
                "the Raft leader did not respond ({why}), and may have made the change: check the cluster status"
            )),
        }
    }
}

impl From<MembershipError> for peer::MembershipError {
    fn from(error: MembershipError) -> Self {
        let reason = match error {
            MembershipError::NotLeader | MembershipError::NoRaftLeader(_) => Reason::NotLeader(true),
            MembershipError::NotAMember(id) => Reason::NotAMember(id),
            MembershipError::NewReplicaUnreachable(why) => Reason::NewReplicaUnreachable(why),
            MembershipError::Refused(why) => Reason::Refused(why),
            MembershipError::OutcomeUnknown(why) => Reason::OutcomeUnknown(why),
        };
        Self { reason: Some(reason) }
    }
}

impl From<peer::MembershipError> for MembershipError {
    fn from(error: peer::MembershipError) -> Self {
        match error.reason {
            Some(Reason::NotLeader(_)) => Self::NotLeader,
            Some(Reason::NotAMember(id)) => Self::NotAMember(id),
            Some(Reason::NewReplicaUnreachable(why)) => Self::NewReplicaUnreachable(why),
            Some(Reason::Refused(why)) => Self::Refused(why),
            Some(Reason::OutcomeUnknown(why)) => Self::OutcomeUnknown(why),
            None => Self::OutcomeUnknown(
                "the Raft leader sent a response that this replica does not understand: check the cluster status, and \
                 upgrade this replica"
                    .to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_cross_the_peer_port_unchanged() {
        let text = || "why".to_owned();
        for error in [
            MembershipError::NotLeader,
            MembershipError::NotAMember(7),
            MembershipError::NewReplicaUnreachable(text()),
            MembershipError::Refused(text()),
            MembershipError::OutcomeUnknown(text()),
        ] {
            assert_eq!(MembershipError::from(peer::MembershipError::from(error.clone())), error);
        }
        let of_newer_build = MembershipError::from(peer::MembershipError { reason: None });
        assert!(matches!(of_newer_build, MembershipError::OutcomeUnknown(_)));
    }
}
