//! The old OpenAPI document as JSON, which a kube-apiserver merges into its own. It is made from the new one.

use serde_json::{Map, Value, json};

/// The media types in which objects are sent and answered.
const FORMATS: [&str; 3] = ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];

/// Returns the document of version 2 that says the same as this one of version 3.
pub(super) fn document(new: &Value) -> Value {
    let path = |item: &Value| {
        each(item, |name, value| if name == "parameters" { parameters(value).into() } else { operation(value) })
    };
    json!({
        "swagger": "2.0",
        "info": new["info"],
        "paths": each(&new["paths"], |_, item| path(item)),
        "definitions": each(&new["components"]["schemas"], |_, described| schema(described)),
    })
}

/// Returns an object with the same names and converted values.
fn each(object: &Value, convert: impl Fn(&str, &Value) -> Value) -> Value {
    let fields = object.as_object().into_iter().flatten();
    fields.map(|(name, value)| (name.clone(), convert(name, value))).collect::<Map<_, _>>().into()
}

fn schema(new: &Value) -> Value {
    let mut old = Map::new();
    for (name, value) in new.as_object().into_iter().flatten() {
        let (name, value) = match (name.as_str(), value.as_str()) {
            ("default", _) => continue,
            ("$ref", Some(place)) => ("$ref", place.replace("/components/schemas/", "/definitions/").into()),
            ("allOf", _) => ("$ref", schema(&value[0])["$ref"].take()),
            ("properties", _) => ("properties", each(value, |_, property| schema(property))),
            (name @ ("items" | "additionalProperties"), _) => (name, schema(value)),
            (name, _) => (name, value.clone()),
        };
        old.insert(name.to_owned(), value);
    }
    old.into()
}

fn parameters(new: &Value) -> Vec<Value> {
    let parameter = |new: &Value| json!({ "name": new["name"], "in": new["in"], "required": new["required"], "type": new["schema"]["type"] });
    new.as_array().into_iter().flatten().map(parameter).collect()
}

/// Returns the schema of a request body or of a response, which is the same in all of its media types.
fn content(new: &Value) -> Option<Value> {
    Some(schema(&new["content"].as_object()?.values().next()?["schema"]))
}

fn operation(new: &Value) -> Value {
    let mut old = new.clone();
    let (mut sent, body) = (parameters(&new["parameters"]), &new["requestBody"]);
    if let (Some(schema), Some(fields)) = (content(body), old.as_object_mut()) {
        fields.shift_remove("requestBody");
        sent.push(json!({ "name": "body", "in": "body", "required": body["required"], "schema": schema }));
        old["consumes"] = body["content"].as_object().into_iter().flat_map(Map::keys).cloned().collect();
    }
    old["parameters"] = sent.into();
    old["produces"] = json!(FORMATS);
    old["responses"] = each(&new["responses"], |_, response| match content(response) {
        Some(schema) => json!({ "description": response["description"], "schema": schema }),
        None => response.clone(),
    });
    old
}
