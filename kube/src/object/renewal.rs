//! Recognises renewals, which are nearly all writes: a client sends back the lease as it has read it, with another
//! `renewTime`.
//!
//! The text of such an object equals the text of the lease but for that time, so it need not be read as a tree of values,
//! checked, and compared field by field. Whatever is not recognised here goes the long way, with the same result.

use std::sync::Arc;

use tenure_lease::{Attachment, Lease};

use super::{
    ExpiredHolder,
    attachment::{NAME, TIME, UUID, Unpacked},
    json_text,
    read::write_json,
};
use crate::{protobuf, time, varint};

/// The field before the time that changes.
const RENEW_TIME: &[u8] = br#""renewTime":""#;

/// The length of a time with six digits after the second.
const TIME_LENGTH: usize = 27;

/// A recognised renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewal {
    /// The attachment that the lease gets.
    pub attachment: Attachment,
    /// The duration that the client wrote.
    pub duration_seconds: u32,
}

/// Returns the renewal that the JSON text of an object means if it is written over `lease`, or `None` if it may mean
/// anything else. `manager` writes it at `now`, in seconds since 1970.
#[must_use]
pub fn renewal(lease: &Lease, text: &[u8], manager: &str, now: i64, expired_holder: ExpiredHolder) -> Option<Renewal> {
    let text = text.trim_ascii_end();
    let mut present = Vec::with_capacity(text.len() + 1);
    write_json(lease, expired_holder, &mut present);
    let begin = find_last(&present, RENEW_TIME)? + RENEW_TIME.len();
    let end = begin + TIME_LENGTH;
    if text.len() != present.len() || text[..begin] != present[..begin] || text[end..] != present[end..] {
        return None;
    }
    let written = std::str::from_utf8(&text[begin..end]).ok()?;
    let renew_time = time::parse(written).ok()?;
    // Another form of the time would be rewritten.
    if time::micro(renew_time).as_deref() != Some(written) {
        return None;
    }
    renewal_at(lease, renew_time, manager, now)
}

/// Does the same as [`renewal`] for an object in protobuf.
pub(crate) fn renewal_of_protobuf(
    lease: &Lease,
    body: &[u8],
    manager: &str,
    now: i64,
    expired_holder: ExpiredHolder,
) -> Option<Renewal> {
    let (_, renew_time) = protobuf::renewal_of(body).filter(|(_, time)| time::in_range(*time).is_some())?;
    if protobuf::encode_lease(lease, expired_holder, Some(renew_time))? != body {
        return None;
    }
    renewal_at(lease, renew_time, manager, now)
}

/// Returns the renewal by a write that changes nothing of a lease but its `renewTime`.
fn renewal_at(lease: &Lease, renew_time: i64, manager: &str, now: i64) -> Option<Renewal> {
    // Only then does a read show the times that are in the attachment.
    let attachment = lease.attachment.as_deref().filter(|_| lease.attachment_revision == lease.renew_revision)?;
    let spec = Unpacked::new(attachment, &lease.name)?.spec;
    let is_of_holder = lease.holder.is_some() && spec.holder == lease.holder.as_deref();
    // An equal time renews nothing.
    let duration_seconds = spec.duration_seconds.filter(|_| is_of_holder && spec.renew_time != Some(renew_time))?;
    Some(Renewal { attachment: renewed(attachment, &lease.name, renew_time, manager, now)?, duration_seconds })
}

/// Returns an attachment with another `renewTime`, and with `now` as the time of the manager's last write. Returns `None`
/// if more has to change in `managedFields`.
fn renewed(attachment: &Attachment, name: &str, renew_time: i64, manager: &str, now: i64) -> Option<Attachment> {
    let unpacked = Unpacked::new(attachment, name)?;
    let mut values = unpacked.values;
    let mut before = Vec::new();
    varint::put_signed(&mut before, unpacked.spec.renew_time?);
    // The time is the last thing in the packed `spec`.
    let (packed, _) = attachment.own.split_at(attachment.own.len() - values.len());
    let mut own = packed.strip_suffix(&*before)?.to_vec();
    varint::put_signed(&mut own, renew_time);

    let managed = managed_time(&attachment.shared, name, manager)?;
    for (place, mark) in attachment.shared.iter().enumerate().filter(|(_, byte)| matches!(**byte, UUID | TIME)) {
        let all = values;
        if *mark == UUID {
            values = values.get(16..)?;
        } else {
            varint::take_signed(&mut values)?;
        }
        if managed == Some(place) {
            varint::put_signed(&mut own, now);
        } else {
            own.extend_from_slice(&all[..all.len() - values.len()]);
        }
    }
    own.extend_from_slice(values);
    Some(Attachment { shared: Arc::clone(&attachment.shared), own: own.into() })
}

