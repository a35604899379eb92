use proptest::prelude::*;
use serde_json::{Map, json};

use super::*;
use crate::object::normalize;

fn lease() -> Value {
    json!({
        "kind": "Lease", "apiVersion": "coordination.k8s.io/v1",
        "metadata": {
            "name": "g1", "namespace": "default",
            "labels": { "a": "1", "b": "2" },
            "ownerReferences": [owner("1", "n1"), owner("2", "n2")],
            "finalizers": ["a/a", "b/b"],
        },
        "spec": { "holderIdentity": "h", "leaseDurationSeconds": 15 },
    })
}

fn owner(uid: &str, name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Node", "name": name, "uid": uid })
}

/// Returns the lease after a patch of it, normalized.
#[track_caller]
fn patched(kind: PatchKind, patch: &Value) -> Value {
    normalize(apply(kind, &lease(), patch).unwrap()).unwrap()
}

#[track_caller]
fn assert_refused(kind: PatchKind, patch: Value, code: u16, message: &str) {
    let failure = apply(kind, &lease(), &patch).unwrap_err();
    assert_eq!((failure.code, failure.message.as_str()), (code, message), "{patch}");
}

#[test]
fn json_patch_changes_single_fields() {
    let patched = patched(
        PatchKind::Json,
        &json!([
            { "op": "test", "path": "/spec/holderIdentity", "value": "h" },
            { "op": "replace", "path": "/spec/holderIdentity", "value": "i" },
            { "op": "remove", "path": "/metadata/labels/a" },
            { "op": "add", "path": "/metadata/finalizers/-", "value": "c/c" },
            { "op": "move", "from": "/metadata/labels/b", "path": "/metadata/labels/x~1y" },
            { "op": "copy", "from": "/spec/holderIdentity", "path": "/spec/preferredHolder" },
        ]),
    );
    assert_eq!(patched["spec"], json!({ "holderIdentity": "i", "leaseDurationSeconds": 15, "preferredHolder": "i" }));
    assert_eq!(patched["metadata"]["labels"], json!({ "x/y": "2" }));
    assert_eq!(patched["metadata"]["finalizers"], json!(["a/a", "b/b", "c/c"]));
}

#[test]
fn json_patch_that_cannot_be_applied_is_invalid() {
    let message = "the server rejected our request due to an error in our request";
    for operation in [
        json!({ "op": "test", "path": "/spec/holderIdentity", "value": "other" }),
        json!({ "op": "remove", "path": "/spec/renewTime" }),
        json!({ "op": "nonsense", "path": "/spec" }),
        json!({ "op": "add", "path": "/nosuch/field", "value": 1 }),
        json!({ "op": "add" }),
    ] {
        assert_refused(PatchKind::Json, json!([operation]), 422, message);
    }
    let failure = apply(PatchKind::Json, &lease(), &json!([{ "op": "nonsense", "path": "" }])).unwrap_err();
    assert_eq!((failure.reason, failure.details), (Some(Reason::Invalid), Some(Map::new())));
    assert_refused(PatchKind::Json, json!({}), 400, "error decoding patch: a JSON patch must be a list of operations");
}

#[test]
fn json_patch_is_as_tolerant_as_that_of_kubernetes() {
    let patched = patched(
        PatchKind::Json,
        &json!([
            { "op": "test", "path": "/spec/renewTime", "value": null },
            { "op": "test", "path": "/spec/renewTime" },
            { "op": "replace", "path": "/spec/leaseTransitions", "value": 1 },
        ]),
    );
    assert_eq!(patched["spec"]["leaseTransitions"], 1);
}

