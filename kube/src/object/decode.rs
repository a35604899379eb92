//! Reads JSON values as the types of Kubernetes: checks the types of fields, drops what Kubernetes drops, and puts the
//! rest in the order of Kubernetes. Values are changed in place, because most objects are already as they should be.

use serde_json::{Map, Number, Value};

use super::path::{Findings, Path};
use crate::{
    schema::{Kind, MANAGED_FIELDS_ENTRY, Message, Presence},
    time,
};

/// Reads `value` as a `message`.
///
/// # Errors
/// Returns the reason for which Kubernetes would refuse the value.
pub(super) fn message(message: &'static Message, value: &mut Value, findings: &mut Findings) -> Result<(), String> {
    if value.is_null() {
        *value = Value::Object(Map::new());
    }
    let Value::Object(fields) = value else {
        return Err(format!(
            "json: cannot unmarshal {} into Go value of type v1.{}",
            described(value, false),
            message.name
        ));
    };
    Decoder { findings }.fields(message, fields, Path::Root)
}

struct Decoder<'a> {
    findings: &'a mut Findings,
}

/// The place of a field, for errors.
struct Place<'a> {
    /// The type that has the field.
    message: &'static Message,
    path: Path<'a>,
}

impl Place<'_> {
    /// Returns the error for a value of a wrong type, in the words of Go.
    fn mismatch(&self, value: &Value, wanted: &str) -> String {
        let numeric = matches!(wanted, "int32" | "int64");
        let (found, message, path) = (described(value, numeric), self.message.name, self.without_positions());
        format!("json: cannot unmarshal {found} into Go struct field {message}.{path} of type {wanted}")
    }

    /// Returns the path without the positions in lists, which Go does not name here.
    fn without_positions(&self) -> String {
        let mut names = Vec::new();
        let mut path = &self.path;
        loop {
            path = match path {
                Path::Root => break,
                Path::Field(parent, name) => {
                    names.push(*name);
                    parent
                }
                Path::Item(parent, _) => parent,
            };
        }
        names.reverse();
        names.join(".")
    }
}

impl Decoder<'_> {
    fn fields(
        &mut self,
        message: &'static Message,
        fields: &mut Map<String, Value>,
        path: Path<'_>,
    ) -> Result<(), String> {
        let (mut next, mut ordered, mut some_empty) = (0, true, false);
        for (name, value) in fields.iter_mut() {
            let path = Path::Field(&path, name);
            match message.position(name, next) {
                Some(position) => {
                    let field = &message.fields[position];
                    ordered &= position >= next;
                    next = position + 1;
                    if !value.is_null() {
                        self.value(field.kind, value, &Place { message, path })?;
                    }
                    if field.presence == Presence::Unused || (field.presence == Presence::Plain && is_empty(value)) {
                        *value = Value::Null;
                    }
                }
                None => {
                    self.findings.add(|| format!("unknown field \"{path}\""));
                    *value = Value::Null;
                }
            }
            some_empty |= value.is_null();
        }
        // `null` stands for a missing field everywhere.
        if some_empty {
            fields.retain(|_, value| !value.is_null());
        }
        let required = message.fields.iter().filter(|field| field.presence == Presence::Required);
        for field in required {
            if !fields.contains_key(field.name) {
                fields.insert(field.name.to_owned(), empty(field.kind));
                ordered = false;
            }
        }
        if !ordered {
            let place = |name: &String| message.position(name, 0);
            let mut all: Vec<(String, Value)> = std::mem::take(fields).into_iter().collect();
            all.sort_by_key(|(name, _)| place(name));
            fields.extend(all);
        }
        Ok(())
    }

    fn value(&mut self, kind: Kind, value: &mut Value, place: &Place<'_>) -> Result<(), String> {
        match (kind, &mut *value) {
            (Kind::Text, Value::String(_)) | (Kind::Bool, Value::Bool(_)) | (Kind::FieldSet, _) => Ok(()),
            (Kind::Int32, Value::Number(number)) if number.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => Ok(()),
            (Kind::Int64, Value::Number(number)) if number.is_i64() => Ok(()),
            (Kind::Time | Kind::MicroTime, Value::String(text)) => {
                let (micros, is_micro) = (time::parse(text)?, matches!(kind, Kind::MicroTime));
                if !time::is_as_written(text, is_micro) {
                    let written = if is_micro { time::micro(micros) } else { time::seconds(micros) };
                    *value = written.map_or(Value::Null, Value::String);
                }
                Ok(())
            }
            (Kind::TextMap, Value::Object(map)) => {
                map.sort_keys();
                map.values_mut().try_for_each(|value| text_in_collection(value, place))
            }
            (Kind::Texts, Value::Array(items)) => {
                items.iter_mut().try_for_each(|value| text_in_collection(value, place))
            }
            (Kind::Message(message), Value::Object(fields)) => self.fields(message, fields, place.path),
            (Kind::Messages(message), Value::Array(items)) => {
                if items.is_empty() && message.name == MANAGED_FIELDS_ENTRY.name {
                    // Without an entry this would be a missing list, but it asks for all managers to be forgotten.
                    items.push(Value::Object(Map::new()));
                }
                for (index, item) in items.iter_mut().enumerate() {
                    let path = Path::Item(&place.path, index);
                    if item.is_null() {
                        *item = Value::Object(Map::new());
                    }
                    match item {
                        Value::Object(fields) => self.fields(message, fields, path)?,
                        _ => return Err(place.mismatch(item, &format!("v1.{}", message.name))),
                    }
                }
                Ok(())
            }
            (_, value) => Err(place.mismatch(value, &go_type(kind))),
        }
    }
}

/// Checks a text in a map or a list, where Go takes `null` for an empty one.
fn text_in_collection(value: &mut Value, place: &Place<'_>) -> Result<(), String> {
    match value {
        Value::String(_) => Ok(()),
        Value::Null => {
            *value = Value::String(String::new());
            Ok(())
        }
        _ => Err(place.mismatch(value, "string")),
    }
}

/// Returns the name of a type in Go.
fn go_type(kind: Kind) -> String {
    match kind {
        Kind::Text | Kind::Time | Kind::MicroTime => "string".to_owned(),
        Kind::Int32 => "int32".to_owned(),
        Kind::Int64 => "int64".to_owned(),
        Kind::Bool => "bool".to_owned(),
        Kind::TextMap => "map[string]string".to_owned(),
        Kind::Texts => "[]string".to_owned(),
        Kind::Message(message) => format!("v1.{}", message.name),
        Kind::Messages(message) => format!("[]v1.{}", message.name),
        Kind::FieldSet => "v1.FieldsV1".to_owned(),
    }
}

/// Names the kind of a value as Go does. Go writes a number out if a number was wanted.
fn described(value: &Value, numeric: bool) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number) if numeric => format!("number {number}"),
        Value::Number(_) => "number".to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => *number == Number::from(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// Returns the empty value of a required field.
fn empty(kind: Kind) -> Value {
    match kind {
        Kind::Message(_) => Value::Object(Map::new()),
        Kind::Messages(_) => Value::Array(Vec::new()),
        _ => Value::String(String::new()),
    }
}
