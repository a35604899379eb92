//! The old OpenAPI document. kubectl 1.20 to 1.28 reads it before `create` and `apply` and for `explain`, and the older
//! ones fail without it. They ask for protobuf, in the messages of `openapi.v2` (github.com/google/gnostic).

use serde_json::Value;

use super::openapi_v3::{put_each, put_extensions, put_map, put_texts};
use crate::protobuf::{put_bytes, put_nested};

/// The media type of the document. Clients ask for one with an `@`, but do not understand it in an answer.
pub(super) const MEDIA_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// Tells whether a client asks for this document.
pub(super) fn is_accepted(accept: Option<&str>) -> bool {
    accept.is_some_and(|accept| accept.contains("application/com.github.proto-openapi.spec.v2"))
}

/// Returns the protobuf form of a document: the types of all fields, and the query parameters of all operations.
pub(super) fn document(json: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    put_texts(json, &[("swagger", 1)], &mut out);
    put_nested(2, &mut out, |out| put_texts(&json["info"], &[("title", 1), ("version", 2)], out));
    put_nested(8, &mut out, |out| put_map(2, &json["paths"], put_path, out));
    put_nested(9, &mut out, |out| put_map(1, &json["definitions"], put_schema, out));
    out
}

fn put_path(item: &Value, out: &mut Vec<u8>) {
    for (name, number) in [("get", 2), ("put", 3), ("post", 4), ("delete", 5), ("patch", 8)] {
        put_each(number, &item[name], put_operation, out);
    }
}

fn put_operation(operation: &Value, out: &mut Vec<u8>) {
    put_texts(operation, &[("description", 3), ("operationId", 5)], out);
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    for parameter in parameters.filter(|parameter| parameter["in"] == "query") {
        // A parameter is a `QueryParameterSubSchema` in three messages with one field each.
        put_nested(8, out, |item| {
            put_nested(1, item, |parameters| {
                put_nested(2, parameters, |other| {
                    put_nested(3, other, |query| put_texts(parameter, &[("in", 2), ("name", 4), ("type", 6)], query));
                });
            });
        });
    }
    put_extensions(13, operation, out);
}

fn put_schema(schema: &Value, out: &mut Vec<u8>) {
    let put_inner = |inner: &Value, out: &mut Vec<u8>| put_each(1, inner, put_schema, out);
    put_texts(schema, &[("description", 4), ("required", 19), ("$ref", 1)], out);
    if schema["type"].is_string() {
        put_bytes(2, schema["format"].as_str().unwrap_or_default().as_bytes(), out);
        put_nested(22, out, |out| put_texts(schema, &[("type", 1)], out));
    }
    put_each(21, &schema["additionalProperties"], put_inner, out);
    put_each(23, &schema["items"], put_inner, out);
    put_each(25, &schema["properties"], |properties, out| put_map(1, properties, put_schema, out), out);
    put_extensions(31, schema, out);
}