#[test]
fn json_patch_cannot_use_up_the_server() {
    let message = "the server rejected our request due to an error in our request";
    let doubling: Value = (0..64)
        .map(|number| json!({ "op": "copy", "from": "/metadata", "path": format!("/metadata/{number}") }))
        .collect();
    assert_refused(PatchKind::Json, doubling, 422, message);
    let long = json!({ "op": "add", "path": "/x", "value": vec![0; 100_000] });
    let front = json!({ "op": "add", "path": "/x/0", "value": 0 });
    assert_refused(PatchKind::Json, std::iter::once(long).chain(vec![front; 1000]).collect(), 422, message);
    let deeper = [
        json!({ "op": "add", "path": "/y", "value": {} }),
        json!({ "op": "move", "from": "/x", "path": "/y/x" }),
        json!({ "op": "move", "from": "/y", "path": "/x" }),
    ];
    let deep: Value = std::iter::once(json!({ "op": "add", "path": "/x", "value": {} }))
        .chain(std::iter::repeat_n(deeper, 3000).flatten())
        .collect();
    assert_refused(PatchKind::Json, deep, 422, message);
    let many: Value = vec![json!({ "op": "test", "path": "/spec/renewTime" }); 10_001].into();
    assert_refused(PatchKind::Json, many, 413, "The allowed maximum operations in a JSON patch is 10000, got 10001");
}

#[test]
fn many_small_operations_fit_into_one_json_patch() {
    let labels = (0..1000).map(|n| json!({ "op": "add", "path": format!("/metadata/labels/l{n}"), "value": "x" }));
    assert_eq!(patched(PatchKind::Json, &labels.collect())["metadata"]["labels"].as_object().unwrap().len(), 1002);
}

#[test]
fn merge_patch_replaces_lists_and_removes_by_null() {
    let patch = json!({
        "metadata": { "labels": { "a": null, "c": "3" }, "finalizers": ["x/x"] },
        "spec": { "holderIdentity": null, "leaseTransitions": 1 },
    });
    let patched = patched(PatchKind::Merge, &patch);
    assert_eq!(patched["metadata"]["labels"], json!({ "b": "2", "c": "3" }));
    assert_eq!(patched["metadata"]["finalizers"], json!(["x/x"]));
    assert_eq!(patched["spec"], json!({ "leaseDurationSeconds": 15, "leaseTransitions": 1 }));
    assert_refused(PatchKind::Merge, json!([]), 400, "error decoding patch: a merge patch must be an object");
}

#[test]
fn strategic_patch_merges_lists() {
    let patch = json!({
        "metadata": {
            "finalizers": ["b/b", "c/c"],
            "ownerReferences": [{ "uid": "2", "name": "renamed" }, owner("3", "n3")],
        },
        "spec": { "holderIdentity": null },
    });
    let patched = patched(PatchKind::Strategic, &patch);
    assert_eq!(patched["metadata"]["finalizers"], json!(["a/a", "b/b", "c/c"]));
    assert_eq!(
        patched["metadata"]["ownerReferences"],
        json!([owner("1", "n1"), owner("2", "renamed"), owner("3", "n3")])
    );
    assert_eq!(patched["spec"], json!({ "leaseDurationSeconds": 15 }));
}

#[test]
fn strategic_patch_replaces_and_deletes_by_directives() {
    let metadata = |patch: Value| patched(PatchKind::Strategic, &json!({ "metadata": patch }))["metadata"].clone();
    let labels = |patch: Value| metadata(json!({ "labels": patch }))["labels"].clone();
    assert_eq!(labels(json!({ "$patch": "replace", "x": "y" })), json!({ "x": "y" }));
    assert_eq!(labels(json!({ "$patch": "merge", "x": "y" })), json!({ "a": "1", "b": "2", "x": "y" }));
    assert_eq!(labels(json!({ "$patch": "delete" })), Value::Null);
    assert_eq!(labels(json!({ "$retainKeys": ["b", "c"], "c": "3" })), json!({ "b": "2", "c": "3" }));

    let owners = |patch: Value| metadata(json!({ "ownerReferences": patch }))["ownerReferences"].clone();
    assert_eq!(owners(json!([{ "$patch": "delete", "uid": "1" }])), json!([owner("2", "n2")]));
    assert_eq!(owners(json!([{ "$patch": "replace" }, owner("4", "n4")])), json!([owner("4", "n4")]));

    let finalizers = |patch: Value| metadata(patch)["finalizers"].clone();
    assert_eq!(finalizers(json!({ "$deleteFromPrimitiveList/finalizers": ["a/a"] })), json!(["b/b"]));
    assert_eq!(finalizers(json!({ "$setElementOrder/finalizers": ["b/b", "a/a"] })), json!(["b/b", "a/a"]));
    // This is what kubectl apply sends if one finalizer takes the place of another.
    let patch = json!({
        "$deleteFromPrimitiveList/finalizers": ["a/a"], "$setElementOrder/finalizers": ["c/c", "b/b"],
        "finalizers": ["c/c"],
    });
    assert_eq!(finalizers(patch), json!(["c/c", "b/b"]));
}

