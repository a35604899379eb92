//! The managers of fields, as a kube-apiserver 1.36 was seen to write them down.

mod applies;
mod properties;
mod updates;

use serde_json::{Value, json};

use super::*;
use crate::Failure;

const T1: &str = "2026-01-01T00:00:01Z";
const T2: &str = "2026-01-01T00:00:02Z";
const T3: &str = "2026-01-01T00:00:03Z";

/// Returns a lease with this specification.
fn lease(spec: Value) -> Value {
    json!({
        "kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
        "metadata": { "name": "g1", "namespace": "default", "uid": "u1", "resourceVersion": "7" },
        "spec": spec,
    })
}

/// Returns a lease with more metadata.
fn with_metadata(mut lease: Value, metadata: Value) -> Value {
    let all = lease["metadata"].as_object_mut().unwrap();
    all.extend(metadata.as_object().unwrap().clone());
    lease
}

/// Returns a configuration for server-side apply.
fn configuration(spec: Value) -> Value {
    json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": "g1" }, "spec": spec })
}

fn entry(manager: &str, operation: &str, time: &str, fields: Value) -> Value {
    json!({
        "manager": manager, "operation": operation, "apiVersion": "coordination.k8s.io/v1", "time": time,
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    })
}

/// Returns the set of some fields of the specification.
fn spec_fields(names: &[&str]) -> Value {
    let fields: Value = names.iter().map(|name| (format!("f:{name}"), json!({}))).collect();
    json!({ "f:spec": fields })
}

fn managed_fields(lease: &Value) -> &Value {
    &lease["metadata"]["managedFields"]
}

/// Returns a lease that the manager `m1` has applied at `T1`.
fn applied_by_m1(spec: Value) -> Value {
    apply(None, &configuration(spec), "m1", false, T1).unwrap()
}
