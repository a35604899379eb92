//! The new OpenAPI document as protobuf, in the messages of `openapi.v3` (github.com/google/gnostic-models). It is made
//! from the JSON, of which it knows the fields that ours has.

use serde_json::Value;

use crate::protobuf::{put_bytes, put_integer, put_nested};

/// The media type of the document in answers. Clients may also ask for it with an `@` before the last version.
pub(super) const MEDIA_TYPE: &str = "application/com.github.proto-openapi.spec.v3.v1.0+protobuf";

/// Tells whether a client prefers this form.
pub(super) fn is_preferred(accept: Option<&str>) -> bool {
    let mut offers = accept.unwrap_or_default().split(',').map(str::trim);
    let first = offers.find(|offer| offer.starts_with("application/json") || offer.contains("proto-openapi.spec.v3"));
    first.is_some_and(|offer| offer.contains("proto-openapi"))
}

/// Returns the protobuf form of a document.
pub(super) fn document(json: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    put_texts(json, &[("openapi", 1)], &mut out);
    put_nested(2, &mut out, |out| put_texts(&json["info"], &[("title", 1), ("version", 6)], out));
    put_nested(4, &mut out, |out| put_map(1, &json["paths"], put_path, out));
    put_nested(5, &mut out, |components| {
        put_nested(1, components, |out| put_map(1, &json["components"]["schemas"], put_schema, out));
    });
    out
}

/// Returns the items of a list, or a value that is none by itself.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

/// Writes those of these fields that an object has. Each is a text, a list of texts, or a truth value.
pub(super) fn put_texts(object: &Value, fields: &[(&str, u32)], out: &mut Vec<u8>) {
    for (name, number) in fields {
        for value in items(&object[name]) {
            match value {
                Value::String(text) => put_bytes(*number, text.as_bytes(), out),
                Value::Bool(true) => put_integer(*number, 1, out),
                _ => {}
            }
        }
    }
}

/// Writes a message, or one for each item of a list.
pub(super) fn put_each(number: u32, value: &Value, write: impl Fn(&Value, &mut Vec<u8>), out: &mut Vec<u8>) {
    items(value).iter().for_each(|item| put_nested(number, out, |out| write(item, out)));
}

/// Writes an entry of a map, which has a name and a value.
fn put_named(number: u32, name: &str, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_nested(number, out, |entry| {
        put_bytes(1, name.as_bytes(), entry);
        put_nested(2, entry, write);
    });
}

pub(super) fn put_map(number: u32, map: &Value, write: impl Fn(&Value, &mut Vec<u8>), out: &mut Vec<u8>) {
    for (name, value) in map.as_object().into_iter().flatten() {
        put_named(number, name, out, |out| write(value, out));
    }
}

/// Writes the extensions of an object, whose values are YAML.
pub(super) fn put_extensions(number: u32, object: &Value, out: &mut Vec<u8>) {
    let extensions = object.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-"));
    for (name, value) in extensions {
        put_named(number, name, out, |any| put_bytes(2, value.to_string().as_bytes(), any));
    }
}

fn put_path(item: &Value, out: &mut Vec<u8>) {
    for (name, number) in [("get", 4), ("put", 5), ("post", 6), ("delete", 7), ("patch", 10)] {
        put_each(number, &item[name], put_operation, out);
    }
    put_each(13, &item["parameters"], put_parameter, out);
}

fn put_operation(operation: &Value, out: &mut Vec<u8>) {
    let put_body = |body: &Value, out: &mut Vec<u8>| {
        put_nested(1, out, |out| {
            put_each(2, &body["content"], put_content, out);
            put_texts(body, &[("required", 3)], out);
        });
    };
    let put_response = |response: &Value, out: &mut Vec<u8>| {
        put_nested(1, out, |out| {
            put_texts(response, &[("description", 1)], out);
            put_each(3, &response["content"], put_content, out);
        });
    };
    put_texts(operation, &[("tags", 1), ("description", 3), ("operationId", 5)], out);
    put_each(6, &operation["parameters"], put_parameter, out);
    put_each(7, &operation["requestBody"], put_body, out);
    put_nested(8, out, |out| put_map(2, &operation["responses"], put_response, out));
    put_extensions(13, operation, out);
}

fn put_parameter(parameter: &Value, out: &mut Vec<u8>) {
    put_nested(1, out, |out| {
        put_texts(parameter, &[("name", 1), ("in", 2), ("required", 4)], out);
        put_each(10, &parameter["schema"], put_schema, out);
    });
}

fn put_content(content: &Value, out: &mut Vec<u8>) {
    put_map(1, content, |media, out| put_each(1, &media["schema"], put_schema, out), out);
}

/// Writes a schema, or a reference to one.
fn put_schema(schema: &Value, out: &mut Vec<u8>) {
    if schema["$ref"].is_string() {
        return put_nested(2, out, |out| put_texts(schema, &[("$ref", 1)], out));
    }
    let put_inner = |inner: &Value, out: &mut Vec<u8>| put_each(1, inner, put_schema, out);
    put_nested(1, out, |out| {
        put_texts(schema, &[("required", 23), ("type", 25)], out);
        put_each(26, &schema["allOf"], put_schema, out);
        put_each(30, &schema["items"], put_inner, out);
        put_each(31, &schema["properties"], |properties, out| put_map(1, properties, put_schema, out), out);
        put_each(32, &schema["additionalProperties"], put_inner, out);
        put_texts(schema, &[("description", 34), ("format", 35)], out);
        put_extensions(36, schema, out);
    });
}
