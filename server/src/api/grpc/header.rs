//! The header of every answer, and conversions to the wire that only this API needs.

use tenure_lease::UnixMillis;
use tenure_proto::v1;

use crate::{
    cluster::consensus::LeadershipWatch,
    replica::watch::Delivery,
    storage::{
        identity::Identity,
        wire::{
            public::{hold_end_to_wire, judged_to_wire, timestamp_to_wire},
            work::result_to_wire,
        },
    },
};

/// Builds the header of an answer.
#[derive(Clone)]
pub(in crate::api) struct Headers {
    pub(super) identity: Identity,
    pub(in crate::api) leadership: LeadershipWatch,
}

impl Headers {
    pub(super) fn at(&self, revision: u64) -> Option<v1::ResponseHeader> {
        let known = self.leadership.current();
        let raft_leader = known.raft_leader.and_then(|id| known.nodes.get(&id));
        Some(v1::ResponseHeader {
            cluster_id: self.identity.cluster_id().as_deref().unwrap_or_default().to_owned(),
            revision,
            served_by: self.identity.node_id(),
            raft_leader_address: raft_leader.map(|member| member.node.client_address.clone()).unwrap_or_default(),
        })
    }
}

pub(super) fn event_to_wire(delivery: &Delivery, wall: Option<UnixMillis>) -> v1::Event {
    let event = &delivery.event;
    v1::Event {
        // `EventKind` has the same numbers as the enum on the wire.
        r#type: delivery.kind() as i32,
        lease: Some(judged_to_wire(&delivery.lease(), None, wall)),
        result: event
            .ended
            .as_ref()
            .and_then(|hold| event.work().note(hold.token)?.result.as_deref())
            .map(result_to_wire),
        previous_holder: event.previous_holder().map(|holder| holder.as_ref().to_owned()).unwrap_or_default(),
        reason: event.ended.as_ref().map(hold_end_to_wire).unwrap_or_default().into(),
        revision: event.revision,
        time: event.time().map(timestamp_to_wire),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_lease::EventKind;
    use v1::event::Type;

    #[test]
    fn event_kinds_have_the_same_numbers_on_the_wire() {
        let pairs = [
            (EventKind::Created, Type::Created),
            (EventKind::Acquired, Type::Acquired),
            (EventKind::Renewed, Type::Renewed),
            (EventKind::Released, Type::Released),
            (EventKind::Expired, Type::Expired),
            (EventKind::Updated, Type::Updated),
            (EventKind::Deleted, Type::Deleted),
        ];
        for (core, wire) in pairs {
            assert_eq!(core as i32, i32::from(wire));
        }
    }
}
