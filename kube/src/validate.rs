//! The rules for leases: those of Kubernetes, and the limits of the lease table. One answer names every wrong field.

use std::sync::Arc;

use serde_json::Value;
use tenure_lease::{Labels, LeaseKey, check_annotations, check_labels, quoted};

use crate::{Cause, Failure, object};

/// The greatest size of all annotations together, in bytes. Kubernetes allows 256 KiB, but here leases are in memory.
const MAX_ANNOTATIONS_BYTES: usize = 16 * 1024;

/// The greatest size of a holder's name in bytes, which the lease table has. Kubernetes has no such limit.
const MAX_HOLDER_BYTES: usize = 256;

/// Checks a lease that is to be created. The object must have been normalised.
///
/// # Errors
/// Returns 422 with a cause for each rule that is broken.
pub fn create(object: &Value) -> Result<(), Failure> {
    Causes::of(object).into_result(object)
}

/// Checks the new state of a lease that exists. Both objects must have been normalised.
///
/// # Errors
/// Returns 422 with a cause for each rule that is broken.
pub fn update(present: &Value, after: &Value) -> Result<(), Failure> {
    let mut causes = Causes::of(after);
    let (before, metadata) = (&present["metadata"], &after["metadata"]);
    for field in ["name", "namespace", "uid", "creationTimestamp"] {
        if !metadata[field].is_null() && metadata[field] != before[field] {
            causes.invalid(&format!("metadata.{field}"), &metadata[field], "field is immutable");
        }
    }
    let finalizers = |metadata: &Value| metadata["finalizers"].as_array().cloned().unwrap_or_default();
    let known = finalizers(before);
    let new: Vec<Value> = finalizers(metadata).into_iter().filter(|finalizer| !known.contains(finalizer)).collect();
    if !before["deletionTimestamp"].is_null() && !new.is_empty() {
        let new = Value::Array(new);
        let message = format!(
            "Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers {new}"
        );
        causes.add("FieldValueForbidden", "metadata.finalizers", message);
    }
    causes.into_result(after)
}

/// The rules that an object breaks.
struct Causes(Vec<Cause>);

impl Causes {
    /// Checks everything that does not depend on the state before.
    fn of(object: &Value) -> Self {
        let mut causes = Self(Vec::new());
        causes.metadata(object);
        causes.spec(&object["spec"]);
        causes
    }

