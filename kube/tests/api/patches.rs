//! PATCH, in its four kinds, and server-side apply.

use serde_json::json;

use crate::client::Client;

const MERGE: &str = "PATCH leases/job\ncontent-type: application/merge-patch+json";
const STRATEGIC: &str = "PATCH leases/job\ncontent-type: application/strategic-merge-patch+json";
const JSON: &str = "PATCH leases/job\ncontent-type: application/json-patch+json";

fn apply(query: &str) -> String {
    format!("PATCH leases/job?{query}\ncontent-type: application/apply-patch+yaml")
}

async fn with_job() -> Client {
    let client = Client::new();
    let body = r#"{"metadata":{"name":"job","labels":{"a":"1"}},"spec":{"leaseTransitions":1}}"#;
    client.expect(201, "POST leases?fieldManager=test", body).await;
    client
}

#[tokio::test]
async fn every_kind_of_patch_edits_a_lease() {
    let client = with_job().await;
    client
        .check(&[
            (MERGE, r#"{"metadata":{"labels":{"a":null,"b":"2"}}}"#, 200, json!({ "metadata": { "labels": { "a": null, "b": "2" } } })),
            (STRATEGIC, r#"{"spec":{"leaseTransitions":3}}"#, 200, json!({ "spec": { "leaseTransitions": 3 } })),
            (
                JSON,
                r#"[{"op":"test","path":"/spec/leaseTransitions","value":3},{"op":"remove","path":"/metadata/labels"}]"#,
                200,
                json!({ "metadata": { "labels": null } }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn patches_are_refused_as_in_kubernetes() {
    let client = with_job().await;
    let unprocessable = json!({
        "reason": "Invalid", "message": "the server rejected our request due to an error in our request", "details": {},
    });
    client
        .check(&[
            ("PATCH leases/no\ncontent-type: application/merge-patch+json", "{}", 404, json!({ "reason": "NotFound" })),
            (JSON, r#"[{"op":"test","path":"/spec/leaseTransitions","value":2}]"#, 422, unprocessable.clone()),
            (JSON, r#"[{"op":"remove","path":"/spec/holderIdentity"}]"#, 422, unprocessable),
            (JSON, "{}", 400, json!({ "reason": "BadRequest" })),
            (MERGE, "{", 400, json!({ "reason": "BadRequest" })),
            (MERGE, r#"{"spec":{"leaseDurationSeconds":"x"}}"#, 422, json!({ "reason": "Invalid" })),
            (MERGE, r#"{"metadata":{"resourceVersion":"999"}}"#, 409, json!({ "reason": "Conflict" })),
            (MERGE, r#"{"metadata":{"name":"zz"}}"#, 400, json!({ "reason": "BadRequest" })),
            (
                "PATCH leases/job\ncontent-type: application/json",
                "{}",
                415,
                json!({ "reason": "UnsupportedMediaType", "message": "415: Unsupported Media Type", "details": {} }),
            ),
            (
                "PATCH leases/job?force=true\ncontent-type: application/merge-patch+json",
                "{}",
                422,
                json!({ "message": "PatchOptions.meta.k8s.io \"\" is invalid: force: Forbidden: may not be specified for non-apply patch" }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn patch_that_changes_nothing_keeps_the_version() {
    let client = with_job().await;
    let before = client.expect(200, "GET leases/job", "").await;
    assert_eq!(client.expect(200, MERGE, r#"{"metadata":{"labels":{"a":"1"}}}"#).await, before);
}

#[tokio::test]
async fn patch_without_a_version_is_computed_anew_if_the_lease_changes() {
    let client = with_job().await;
    for label in ["x", "y"] {
        client.table.interfere(crate::table::put_label("job", label));
    }
    let patched = client.expect(200, MERGE, r#"{"metadata":{"labels":{"b":"2"}}}"#).await;
    assert_eq!(patched["metadata"]["labels"], json!({ "x": "1", "b": "2" }), "both other writes came first");
    client.table.interfere(crate::table::put_label("job", "z"));
    let version = patched["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let conditional = format!(r#"{{"metadata":{{"resourceVersion":"{version}","labels":{{"c":"3"}}}}}}"#);
    client.expect(409, MERGE, &conditional).await;
}

#[tokio::test]
async fn patch_without_a_version_never_conflicts() {
    let client = with_job().await;
    let interfere =
        |writes| (0..writes).for_each(|n| client.table.interfere(crate::table::put_label("job", &format!("x{n}"))));
    interfere(200);
    client.expect(200, MERGE, r#"{"metadata":{"labels":{"b":"2"}}}"#).await;
    interfere(5_000);
    let given_up = client.send(MERGE, r#"{"metadata":{"labels":{"c":"3"}}}"#).await;
    assert_eq!((given_up.code, given_up.headers.contains_key("retry-after")), (429, true), "clients send it again");
}

#[tokio::test]
async fn apply_creates_a_lease_and_protects_its_fields() {
    let client = Client::new();
    let yaml =
        "apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata:\n  name: job\nspec:\n  leaseTransitions: 1\n";
    let created = client.expect(201, &apply("fieldManager=m1"), yaml).await;
    assert_eq!(created["metadata"]["managedFields"][0]["operation"], "Apply");
    assert_eq!(client.expect(200, &apply("fieldManager=m1"), yaml).await, created);
    let other = yaml.replace("leaseTransitions: 1", "leaseTransitions: 2");
    client
        .check(&[
            (
                &apply("fieldManager=m2"),
                &other,
                409,
                json!({
                    "reason": "Conflict",
                    "message": "Apply failed with 1 conflict: conflict with \"m1\": .spec.leaseTransitions",
                    "details": { "causes": [{
                        "reason": "FieldManagerConflict", "message": "conflict with \"m1\"",
                        "field": ".spec.leaseTransitions",
                    }] },
                }),
            ),
            (&apply("fieldManager=m2&force=true"), &other, 200, json!({ "spec": { "leaseTransitions": 2 } })),
            (&apply(""), yaml, 422, json!({ "reason": "Invalid" })),
        ])
        .await;
}

#[tokio::test]
async fn apply_may_leave_out_the_name_and_honours_a_version() {
    let client = with_job().await;
    let with = |metadata: &str| {
        format!(
            r#"{{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{{{metadata}}},"spec":{{"holderIdentity":"a"}}}}"#
        )
    };
    client.expect(409, &apply("fieldManager=m"), &with(r#""resourceVersion":"999""#)).await;
    client.expect(200, &apply("fieldManager=m"), &with("")).await;
    client.expect(200, "DELETE leases/job", "").await;
    client.expect(400, &apply("fieldManager=m"), &with("")).await;
    client.expect(201, &apply("fieldManager=m"), &with(r#""name":"job","resourceVersion":"999""#)).await;
}
