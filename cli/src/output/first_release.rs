//! The keys under which the first release printed its documents. They are deprecated, and printed beside the present
//! ones so that its scripts keep working (docs/releases.md).

use std::collections::BTreeMap;

use serde::Serialize;
use tenure_client::v1;

use crate::{
    base::text::{duration, json_duration},
    output::view::Status,
};

/// A lease with all of its fields side by side.
#[derive(Debug, Serialize)]
pub(crate) struct FlatLease {
    namespace: String,
    name: String,
    #[serde(flatten)]
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    retention: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

impl From<&v1::Lease> for FlatLease {
    fn from(lease: &v1::Lease) -> Self {
        Self {
            namespace: lease.namespace.clone(),
            name: lease.name.clone(),
            status: lease.into(),
            retention: duration(lease.retention.as_ref()).map(json_duration),
            labels: lease.labels.clone().into_iter().collect(),
            annotations: lease.annotations.clone().into_iter().collect(),
        }
    }
}

/// A list of leases, and the revision at which it was read.
#[derive(Debug, Serialize)]
pub(crate) struct FlatLeases {
    leases: Vec<FlatLease>,
    revision: u64,
}

impl FlatLeases {
    pub(crate) fn new(leases: &[v1::Lease], revision: u64) -> Self {
        Self { leases: leases.iter().map(FlatLease::from).collect(), revision }
    }
}

/// The addresses of a member.
#[derive(Serialize)]
pub(crate) struct MemberAddresses {
    #[serde(rename = "clientAddr")]
    client: String,
    #[serde(rename = "peerAddr")]
    peer: String,
    #[serde(rename = "httpAddr")]
    http: String,
}

impl From<&v1::Member> for MemberAddresses {
    fn from(member: &v1::Member) -> Self {
        Self {
            client: member.client_address.clone(),
            peer: member.peer_address.clone(),
            http: member.http_address.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{manifest, output::view};

    /// Returns a lease that has every field.
    fn whole(data: &'static [u8]) -> v1::Lease {
        let (second, time) = (Some(prost_types::Duration { seconds: 1, nanos: 0 }), Some(Default::default()));
        v1::Lease {
            namespace: "jobs".into(),
            name: "nightly".into(),
            uid: "u".into(),
            holder: "a".into(),
            last_holder: "b".into(),
            holder_data: data.into(),
            duration: second,
            expires_in: second,
            retention: second,
            acquire_time: time,
            renew_time: time,
            create_time: time,
            labels: [("app".into(), "web".into())].into(),
            annotations: [("owner".into(), "me".into())].into(),
            recent_holds: vec![v1::Hold::default()],
            ..Default::default()
        }
    }

    #[test]
    fn export_is_applied_by_its_manifest_whatever_is_edited_there() {
        for data in [&b"text"[..], b"\xff"] {
            let mut export = serde_json::to_value(view::Lease::from(&whole(data))).unwrap();
            assert_eq!((&export["holder"], &export["labels"]), (&json!("a"), &json!({"app": "web"})));
            export.as_object_mut().unwrap().remove("status");
            export["metadata"] = json!({"name": "other", "labels": {"app": "db"}});
            let wanted = manifest::read(export.to_string().as_bytes()).unwrap().remove(0);
            assert_eq!((wanted.name.as_str(), wanted.namespace, wanted.hold), ("other", None, None));
            assert_eq!(wanted.labels, Some([("app".to_owned(), "db".to_owned())].into()));
        }
    }

    #[test]
    fn field_at_the_wrong_level_of_a_written_manifest_is_an_error() {
        let lease = "apiVersion: tenure.dev/v1\nkind: Lease\nmetadata: {name: a}\nlabels: {app: web}\n";
        for (text, field) in [(lease, "labels"), ("apiVersion: v1\nkind: List\nleases: []\n", "leases")] {
            let error = manifest::read(text.as_bytes()).unwrap_err();
            assert!(error.contains(&format!("{field}: unknown field")), "{error}");
        }
    }

    #[test]
    fn export_is_applied_at_any_size() {
        let long = v1::Lease { annotations: [("a".into(), "x".repeat(16_000))].into(), ..whole(b"text") };
        for leases in [Vec::new(), vec![whole(b"text"); 4_000], vec![long; 180]] {
            let list = view::Leases::new(&leases, 1);
            for text in [crate::output::print::yaml(&list), serde_json::to_string(&list).unwrap()] {
                assert_eq!(manifest::read(text.as_bytes()).unwrap().len(), leases.len());
            }
        }
    }
}
