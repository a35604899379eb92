//! The old OpenAPI document. kubectl 1.20 to 1.28 reads it before `create` and `apply` and for `explain`, and the older
//! ones fail without it. They ask for protobuf, in the messages of `openapi.v2` (github.com/google/gnostic).

use serde_json::Value;

use super::openapi::{SCHEMAS, component, group_version_kind, patch_merge_key, paths, types};
use crate::{
    protobuf::{put_bytes, put_nested},
    schema::{Field, Kind, Message, Presence},
};

/// The media type of the document. Clients ask for one with an `@`, but do not understand it in an answer.
pub(super) const MEDIA_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Tells whether a client asks for this document.
pub(super) fn is_accepted(accept: Option<&str>) -> bool {
    accept.is_some_and(|accept| accept.contains("application/com.github.proto-openapi.spec.v2"))
}

/// The operations of a path, with their fields in a `PathItem`.
const OPERATIONS: [(&str, u32); 5] = [("get", 2), ("put", 3), ("post", 4), ("delete", 5), ("patch", 8)];

/// Returns the document: the types of all fields, and the query parameters of all operations.
pub(super) fn document() -> Vec<u8> {
    let mut out = Vec::new();
    put_text(1, "2.0", &mut out);
    put_nested(2, &mut out, |info| {
        put_text(1, "Tenure", info);
        put_text(2, env!("CARGO_PKG_VERSION"), info);
    });
    put_nested(8, &mut out, |out| {
        for (path, operations) in paths().as_object().into_iter().flatten() {
            put_named(2, path, out, |item| {
                for (name, number) in OPERATIONS {
                    if let Some(described) = operations.get(name) {
                        put_nested(number, item, |out| put_operation(described, out));
                    }
                }
            });
        }
    });
    put_nested(9, &mut out, |definitions| {
        for message in types(&SCHEMAS) {
            put_named(1, &component(message), definitions, |out| put_message(message, out));
        }
    });
    out
}

fn put_text(number: u32, text: &str, out: &mut Vec<u8>) {
    put_bytes(number, text.as_bytes(), out);
}

/// Writes an entry of a map, which has a name and a value.
pub(super) fn put_named(number: u32, name: &str, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_nested(number, out, |entry| {
        put_text(1, name, entry);
        put_nested(2, entry, write);
    });
}

/// Writes an extension, whose value is YAML.
pub(super) fn put_extension(number: u32, name: &str, value: &Value, out: &mut Vec<u8>) {
    put_named(number, name, out, |any| put_text(2, &value.to_string(), any));
}

fn put_operation(operation: &Value, out: &mut Vec<u8>) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    put_text(3, &text(&operation["description"]), out);
    put_text(5, &text(&operation["operationId"]), out);
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        // A parameter is a `QueryParameterSubSchema` in three messages with one field each.
        put_nested(8, out, |item| {
            put_nested(1, item, |parameters| {
                put_nested(2, parameters, |other| {
                    put_nested(3, other, |query| {
                        put_text(2, "query", query);
                        put_text(4, &text(&parameter["name"]), query);
                        put_text(6, &text(&parameter["schema"]["type"]), query);
                    });
                });
            });
        });
    }
    for name in ["x-kubernetes-action", "x-kubernetes-group-version-kind"] {
        put_extension(13, name, &operation[name], out);
    }
}

fn put_message(message: &Message, out: &mut Vec<u8>) {
    put_text(4, message.about, out);
    for field in message.fields {
        if field.presence == Presence::Required && matches!(field.kind, Kind::Text | Kind::Messages(_)) {
            put_text(19, field.name, out);
        }
    }
    put_type("object", "", out);
    put_nested(25, out, |properties| {
        for field in message.fields {
            put_named(1, field.name, properties, |out| put_field(field, out));
        }
    });
    if let Some(kinds) = group_version_kind(message) {
        put_extension(31, "x-kubernetes-group-version-kind", &kinds, out);
    }
}

fn put_field(field: &Field, out: &mut Vec<u8>) {
    put_text(4, field.about, out);
    match field.kind {
        Kind::Text => put_type("string", "", out),
        Kind::Int32 => put_type("integer", "int32", out),
        Kind::Int64 => put_type("integer", "int64", out),
        Kind::Bool => put_type("boolean", "", out),
        Kind::Time | Kind::MicroTime => put_type("string", "date-time", out),
        Kind::FieldSet => put_type("object", "", out),
        Kind::TextMap => {
            put_type("object", "", out);
            put_nested(21, out, |values| put_nested(1, values, |out| put_type("string", "", out)));
        }
        Kind::Texts => {
            put_type("array", "", out);
            put_nested(23, out, |items| put_nested(1, items, |out| put_type("string", "", out)));
        }
        Kind::Message(message) => put_reference(message, out),
        Kind::Messages(message) => {
            put_type("array", "", out);
            put_nested(23, out, |items| put_nested(1, items, |out| put_reference(message, out)));
        }
    }
    if let Some(key) = patch_merge_key(field) {
        put_extension(31, "x-kubernetes-patch-strategy", &"merge".into(), out);
        if !key.is_empty() {
            put_extension(31, "x-kubernetes-patch-merge-key", &key.into(), out);
        }
    }
}

fn put_type(name: &str, format: &str, out: &mut Vec<u8>) {
    put_text(2, format, out);
    put_nested(22, out, |item| put_text(1, name, item));
}

fn put_reference(message: &Message, out: &mut Vec<u8>) {
    put_text(1, &format!("#/definitions/{}", component(message)), out);
}
