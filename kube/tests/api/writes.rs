//! POST and PUT: what is answered, what is kept, and what is refused.

use serde_json::{Value, json};

use crate::client::{Client, LEASES};

/// The JSON that client-go sends to create the lease of an election.
const JOB: &str = r#"{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{"name":"job","namespace":"default",
    "creationTimestamp":null,"labels":{"app":"web"}},"spec":{"holderIdentity":"a","leaseDurationSeconds":15,
    "acquireTime":"2026-12-01T00:00:00.000000Z","renewTime":"2026-12-01T00:00:00.000000Z","leaseTransitions":0}}"#;

/// The error for an object that breaks a rule.
fn invalid(message: &str, field: &str) -> Value {
    json!({
        "kind": "Status", "status": "Failure", "reason": "Invalid", "code": 422,
        "message": format!("Lease.coordination.k8s.io \"job\" is invalid: {field}: {message}"),
        "details": { "name": "job", "group": "coordination.k8s.io", "kind": "Lease", "causes": [
            { "reason": "FieldValueInvalid", "message": message, "field": field },
        ]},
    })
}

#[tokio::test]
async fn created_lease_is_answered_as_kubernetes_writes_it() {
    let client = Client::new();
    let answer = client.send("POST leases\nuser-agent: kubectl/v1.37\ncontent-type: application/json", JOB).await;
    assert_eq!((answer.code, answer.header("content-type")), (201, "application/json"));
    assert_eq!(answer.header("cache-control"), "no-cache, private");
    assert_eq!(answer.header("audit-id").len(), 36);
    let created = answer.json();
    let uid = created["metadata"]["uid"].as_str().expect("it has a UID");
    let expected = json!({
        "kind": "Lease",
        "apiVersion": "coordination.k8s.io/v1",
        "metadata": {
            "name": "job",
            "namespace": "default",
            "uid": uid,
            "resourceVersion": "1001",
            "creationTimestamp": "2026-12-01T00:00:00Z",
            "labels": { "app": "web" },
            "annotations": { "tenure.dev/state": "Held", "tenure.dev/token": "1001" },
            "managedFields": [{
                "manager": "kubectl",
                "operation": "Update",
                "apiVersion": "coordination.k8s.io/v1",
                "time": "2026-12-01T00:00:00Z",
                "fieldsType": "FieldsV1",
                "fieldsV1": {
                    "f:metadata": { "f:labels": { ".": {}, "f:app": {} } },
                    "f:spec": {
                        "f:acquireTime": {}, "f:holderIdentity": {}, "f:leaseDurationSeconds": {},
                        "f:leaseTransitions": {}, "f:renewTime": {},
                    },
                },
            }],
        },
        "spec": {
            "holderIdentity": "a",
            "leaseDurationSeconds": 15,
            "acquireTime": "2026-12-01T00:00:00.000000Z",
            "renewTime": "2026-12-01T00:00:00.000000Z",
            "leaseTransitions": 0,
        },
    });
    assert_eq!(answer.text(), format!("{expected}\n"), "the order of the fields counts, too");
    assert_eq!(client.send("GET leases/job", "").await.text(), answer.text());
}

