//! Server-side apply.

use super::*;

fn spec_with_holder(holder: &str) -> Value {
    json!({ "holderIdentity": holder, "leaseDurationSeconds": 15 })
}

#[track_caller]
fn assert_failure(result: Result<Value, Failure>, code: u16, message: &str) -> Failure {
    let failure = result.unwrap_err();
    assert_eq!((failure.code, failure.message.as_str()), (code, message));
    failure
}

#[test]
fn manager_owns_exactly_the_fields_that_it_applies() {
    let mut wanted = configuration(json!({ "holderIdentity": "a" }));
    wanted["metadata"]["labels"] = json!({ "x": "1" });
    wanted["metadata"]["finalizers"] = json!(["x/done"]);
    let applied = apply(None, &wanted, "m1", false, T1).unwrap();
    assert_eq!((&applied["spec"], &applied["metadata"]["labels"]), (&wanted["spec"], &wanted["metadata"]["labels"]));
    let metadata = json!({ "f:finalizers": { "v:\"x/done\"": {} }, "f:labels": { "f:x": {} } });
    let fields = json!({ "f:metadata": metadata, "f:spec": { "f:holderIdentity": {} } });
    assert_eq!(managed_fields(&applied), &json!([entry("m1", "Apply", T1, fields)]));
    // An empty object is owned as such.
    let applied = applied_by_m1(json!({}));
    assert_eq!(managed_fields(&applied), &json!([entry("m1", "Apply", T1, json!({ "f:spec": {} }))]));
}

#[test]
fn applying_again_changes_nothing() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let again = apply(Some(&applied), &configuration(spec_with_holder("a")), "m1", false, T2).unwrap();
    assert_eq!(again, applied);
    assert!(unchanged(&applied, &again));
}

#[test]
fn second_manager_shares_a_field_by_applying_its_value() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let shared = apply(Some(&applied), &configuration(json!({ "holderIdentity": "a" })), "m2", false, T2).unwrap();
    let mut without_time = entry("m2", "Apply", T2, spec_fields(&["holderIdentity"]));
    without_time.as_object_mut().unwrap().remove("time");
    let of_m1 = entry("m1", "Apply", T1, spec_fields(&["holderIdentity", "leaseDurationSeconds"]));
    assert_eq!(managed_fields(&shared), &json!([without_time, of_m1]));
    assert!(!unchanged(&applied, &shared), "the new manager has to be written");

    // A field that is shared stays when one of its managers drops it, and goes with the last one.
    let dropped = apply(Some(&shared), &configuration(json!({ "leaseDurationSeconds": 15 })), "m1", false, T3).unwrap();
    assert_eq!(dropped["spec"], spec_with_holder("a"));
    let dropped = apply(Some(&dropped), &configuration(json!({ "leaseTransitions": 1 })), "m2", false, T3).unwrap();
    assert_eq!(dropped["spec"], json!({ "leaseDurationSeconds": 15, "leaseTransitions": 1 }));
}

#[test]
fn field_is_removed_when_its_only_manager_drops_it() {
    let mut wanted = configuration(spec_with_holder("a"));
    wanted["metadata"]["labels"] = json!({ "x": "1", "y": "2" });
    wanted["metadata"]["finalizers"] = json!(["a/a", "b/b"]);
    let applied = apply(None, &wanted, "m1", false, T1).unwrap();
    let mut less = configuration(json!({ "leaseDurationSeconds": 15 }));
    less["metadata"]["labels"] = json!({ "y": "2" });
    less["metadata"]["finalizers"] = json!(["b/b"]);
    let applied = apply(Some(&applied), &less, "m1", false, T2).unwrap();
    assert_eq!(applied["spec"], json!({ "leaseDurationSeconds": 15 }));
    assert_eq!(applied["metadata"]["labels"], json!({ "y": "2" }));
    assert_eq!(applied["metadata"]["finalizers"], json!(["b/b"]));
    // Nobody manages anything after the last manager has dropped everything.
    let nothing = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease" });
    let applied = apply(Some(&applied), &nothing, "m1", false, T3).unwrap();
    assert_eq!(applied["spec"], json!({}));
    assert_eq!(managed_fields(&applied), &Value::Null);
    assert_eq!(applied["metadata"]["name"], "g1");
}

#[test]
fn fields_without_a_manager_survive() {
    // A grant over gRPC sets the holder, and has no manager.
    let mut applied = applied_by_m1(json!({ "leaseDurationSeconds": 15 }));
    applied["spec"]["holderIdentity"] = "a".into();
    let wanted =
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "labels": { "x": "1" } } });
    let applied = apply(Some(&applied), &wanted, "m1", false, T2).unwrap();
    assert_eq!(applied["spec"], json!({ "holderIdentity": "a" }));
}

