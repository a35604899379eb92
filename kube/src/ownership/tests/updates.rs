//! Creations, replacements and patches other than server-side apply.

use super::*;

#[test]
fn creator_manages_every_field_that_it_sets() {
    let created = with_metadata(
        lease(json!({ "holderIdentity": "h", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:00.000000Z" })),
        json!({
            "generateName": "g",
            "labels": { "b": "2", "a": "1" },
            "annotations": { "x/y": "z" },
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u-1" }],
            "finalizers": ["x/done"],
        }),
    );
    let created = update(None, created, "kubectl-create", T1);
    let metadata = [
        r#""f:annotations":{".":{},"f:x/y":{}}"#,
        r#""f:finalizers":{".":{},"v:\"x/done\"":{}}"#,
        r#""f:generateName":{}"#,
        r#""f:labels":{".":{},"f:a":{},"f:b":{}}"#,
        r#""f:ownerReferences":{".":{},"k:{\"uid\":\"u-1\"}":{}}"#,
    ];
    let spec = r#"{"f:holderIdentity":{},"f:leaseDurationSeconds":{},"f:renewTime":{}}"#;
    let head = r#""manager":"kubectl-create","operation":"Update","apiVersion":"coordination.k8s.io/v1""#;
    let expected = format!(
        r#"[{{{head},"time":"{T1}","fieldsType":"FieldsV1","fieldsV1":{{"f:metadata":{{{}}},"f:spec":{spec}}}}}]"#,
        metadata.join(",")
    );
    assert_eq!(managed_fields(&created).to_string(), expected);
}

#[test]
fn lease_without_any_field_has_no_managers() {
    let created = update(None, lease(json!({})), "m", T1);
    assert_eq!(created, lease(json!({})));
    // A reset means nothing when there are no managers yet.
    let created = with_metadata(lease(json!({ "holderIdentity": "h" })), json!({ "managedFields": [] }));
    let created = update(None, created, "m", T1);
    assert_eq!(managed_fields(&created), &json!([entry("m", "Update", T1, spec_fields(&["holderIdentity"]))]));
}

#[test]
fn writer_takes_over_the_fields_whose_values_change() {
    let applied = applied_by_m1(json!({ "holderIdentity": "a", "leaseDurationSeconds": 15 }));
    let mut changed = applied.clone();
    changed["spec"]["holderIdentity"] = "b".into();
    changed["spec"]["leaseTransitions"] = 1.into();
    let changed = update(Some(&applied), changed, "m2", T2);
    assert_eq!(
        managed_fields(&changed),
        &json!([
            entry("m1", "Apply", T1, spec_fields(&["leaseDurationSeconds"])),
            entry("m2", "Update", T2, spec_fields(&["holderIdentity", "leaseTransitions"])),
        ])
    );
    // Whoever loses all fields is no manager any more.
    let mut again = changed.clone();
    again["spec"]["leaseDurationSeconds"] = 20.into();
    let again = update(Some(&changed), again, "m2", T3);
    let all = ["holderIdentity", "leaseDurationSeconds", "leaseTransitions"];
    assert_eq!(managed_fields(&again), &json!([entry("m2", "Update", T3, spec_fields(&all))]));
}

#[test]
fn managers_are_sorted_by_operation_time_and_name() {
    let mut lease = applied_by_m1(json!({ "leaseDurationSeconds": 15 }));
    for (field, manager, time) in [("holderIdentity", "z", T1), ("strategy", "c", T2), ("preferredHolder", "b", T2)] {
        let mut changed = lease.clone();
        changed["spec"][field] = "x".into();
        lease = update(Some(&lease), changed, manager, time);
    }
    let managers: Vec<&Value> = managed_fields(&lease).as_array().unwrap().iter().map(|e| &e["manager"]).collect();
    assert_eq!(managers, ["m1", "z", "b", "c"]);
}

#[test]
fn managers_are_kept_if_the_client_does_not_send_them() {
    let created = update(None, lease(json!({ "holderIdentity": "a" })), "m1", T1);
    let changed = update(Some(&created), lease(json!({ "holderIdentity": "a", "leaseTransitions": 1 })), "m2", T2);
    assert_eq!(
        managed_fields(&changed),
        &json!([
            entry("m1", "Update", T1, spec_fields(&["holderIdentity"])),
            entry("m2", "Update", T2, spec_fields(&["leaseTransitions"])),
        ])
    );
}

#[test]
fn managers_are_reset_until_the_next_apply() {
    let created = update(None, lease(json!({ "holderIdentity": "a" })), "m1", T1);
    for reset in [json!([]), json!([{}])] {
        let reset = with_metadata(lease(json!({ "holderIdentity": "b" })), json!({ "managedFields": reset }));
        let reset = crate::object::normalize(reset).unwrap();
        let reset = update(Some(&created), reset, "m2", T2);
        assert_eq!(reset, lease(json!({ "holderIdentity": "b" })));
        let changed = lease(json!({ "holderIdentity": "c", "leaseTransitions": 3 }));
        let changed = update(Some(&reset), changed, "m2", T2);
        assert_eq!(managed_fields(&changed), &Value::Null);

        let applied = apply(Some(&changed), &configuration(json!({ "holderIdentity": "d" })), "m3", true, T3).unwrap();
        assert_eq!(
            managed_fields(&applied),
            &json!([
                entry("m3", "Apply", T3, spec_fields(&["holderIdentity"])),
                entry("before-first-apply", "Update", T3, spec_fields(&["leaseTransitions"])),
            ])
        );
    }
}

#[test]
fn client_can_change_the_managers_itself() {
    let created = update(None, lease(json!({ "holderIdentity": "a" })), "m1", T1);
    let others = json!([entry("other", "Apply", T1, spec_fields(&["holderIdentity"]))]);
    let changed = with_metadata(created.clone(), json!({ "managedFields": others }));
    assert_eq!(managed_fields(&update(Some(&created), changed, "m2", T2)), &others);
    // Invalid entries are as none.
    let changed = with_metadata(created.clone(), json!({ "managedFields": [{ "manager": "x", "operation": "Own" }] }));
    assert_eq!(update(Some(&created), changed, "m2", T2), created);
}

#[test]
fn removed_field_has_no_manager() {
    let applied = applied_by_m1(json!({ "holderIdentity": "a", "leaseDurationSeconds": 15 }));
    let mut changed = applied.clone();
    changed["spec"].as_object_mut().unwrap().remove("holderIdentity");
    let changed = update(Some(&applied), changed, "m2", T2);
    assert_eq!(managed_fields(&changed), &json!([entry("m1", "Apply", T1, spec_fields(&["leaseDurationSeconds"]))]));
    let empty = update(Some(&changed), lease(json!({})), "m2", T2);
    assert_eq!(managed_fields(&empty), &Value::Null);
}

#[test]
fn writing_an_equal_value_takes_no_field_over() {
    let applied = applied_by_m1(json!({ "holderIdentity": "a" }));
    let again = update(Some(&applied), applied.clone(), "m2", T2);
    assert_eq!(again, applied);
    assert!(unchanged(&applied, &again));
}

#[test]
fn annotations_of_the_server_have_no_manager() {
    let shown = |annotations: Value| with_metadata(lease(json!({})), json!({ "annotations": annotations }));
    let before = shown(json!({ "tenure.dev/token": "5" }));
    assert!(unchanged(&before, &lease(json!({}))));
    assert_eq!(managed_fields(&update(None, before, "m", T1)), &Value::Null);
    let after = update(None, shown(json!({ "tenure.dev/token": "5", "a": "b" })), "m", T1);
    let fields = json!({ "f:metadata": { "f:annotations": { ".": {}, "f:a": {} } } });
    assert_eq!(managed_fields(&after), &json!([entry("m", "Update", T1, fields)]));
}

#[test]
fn order_of_a_list_counts_as_a_change_without_a_manager() {
    let with = |finalizers: Value| with_metadata(lease(json!({})), json!({ "finalizers": finalizers }));
    let before = update(None, with(json!(["a/a", "b/b"])), "m1", T1);
    let after = update(Some(&before), with(json!(["b/b", "a/a"])), "m2", T2);
    assert_eq!(managed_fields(&after), managed_fields(&before));
    assert!(!unchanged(&before, &after));
}

#[test]
fn managers_of_old_writes_become_one() {
    let mut present = update(None, lease(json!({ "holderIdentity": "a" })), "m00", T1);
    for number in 1..=14 {
        let mut changed = present.clone();
        changed["metadata"]["labels"][format!("l{number}")] = "x".into();
        present = update(Some(&present), changed, &format!("m{number:02}"), &format!("2026-01-01T00:01:{number:02}Z"));
    }
    let entries = managed_fields(&present).as_array().unwrap();
    assert_eq!(entries.len(), 10);
    let labels = json!({ ".": {}, "f:l1": {}, "f:l2": {}, "f:l3": {}, "f:l4": {}, "f:l5": {} });
    let fields = json!({ "f:metadata": { "f:labels": labels }, "f:spec": { "f:holderIdentity": {} } });
    assert_eq!(entries[0], entry("ancient-changes", "Update", "2026-01-01T00:01:05Z", fields));
    assert_eq!(entries[1]["manager"], "m06");
}

#[test]
fn renewal_by_the_only_manager_changes_its_time() {
    let renewed = |time: &str| lease(json!({ "holderIdentity": "a", "renewTime": time }));
    let created = update(None, renewed("2026-01-01T00:00:00.000000Z"), "m1", T1);
    let fields = spec_fields(&["holderIdentity", "renewTime"]);
    // The client may send the managers back, or not.
    for sent in [managed_fields(&created).clone(), Value::Null] {
        let after = with_metadata(renewed("2026-01-01T00:00:09.000000Z"), json!({ "managedFields": sent }));
        let after = update(Some(&created), after, "m1", T2);
        assert_eq!(managed_fields(&after), &json!([entry("m1", "Update", T2, fields.clone())]));
    }
}