/// Returns the place of the time of the manager's last write in the text of an attachment, or `Some(None)` if nobody
/// manages fields. Returns `None` unless the manager is the only one and has the field `renewTime`.
fn managed_time(shared: &[u8], name: &str, manager: &str) -> Option<Option<usize>> {
    const FIELD: &[u8] = br#","managedFields":["#;
    let Some(begin) = find_last(shared, FIELD) else { return Some(None) };
    let mut entry = br#"{"manager":"#.to_vec();
    if manager == name {
        entry.extend([b'"', NAME, b'"']);
    } else {
        json_text(manager, &mut entry);
    }
    entry.extend_from_slice(br#","operation":"Update","apiVersion":"coordination.k8s.io/v1","time":""#);
    let place = begin + FIELD.len() + entry.len();
    entry.push(TIME);
    entry.extend_from_slice(br#"","fieldsType":"FieldsV1","fieldsV1":{"#);
    let fields = shared[begin + FIELD.len()..].strip_prefix(&*entry)?;
    let has = |text: &[u8]| find_last(fields, text).is_some();
    let is_only = !has(br#"{"manager":"#) && !has(br#","subresource":"#);
    (is_only && has(br#""f:renewTime":{}"#)).then_some(Some(place))
}

/// Returns the place at which some text occurs last.
fn find_last(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).rposition(|found| found == wanted)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tenure_lease::LeaseState;

    use super::*;
    use crate::{
        object::{self, testing},
        ownership,
    };

    const NOW: &str = "2026-01-01T00:01:00Z";

    /// Returns a lease that `manager` has written with this `spec`, and its owner.
    fn written(manager: &str, spec: Value) -> Lease {
        let owner =
            json!({ "apiVersion": "v1", "kind": "Node", "name": "g3", "uid": "01234567-89ab-4def-8123-456789abcdef" });
        let object = json!({
            "kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "spec": spec,
            "metadata": { "name": "g3", "namespace": "default", "ownerReferences": [owner] },
        });
        let object = object::normalize(object).expect("it is a lease");
        let object = ownership::update(None, object, manager, "2026-01-01T00:00:00Z");
        let held = testing::held();
        let attachment = Some(Arc::new(object::attachment(&object)));
        Lease { attachment, attachment_revision: held.renew_revision, state: LeaseState::Held, ..held }
    }

    fn spec() -> Value {
        json!({
            "holderIdentity": "h", "leaseDurationSeconds": 15, "acquireTime": "2026-01-01T00:00:01.000000Z",
            "renewTime": "2026-01-01T00:00:03.000000Z", "leaseTransitions": 1,
        })
    }

    /// Returns what a client sends that renews the lease.
    fn sent(lease: &Lease) -> Value {
        let mut object = object::from_lease(lease, ExpiredHolder::Auto);
        object["spec"]["renewTime"] = "2026-01-01T00:01:00.123456Z".into();
        object
    }

    fn recognised(lease: &Lease, object: &Value, manager: &str) -> Option<Renewal> {
        let (now, shown) = (1_767_225_660, ExpiredHolder::Auto);
        let of_json = renewal(lease, object.to_string().as_bytes(), manager, now, shown);
        // client-go writes the fields of an owner in the order of their numbers.
        let (mut body, version) = (protobuf::encode(object), b"\x2a\x02v1");
        let owner = find_last(&body, version).expect("the lease has an owner");
        let length = usize::from(body[owner - 1]);
        body[owner..owner + length].rotate_left(version.len());
        assert_eq!(renewal_of_protobuf(lease, &body, manager, now, shown), of_json, "{object}");
        of_json
    }

    #[test]
    fn renewal_gives_the_same_attachment_as_the_long_way() {
        let heartbeat = json!({ "holderIdentity": "h", "leaseDurationSeconds": 40, "renewTime": spec()["renewTime"] });
        for (manager, spec) in [("kubelet", heartbeat), ("client", spec()), ("g3", spec()), ("a \"b\"", spec())] {
            let lease = written(manager, spec);
            let (before, object) = (object::from_lease(&lease, ExpiredHolder::Auto), sent(&lease));
            let after = ownership::update(Some(&before), object.clone(), manager, NOW);
            let found = recognised(&lease, &object, manager).expect(manager);
            assert_eq!(found.attachment, object::attachment(&after), "{manager}");
            assert_eq!(Some(u64::from(found.duration_seconds)), object["spec"]["leaseDurationSeconds"].as_u64());
        }
    }

    #[test]
    fn other_writes_go_the_long_way() {
        let lease = written("client", spec());
        let renewed = sent(&lease);
        assert!(recognised(&lease, &renewed, "client").is_some());
        assert!(recognised(&lease, &renewed, "other").is_none(), "another manager gets the field");
        for (place, value) in [
            ("/spec/holderIdentity", json!("i")),
            ("/spec/leaseDurationSeconds", json!(16)),
            ("/spec/renewTime", json!("2026-01-01T00:00:03.000000Z")),
            ("/spec/renewTime", json!("2026-01-01T00:00:03.0000000")),
            ("/metadata/resourceVersion", json!("8")),
            ("/metadata/labels/app", json!("api")),
        ] {
            let mut object = renewed.clone();
            *object.pointer_mut(place).expect("the field exists") = value;
            assert!(recognised(&lease, &object, "client").is_none(), "{place}");
        }
        let renewed_over_grpc = Lease { renew_revision: 10, ..lease.clone() };
        assert!(recognised(&renewed_over_grpc, &sent(&renewed_over_grpc), "client").is_none());
        let taken_over = Lease { holder: Some("i".into()), ..lease };
        assert!(recognised(&taken_over, &sent(&taken_over), "client").is_none());
    }
}
