//! GET and LIST: versions, pages and selectors.

use serde_json::{Value, json};

use crate::client::Client;

/// Creates leases with these names. Each has its name as the label `name`.
async fn with_leases(names: &[&str]) -> Client {
    let client = Client::new();
    for name in names {
        let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
        let body = json!({ "metadata": { "name": name, "labels": { "name": name } } }).to_string();
        let request = format!("POST /apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        client.expect(201, &request, &body).await;
    }
    client
}

fn names(list: &Value) -> Vec<&str> {
    list["items"]
        .as_array()
        .expect("a list has items")
        .iter()
        .filter_map(|item| item["metadata"]["name"].as_str())
        .collect()
}

#[tokio::test]
async fn missing_lease_is_not_found() {
    let client = Client::new();
    let not_found = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "leases.coordination.k8s.io \"job\" not found", "reason": "NotFound",
        "details": { "name": "job", "group": "coordination.k8s.io", "kind": "leases" }, "code": 404,
    });
    let answer = client.send("GET leases/job", "").await;
    assert_eq!((answer.code, answer.text()), (404, &*format!("{not_found}\n")));
    let unknown = json!({
        "reason": "NotFound", "message": "the server could not find the requested resource", "details": {},
    });
    client
        .check(&[
            ("GET leases/job/status", "", 404, unknown.clone()),
            ("GET /apis/coordination.k8s.io/v1/pods", "", 404, unknown.clone()),
            ("GET /apis/apps/v1/deployments", "", 404, unknown.clone()),
            ("GET /api/v1/namespaces/default/events", "", 404, unknown),
            ("HEAD leases/job", "", 405, json!({ "reason": "MethodNotAllowed" })),
            ("PATCH leases", "", 405, json!({ "reason": "MethodNotAllowed" })),
            ("POST leases/job", "", 405, json!({ "reason": "MethodNotAllowed" })),
        ])
        .await;
}

#[tokio::test]
async fn list_shows_the_leases_of_a_namespace_or_of_all_in_order() {
    let client = with_leases(&["b", "a", "other/c"]).await;
    let list = client.send("GET leases", "").await;
    let list_json = list.json();
    assert!(
        list.text().starts_with(
            r#"{"kind":"LeaseList","apiVersion":"coordination.k8s.io/v1","metadata":{"resourceVersion":"1003"},"items":[{"metadata":{"name":"a","#
        ),
        "{}",
        list.text()
    );
    assert_eq!(names(&list_json), ["a", "b"]);
    assert_eq!(list_json["items"][0].get("kind"), None);
    let mut one = client.expect(200, "GET leases/a", "").await;
    assert_eq!(one["metadata"].take(), list_json["items"][0]["metadata"]);
    assert_eq!(names(&client.expect(200, "GET /apis/coordination.k8s.io/v1/leases/", "").await), ["a", "b", "c"]);
    let empty = client.expect(200, "GET /apis/coordination.k8s.io/v1/namespaces/No_Such/leases", "").await;
    assert_eq!(empty["items"], json!([]));
}

#[tokio::test]
async fn selectors_choose_leases() {
    let client = with_leases(&["a", "b", "c", "other/a"]).await;
    for (query, expected) in [
        ("labelSelector=name%3Da", &["a"][..]),
        ("labelSelector=name+in+(a,b)", &["a", "b"]),
        ("labelSelector=name!%3Da,name", &["b", "c"]),
        ("fieldSelector=metadata.name%3Db", &["b"]),
        ("fieldSelector=metadata.name!%3Db", &["a", "c"]),
        ("fieldSelector=metadata.name%3Db&labelSelector=name%3Da", &[]),
        ("fieldSelector=metadata.namespace%3Dother", &[]),
    ] {
        let list = client.expect(200, &format!("GET leases?{query}"), "").await;
        assert_eq!(names(&list), expected, "{query}");
    }
    let request = "GET /apis/coordination.k8s.io/v1/leases?fieldSelector=metadata.name%3Da,metadata.namespace%3Dother";
    assert_eq!(names(&client.expect(200, request, "").await), ["a"]);
    client
        .check(&[
            (
                "GET leases?fieldSelector=spec.x%3Da",
                "",
                400,
                json!({ "message": "\"spec.x\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\"" }),
            ),
            (
                "GET leases?fieldSelector=bad",
                "",
                400,
                json!({ "message": "invalid selector: 'bad'; can't understand 'bad'" }),
            ),
            ("GET leases?labelSelector=a+b", "", 400, json!({ "reason": "BadRequest" })),
        ])
        .await;
}