#[test]
fn conflict_names_the_managers_and_their_fields() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let failure = assert_failure(
        apply(Some(&applied), &configuration(json!({ "holderIdentity": "b" })), "m2", false, T2),
        409,
        "Apply failed with 1 conflict: conflict with \"m1\": .spec.holderIdentity",
    );
    assert_eq!(
        failure.status(),
        json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": "Apply failed with 1 conflict: conflict with \"m1\": .spec.holderIdentity",
            "reason": "Conflict",
            "details": { "causes": [{
                "reason": "FieldManagerConflict", "message": "conflict with \"m1\"", "field": ".spec.holderIdentity",
            }] },
            "code": 409,
        })
    );
    let both = configuration(json!({ "holderIdentity": "b", "leaseDurationSeconds": 20, "leaseTransitions": 2 }));
    assert_failure(
        apply(Some(&applied), &both, "m2", false, T2),
        409,
        "Apply failed with 2 conflicts: conflicts with \"m1\":\n- .spec.holderIdentity\n- .spec.leaseDurationSeconds",
    );

    let mut updated = applied.clone();
    updated["spec"]["leaseTransitions"] = 1.into();
    let updated = update(Some(&applied), updated, "mg", T2);
    let failure = assert_failure(
        apply(Some(&updated), &configuration(json!({ "leaseTransitions": 2 })), "m2", false, T2),
        409,
        "Apply failed with 1 conflict: conflict with \"mg\" using coordination.k8s.io/v1: .spec.leaseTransitions",
    );
    let cause = &failure.details.unwrap()["causes"][0];
    assert_eq!(cause["message"], "conflict with \"mg\" using coordination.k8s.io/v1");
    assert_failure(
        apply(Some(&updated), &both, "m2", false, T2),
        409,
        "Apply failed with 3 conflicts: conflicts with \"m1\":\n- .spec.holderIdentity\n- .spec.leaseDurationSeconds\n\
         conflicts with \"mg\" using coordination.k8s.io/v1:\n- .spec.leaseTransitions",
    );
}

#[test]
fn force_takes_fields_over() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let taken = apply(Some(&applied), &configuration(json!({ "holderIdentity": "b" })), "m2", true, T2).unwrap();
    assert_eq!(taken["spec"], spec_with_holder("b"));
    assert_eq!(
        managed_fields(&taken),
        &json!([
            entry("m1", "Apply", T1, spec_fields(&["leaseDurationSeconds"])),
            entry("m2", "Apply", T2, spec_fields(&["holderIdentity"])),
        ])
    );
}

#[test]
fn null_removes_a_value_and_owns_its_field() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let free = configuration(json!({ "holderIdentity": null }));
    assert_failure(
        apply(Some(&applied), &free, "m2", false, T2),
        409,
        "Apply failed with 1 conflict: conflict with \"m1\": .spec.holderIdentity",
    );
    let freed = apply(Some(&applied), &free, "m1", false, T2).unwrap();
    assert_eq!(freed["spec"], json!({}));
    assert_eq!(managed_fields(&freed), &json!([entry("m1", "Apply", T2, spec_fields(&["holderIdentity"]))]));
    // Clients that print every field mean nothing by this one.
    let mut printed = configuration(json!({ "holderIdentity": null }));
    printed["metadata"]["creationTimestamp"] = Value::Null;
    let present = with_metadata(freed, json!({ "creationTimestamp": T1 }));
    assert_eq!(apply(Some(&present), &printed, "m1", false, T3).unwrap(), present);
}

#[test]
fn times_are_compared_as_they_are_written() {
    let applied = applied_by_m1(json!({ "renewTime": "2026-01-01T00:00:00.000000Z" }));
    let same_time = configuration(json!({ "renewTime": "2026-01-01T02:00:00.000000+02:00" }));
    assert_failure(
        apply(Some(&applied), &same_time, "m2", false, T2),
        409,
        "Apply failed with 1 conflict: conflict with \"m1\": .spec.renewTime",
    );
    // For the manager itself nothing changes once the caller has normalized the lease.
    let again = apply(Some(&applied), &same_time, "m1", false, T2).unwrap();
    assert!(unchanged(&applied, &crate::object::normalize(again).unwrap()));
}