    fn into_result(self, object: &Value) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        Err(Failure::invalid("Lease", "coordination.k8s.io", name, &self.0))
    }

    fn add(&mut self, reason: &'static str, field: &str, message: String) {
        self.0.push(Cause { reason, message, field: field.to_owned() });
    }

    /// Adds a field whose value is wrong.
    fn invalid(&mut self, field: &str, value: &Value, problem: &str) {
        let value = value.as_str().map_or_else(|| value.to_string(), quoted);
        self.add("FieldValueInvalid", field, format!("Invalid value: {value}: {problem}"));
    }

    fn too_long(&mut self, field: &str, bytes: usize, max: usize) {
        if bytes > max {
            self.add("FieldValueTooLong", field, format!("Too long: may not be more than {max} bytes"));
        }
    }

    fn metadata(&mut self, object: &Value) {
        let metadata = &object["metadata"];
        match metadata["name"].as_str().unwrap_or_default() {
            "" => {
                let message = "Required value: name or generateName is required".to_owned();
                self.add("FieldValueRequired", "metadata.name", message);
            }
            name => {
                if let Err(problem) = LeaseKey::check_name(name) {
                    self.invalid("metadata.name", &metadata["name"], &problem.0);
                }
            }
        }
        if let Err(problem) = check_labels(&object::labels(object)) {
            self.add("FieldValueInvalid", "metadata.labels", format!("Invalid value: {problem}"));
        }
        let annotations = object::annotations(object, None);
        let bytes = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > MAX_ANNOTATIONS_BYTES {
            self.too_long("metadata.annotations", bytes, MAX_ANNOTATIONS_BYTES);
        } else if let Err(problem) = check_annotations(&annotations) {
            self.add("FieldValueInvalid", "metadata.annotations", format!("Invalid value: {problem}"));
        }
        for (index, finalizer) in metadata["finalizers"].as_array().into_iter().flatten().enumerate() {
            // Finalizers follow the rules for the keys of labels.
            let as_label = Labels::from([(Arc::from(finalizer.as_str().unwrap_or_default()), Arc::from(""))]);
            if check_labels(&as_label).is_err() {
                let problem = "must have the form of a label key, such as example.com/finalizer";
                self.invalid(&format!("metadata.finalizers[{index}]"), finalizer, problem);
            }
        }
        self.owners(&metadata["ownerReferences"]);
    }

    fn owners(&mut self, owners: &Value) {
        let owners = owners.as_array().map_or(&[][..], Vec::as_slice);
        for owner in owners {
            for field in ["apiVersion", "kind", "name", "uid"] {
                if owner[field].as_str().unwrap_or_default().is_empty() {
                    let problem = if field == "apiVersion" { "version must not be empty" } else { "must not be empty" };
                    self.invalid(&format!("metadata.ownerReferences.{field}"), &owner[field], problem);
                }
            }
        }
        let controllers: Vec<&Value> = owners.iter().filter(|owner| owner["controller"] == true).collect();
        if let [first, second, ..] = controllers[..] {
            let problem = format!(
                "Only one reference can have Controller set to true. Found \"true\" in references for {} and {}",
                first["name"].as_str().map_or_else(String::new, quoted),
                second["name"].as_str().map_or_else(String::new, quoted),
            );
            self.add("FieldValueInvalid", "metadata.ownerReferences", format!("Invalid value: {problem}"));
        }
    }

    fn spec(&mut self, spec: &Value) {
        let text = |field: &str| spec[field].as_str();
        self.too_long("spec.holderIdentity", text("holderIdentity").map_or(0, str::len), MAX_HOLDER_BYTES);
        if spec["leaseDurationSeconds"].as_i64().is_some_and(|seconds| seconds <= 0) {
            self.invalid("spec.leaseDurationSeconds", &spec["leaseDurationSeconds"], "must be greater than 0");
        }
        if spec["leaseTransitions"].as_i64().is_some_and(|number| number < 0) {
            self.invalid("spec.leaseTransitions", &spec["leaseTransitions"], "must be greater than or equal to 0");
        }
        match text("strategy") {
            None | Some("OldestEmulationVersion") => {}
            // Strategies of others have a domain, like the keys of labels.
            Some(strategy) if strategy.contains('/') => {
                if check_labels(&Labels::from([(strategy.into(), "".into())])).is_err() {
                    self.invalid("spec.strategy", &spec["strategy"], "must be a name like example.com/strategy");
                }
            }
            Some(strategy) => {
                let strategy = quoted(strategy);
                let message = format!("Unsupported value: {strategy}: supported values: \"OldestEmulationVersion\"");
                self.add("FieldValueNotSupported", "spec.strategy", message);
            }
        }
        if text("preferredHolder").is_some_and(|holder| !holder.is_empty())
            && text("strategy").is_none_or(str::is_empty)
        {
            let message = "Forbidden: may only be specified if `strategy` is defined".to_owned();
            self.add("FieldValueForbidden", "spec.preferredHolder", message);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lease(metadata: Value, spec: Value) -> Value {
        json!({"metadata": metadata, "spec": spec})
    }

    fn causes(result: Result<(), Failure>) -> Vec<(String, String, String)> {
        let status = result.expect_err("it breaks a rule").status();
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let causes = status["details"]["causes"].as_array().expect("there are causes").clone();
        causes.iter().map(|c| (text(&c["field"]), text(&c["reason"]), text(&c["message"]))).collect()
    }

    fn cause(field: &str, reason: &str, message: &str) -> (String, String, String) {
        (field.to_owned(), reason.to_owned(), message.to_owned())
    }

    #[test]
    fn wrong_field_is_named_as_kubernetes_does() {
        let failure = create(&lease(json!({"name": "g3"}), json!({"leaseDurationSeconds": 0}))).expect_err("0 seconds");
        assert_eq!(
            failure.status(),
            json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                "message": "Lease.coordination.k8s.io \"g3\" is invalid: spec.leaseDurationSeconds: Invalid value: 0: \
                            must be greater than 0",
                "reason": "Invalid",
                "details": {"name": "g3", "group": "coordination.k8s.io", "kind": "Lease", "causes": [{
                    "reason": "FieldValueInvalid", "message": "Invalid value: 0: must be greater than 0",
                    "field": "spec.leaseDurationSeconds",
                }]},
                "code": 422,
            })
        );
    }

    #[test]
    fn several_wrong_fields_are_named_together() {
        let spec = json!({"leaseTransitions": -1, "strategy": "x", "holderIdentity": "h".repeat(257)});
        let failure = create(&lease(json!({}), spec.clone())).expect_err("four rules are broken");
        assert!(
            failure.message.starts_with("Lease.coordination.k8s.io \"\" is invalid: [metadata.name: Required value: ")
        );
        assert_eq!(
            causes(create(&lease(json!({}), spec))),
            [
                cause("metadata.name", "FieldValueRequired", "Required value: name or generateName is required"),
                cause("spec.holderIdentity", "FieldValueTooLong", "Too long: may not be more than 256 bytes"),
                cause(
                    "spec.leaseTransitions",
                    "FieldValueInvalid",
                    "Invalid value: -1: must be greater than or equal to 0"
                ),
                cause(
                    "spec.strategy",
                    "FieldValueNotSupported",
                    "Unsupported value: \"x\": supported values: \"OldestEmulationVersion\""
                ),
            ]
        );
        assert_eq!(
            causes(create(&lease(json!({"name": "a"}), json!({"preferredHolder": "b"})))),
            [cause(
                "spec.preferredHolder",
                "FieldValueForbidden",
                "Forbidden: may only be specified if `strategy` is defined"
            )]
        );
    }

    #[test]
    fn metadata_follows_the_rules_of_the_lease_table() {
        let names = |metadata: Value| -> Vec<String> {
            causes(create(&lease(metadata, json!({})))).into_iter().map(|(field, ..)| field).collect()
        };
        assert_eq!(names(json!({"name": "A_b", "labels": {"-a": ""}})), ["metadata.name", "metadata.labels"]);
        assert_eq!(names(json!({"name": "a", "annotations": {"not a key": ""}})), ["metadata.annotations"]);
        assert_eq!(names(json!({"name": "a", "finalizers": ["a", "b c"]})), ["metadata.finalizers[1]"]);
        let annotations =
            |bytes: usize| lease(json!({"name": "a", "annotations": {"a": "x".repeat(bytes)}}), json!({}));
        assert_eq!(create(&annotations(MAX_ANNOTATIONS_BYTES - 1)), Ok(()));
        assert_eq!(
            causes(create(&annotations(MAX_ANNOTATIONS_BYTES))),
            [cause("metadata.annotations", "FieldValueTooLong", "Too long: may not be more than 16384 bytes")]
        );
    }

    #[test]
    fn owners_need_all_of_their_fields() {
        let owner = json!({"apiVersion": "", "kind": "Node", "name": "", "uid": "u", "controller": true});
        assert_eq!(
            causes(create(&lease(json!({"name": "a", "ownerReferences": [owner, owner]}), json!({})))),
            [
                cause(
                    "metadata.ownerReferences.apiVersion",
                    "FieldValueInvalid",
                    "Invalid value: \"\": version must not be empty"
                ),
                cause("metadata.ownerReferences.name", "FieldValueInvalid", "Invalid value: \"\": must not be empty"),
            ]
            .into_iter()
            .cycle()
            .take(4)
            .chain([cause(
                "metadata.ownerReferences",
                "FieldValueInvalid",
                "Invalid value: Only one reference can have Controller set to true. Found \"true\" in references for \
                 \"\" and \"\""
            )])
            .collect::<Vec<_>>()
        );
    }

    #[test]
    fn identity_of_a_lease_cannot_be_changed() {
        let before = lease(json!({"name": "a", "uid": "1", "finalizers": ["x"]}), json!({}));
        assert_eq!(update(&before, &before), Ok(()));
        let after = lease(json!({"name": "a", "uid": "2"}), json!({}));
        assert_eq!(
            causes(update(&before, &after)),
            [cause("metadata.uid", "FieldValueInvalid", "Invalid value: \"2\": field is immutable")]
        );
    }

    #[test]
    fn lease_that_is_being_deleted_gets_no_more_finalizers() {
        let with = |finalizers: Value| {
            lease(
                json!({"name": "a", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": finalizers}),
                json!({}),
            )
        };
        assert_eq!(update(&with(json!(["x", "y"])), &with(json!(["y"]))), Ok(()));
        assert_eq!(
            causes(update(&with(json!(["x"])), &with(json!(["x", "y"])))),
            [cause(
                "metadata.finalizers",
                "FieldValueForbidden",
                "Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers [\"y\"]"
            )]
        );
    }
}