#[tokio::test]
async fn pages_show_one_revision() {
    let client = with_leases(&["a", "b", "c", "d", "e"]).await;
    let first = client.expect(200, "GET leases?limit=2", "").await;
    assert_eq!((names(&first), &first["metadata"]["remainingItemCount"]), (vec!["a", "b"], &json!(3)));
    client.expect(200, "DELETE leases/d", "").await;
    client.expect(201, "POST leases", r#"{"metadata":{"name":"f"}}"#).await;
    let next =
        |page: &Value| format!("GET leases?limit=2&continue={}", page["metadata"]["continue"].as_str().unwrap_or("?"));
    let second = client.expect(200, &next(&first), "").await;
    assert_eq!((names(&second), &second["metadata"]["remainingItemCount"]), (vec!["c", "d"], &json!(1)));
    let third = client.expect(200, &next(&second), "").await;
    assert_eq!((names(&third), third["metadata"].get("continue")), (vec!["e"], None));
    for page in [&first, &second, &third] {
        assert_eq!(page["metadata"]["resourceVersion"], "1005");
    }
    let request = format!("{}&resourceVersion=7", next(&first));
    let both = client.expect(400, &request, "").await;
    assert_eq!(both["message"], "specifying resource version is not allowed when using continue");
    client.expect(400, "GET leases?continue=garbage", "").await;
    assert_eq!(client.expect(410, "GET leases?continue=999.2", "").await["reason"], "Expired");
}

#[tokio::test]
async fn page_with_a_selector_is_full_and_counts_nothing() {
    let client = with_leases(&["a", "b", "c", "d", "e", "f", "g"]).await;
    let page = client.expect(200, "GET leases?limit=3&labelSelector=name+notin+(a,c,d)", "").await;
    assert_eq!(names(&page), ["b", "e", "f"]);
    assert_eq!(page["metadata"].get("remainingItemCount"), None);
    assert!(page["metadata"]["continue"].is_string());
}

#[tokio::test]
async fn resource_versions_are_honoured() {
    let client = with_leases(&["a", "b", "c", "d"]).await;
    for (query, expected) in [
        ("resourceVersion=0&limit=2", 4),
        ("resourceVersion=1002&limit=2", 2),
        ("resourceVersion=1004&resourceVersionMatch=Exact", 4),
    ] {
        assert_eq!(names(&client.expect(200, &format!("GET leases?{query}"), "").await).len(), expected, "{query}");
    }
    let future = json!({
        "reason": "Timeout", "code": 504, "message": "Timeout: Too large resource version: 99999999, current: 1004",
        "details": { "retryAfterSeconds": 1, "causes": [
            { "reason": "ResourceVersionTooLarge", "message": "Too large resource version" },
        ]},
    });
    client
        .check(&[
            ("GET leases/a?resourceVersion=0", "", 200, json!({ "kind": "Lease" })),
            ("GET leases/a?resourceVersion=1001", "", 200, json!({ "kind": "Lease" })),
            ("GET leases/a?resourceVersion=99999999", "", 504, future.clone()),
            ("GET leases?resourceVersion=99999999", "", 504, future),
            ("GET leases/a?resourceVersion=abc", "", 500, json!({ "reason": null })),
            ("GET leases?resourceVersion=abc", "", 400, json!({ "reason": "BadRequest" })),
            ("GET leases?resourceVersion=1001&resourceVersionMatch=Exact", "", 410, json!({ "reason": "Expired" })),
            ("GET leases?limit=x", "", 400, json!({ "reason": "BadRequest" })),
        ])
        .await;
    let answer = client.send("GET leases?resourceVersion=99999999", "").await;
    assert_eq!(answer.header("retry-after"), "1");
}

#[tokio::test]
async fn long_list_is_complete_and_can_be_compressed() {
    let client = with_leases(&[]).await;
    for n in 0..400 {
        let body =
            json!({ "metadata": { "name": format!("lease-{n:03}"), "annotations": { "note": "x".repeat(200) } } });
        client.expect(201, "POST leases", &body.to_string()).await;
    }
    let plain = client.send("GET leases", "").await;
    assert!(plain.body.len() > 128 << 10, "{}", plain.body.len());
    assert_eq!(names(&plain.json()).len(), 400);
    let packed = client.send("GET leases\naccept-encoding: gzip", "").await;
    assert_eq!((packed.header("content-encoding"), packed.header("vary")), ("gzip", "Accept-Encoding"));
    let mut text = String::new();
    std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(&*packed.body), &mut text).expect("it is gzip");
    assert_eq!(text, plain.text());
    let yaml = client.send("GET leases\naccept: application/yaml", "").await;
    assert_eq!(yaml.text().matches("\n- metadata:\n").count(), 400);
    let protobuf = client.send("GET leases\naccept: application/vnd.kubernetes.protobuf", "").await;
    let list = tenure_kube::protobuf::decode(&protobuf.body).expect("it is protobuf");
    assert_eq!(names(&list).len(), 400);
    let short = client.send("GET leases/lease-000\naccept-encoding: gzip", "").await;
    assert_eq!(short.header("content-encoding"), "");
}

#[tokio::test]
async fn namespaces_are_those_in_use_and_three_more() {
    let client = with_leases(&["a", "other/b"]).await;
    let list = client.expect(200, "GET /api/v1/namespaces", "").await;
    assert_eq!(names(&list), ["default", "kube-node-lease", "kube-system", "other"]);
    client
        .check(&[
            ("GET /api/v1/namespaces/other", "", 200, json!({ "kind": "Namespace", "status": { "phase": "Active" } })),
            (
                "GET /api/v1/namespaces/no",
                "",
                404,
                json!({ "message": "namespaces \"no\" not found", "details": { "name": "no", "kind": "namespaces" } }),
            ),
            ("POST /api/v1/namespaces", "{}", 405, json!({ "reason": "MethodNotAllowed" })),
        ])
        .await;
}