#[tokio::test]
async fn lease_without_a_spec_has_an_empty_one_and_no_managers() {
    let client = Client::new();
    let created = client.expect(201, "POST leases", r#"{"metadata":{"name":"empty"}}"#).await;
    assert_eq!((&created["spec"], created["metadata"].get("managedFields")), (&json!({}), None));
}

#[tokio::test]
async fn create_is_refused_as_in_kubernetes() {
    let client = Client::new();
    client.expect(201, "POST leases", JOB).await;
    client
        .check(&[
            (
                "POST leases",
                JOB,
                409,
                json!({
                    "reason": "AlreadyExists", "message": "leases.coordination.k8s.io \"job\" already exists",
                    "details": { "name": "job", "group": "coordination.k8s.io", "kind": "leases" }, "code": 409,
                }),
            ),
            (
                "POST leases",
                r#"{"metadata":{"name":"job"},"spec":{"leaseDurationSeconds":0}}"#,
                422,
                invalid("Invalid value: 0: must be greater than 0", "spec.leaseDurationSeconds"),
            ),
            (
                "POST leases",
                r#"{"metadata":{"name":"job","namespace":"other"}}"#,
                400,
                json!({
                    "reason": "BadRequest",
                    "message": "the namespace of the provided object does not match the namespace sent on the request",
                }),
            ),
            (
                "POST leases",
                r#"{"metadata":{"name":"new","resourceVersion":"7"}}"#,
                500,
                json!({ "reason": null, "message": "resourceVersion should not be set on objects to be created" }),
            ),
            (
                "POST leases",
                r#"{"metadata":{"name":"new"},"spec":{"leaseDurationSeconds":"15"}}"#,
                400,
                json!({
                    "reason": "BadRequest",
                    "message": "Lease in version \"v1\" cannot be handled as a Lease: json: cannot unmarshal string into \
                                Go struct field LeaseSpec.spec.leaseDurationSeconds of type int32",
                }),
            ),
            ("POST leases", "{", 400, json!({ "reason": "BadRequest" })),
            ("POST leases", "", 400, json!({ "reason": "BadRequest" })),
            ("POST leases", "null", 422, json!({ "reason": "Invalid" })),
        ])
        .await;
}

#[tokio::test]
async fn create_with_wrong_options_or_at_a_wrong_place_is_refused() {
    let client = Client::new();
    client
        .check(&[
            (
                "POST leases?dryRun=Some",
                r#"{"metadata":{"name":"new"}}"#,
                422,
                json!({
                    "message": "CreateOptions.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"Some\"]: \
                                supported values: \"All\"",
                    "details": { "group": "meta.k8s.io", "kind": "CreateOptions" },
                }),
            ),
            (
                "POST leases\ncontent-type: text/plain",
                JOB,
                415,
                json!({
                    "reason": "UnsupportedMediaType",
                    "message": "the body of the request was in an unknown format - accepted media types include: \
                                application/json, application/yaml, application/vnd.kubernetes.protobuf",
                    "details": null,
                }),
            ),
            (
                "POST /apis/coordination.k8s.io/v1/leases",
                JOB,
                405,
                json!({
                    "reason": "MethodNotAllowed", "details": {},
                    "message": "the server does not allow this method on the requested resource",
                }),
            ),
            (
                "POST /apis/coordination.k8s.io/v1/namespaces/No_Such/leases",
                JOB,
                400,
                json!({ "reason": "BadRequest" }),
            ),
            (
                "POST /apis/coordination.k8s.io/v1/namespaces/No_Such/leases",
                r#"{"metadata":{"name":"new"}}"#,
                404,
                json!({
                    "message": "namespaces \"No_Such\" not found",
                    "details": { "name": "No_Such", "kind": "namespaces", "group": null },
                }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn large_body_is_refused() {
    let client = Client::new();
    let answer = client.send("POST leases", vec![b' '; (3 << 20) + 1]).await;
    assert_eq!(answer.code, 413);
    assert_eq!(answer.json()["reason"], "RequestEntityTooLarge");
    assert_eq!(answer.json()["message"], "Request entity too large: limit is 3145728");
}

#[tokio::test]
async fn generated_name_is_a_free_one() {
    let client = Client::new();
    let body = r#"{"metadata":{"generateName":"job-"}}"#;
    let created = client.expect(201, "POST leases", body).await;
    assert_eq!(created["metadata"]["generateName"], "job-");
    let name = created["metadata"]["name"].as_str().expect("it has a name");
    assert!(name.len() == 9 && name.starts_with("job-"), "{name}");
    client.table.repeat_randomness();
    let other = client.expect(201, "POST leases", body).await;
    assert_ne!(other["metadata"]["name"], name, "the same random number gives another name if the first is taken");
}

#[tokio::test]
async fn unknown_fields_are_dropped_with_a_warning_or_refused() {
    let client = Client::new();
    let body = r#"{"metadata":{"name":"job"},"spec":{"nosuch":1}}"#;
    let strict = client.expect(400, "POST leases?fieldValidation=Strict", body).await;
    assert_eq!(
        strict["message"],
        "Lease in version \"v1\" cannot be handled as a Lease: strict decoding error: unknown field \"spec.nosuch\""
    );
    let warned = client.send("POST leases", body).await;
    assert_eq!((warned.code, warned.header("warning")), (201, r#"299 - "unknown field \"spec.nosuch\"""#));
    assert_eq!(warned.json()["spec"], json!({}));
    client.expect(200, "DELETE leases/job", "").await;
    assert_eq!(client.send("POST leases?fieldValidation=Ignore", body).await.header("warning"), "");
}

#[tokio::test]
async fn warning_names_a_field_that_is_not_ascii() {
    let warned = Client::new().send("POST leases", r#"{"metadata":{"name":"job"},"spec":{"durée":1}}"#).await;
    assert_eq!(warned.header("warning"), r#"299 - "unknown field \"spec.durée\"""#);
}

#[tokio::test]
async fn put_replaces_what_its_client_has_read() {
    let client = Client::new();
    let created = client.expect(201, "POST leases", JOB).await;
    let mut edited = created.clone();
    edited["metadata"]["labels"] = json!({ "app": "api" });
    edited["metadata"]["annotations"] = json!({ "note": "x", "tenure.dev/token": "1" });
    edited["metadata"]["creationTimestamp"] = Value::Null;
    let answer = client.expect(200, "PUT leases/job", &edited.to_string()).await;
    assert_eq!(answer["metadata"]["labels"], json!({ "app": "api" }));
    assert_eq!(
        answer["metadata"]["annotations"],
        json!({ "note": "x", "tenure.dev/state": "Held", "tenure.dev/token": "1001" }),
        "annotations of the server are not written by clients"
    );
    for kept in ["uid", "creationTimestamp"] {
        assert_eq!(answer["metadata"][kept], created["metadata"][kept]);
    }
    assert_eq!(answer["metadata"]["resourceVersion"], "1002");
    let same = client.expect(200, "PUT leases/job", &answer.to_string()).await;
    assert_eq!(same, answer, "a write that changes nothing leaves the version as it is");
}

#[tokio::test]
async fn put_is_refused_as_in_kubernetes() {
    let client = Client::new();
    let created = client.expect(201, "POST leases", JOB).await;
    let with = |field: &str, value: &str| {
        let mut object = created.clone();
        object["metadata"][field] = value.into();
        object.to_string()
    };
    let modified = json!({
        "reason": "Conflict",
        "message": "Operation cannot be fulfilled on leases.coordination.k8s.io \"job\": the object has been modified; \
                    please apply your changes to the latest version and try again",
        "details": { "name": "job", "group": "coordination.k8s.io", "kind": "leases" },
    });
    let missing = json!({
        "reason": "Invalid",
        "message": "leases.coordination.k8s.io \"job\" is invalid: metadata.resourceVersion: Invalid value: 0: must be \
                    specified for an update",
        "details": { "name": "job", "group": "coordination.k8s.io", "kind": "leases" },
    });
    let other_uid = "00000000-0000-4000-8000-000000000000";
    let uid = created["metadata"]["uid"].as_str().unwrap_or_default();
    client
        .check(&[
            ("PUT leases/job", &with("resourceVersion", "999"), 409, modified.clone()),
            ("PUT leases/job", &with("resourceVersion", "999999"), 409, modified),
            ("PUT leases/job", &with("resourceVersion", ""), 422, missing.clone()),
            ("PUT leases/job", &with("resourceVersion", "0"), 422, missing),
            ("PUT leases/job", &with("resourceVersion", "abc"), 500, json!({ "reason": null })),
            (
                "PUT leases/job",
                &with("uid", other_uid),
                409,
                json!({ "message": format!(
                    "Operation cannot be fulfilled on leases.coordination.k8s.io \"job\": Precondition failed: UID in \
                     precondition: {other_uid}, UID in object meta: {uid}"
                ) }),
            ),
            (
                "PUT leases/job",
                &with("name", "zz"),
                400,
                json!({ "message": "the name of the object (zz) does not match the name on the URL (job)" }),
            ),
            (
                "PUT leases/job",
                &with("name", ""),
                400,
                json!({
                    "message": "the name of the object (job based on URL) was undeterminable: name must be provided",
                }),
            ),
            ("PUT leases/job", &with("namespace", "other"), 400, json!({ "reason": "BadRequest" })),
        ])
        .await;
}

#[tokio::test]
async fn put_creates_a_missing_lease_even_with_an_old_version() {
    let client = Client::new();
    let created = client.expect(201, "POST leases", JOB).await;
    client.expect(200, "DELETE leases/job", "").await;
    client.expect(409, "PUT leases/job", &created.to_string()).await;
    let mut renewed = created.clone();
    renewed["metadata"]["uid"] = Value::Null;
    let again = client.expect(201, "PUT leases/job", &renewed.to_string()).await;
    assert_ne!(again["metadata"]["uid"], created["metadata"]["uid"]);
    assert_eq!(again["metadata"]["annotations"]["tenure.dev/state"], "Held");
}

#[tokio::test]
async fn dry_run_answers_like_the_write_and_changes_nothing() {
    let client = Client::new();
    let tried = client.expect(201, "POST leases?dryRun=All", JOB).await;
    assert_eq!(tried["spec"]["holderIdentity"], "a");
    assert!(tried["metadata"]["uid"].is_string() && tried["metadata"]["creationTimestamp"].is_string(), "{tried}");
    client.expect(404, "GET leases/job", "").await;
    let created = client.expect(201, "POST leases", JOB).await;
    let mut edited = created.clone();
    edited["metadata"]["labels"]["app"] = "api".into();
    let tried = client.expect(200, "PUT leases/job?dryRun=All", &edited.to_string()).await;
    assert_eq!(tried["metadata"]["labels"]["app"], "api");
    assert_eq!(tried["metadata"]["resourceVersion"], created["metadata"]["resourceVersion"]);
    assert_eq!(client.expect(200, "GET leases/job", "").await, created);
}

#[tokio::test]
async fn only_one_of_several_writes_with_one_version_succeeds() {
    let client = Client::new();
    let created = client.expect(201, "POST leases", JOB).await;
    let put = |n: u32| {
        let (client, mut object) = (client.clone(), created.clone());
        object["metadata"]["labels"]["app"] = n.to_string().into();
        async move { client.send(&format!("PUT {LEASES}/job"), object.to_string()).await.code }
    };
    let mut codes = futures::future::join_all((0..8).map(put)).await;
    codes.sort_unstable();
    assert_eq!(codes, [200, 409, 409, 409, 409, 409, 409, 409]);
}