#[test]
fn malformed_strategic_patch_is_refused() {
    for (patch, message) in [
        (json!({ "$patch": "x" }), "unknown patch type: \"x\""),
        (json!({ "spec": { "$retainKeys": 1 } }), "invalid patch format of retainKeys"),
        (json!({ "spec": { "$retainKeys": [], "holderIdentity": "x" } }), "invalid patch format of retainKeys"),
        (json!({ "metadata": { "$deleteFromPrimitiveList/finalizers": 1 } }), "invalid patch format of primitive list"),
        (json!({ "metadata": { "$setElementOrder/finalizers": 1 } }), "invalid patch format of setElementOrder list"),
        (json!({ "metadata": { "ownerReferences": [{}] } }), "map: \"{}\" does not contain declared merge key: uid"),
    ] {
        assert_refused(PatchKind::Strategic, patch, 400, message);
    }
}

#[test]
fn patch_that_makes_no_lease_is_invalid() {
    let patch = json!({ "spec": { "leaseDurationSeconds": "x" } });
    let read = Failure::new(400, Reason::BadRequest, "Lease in version \"v1\" cannot be handled as a Lease: no number");
    let failure = undecodable(PatchKind::Strategic, &patch, &lease(), &read);
    let problem = r#"Invalid value: "{\"spec\":{\"leaseDurationSeconds\":\"x\"}}": no number"#;
    assert_eq!((failure.code, failure.message), (422, format!(" \"\" is invalid: patch: {problem}")));
    let cause = json!([{ "reason": "FieldValueInvalid", "message": problem, "field": "patch" }]);
    assert_eq!(failure.details.unwrap()["causes"], cause);

    let configuration =
        json!({ "kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "metadata": { "name": "g1" } });
    let failure = undecodable(PatchKind::Apply { force: true }, &configuration, &lease(), &read);
    let message = "failed to convert new object (/g1; coordination.k8s.io/v1, Kind=Lease) to proper version: no number";
    assert_eq!((failure.code, failure.reason, failure.message.as_str()), (500, None, message));
}

const FIELDS: [&str; 5] = ["metadata", "spec", "labels", "a", "uid"];
const LISTS: [&str; 6] = [
    "finalizers",
    "ownerReferences",
    "$patch",
    "$retainKeys",
    "$setElementOrder/finalizers",
    "$deleteFromPrimitiveList/finalizers",
];

/// Returns any value whose objects have these fields.
fn any_json(fields: Vec<&'static str>) -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        Just(json!(1)),
        prop::sample::select(vec!["a", "a/a", "1", "replace", "delete"]).prop_map(Value::from)
    ];
    leaf.prop_recursive(4, 32, 4, move |inner| {
        let field = (prop::sample::select(fields.clone()).prop_map(str::to_owned), inner.clone());
        prop_oneof![
            1 => prop::collection::vec(inner, 0..4).prop_map(Value::from),
            3 => prop::collection::vec(field, 0..4).prop_map(|fields| fields.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_patch_is_applied_or_refused(patch in any_json([&FIELDS[..], &LISTS[..]].concat())) {
        for kind in [PatchKind::Json, PatchKind::Merge, PatchKind::Strategic] {
            if let Ok(patched) = apply(kind, &lease(), &patch) {
                let _ = normalize(patched);
            }
        }
        let _ = crate::ownership::apply(Some(&lease()), &patch, "m", true, "");
        let _ = crate::ownership::update(Some(&lease()), patch, "m", "");
    }

    #[test]
    fn strategic_patch_is_a_merge_patch_except_for_lists(
        metadata in any_json(FIELDS.to_vec()),
        spec in any_json(FIELDS.to_vec()),
    ) {
        let patch = json!({ "metadata": metadata, "spec": spec });
        let merged = apply(PatchKind::Merge, &lease(), &patch).unwrap();
        prop_assert_eq!(apply(PatchKind::Strategic, &lease(), &patch).unwrap(), merged);
    }
}
