//! Makes the OpenAPI document from the routes, the messages and the comments of the protos.

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use crate::{
    answer::{EVENTS, JSON, LINES},
    routes::{ROUTES, Route},
};

/// Returns the document.
pub(crate) fn document() -> Value {
    let (mut schemas, mut paths) = (Schemas::default(), json!({}));
    for (at, route) in ROUTES.iter().enumerate() {
        let is_further = ROUTES[..at].iter().any(|earlier| earlier.call == route.call);
        let id = format!("{}{}", route.method.name(), if is_further { "Anywhere" } else { "" });
        paths[&route.template][route.verb.as_str().to_lowercase()] = schemas.operation(route, &id);
    }
    schemas.0.insert("Error".to_owned(), error());
    json!({
        "openapi": "3.0.3",
        "info": {
            "title": "Tenure",
            "version": "v1",
            "description": "Tenure grants leases with fencing tokens. Any replica accepts any request.",
            "license": { "name": "Apache-2.0" },
        },
        "security": [{}, { "token": [] }],
        "paths": paths,
        "components": { "schemas": schemas.0, "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } } },
    })
}

/// The schemas to which operations refer, by name.
#[derive(Default)]
struct Schemas(BTreeMap<String, Value>);

impl Schemas {
    fn operation(&mut self, route: &Route, id: &str) -> Value {
        let (method, input) = (&route.method, route.method.input());
        let is_in_path = |field: &FieldDescriptor| route.fields_in(&route.template).any(|(other, _)| other == field);
        let (in_path, others): (Vec<_>, Vec<_>) = input.fields().partition(is_in_path);
        let mut parameters = Vec::new();
        for field in &in_path {
            parameters
                .push(json!({ "name": field.name(), "in": "path", "required": true, "schema": self.field(field) }));
        }
        for field in others.iter().filter(|_| !route.has_body) {
            parameters.push(json!({ "name": field.json_name(), "in": "query", "schema": self.field(field) }));
        }
        let output = self.message(&method.output());
        let success = if route.is_stream() {
            json!({
                "description": "A stream with one message in each line or event. The last one may be an Error.",
                "content": { LINES: { "schema": output }, EVENTS: { "schema": { "type": "string" } } },
            })
        } else {
            json!({ "description": "The response.", "content": { JSON: { "schema": output } } })
        };
        let failure = json!({ "description": "An error.", "content": { JSON: { "schema": reference("Error") } } });
        let mut operation = json!({
            "operationId": id,
            "tags": [method.parent_service().name()],
            "description": comment(&method.parent_file(), method.path()),
            "parameters": parameters,
            "responses": { "200": success, "default": failure },
        });
        if route.has_body {
            let mut body = self.object(&input, others.into_iter());
            body["additionalProperties"] = false.into();
            self.0.insert(input.name().to_owned(), body);
            operation["requestBody"] = json!({ "content": { JSON: { "schema": reference(input.name()) } } });
        }
        operation
    }

    fn object(&mut self, message: &MessageDescriptor, fields: impl Iterator<Item = FieldDescriptor>) -> Value {
        let properties: Map<_, _> = fields.map(|field| (field.json_name().to_owned(), self.field(&field))).collect();
        let description = comment(&message.parent_file(), message.path());
        json!({ "type": "object", "description": description, "properties": properties })
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        match message.full_name() {
            "google.protobuf.Duration" => {
                json!({ "type": "string", "pattern": r"^[0-9]+(\.[0-9]{1,9})?s$", "example": "15s" })
            }
            "google.protobuf.Timestamp" => json!({ "type": "string", "format": "date-time" }),
            "google.protobuf.FieldMask" => json!({ "type": "string", "example": "labels,retention" }),
            _ if message.is_map_entry() => {
                json!({ "type": "object", "additionalProperties": self.value(message.map_entry_value_field().kind()) })
            }
            _ => {
                if !self.0.contains_key(message.name()) {
                    let schema = self.object(message, message.fields());
                    self.0.insert(message.name().to_owned(), schema);
                }
                reference(message.name())
            }
        }
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let mut schema = match self.value(field.kind()) {
            item if field.is_list() => json!({ "type": "array", "items": item }),
            // OpenAPI 3.0 ignores whatever stands beside a reference.
            other if other.get("$ref").is_some() => json!({ "allOf": [other] }),
            plain => plain,
        };
        schema["description"] = comment(&field.parent_file(), field.path()).into();
        schema
    }

    fn value(&mut self, kind: Kind) -> Value {
        match kind {
            Kind::Message(message) => self.message(&message),
            Kind::Enum(all) => {
                json!({ "type": "string", "enum": all.values().map(|it| it.name().to_owned()).collect::<Value>() })
            }
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bytes => json!({ "type": "string", "format": "byte" }),
            Kind::Uint64 => json!({ "type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$" }),
            Kind::Int64 => json!({ "type": "string", "format": "int64", "pattern": "^-?[0-9]{1,19}$" }),
            Kind::Uint32 => json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX }),
            Kind::Int32 => json!({ "type": "integer", "format": "int32" }),
            other => unreachable!("the protos have no field of type {other:?}"),
        }
    }
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Returns the comment above an item of a proto, in one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut places = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = places.find(|place| place.path == path).map_or("", |place| place.leading_comments());
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn error() -> Value {
    let properties = json!({
        "code": { "type": "integer", "description": "The HTTP status." },
        "status": { "type": "string", "description": "The canonical code, for example UNAVAILABLE." },
        "reason": { "type": "string", "pattern": "^[A-Z_]+$", "description": "The machine-readable reason." },
        "message": { "type": "string", "description": "A human-readable explanation." },
        "details": {
            "type": "array",
            "items": { "type": "object" },
            "description": "A google.rpc.ErrorInfo, and optionally a RetryInfo and a BadRequest. Each has its @type.",
        },
    });
    let required = ["code", "status", "reason", "message", "details"];
    let error = json!({ "type": "object", "required": required, "properties": properties });
    json!({ "type": "object", "required": ["error"], "properties": { "error": error } })
}
