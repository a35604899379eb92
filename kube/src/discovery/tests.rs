use super::*;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

fn get(path: &str) -> Value {
    let document = document(path, None, "127.0.0.1:7403", false).expect("any form is accepted").expect(path);
    serde_json::from_slice(&document.body).expect("it is JSON")
}

#[test]
fn groups_and_resources_are_described_as_in_kubernetes() {
    assert_eq!(
        get("/api"),
        json!({
            "kind": "APIVersions", "versions": ["v1"],
            "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1:7403"}],
        })
    );
    let version = json!({"groupVersion": "coordination.k8s.io/v1", "version": "v1"});
    let group = json!({"name": "coordination.k8s.io", "versions": [version], "preferredVersion": version});
    assert_eq!(get("/apis")["groups"][0], group);
    assert_eq!(get("/apis/coordination.k8s.io")["preferredVersion"], version);
    assert_eq!(
        get("/apis/coordination.k8s.io/v1"),
        json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "coordination.k8s.io/v1",
            "resources": [{
                "name": "leases", "singularName": "lease", "namespaced": true, "kind": "Lease",
                "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
            }],
        })
    );
    assert_eq!(get("/api/v1/")["resources"][0]["shortNames"], json!(["ns"]));
    for path in ["/apis/apps", "/apis/coordination.k8s.io/v1beta1", "/apis/coordination.k8s.io/v1/pods", "/metrics"] {
        assert_eq!(document(path, Some("application/*"), "", false), Ok(None), "{path}");
    }
}

#[test]
fn one_document_describes_all_groups() {
    let all = document("/apis", Some(AGGREGATED), "", false).expect("it is offered").expect("it is there");
    assert_eq!(all.content_type, AGGREGATED);
    let all: Value = serde_json::from_slice(&all.body).expect("it is JSON");
    assert_eq!(
        all["items"][0],
        json!({
            "metadata": {"name": "coordination.k8s.io"},
            "versions": [{
                "version": "v1",
                "resources": [{
                    "resource": "leases", "responseKind": {"group": "", "version": "", "kind": "Lease"},
                    "scope": "Namespaced", "singularResource": "lease",
                    "verbs": ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
                }],
                "freshness": "Current",
            }],
        })
    );
    let core = document("/api", Some(AGGREGATED), "", false).expect("it is offered").expect("it is there");
    let core: Value = serde_json::from_slice(&core.body).expect("it is JSON");
    assert_eq!(core["items"][0]["metadata"], json!({}));
}

#[test]
fn version_is_json_with_texts_only() {
    let version = get("/version");
    assert_eq!((&version["major"], &version["minor"]), (&json!("1"), &json!("36")));
    assert!(version.as_object().expect("it is an object").values().all(Value::is_string));
    assert_eq!(document("/version", Some("application/yaml"), "", false).map_err(|failure| failure.code), Err(406));
}

#[test]
fn openapi_names_every_type_that_it_refers_to() {
    let index = get("/openapi/v3");
    let url = index["paths"]["apis/coordination.k8s.io/v1"]["serverRelativeURL"].as_str().expect("a URL");
    let (path, _) = url.split_once("?hash=").expect("the URL changes with the document");
    let leases = get(path);
    let text = leases.to_string();
    let schemas = &leases["components"]["schemas"];
    let mut references = text.split("#/components/schemas/").skip(1).map(|rest| rest.split('"').next());
    assert!(references.all(|name| schemas.get(name.unwrap_or_default()).is_some()));
    assert_eq!(
        schemas["io.k8s.api.coordination.v1.Lease"]["x-kubernetes-group-version-kind"],
        json!([{"group": "coordination.k8s.io", "version": "v1", "kind": "Lease"}])
    );
    let spec = &schemas["io.k8s.api.coordination.v1.LeaseSpec"]["properties"];
    assert_eq!(spec["leaseDurationSeconds"]["format"], "int32");

    // kubectl looks for this before it writes anything.
    let patch = &leases["paths"]["/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"]["patch"];
    assert_eq!(
        patch["x-kubernetes-group-version-kind"],
        json!({"group": "coordination.k8s.io", "version": "v1", "kind": "Lease"})
    );
    assert!(patch["parameters"].as_array().expect("a list").iter().any(|one| one["name"] == "fieldValidation"));
}

#[test]
fn old_clients_get_their_openapi_document_as_protobuf() {
    let accept = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
    let old = document("/openapi/v2", Some(accept), "", false).expect("it is offered").expect("it is there");
    assert_eq!((old.content_type, &old.body[..5]), (&*accept.replace('@', "."), &b"\x0a\x032.0"[..]));
}

#[test]
fn aggregators_get_the_old_openapi_document_as_json() {
    let old = get("/openapi/v2");
    let text = old.to_string();
    assert!(old["swagger"] == "2.0" && !text.contains("components") && !text.contains("requestBody"), "{text}");
    let names: Vec<_> = text.split("#/definitions/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(names.contains(&"io.k8s.api.coordination.v1.LeaseSpec"), "{names:?}");
    names.iter().for_each(|name| assert_eq!(old["definitions"][name]["type"], "object", "{name}"));
    let put = &old["paths"]["/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"]["put"];
    assert_eq!(put["parameters"][0], json!({ "name": "dryRun", "in": "query", "required": false, "type": "string" }));
    assert_eq!(put["parameters"][3]["schema"], put["responses"]["200"]["schema"]);
}

#[test]
fn new_openapi_document_is_protobuf_for_those_who_prefer_that() {
    let answer = |accept: &str| {
        let found = document("/openapi/v3/apis/coordination.k8s.io/v1", Some(accept), "", false);
        found.expect("it is offered").expect("it is there")
    };
    for version in ["v3@v1.0", "v3.v1.0"] {
        let protobuf = format!("application/com.github.proto-openapi.spec.{version}+protobuf");
        let new = answer(&format!("{protobuf}, application/json"));
        assert_eq!(new.content_type, "application/com.github.proto-openapi.spec.v3.v1.0+protobuf");
        assert!(new.body.starts_with(b"\x0a\x053.0.0\x12"));
        assert!(new.body.windows(16).any(|bytes| bytes == b"\x0a\x0eholderIdentity"));
        assert_eq!(answer(&format!("application/json, {protobuf}")).content_type, "application/json");
    }
}
