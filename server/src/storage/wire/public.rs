//! The public forms (`tenure.v1`) of leases, holds that ended, and times.

use std::collections::HashMap;

use bytes::Bytes;
use tenure_lease::{EndReason, Labels, Lease, LeaseState, LeaseTime, Lost, UnixMillis};
use tenure_proto::v1;

/// Converts the answer to a renewal of a hold that is lost.
pub(crate) fn lost_to_wire(lost: Lost) -> v1::Lost {
    v1::Lost {
        reason: reason_to_wire(lost.reason),
        holder: lost.holder.as_deref().unwrap_or_default().to_owned(),
        token: lost.token,
    }
}

/// Returns the wire number of an end reason. The numbers are the same by contract ([`EndReason`]).
pub(crate) fn reason_to_wire(reason: EndReason) -> i32 {
    reason as i32
}

/// Converts a lease to its public form, without its recent holds. `expires_in` is set if `now` is given.
pub(crate) fn lease_to_wire(lease: &Lease, now: Option<LeaseTime>) -> v1::Lease {
    let state = match lease.state {
        LeaseState::Free => v1::lease::State::Free,
        LeaseState::Held => v1::lease::State::Held,
        LeaseState::Expired => v1::lease::State::Expired,
    };
    v1::Lease {
        namespace: lease.namespace.as_ref().to_owned(),
        name: lease.name.as_ref().to_owned(),
        uid: uuid::Uuid::from_u128(lease.uid).to_string(),
        labels: labels_to_wire(&lease.labels),
        annotations: labels_to_wire(&lease.annotations),
        state: state.into(),
        holder: lease.holder.as_deref().unwrap_or_default().to_owned(),
        last_holder: lease.last_holder.as_deref().unwrap_or_default().to_owned(),
        holder_data: Bytes::copy_from_slice(&lease.holder_data),
        token: lease.token,
        duration: (lease.duration_ms != 0).then(|| duration_to_wire(lease.duration_ms.into())),
        acquire_time: lease.acquire_time.map(timestamp_to_wire),
        renew_time: lease.renew_time.map(timestamp_to_wire),
        transitions: lease.transitions,
        expires_in: now.zip(lease.deadline).map(|(now, deadline)| duration_to_wire(deadline.remaining_at(now))),
        retention: lease.retention_ms.map(duration_to_wire),
        waiters: lease.waiters,
        revision: lease.revision,
        renew_revision: lease.renew_revision,
        create_revision: lease.create_revision,
        create_time: Some(timestamp_to_wire(lease.create_time)),
        recent_holds: Vec::new(),
    }
}

pub(super) fn labels_to_wire(labels: &Labels) -> HashMap<String, String> {
    labels.iter().map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().to_owned())).collect()
}

/// Converts milliseconds to a protobuf duration.
pub(crate) fn duration_to_wire(ms: u64) -> prost_types::Duration {
    let (seconds, nanos) = split(ms);
    prost_types::Duration { seconds, nanos }
}

/// Converts a wall-clock time to a protobuf timestamp.
pub(crate) fn timestamp_to_wire(time: UnixMillis) -> prost_types::Timestamp {
    let (seconds, nanos) = split(time.0);
    prost_types::Timestamp { seconds, nanos }
}

fn split(ms: u64) -> (i64, i32) {
    let seconds = i64::try_from(ms / 1_000).expect("a thousandth of a u64 fits");
    let nanos = i32::try_from(ms % 1_000 * 1_000_000).expect("less than a second");
    (seconds, nanos)
}
