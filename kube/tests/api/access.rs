//! Rights: which callers are refused, what they may do, and the answers of a server that is not ready.

use std::time::Duration;

use serde_json::json;
use tenure_kube::store::{StoreError, Verb};

use crate::client::Client;

const ALICE: &str = "authorization: Bearer alice";

#[tokio::test]
async fn unknown_credentials_are_refused() {
    let client = Client::new();
    let answer = client.send("GET leases\nauthorization: Bearer mallory", "").await;
    let expected = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "Unauthorized",
        "reason": "Unauthorized", "code": 401,
    });
    assert_eq!((answer.code, answer.json()), (401, expected));
    assert_eq!(client.send("GET /healthz\nauthorization: Bearer mallory", "").await.text(), "ok");
}

#[tokio::test]
async fn missing_right_is_forbidden_and_named() {
    let client = Client::new();
    client
        .expect(
            201,
            "POST leases",
            r#"{"metadata":{"name":"job"},"spec":{"holderIdentity":"a","leaseDurationSeconds":9}}"#,
        )
        .await;
    client.table.deny(&[Verb::Get, Verb::List, Verb::Put, Verb::Revoke]);
    let forbidden = |verb: &str, name: &str, place: &str| {
        json!({ "reason": "Forbidden", "code": 403, "message": format!(
            "leases.coordination.k8s.io{name} is forbidden: User \"user:alice\" cannot {verb} resource \"leases\" in API \
             group \"coordination.k8s.io\" {place}: no role allows it"
        ) })
    };
    let here = "in the namespace \"default\"";
    let merge = format!("PATCH leases/job\ncontent-type: application/merge-patch+json\n{ALICE}");
    client
        .check(&[
            (&format!("GET leases/job\n{ALICE}"), "", 403, forbidden("get", " \"job\"", here)),
            (&format!("GET leases\n{ALICE}"), "", 403, forbidden("list", "", here)),
            (
                &format!("GET /apis/coordination.k8s.io/v1/leases\n{ALICE}"),
                "",
                403,
                forbidden("list", "", "at the cluster scope"),
            ),
            (&merge, r#"{"metadata":{"labels":{"a":"b"}}}"#, 403, forbidden("patch", " \"job\"", here)),
            (&merge, r#"{"spec":{"renewTime":"2026-12-01T00:00:01.000000Z"}}"#, 200, json!({ "kind": "Lease" })),
            (&format!("DELETE leases/job\n{ALICE}"), "", 403, forbidden("delete", " \"job\"", here)),
            (&merge, r#"{"spec":{"holderIdentity":null}}"#, 200, json!({ "kind": "Lease" })),
            (&format!("DELETE leases/job\n{ALICE}"), "", 200, json!({ "status": "Success" })),
        ])
        .await;
}

#[tokio::test]
async fn caller_can_ask_who_it_is_and_what_it_may_do() {
    let client = Client::new();
    client.table.deny(&[Verb::Delete, Verb::Revoke]);
    let ask = |verb: &str| {
        json!({ "kind": "SelfSubjectAccessReview", "apiVersion": "authorization.k8s.io/v1", "spec": {
            "resourceAttributes": {
                "namespace": "default", "verb": verb, "group": "coordination.k8s.io", "resource": "leases",
            },
        } })
        .to_string()
    };
    let access = "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    client
        .check(&[
            (
                access,
                &ask("update"),
                201,
                json!({ "status": { "allowed": true, "reason": "role everything allows it" } }),
            ),
            (access, &ask("delete"), 201, json!({ "status": { "allowed": false, "reason": "no role allows it" } })),
            (
                "POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
                r#"{"spec":{"namespace":"default"}}"#,
                201,
                json!({ "status": { "incomplete": true, "resourceRules": [{
                    "verbs": ["get", "list", "watch", "create", "update", "patch"],
                    "apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
                }] } }),
            ),
            (
                &format!("POST /apis/authentication.k8s.io/v1/selfsubjectreviews\n{ALICE}"),
                "{}",
                201,
                json!({ "status": { "userInfo": { "username": "user:alice", "groups": ["group:staff"] } } }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn server_without_a_raft_leader_says_when_to_try_again() {
    let client = Client::new();
    let unavailable =
        StoreError::Unavailable { message: "no raft leader".to_owned(), retry_after: Duration::from_millis(10) };
    client.table.fail_with(Some(unavailable));
    for (request, body) in
        [("GET leases/job", ""), ("GET leases", ""), ("POST leases", r#"{"metadata":{"name":"job"}}"#)]
    {
        let answer = client.send(request, body).await;
        assert_eq!((answer.code, answer.header("retry-after")), (503, "1"), "{request}");
        let details = json!({ "retryAfterSeconds": 1 });
        assert_eq!((&answer.json()["reason"], &answer.json()["details"]), (&json!("ServiceUnavailable"), &details));
    }
    assert_eq!(client.send("GET /livez", "").await.code, 200);
    assert_eq!(client.send("GET /readyz", "").await.code, 500);
    // Without a time, because client-go would send the request again.
    client.table.fail_with(Some(StoreError::Unknown("the outcome is not known".to_owned())));
    let answer = client.send("POST leases", r#"{"metadata":{"name":"job"}}"#).await;
    assert_eq!((answer.code, answer.header("retry-after")), (504, ""));
}

#[tokio::test]
async fn finalizer_is_no_way_around_the_right_to_revoke() {
    let (client, patch) = (Client::new(), "PATCH leases/job\ncontent-type: application/merge-patch+json");
    client.table.deny(&[Verb::Revoke]);
    client.expect(201, "POST leases", r#"{"metadata":{"name":"job","finalizers":["a"]}}"#).await;
    client.expect(200, "DELETE leases/job", "").await;
    client.expect(200, patch, r#"{"spec":{"holderIdentity":"a","leaseDurationSeconds":9}}"#).await;
    client.expect(403, "DELETE leases/job", "").await;
    client.expect(403, patch, r#"{"metadata":{"finalizers":null}}"#).await;
    assert!(client.table.lease("job").is_some_and(|lease| lease.holder.is_some()));
}
