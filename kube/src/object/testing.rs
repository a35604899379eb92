//! Leases for the tests of this crate.

use std::sync::Arc;

use serde_json::{Value, json};
use tenure_lease::{Labels, Lease, LeaseState, LeaseTime, UnixMillis};

/// The beginning of 2026.
const CREATED: UnixMillis = UnixMillis(1_767_225_600_000);

/// Returns a lease that was never held.
pub(crate) fn free() -> Lease {
    Lease {
        namespace: "default".into(),
        name: "g3".into(),
        uid: 0x0123_4567_89ab_8def_8123_4567_89ab_cdef,
        labels: Arc::default(),
        annotations: Arc::default(),
        state: LeaseState::Free,
        holder: None,
        last_holder: None,
        holder_data: Arc::default(),
        token: 0,
        duration_ms: 0,
        deadline: None,
        unclaimed: false,
        create_time: CREATED,
        acquire_time: None,
        renew_time: None,
        transitions: 0,
        retention_ms: None,
        waiters: 0,
        revision: 5,
        renew_revision: 5,
        create_revision: 5,
        attachment: None,
        attachment_revision: 0,
    }
}

/// Returns a lease that was granted over gRPC a second after its creation, and renewed two seconds later.
pub(crate) fn held() -> Lease {
    Lease {
        labels: Arc::new(Labels::from([("app".into(), "web".into())])),
        state: LeaseState::Held,
        holder: Some("h".into()),
        token: 7,
        duration_ms: 14_500,
        deadline: Some(LeaseTime(15_000)),
        acquire_time: Some(UnixMillis(CREATED.0 + 1_000)),
        renew_time: Some(UnixMillis(CREATED.0 + 3_000)),
        transitions: 1,
        waiters: 2,
        revision: 7,
        renew_revision: 9,
        ..free()
    }
}

/// Returns the lease as the table has it after its hold has expired.
pub(crate) fn expired(lease: Lease) -> Lease {
    Lease {
        state: LeaseState::Expired,
        last_holder: lease.holder.clone(),
        holder: None,
        deadline: None,
        revision: 20,
        renew_revision: 20,
        ..lease
    }
}

/// Returns the lease as the table has it after this object was written.
pub(crate) fn written(lease: Lease, object: &Value) -> Lease {
    let text = |field: &str| object["metadata"][field].as_str();
    Lease {
        name: text("name").map_or_else(|| lease.name.clone(), Into::into),
        namespace: text("namespace").map_or_else(|| lease.namespace.clone(), Into::into),
        labels: Arc::new(super::labels(object)),
        annotations: Arc::new(super::annotations(object, Some(&lease))),
        attachment: Some(Arc::new(super::attachment(object))),
        attachment_revision: 12,
        renew_revision: 12,
        ..lease
    }
}

/// Returns the lease of a node, as a kubelet writes it and as Kubernetes answers.
pub(crate) fn node() -> Value {
    json!({
        "kind": "Lease",
        "apiVersion": "coordination.k8s.io/v1",
        "metadata": {
            "name": "node-17.example.com",
            "namespace": "kube-node-lease",
            "uid": "01234567-89ab-8def-8123-456789abcdef",
            "resourceVersion": "12",
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "ownerReferences": [{
                "apiVersion": "v1",
                "kind": "Node",
                "name": "node-17.example.com",
                "uid": "0a1b2c3d-4e5f-4a6b-8c7d-9e8f7a6b5c4d",
            }],
            "managedFields": [{
                "manager": "kubelet",
                "operation": "Update",
                "apiVersion": "coordination.k8s.io/v1",
                "time": "2026-01-01T00:00:10Z",
                "fieldsType": "FieldsV1",
                "fieldsV1": {
                    "f:metadata": {
                        "f:ownerReferences": { ".": {}, "k:{\"uid\":\"0a1b2c3d-4e5f-4a6b-8c7d-9e8f7a6b5c4d\"}": {} },
                    },
                    "f:spec": { "f:holderIdentity": {}, "f:leaseDurationSeconds": {}, "f:renewTime": {} },
                },
            }],
        },
        "spec": {
            "holderIdentity": "node-17.example.com",
            "leaseDurationSeconds": 40,
            "renewTime": "2026-01-01T00:00:10.123456Z",
        },
    })
}
