//! The documents from which clients learn what this API has: groups, versions, resources and the fields of objects.

mod openapi;
mod openapi_v2;
mod openapi_v2_json;
mod openapi_v3;

use std::hash::{DefaultHasher, Hasher as _};

use serde_json::{Value, json};

use crate::{
    Failure,
    media::{self, BodyFormat, Media, Offer, Shape},
};

/// The version of Kubernetes whose API this is. Some clients decide by it what they ask for.
const KUBERNETES_MINOR: &str = "36";

/// A document, ready to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The content.
    pub body: Vec<u8>,
    /// The media type of the content.
    pub content_type: &'static str,
    /// The `ETag` by which a client can ask whether the document has changed, with its quotes.
    pub etag: String,
}

/// A resource of the API.
struct Resource {
    name: &'static str,
    singular: &'static str,
    kind: &'static str,
    is_namespaced: bool,
    verbs: &'static [&'static str],
    short_names: &'static [&'static str],
}

const NAMESPACES: Resource = Resource {
    name: "namespaces",
    singular: "namespace",
    kind: "Namespace",
    is_namespaced: false,
    verbs: &["get", "list"],
    short_names: &["ns"],
};

const LEASES: Resource = Resource {
    name: "leases",
    singular: "lease",
    kind: "Lease",
    is_namespaced: true,
    verbs: &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"],
    short_names: &[],
};

/// Returns a resource to which a question about the caller is posted.
const fn question(name: &'static str, singular: &'static str, kind: &'static str) -> Resource {
    Resource { name, singular, kind, is_namespaced: false, verbs: &["create"], short_names: &[] }
}

/// The groups behind `/apis`. All of them have the version `v1` only.
const GROUPS: [(&str, &[Resource]); 3] = [
    ("coordination.k8s.io", &[LEASES]),
    ("authentication.k8s.io", &[question("selfsubjectreviews", "selfsubjectreview", "SelfSubjectReview")]),
    (
        "authorization.k8s.io",
        &[
            question("selfsubjectaccessreviews", "selfsubjectaccessreview", "SelfSubjectAccessReview"),
            question("selfsubjectrulesreviews", "selfsubjectrulesreview", "SelfSubjectRulesReview"),
        ],
    ),
];

/// Returns the document at a path, or `None` if there is none. `host` is the address under which the client knows the
/// server, from its `Host` header.
///
/// # Errors
/// Returns 406 if the client does not accept any form that the document has.
pub fn document(path: &str, accept: Option<&str>, host: &str, pretty: bool) -> Result<Option<Document>, Failure> {
    let path = path.trim_matches('/');
    if let Some(document) = openapi::document(path, accept) {
        return Ok(Some(document));
    }
    let offer = match path {
        "api" | "apis" => Offer::Discovery,
        "version" => Offer::Json,
        _ => Offer::Document,
    };
    let content = |media: Media| {
        Some(match (path, media.shape) {
            ("api", Shape::Aggregated) => aggregated(&[("", &[NAMESPACES])]),
            ("apis", Shape::Aggregated) => aggregated(&GROUPS),
            ("", _) => paths(),
            ("api", _) => versions(host),
            ("api/v1", _) => resources("v1", &[NAMESPACES]),
            ("apis", _) => json!({
                "kind": "APIGroupList",
                "apiVersion": "v1",
                "groups": GROUPS.iter().map(|(name, _)| group(name)).collect::<Value>(),
            }),
            ("version", _) => version(),
            _ => {
                let path = path.strip_prefix("apis/")?;
                let (name, is_version) = path.strip_suffix("/v1").map_or((path, false), |name| (name, true));
                let (name, all) = GROUPS.iter().find(|(known, _)| *known == name)?;
                if is_version { resources(&format!("{name}/v1"), all) } else { with_type("APIGroup", group(name)) }
            }
        })
    };
    // A path without a document is unknown, whatever the client accepts.
    let plain = Media { format: BodyFormat::Json, shape: Shape::Whole };
    if content(plain).is_none() {
        return Ok(None);
    }
    let media = media::negotiate(accept, offer)?;
    Ok(content(media).map(|content| Document::new(media.format.encode(&content, pretty), media.content_type())))
}

impl Document {
    fn new(body: Vec<u8>, content_type: &'static str) -> Self {
        // The same build of any replica gives the same result, and that is all that clients need.
        let mut hasher = DefaultHasher::new();
        hasher.write(&body);
        let etag = format!("\"{:016X}\"", hasher.finish());
        Self { body, content_type, etag }
    }
}

/// Puts the type of an object before its fields.
fn with_type(kind: &str, object: Value) -> Value {
    let mut typed = json!({ "kind": kind, "apiVersion": "v1" });
    if let (Value::Object(typed), Value::Object(fields)) = (&mut typed, object) {
        typed.extend(fields);
    }
    typed
}

/// Describes a group.
fn group(name: &str) -> Value {
    let version = json!({ "groupVersion": format!("{name}/v1"), "version": "v1" });
    json!({ "name": name, "versions": [version], "preferredVersion": version })
}

/// Lists the versions of the core group.
fn versions(host: &str) -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": host }],
    })
}

/// Lists the resources of a group.
fn resources(group_version: &str, resources: &[Resource]) -> Value {
    let resource = |resource: &Resource| {
        let mut described = json!({
            "name": resource.name,
            "singularName": resource.singular,
            "namespaced": resource.is_namespaced,
            "kind": resource.kind,
            "verbs": resource.verbs,
        });
        if !resource.short_names.is_empty() {
            described["shortNames"] = json!(resource.short_names);
        }
        described
    };
    let resources: Value = resources.iter().map(resource).collect();
    json!({ "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources })
}

/// Describes groups with all of their resources in one document.
fn aggregated(groups: &[(&str, &[Resource])]) -> Value {
    let resource = |resource: &Resource| {
        let mut described = json!({
            "resource": resource.name,
            // Kubernetes leaves group and version empty, too: they are those of the resource.
            "responseKind": { "group": "", "version": "", "kind": resource.kind },
            "scope": if resource.is_namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": resource.singular,
            "verbs": resource.verbs,
        });
        if !resource.short_names.is_empty() {
            described["shortNames"] = json!(resource.short_names);
        }
        described
    };
    let group = |(name, resources): &(&str, &[Resource])| {
        let resources: Value = resources.iter().map(resource).collect();
        json!({
            "metadata": if name.is_empty() { json!({}) } else { json!({ "name": name }) },
            "versions": [{ "version": "v1", "resources": resources, "freshness": "Current" }],
        })
    };
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": groups.iter().map(group).collect::<Value>(),
    })
}

/// Describes the server. All fields must be there for the client in Python.
fn version() -> Value {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    json!({
        "major": "1",
        "minor": KUBERNETES_MINOR,
        "gitVersion": format!("v1.{KUBERNETES_MINOR}.0+tenure.{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{architecture}", std::env::consts::OS),
    })
}

/// Lists the paths at which something is.
fn paths() -> Value {
    let mut paths = vec!["/api".to_owned(), "/api/v1".to_owned(), "/apis".to_owned()];
    for (name, _) in &GROUPS {
        paths.extend([format!("/apis/{name}"), format!("/apis/{name}/v1")]);
    }
    paths.extend(["/healthz", "/livez", "/openapi/v2", "/openapi/v3", "/readyz", "/version"].map(str::to_owned));
    json!({ "paths": paths })
}

#[cfg(test)]
mod tests;
