//! DELETE of one lease and of many, with preconditions and finalizers.

use serde_json::{Value, json};

use crate::client::Client;

async fn create(client: &Client, name: &str, finalizers: &[&str]) -> Value {
    let body = json!({ "metadata": { "name": name, "labels": { "app": name }, "finalizers": finalizers } });
    client.expect(201, "POST leases", &body.to_string()).await
}

#[tokio::test]
async fn deletion_answers_what_was_deleted() {
    let client = Client::new();
    let lease = create(&client, "job", &[]).await;
    let answer = client.expect(200, "DELETE leases/job", r#"{"propagationPolicy":"Background"}"#).await;
    let expected = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
        "details": { "name": "job", "group": "coordination.k8s.io", "kind": "leases", "uid": lease["metadata"]["uid"] },
    });
    assert_eq!(answer, expected);
    client.expect(404, "DELETE leases/job", "").await;
}

#[tokio::test]
async fn preconditions_are_honoured() {
    let client = Client::new();
    let lease = create(&client, "job", &[]).await;
    let uid = lease["metadata"]["uid"].as_str().unwrap_or_default();
    let fits = format!(r#"{{"preconditions":{{"uid":"{uid}","resourceVersion":"1001"}}}}"#);
    client
        .check(&[
            (
                "DELETE leases/job",
                r#"{"preconditions":{"uid":"x"}}"#,
                409,
                json!({
                    "reason": "Conflict", "details": { "kind": "Lease" },
                    "message": format!(
                        "Operation cannot be fulfilled on Lease.coordination.k8s.io \"job\": the UID in the precondition \
                         (x) does not match the UID in record ({uid}). The object might have been deleted and then \
                         recreated"
                    ),
                }),
            ),
            ("DELETE leases/job", r#"{"preconditions":{"resourceVersion":"1"}}"#, 409, json!({ "reason": "Conflict" })),
            ("DELETE leases/job?dryRun=All", &fits, 200, json!({ "status": "Success" })),
            ("DELETE leases/job", r#"{"dryRun":["All"]}"#, 200, json!({ "status": "Success" })),
            ("DELETE leases/job", &fits, 200, json!({ "status": "Success" })),
        ])
        .await;
}

#[tokio::test]
async fn finalizers_delay_a_deletion() {
    let client = Client::new();
    create(&client, "job", &["example.com/x"]).await;
    let marked = client.expect(200, "DELETE leases/job", "").await;
    let metadata = &marked["metadata"];
    assert_eq!(
        (&metadata["deletionTimestamp"], &metadata["deletionGracePeriodSeconds"]),
        (&json!("2026-12-01T00:00:00Z"), &json!(0))
    );
    assert_eq!(client.expect(200, "DELETE leases/job", "").await, marked, "a second deletion changes nothing");
    let merge = "PATCH leases/job\ncontent-type: application/merge-patch+json";
    client.expect(422, merge, r#"{"metadata":{"finalizers":["example.com/x","example.com/y"]}}"#).await;
    let last = client.expect(200, merge, r#"{"metadata":{"finalizers":null}}"#).await;
    assert_eq!(last["metadata"]["name"], "job");
    client.expect(404, "GET leases/job", "").await;
}

#[tokio::test]
async fn deletion_in_the_foreground_is_done_at_once() {
    // A kube-apiserver would wait for its garbage collector, which Tenure neither has nor needs.
    let client = Client::new();
    create(&client, "job", &[]).await;
    client.expect(200, "DELETE leases/job", r#"{"propagationPolicy":"Foreground"}"#).await;
    client.expect(404, "GET leases/job", "").await;
}

#[tokio::test]
async fn collection_is_deleted_by_selectors() {
    let client = Client::new();
    for name in ["a", "b", "c", "d", "e"] {
        create(&client, name, &[]).await;
    }
    let deleted = client.expect(200, "DELETE leases?labelSelector=app+notin+(b,e)", "").await;
    let names = |list: &Value| -> Vec<String> {
        let items = list["items"].as_array().expect("it is a list");
        items.iter().map(|item| item["metadata"]["name"].as_str().unwrap_or("?").to_owned()).collect()
    };
    assert_eq!(
        (deleted["kind"].as_str(), names(&deleted)),
        (Some("LeaseList"), vec!["a".into(), "c".into(), "d".into()])
    );
    assert_eq!(names(&client.expect(200, "GET leases", "").await), ["b", "e"]);
    assert_eq!(client.expect(200, "DELETE leases?labelSelector=app%3Dno", "").await["items"], json!([]));
}

#[tokio::test]
async fn propagation_policy_gives_the_garbage_collector_of_a_cluster_its_finalizer() {
    let (client, lease) = (Client::new(), r#"{"metadata":{"name":"owner"}}"#);
    let delete = "DELETE leases/owner\nauthorization: Bearer cluster";
    let by_query = "DELETE leases/owner?propagationPolicy=Orphan\nauthorization: Bearer cluster";
    let marked = |finalizer| json!({ "metadata": { "finalizers": [finalizer], "deletionGracePeriodSeconds": 0 } });
    let (gone, invalid) = (json!({ "status": "Success" }), json!({ "reason": "Invalid" }));
    let collected = r#"{"metadata":{"finalizers":null}}"#;
    client
        .check(&[
            ("POST leases", lease, 201, json!({})),
            (delete, r#"{"propagationPolicy":"Sideways"}"#, 422, invalid.clone()),
            ("DELETE leases/owner?propagationPolicy=Sideways", "", 422, invalid.clone()),
            (delete, r#"{"propagationPolicy":"Orphan","orphanDependents":true}"#, 422, invalid),
            (by_query, "", 200, marked("orphan")),
            (delete, "", 200, marked("orphan")),
            (delete, r#"{"propagationPolicy":"Foreground"}"#, 200, marked("foregroundDeletion")),
            (delete, r#"{"orphanDependents":true}"#, 200, marked("orphan")),
            (delete, r#"{"propagationPolicy":"Background"}"#, 200, gone.clone()),
            ("POST leases", lease, 201, json!({})),
            (delete, r#"{"propagationPolicy":"Orphan"}"#, 200, marked("orphan")),
            ("PATCH leases/owner\ncontent-type: application/merge-patch+json", collected, 200, json!({})),
            ("POST leases", lease, 201, json!({})),
            ("DELETE leases/owner", r#"{"propagationPolicy":"Orphan"}"#, 200, gone),
        ])
        .await;
}
