//! The OpenAPI documents, made from the same table of fields that reads and writes objects. kubectl needs them for
//! `explain`, and before `create`, `apply` and `replace`.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::{Document, openapi_v2, openapi_v2_json, openapi_v3};
use crate::schema::{self, Field, Kind, Message, Presence};

const COORDINATION: &str = "coordination.k8s.io";

/// The path of all leases.
const ALL: &str = "/apis/coordination.k8s.io/v1/leases";
/// The path of the leases of one namespace.
const NAMESPACED: &str = "/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases";

static LEASES: LazyLock<Document> =
    LazyLock::new(|| Document::new(leases().to_string().into_bytes(), "application/json"));

static LEASES_PROTOBUF: LazyLock<Document> =
    LazyLock::new(|| Document::new(openapi_v3::document(&leases()), openapi_v3::MEDIA_TYPE));

static OLD_JSON: LazyLock<Document> =
    LazyLock::new(|| Document::new(openapi_v2_json::document(&leases()).to_string().into_bytes(), "application/json"));

static OLD: LazyLock<Document> = LazyLock::new(|| {
    Document::new(openapi_v2::document(&openapi_v2_json::document(&leases())), openapi_v2::MEDIA_TYPE)
});

/// The types that are described, with all types in them.
const SCHEMAS: [&Message; 4] = [&schema::LEASE, &schema::LEASE_LIST, &schema::STATUS, &schema::DELETE_OPTIONS];

/// Returns the OpenAPI document at a path, if there is one.
pub(super) fn document(path: &str, accept: Option<&str>) -> Option<Document> {
    match path {
        "openapi/v2" if openapi_v2::is_accepted(accept) => Some(OLD.clone()),
        "openapi/v2" => Some(OLD_JSON.clone()),
        "openapi/v3" => {
            let hash = LEASES.etag.trim_matches('"');
            let url = format!("/openapi/v3/apis/{COORDINATION}/v1?hash={hash}");
            let index = json!({ "paths": { "apis/coordination.k8s.io/v1": { "serverRelativeURL": url } } });
            Some(Document::new(index.to_string().into_bytes(), "text/plain; charset=utf-8"))
        }
        "openapi/v3/apis/coordination.k8s.io/v1" if openapi_v3::is_preferred(accept) => Some(LEASES_PROTOBUF.clone()),
        "openapi/v3/apis/coordination.k8s.io/v1" => Some(LEASES.clone()),
        _ => None,
    }
}

