//! The forms of answers, and the documents that describe the API.

use serde_json::json;
use tenure_kube::protobuf;

use crate::client::Client;

const TABLE: &str = "accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const PROTOBUF: &str = "accept: application/vnd.kubernetes.protobuf,application/json";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

async fn with_job() -> Client {
    let client = Client::new();
    client.expect(201, "POST leases", r#"{"metadata":{"name":"job"},"spec":{"holderIdentity":"a"}}"#).await;
    client
}

#[tokio::test]
async fn kubectl_gets_a_table() {
    let client = with_job().await;
    for (request, version) in [("GET leases?limit=500", "1001"), ("GET leases/job", "1001")] {
        let answer = client.send(&format!("{request}\n{TABLE}"), "").await;
        let table = answer.json();
        assert_eq!((answer.header("content-type"), &table["kind"]), ("application/json", &json!("Table")), "{request}");
        assert_eq!(table["metadata"], json!({ "resourceVersion": version }));
        assert_eq!(
            table["rows"][0]["cells"].as_array().map(|cells| &cells[..3]),
            Some(&[json!("job"), json!("a"), json!("0s")][..])
        );
        assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
        assert_eq!(table["columnDefinitions"][1]["name"], "Holder");
    }
    let empty = client.expect(200, &format!("GET leases?labelSelector=no\n{TABLE}"), "").await;
    assert_eq!((&empty["rows"], empty["columnDefinitions"].is_array()), (&json!([]), true));
    assert_eq!(client.expect(404, &format!("GET leases/no\n{TABLE}"), "").await["kind"], "Status");
    client.expect(400, &format!("GET leases?includeObject=Nope\n{TABLE}"), "").await;
}

#[tokio::test]
async fn protobuf_is_read_and_written_even_for_errors() {
    let client = with_job().await;
    for (request, code, kind) in
        [("GET leases/job", 200, "Lease"), ("GET leases", 200, "LeaseList"), ("GET leases/no", 404, "Status")]
    {
        let answer = client.send(&format!("{request}\n{PROTOBUF}"), "").await;
        assert_eq!((answer.code, answer.header("content-type")), (code, "application/vnd.kubernetes.protobuf"));
        assert_eq!(protobuf::decode(&answer.body).expect("it is protobuf")["kind"], kind);
    }
    let mut lease = client.expect(200, "GET leases/job", "").await;
    lease["spec"]["leaseTransitions"] = 7.into();
    let put = "PUT leases/job\ncontent-type: application/vnd.kubernetes.protobuf";
    let answer = client.send(put, protobuf::encode(&lease)).await;
    assert_eq!((answer.code, &answer.json()["spec"]["leaseTransitions"]), (200, &json!(7)));
    let list = client.send(&format!("GET leases\n{PROTOBUF}"), "").await;
    let items = &protobuf::decode(&list.body).expect("it is protobuf")["items"];
    assert_eq!(items[0]["spec"]["leaseTransitions"], 7);
}

#[tokio::test]
async fn yaml_and_indented_json_are_for_people() {
    let client = with_job().await;
    let yaml = client.send("GET leases\naccept: application/yaml", "").await;
    assert_eq!(yaml.header("content-type"), "application/yaml");
    assert!(
        yaml.text().starts_with("kind: LeaseList\napiVersion: coordination.k8s.io/v1\nmetadata:\n  resourceVersion: \"1001\"\nitems:\n- metadata:\n    name: job\n"),
        "{}",
        yaml.text()
    );
    let empty = client.send("GET leases?labelSelector=no\naccept: application/yaml", "").await;
    assert!(empty.text().ends_with("items: []\n"), "{}", empty.text());
    for request in ["GET leases\nuser-agent: curl/8", "GET leases/job?pretty=1"] {
        assert!(client.send(request, "").await.text().starts_with("{\n  \"kind\""), "{request}");
    }
    let refused = client.expect(406, "GET leases\naccept: text/plain", "").await;
    assert_eq!((&refused["reason"], &refused["details"]), (&json!("NotAcceptable"), &json!({})));
    assert_eq!(client.send("GET leases?watch=true\naccept: application/yaml", "").await.code, 406);
}

#[tokio::test]
async fn metadata_can_be_had_alone() {
    let client = with_job().await;
    let one = "accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    let answer = client.expect(200, &format!("GET leases/job\n{one}"), "").await;
    assert_eq!((&answer["kind"], answer.get("spec")), (&json!("PartialObjectMetadata"), None));
    let list = client.expect(200, &format!("GET leases\n{one}"), "").await;
    assert_eq!(
        (&list["kind"], &list["items"][0]["metadata"]["name"]),
        (&json!("PartialObjectMetadataList"), &json!("job"))
    );
}

#[tokio::test]
async fn clients_find_out_what_the_api_has() {
    let client = Client::new();
    let groups = client.expect(200, "GET /apis", "").await;
    assert_eq!(
        (&groups["kind"], &groups["groups"][0]["name"]),
        (&json!("APIGroupList"), &json!("coordination.k8s.io"))
    );
    let aggregated = client.send(&format!("GET /apis\naccept: {AGGREGATED},application/json"), "").await;
    assert_eq!((aggregated.header("content-type"), aggregated.header("cache-control")), (AGGREGATED, "public"));
    let etag = aggregated.header("etag");
    let again = client.send(&format!("GET /apis\naccept: {AGGREGATED}\nif-none-match: {etag}"), "").await;
    assert_eq!((again.code, again.body.len()), (304, 0));
    let resources = client.expect(200, "GET /apis/coordination.k8s.io/v1", "").await;
    assert_eq!(resources["resources"][0]["name"], "leases");
    assert_eq!(client.expect(200, "GET /version", "").await["major"], "1");
    let index = client.expect(200, "GET /openapi/v3", "").await;
    let url =
        index["paths"]["apis/coordination.k8s.io/v1"]["serverRelativeURL"].as_str().expect("it has a URL").to_owned();
    assert_eq!(client.expect(200, &format!("GET {url}"), "").await["openapi"], "3.0.0");
    client.expect(404, "GET /apis/apps/v1", "").await;
    assert_eq!(client.send("GET //apis", "").await.text(), "404 page not found\n");
}

#[tokio::test]
async fn health_is_text() {
    let client = Client::new();
    assert_eq!(client.send("GET /readyz?verbose", "").await.text(), "[+]raft ok\nreadyz check passed\n");
    for path in ["/healthz", "/livez", "/readyz", "/readyz/raft"] {
        let answer = client.send(&format!("GET {path}"), "").await;
        assert_eq!(
            (answer.code, answer.text(), answer.header("content-type")),
            (200, "ok", "text/plain; charset=utf-8")
        );
    }
}
