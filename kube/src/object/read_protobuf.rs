//! Leases as reads show them in protobuf, which the programs of Kubernetes use for every heartbeat. The bytes are those
//! that client-go writes for the same object, so a renewal is recognised by a comparison.

use tenure_lease::Lease;

use super::{
    ExpiredHolder,
    attachment::{Unpacked, uuid},
    read::{micros, pairs, shown_spec, with_annotations},
};
use crate::{
    protobuf::{put_bytes, put_integer, put_members, put_micros, put_nested},
    schema::OBJECT_META,
};

/// Appends the fields of a lease as a read shows it, with another `renewTime` if one is given. Returns `None` if the
/// attachment is damaged; something may be appended then.
pub(crate) fn write_protobuf(
    lease: &Lease,
    expired_holder: ExpiredHolder,
    renew_time: Option<i64>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let mut attached = lease.attachment.as_deref().and_then(|attachment| Unpacked::new(attachment, &lease.name));
    let spec = shown_spec(lease, attached.as_ref().map(|attached| attached.spec), expired_holder);
    let (mut text, mut is_whole) = (Vec::with_capacity(512), true);
    let mut group = |out: &mut Vec<u8>| {
        text.clear();
        if let Some(attached) = &mut attached {
            attached.write_group(&mut text);
        }
        is_whole &= put_members(&OBJECT_META, &text, out).is_some();
    };
    put_nested(1, out, |out| {
        put_bytes(1, lease.name.as_bytes(), out);
        let before = out.len();
        group(out);
        if out.len() == before {
            put_bytes(2, b"", out);
        }
        put_bytes(3, lease.namespace.as_bytes(), out);
        put_bytes(4, b"", out);
        put_bytes(5, uuid(lease.uid).as_bytes(), out);
        put_bytes(6, lease.renew_revision.to_string().as_bytes(), out);
        put_integer(7, 0, out);
        put_micros(8, micros(lease.create_time.0 / 1000 * 1000), out);
        group(out);
        put_texts(11, pairs(&lease.labels), out);
        with_annotations(lease, |all| put_texts(12, all, out));
        group(out);
    });
    put_nested(2, out, |out| {
        let text = |number, text: Option<&str>, out: &mut _| text.map(|text| put_bytes(number, text.as_bytes(), out));
        let count = |number, count: Option<u32>, out: &mut _| count.map(|count| put_integer(number, count.into(), out));
        let time = |number, time: Option<i64>, out: &mut _| time.map(|time| put_micros(number, time, out));
        text(1, spec.holder, out);
        count(2, spec.duration_seconds, out);
        time(3, spec.acquire_time, out);
        time(4, renew_time.or(spec.renew_time), out);
        count(5, spec.transitions, out);
        text(6, spec.strategy, out);
        text(7, spec.preferred_holder, out);
    });
    is_whole.then_some(())
}

fn put_texts<'a>(number: u32, texts: impl Iterator<Item = (&'a str, &'a str)>, out: &mut Vec<u8>) {
    for (key, value) in texts {
        put_nested(number, out, |out| {
            put_bytes(1, key.as_bytes(), out);
            put_bytes(2, value.as_bytes(), out);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tenure_lease::Attachment;

    use super::*;
    use crate::{
        object::{self, testing},
        protobuf::{decode, encode, encode_lease},
    };

    /// Returns a lease with every field that there is.
    fn full() -> Lease {
        let mut object = object::from_lease(&testing::held(), ExpiredHolder::Auto);
        let metadata = json!({
            "generateName": "g", "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0,
            "annotations": { "a": "with \"quotes\", \\ and é\n", "z": "" }, "finalizers": ["a/b", "c/\"d\""],
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true }],
            "managedFields": [{
                "manager": "m", "operation": "Update", "apiVersion": "coordination.k8s.io/v1",
                "time": "2026-01-01T00:00:00Z", "fieldsType": "FieldsV1",
                "fieldsV1": { "f:metadata": { "f:finalizers": { ".": {}, "v:\"a/b\"": {} } }, "f:spec": {} },
            }],
        });
        for (name, value) in metadata.as_object().expect("an object") {
            object["metadata"][name] = value.clone();
        }
        object["spec"]["strategy"] = "OldestEmulationVersion".into();
        object["spec"]["preferredHolder"] = "p".into();
        let (object, held) = (object::normalize(object).expect("a lease"), testing::held());
        let (attachment, annotations) =
            (Some(Arc::new(object::attachment(&object))), object::annotations(&object, None));
        Lease { attachment, attachment_revision: held.renew_revision, annotations: Arc::new(annotations), ..held }
    }

    #[test]
    fn protobuf_shows_the_same_as_json() {
        for lease in [full(), testing::held(), testing::free()] {
            let shown = object::from_lease(&lease, ExpiredHolder::Auto);
            let bytes = encode_lease(&lease, ExpiredHolder::Auto, None).expect("it is not damaged");
            assert_eq!(decode(&bytes), decode(&encode(&shown)));
            assert_eq!(object::normalize(decode(&bytes).expect("protobuf")), Ok(shown));
        }
    }

    /// The files have renewals as the real programs have sent them.
    #[test]
    fn bytes_are_those_that_client_go_writes() {
        for sent in [&include_bytes!("kubelet-1.34.pb")[..], include_bytes!("scheduler-1.34.pb")] {
            let object = object::normalize(decode(sent).expect("protobuf")).expect("a lease");
            let text = |place: &str| object.pointer(place).and_then(|value| value.as_str()).expect(place);
            let version = text("/metadata/resourceVersion").parse().expect("a number");
            let created = crate::time::parse(text("/metadata/creationTimestamp")).expect("a time");
            let lease = Lease {
                namespace: text("/metadata/namespace").into(),
                name: text("/metadata/name").into(),
                labels: Arc::new(object::labels(&object)),
                annotations: Arc::default(),
                token: text("/metadata/annotations/tenure.dev~1token").parse().expect("a number"),
                create_time: tenure_lease::UnixMillis(created.cast_unsigned() / 1000),
                uid: u128::from_str_radix(&text("/metadata/uid").replace('-', ""), 16).expect("a UID"),
                renew_revision: version,
                attachment_revision: version,
                attachment: Some(Arc::new(object::attachment(&object))),
                ..testing::held()
            };
            assert_eq!(encode_lease(&lease, ExpiredHolder::Auto, None).as_deref(), Some(sent), "{object:#}");
        }
    }

    #[test]
    fn damaged_attachment_gives_nothing() {
        let whole = full();
        let Attachment { shared, own } = whole.attachment.as_deref().expect("it has one").clone();
        let attachment = Attachment { shared: shared[..shared.len() - 9].into(), own };
        let lease = Lease { attachment: Some(Arc::new(attachment)), ..whole };
        assert_eq!(encode_lease(&lease, ExpiredHolder::Auto, None), None);
    }
}