#[test]
fn configuration_must_be_one_of_a_lease() {
    let apply = |configuration: Value| apply(None, &configuration, "m1", false, T1);
    assert_failure(apply(json!({ "metadata": { "name": "g1" } })), 400, "invalid object type: /, Kind=");
    let pod = json!({ "apiVersion": "v1", "kind": "Pod" });
    assert_failure(apply(pod), 400, "invalid object type: /v1, Kind=Pod");
    let mut managed = configuration(json!({}));
    managed["metadata"]["managedFields"] = json!([]);
    assert_failure(apply(managed), 400, "metadata.managedFields must be nil");

    let failure = assert_failure(
        apply(configuration(json!({ "nosuch": 1 }))),
        500,
        "failed to create typed patch object (/g1; coordination.k8s.io/v1, Kind=Lease): \
         .spec.nosuch: field not declared in schema",
    );
    assert_eq!(failure.reason, None);
    let mut wrong = configuration(json!({ "holderIdentity": 5, "leaseDurationSeconds": "x", "renewTime": "any" }));
    wrong["metadata"]["finalizers"] = json!(["a", "a"]);
    assert_failure(
        apply(wrong),
        500,
        "failed to create typed patch object (/g1; coordination.k8s.io/v1, Kind=Lease): errors:\n  \
         .metadata.finalizers: duplicate entries for key [=\"a\"]\n  \
         .spec.holderIdentity: expected string, got 5\n  \
         .spec.leaseDurationSeconds: expected numeric (int or float), got \"x\"",
    );
}

#[test]
fn name_may_be_left_out_if_the_lease_exists() {
    let applied = applied_by_m1(spec_with_holder("a"));
    let claim = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": { "resourceVersion": "7" }, "spec": { "holderIdentity": "b" },
    });
    let claimed = apply(Some(&applied), &claim, "m2", true, T2).unwrap();
    assert_eq!(claimed["metadata"]["name"], "g1");
    assert_eq!(claimed["metadata"]["resourceVersion"], "7");
}

#[test]
fn kubectl_may_change_what_client_side_apply_has_set() {
    const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let last = configuration(json!({ "leaseDurationSeconds": 15, "leaseTransitions": 1 })).to_string();
    let created = with_metadata(
        lease(json!({ "holderIdentity": "a", "leaseDurationSeconds": 15, "leaseTransitions": 2 })),
        json!({ "annotations": { ANNOTATION: last } }),
    );
    let created = update(None, created, "kubectl-client-side-apply", T1);
    let wanted = configuration(json!({ "leaseDurationSeconds": 20 }));
    assert_eq!(apply(Some(&created), &wanted, "other", false, T2).unwrap_err().code, 409);
    let applied = apply(Some(&created), &wanted, "kubectl", false, T2).unwrap();
    assert_eq!(applied["spec"]["leaseDurationSeconds"], 20);
    assert_eq!(
        applied["metadata"]["annotations"][ANNOTATION],
        "{\"apiVersion\":\"coordination.k8s.io/v1\",\"kind\":\"Lease\",\"metadata\":{\"name\":\"g1\"},\
         \"spec\":{\"leaseDurationSeconds\":20}}\n"
    );
    // Somebody has changed the transitions since then.
    let wanted = configuration(json!({ "leaseDurationSeconds": 20, "leaseTransitions": 3 }));
    assert_failure(
        apply(Some(&created), &wanted, "kubectl", false, T2),
        409,
        "Apply failed with 1 conflict: conflict with \"kubectl-client-side-apply\" using coordination.k8s.io/v1: \
         .spec.leaseTransitions",
    );
}

#[test]
fn candidates_that_apply_without_force_exclude_each_other() {
    let claim = |candidate: &str| configuration(spec_with_holder(candidate));
    let free = lease(json!({}));
    let led_by_a = apply(Some(&free), &claim("a"), "a", false, T1).unwrap();
    assert_eq!(apply(Some(&led_by_a), &claim("b"), "b", false, T1).unwrap_err().code, 409);
    // Whoever finds the lease expired removes these fields first, by a patch that anybody may send.
    let release = json!({ "spec": { "holderIdentity": null, "leaseDurationSeconds": null } });
    let released = crate::patch::apply(crate::patch::PatchKind::Strategic, &led_by_a, &release).unwrap();
    let released = update(Some(&led_by_a), released, "b", T2);
    let led_by_b = apply(Some(&released), &claim("b"), "b", false, T3).unwrap();
    assert_eq!(led_by_b["spec"], spec_with_holder("b"));
    assert_eq!(apply(Some(&led_by_b), &claim("a"), "a", false, T3).unwrap_err().code, 409);
}