/// Describes the leases of this API.
fn leases() -> Value {
    let schemas: Map<String, Value> =
        types(&SCHEMAS).into_iter().map(|message| (component(message), schema_of(message))).collect();
    json!({
        "openapi": "3.0.0",
        "info": { "title": "Tenure", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths(),
        "components": { "schemas": schemas },
    })
}

/// Returns the name of a type in OpenAPI documents of Kubernetes.
fn component(message: &Message) -> String {
    let package =
        if message.name.starts_with("Lease") { "api.coordination.v1" } else { "apimachinery.pkg.apis.meta.v1" };
    format!("io.k8s.{package}.{}", message.name)
}

/// Returns these types and all types in them, each of them once.
fn types(roots: &[&'static Message]) -> Vec<&'static Message> {
    let mut found: Vec<&Message> = Vec::new();
    let mut next = roots.to_vec();
    while let Some(message) = next.pop() {
        if found.iter().any(|known| known.name == message.name) {
            continue;
        }
        found.push(message);
        next.extend(message.fields.iter().filter_map(|field| match field.kind {
            Kind::Message(message) | Kind::Messages(message) => Some(message),
            _ => None,
        }));
    }
    found
}

fn schema_of(message: &Message) -> Value {
    let properties: Map<String, Value> =
        message.fields.iter().map(|field| (field.name.to_owned(), property(field))).collect();
    let mut schema = json!({ "description": message.about, "type": "object", "properties": properties });
    let is_required = |field: &&Field| field.presence == Presence::Required && !matches!(field.kind, Kind::Message(_));
    let required: Vec<&str> = message.fields.iter().filter(is_required).map(|field| field.name).collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    if let Some(kinds) = group_version_kind(message) {
        schema["x-kubernetes-group-version-kind"] = kinds;
    }
    schema
}

/// Returns the kinds of objects that have this type, if any.
fn group_version_kind(message: &Message) -> Option<Value> {
    let group = if message.name.starts_with("Lease") { COORDINATION } else { "" };
    (message.fields[0].name == "kind" && message.fields[1].name == "apiVersion")
        .then(|| json!([kind(group, message.name)]))
}

fn kind(group: &str, kind: &str) -> Value {
    json!({ "group": group, "version": "v1", "kind": kind })
}

/// Describes a field.
fn property(field: &Field) -> Value {
    let refers = |message: &Message| json!({ "$ref": format!("#/components/schemas/{}", component(message)) });
    let mut property = match field.kind {
        Kind::Text => json!({ "type": "string" }),
        Kind::Int32 => json!({ "type": "integer", "format": "int32" }),
        Kind::Int64 => json!({ "type": "integer", "format": "int64" }),
        Kind::Bool => json!({ "type": "boolean" }),
        Kind::Time | Kind::MicroTime => json!({ "type": "string", "format": "date-time" }),
        Kind::TextMap => json!({ "type": "object", "additionalProperties": { "type": "string" } }),
        Kind::Texts => json!({ "type": "array", "items": { "type": "string" } }),
        Kind::Message(message) => json!({ "allOf": [refers(message)], "default": {} }),
        Kind::Messages(message) => json!({ "type": "array", "items": { "allOf": [refers(message)], "default": {} } }),
        Kind::FieldSet => json!({ "type": "object" }),
    };
    property["description"] = field.about.into();
    // A strategic merge patch merges these two lists, and replaces all others.
    if matches!(field.name, "finalizers" | "ownerReferences") {
        property["x-kubernetes-patch-strategy"] = "merge".into();
    }
    if field.name == "ownerReferences" {
        property["x-kubernetes-patch-merge-key"] = "uid".into();
    }
    property
}

/// Describes the operations on leases.
fn paths() -> Value {
    let parameter = |name: &str, place: &str, kind: &str| json!({ "name": name, "in": place, "required": place == "path", "schema": { "type": kind } });
    let query =
        |names: &[(&str, &str)]| names.iter().map(|(name, kind)| parameter(name, "query", kind)).collect::<Value>();
    let write = [("dryRun", "string"), ("fieldManager", "string"), ("fieldValidation", "string")];
    let patch = [&write[..], &[("force", "boolean")]].concat();
    let list = [
        ("allowWatchBookmarks", "boolean"),
        ("continue", "string"),
        ("fieldSelector", "string"),
        ("labelSelector", "string"),
        ("limit", "integer"),
        ("resourceVersion", "string"),
        ("resourceVersionMatch", "string"),
        ("sendInitialEvents", "boolean"),
        ("timeoutSeconds", "integer"),
        ("watch", "boolean"),
    ];
    let (namespace, name) = (parameter("namespace", "path", "string"), parameter("name", "path", "string"));
    let pretty = parameter("pretty", "query", "string");
    let item = format!("{NAMESPACED}/{{name}}");
    json!({
        ALL: {
            "get": operation("list", "LeaseForAllNamespaces", "List leases of all namespaces", &query(&list), &[]),
            "parameters": [pretty],
        },
        NAMESPACED: {
            "get": operation("list", "NamespacedLease", "List or watch leases", &query(&list), &[]),
            "post": operation("post", "NamespacedLease", "Create a lease", &query(&write), &["*/*"]),
            "delete": operation("deletecollection", "NamespacedLease", "Delete leases", &query(&list), &["*/*"]),
            "parameters": [namespace, pretty],
        },
        item: {
            "get": operation("get", "NamespacedLease", "Read a lease", &json!([]), &[]),
            "put": operation("put", "NamespacedLease", "Replace a lease, or create it", &query(&write), &["*/*"]),
            "delete": operation("delete", "NamespacedLease", "Delete a lease", &query(&write[..1]), &["*/*"]),
            "patch": operation("patch", "NamespacedLease", "Partially update a lease", &query(&patch), &[
                "application/apply-patch+yaml",
                "application/json-patch+json",
                "application/merge-patch+json",
                "application/strategic-merge-patch+json",
            ]),
            "parameters": [name, namespace, pretty],
        },
    })
}

/// Describes an operation. `bodies` are the media types of its request body; without any it has none.
fn operation(action: &str, subject: &str, about: &str, parameters: &Value, bodies: &[&str]) -> Value {
    let refers =
        |message: &Message| json!({ "schema": { "$ref": format!("#/components/schemas/{}", component(message)) } });
    let (sent, answered) = match action {
        "list" => (&schema::LEASE, &schema::LEASE_LIST),
        "delete" | "deletecollection" => (&schema::DELETE_OPTIONS, &schema::STATUS),
        _ => (&schema::LEASE, &schema::LEASE),
    };
    let answer = |about: &str| json!({ "description": about, "content": { "application/json": refers(answered) } });
    let mut responses = json!({ "200": answer("OK"), "401": { "description": "Unauthorized" } });
    if matches!(action, "post" | "put" | "patch") {
        responses["201"] = answer("Created");
    }
    let verb = match action {
        "post" => "create",
        "put" => "replace",
        "get" => "read",
        "deletecollection" => "deleteCollection",
        other => other,
    };
    let mut operation = json!({
        "tags": ["coordination_v1"],
        "description": about,
        "operationId": format!("{verb}CoordinationV1{subject}"),
        "parameters": parameters,
        "responses": responses,
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": kind(COORDINATION, "Lease"),
    });
    if !bodies.is_empty() {
        let content = |media: &&str| {
            let is_patch = action == "patch";
            ((*media).to_owned(), if is_patch { json!({ "schema": { "type": "object" } }) } else { refers(sent) })
        };
        let content: Map<String, Value> = bodies.iter().map(content).collect();
        operation["requestBody"] = json!({ "content": content, "required": !action.starts_with("delete") });
    }
    operation
}
