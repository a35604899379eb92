//! Requests that would take much memory or time.

use serde_json::{Value, json};
use tenure_kube::protobuf;

use crate::client::Client;

#[tokio::test]
async fn small_body_cannot_make_a_large_document() {
    let encoded = |metadata| protobuf::encode(&json!({ "kind": "Lease", "metadata": metadata }));
    let fields: Value = (0..20_000).map(|number| (number.to_string(), json!({}))).collect();
    let bodies: [(&str, Vec<u8>); 6] = [
        ("json", json!({ "a": vec![0; 20_000] }).to_string().into()),
        ("yaml", format!("a: &a {}\nb: [{}]", "x".repeat(10_000), "*a,".repeat(1_000)).into()),
        ("yaml", format!("a: {}{}{}", "&a [".repeat(100), "0,".repeat(1_000), "]".repeat(100)).into()),
        ("yaml", "# a comment\n".repeat(100_000).into()),
        ("vnd.kubernetes.protobuf", encoded(json!({ "finalizers": vec!["a"; 20_000] }))),
        ("vnd.kubernetes.protobuf", encoded(json!({ "managedFields": [{ "fieldsV1": fields }] }))),
    ];
    for (format, body) in bodies {
        let answer = Client::new().send(&format!("POST leases\ncontent-type: application/{format}"), body).await;
        assert!(answer.code == 400 && answer.text().contains("more than"), "{format}: {:.300}", answer.text());
    }
}

#[tokio::test]
async fn request_without_memory_for_its_body_its_lease_or_its_answer_is_refused_and_changes_nothing() {
    let client = Client::new();
    let large = json!({ "metadata": { "name": "job", "annotations": { "a": "x".repeat(10_000) } } }).to_string();
    client.expect(201, "POST leases", &large).await;
    client.table.limit_memory(5_000);
    for read in ["GET leases", "GET leases/job", "GET /openapi/v3/apis/coordination.k8s.io/v1"] {
        let answer = client.send(read, "").await;
        assert_eq!((answer.code, answer.header("retry-after")), (429, "1"), "{read}");
    }
    let (patch, before) = ("PATCH leases/job\ncontent-type: application/merge-patch+json", client.table.revision());
    client.expect(429, patch, &large.replace('x', "y")).await;
    client.expect(429, patch, r#"{"metadata":{"labels":{"a":"b"}}}"#).await;
    assert_eq!(client.table.revision(), before);
    client.expect(201, "POST leases", r#"{"metadata":{"name":"small"}}"#).await;
}

#[tokio::test]
async fn namespaces_come_in_pages() {
    let client = Client::new();
    let first = client.expect(200, "GET /api/v1/namespaces?limit=2", "").await;
    assert_eq!(first["items"].as_array().map(Vec::len), Some(2));
    let token = first["metadata"]["continue"].as_str().expect("there is a third");
    let last = client.expect(200, &format!("GET /api/v1/namespaces?limit=2&continue={token}"), "").await;
    assert_eq!(last["items"][0]["metadata"]["name"], "kube-system");
    assert_eq!(last["metadata"]["continue"], Value::Null);
}
