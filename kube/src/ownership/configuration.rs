//! The configuration that a client sends for server-side apply: the fields that it has, and its merging into a lease.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::{
    changes::{is_managed, is_own_annotation},
    fields::{FieldSet, Step},
};
use crate::{
    patch::shape::{Shape, arrange, item_key, places},
    schema::{Field, Kind, LEASE, Message},
};

/// The number of mistakes that are listed in one error.
const MAX_MISTAKES: usize = 20;

/// The number of characters of a wrong value that are shown.
const MAX_SHOWN: usize = 100;

/// Returns the fields of a configuration, which its manager will own.
///
/// # Errors
/// Returns the mistakes in the words of Kubernetes, for example `.spec.nosuch: field not declared in schema`.
pub(super) fn fields(configuration: &Value) -> Result<FieldSet, String> {
    let mut reader = Reader::default();
    reader.object(&LEASE, configuration);
    match reader.mistakes.as_slice() {
        [] => Ok(reader.fields),
        [mistake] => Err(mistake.clone()),
        mistakes => Err(format!("errors:\n  {}", mistakes.join("\n  "))),
    }
}

#[derive(Default)]
struct Reader {
    path: Vec<Step>,
    fields: FieldSet,
    mistakes: Vec<String>,
}

impl Reader {
    fn complain(&mut self, problem: &str) {
        if self.mistakes.len() < MAX_MISTAKES {
            let path: String = self.path.iter().map(ToString::to_string).collect();
            self.mistakes.push(format!("{path}: {problem}"));
        }
    }

    /// Calls `read` for a part of the present value.
    fn part(&mut self, step: Step, read: impl FnOnce(&mut Self)) {
        self.path.push(step);
        read(self);
        self.path.pop();
    }

    fn own(&mut self) {
        self.fields.insert(&self.path);
    }

    fn object(&mut self, message: &'static Message, value: &Value) {
        let Some(fields) = value.as_object() else { return self.expected("map", value) };
        for (name, value) in fields {
            let field = message.fields.iter().find(|field| field.name == name);
            self.part(Step::Field(name.clone().into()), |reader| match field {
                Some(field) => reader.field(field, value),
                None => reader.complain("field not declared in schema"),
            });
        }
    }

    fn field(&mut self, field: &'static Field, value: &Value) {
        let shape = Shape::of(field);
        match shape {
            _ if value.is_null() => {}
            Shape::Object(message) => self.object(message, value),
            Shape::Map => self.map(field, value),
            Shape::Set | Shape::Owners(_) => self.list(shape, value),
            Shape::Whole => self.check(field.kind, value),
        }
        let has_no_parts =
            matches!(shape, Shape::Whole) || value.is_null() || value.as_object().is_some_and(Map::is_empty);
        // The metadata as such has no owner, because the server sets some of it.
        if has_no_parts && is_managed(field) && field.name != "metadata" {
            self.own();
        }
    }

    fn map(&mut self, field: &Field, value: &Value) {
        let Some(map) = value.as_object() else { return self.expected("map", value) };
        for (key, value) in map.iter().filter(|(key, _)| !is_own_annotation(field, key)) {
            self.part(Step::Field(key.clone().into()), |reader| {
                reader.check(Kind::Text, value);
                reader.own();
            });
        }
    }

    fn list(&mut self, shape: Shape, value: &Value) {
        let Some(items) = value.as_array() else { return self.expected("list", value) };
        let mut seen = HashSet::new();
        for (index, item) in items.iter().enumerate() {
            let Some(step) = Step::to_item(item).filter(|_| matches!(shape, Shape::Owners(_)) == item.is_object())
            else {
                let problem = match shape {
                    Shape::Owners(_) => "must be an object with a uid",
                    _ => "must be a string",
                };
                self.complain(&format!("element {index}: {problem}"));
                continue;
            };
            if !seen.insert(item_key(item)) {
                self.complain(&format!("duplicate entries for key {step}"));
            }
            self.part(step, |reader| {
                if let Shape::Owners(owner) = shape {
                    reader.owner(owner, item);
                }
                reader.own();
            });
        }
    }

    /// Checks an owner reference, which has one manager as a whole.
    fn owner(&mut self, message: &'static Message, owner: &Value) {
        for (name, value) in owner.as_object().into_iter().flatten() {
            let field = message.fields.iter().find(|field| field.name == name);
            self.part(Step::Field(name.clone().into()), |reader| match field {
                Some(field) => reader.check(field.kind, value),
                None => reader.complain("field not declared in schema"),
            });
        }
    }

    /// Checks the type of a value without parts.
    fn check(&mut self, kind: Kind, value: &Value) {
        match kind {
            _ if value.is_null() => {}
            Kind::Int32 | Kind::Int64 if !value.is_number() => self.expected("numeric (int or float)", value),
            Kind::Bool if !value.is_boolean() => self.expected("boolean", value),
            Kind::Text | Kind::Time | Kind::MicroTime if !value.is_string() => self.expected("string", value),
            _ => {}
        }
    }

    fn expected(&mut self, wanted: &str, value: &Value) {
        let found: String = value.to_string().chars().take(MAX_SHOWN).collect();
        self.complain(&format!("expected {wanted}, got {found}"));
    }
}

/// Returns `present` with the fields of a configuration whose types [`fields`] has checked.
pub(super) fn merge(present: &Value, configuration: &Value) -> Value {
    let mut merged = present.as_object().cloned().unwrap_or_default();
    merge_objects(&LEASE, &mut merged, configuration);
    merged.into()
}

fn merge_objects(message: &'static Message, present: &mut Map<String, Value>, configuration: &Value) {
    for (name, new) in configuration.as_object().into_iter().flatten() {
        let Some(field) = message.fields.iter().find(|field| field.name == name) else { continue };
        let shape = Shape::of(field);
        if new.is_null() {
            // Clients that print all fields send `"creationTimestamp": null`, and mean nothing by it.
            if matches!(shape, Shape::Whole) && is_managed(field) {
                present.remove(name);
            }
            continue;
        }
        let old = present.remove(name).unwrap_or_default();
        let merged = match (shape, old) {
            (Shape::Object(message), old) => {
                let mut fields = if let Value::Object(fields) = old { fields } else { Map::new() };
                merge_objects(message, &mut fields, new);
                fields.into()
            }
            (Shape::Map, old) => merge_maps(field, old, new),
            (Shape::Set | Shape::Owners(_), Value::Array(old)) => {
                merge_lists(&old, new.as_array().map_or(&[][..], Vec::as_slice)).into()
            }
            _ => new.clone(),
        };
        present.insert(name.clone(), merged);
    }
}

fn merge_maps(field: &Field, old: Value, new: &Value) -> Value {
    let mut merged = if let Value::Object(map) = old { map } else { Map::new() };
    for (key, value) in new.as_object().into_iter().flatten().filter(|(key, _)| !is_own_annotation(field, key)) {
        // Kubernetes reads null as an empty text here.
        merged.insert(key.clone(), if value.is_null() { "".into() } else { value.clone() });
    }
    merged.into()
}

/// Returns the items of both lists, those of `new` in their order.
fn merge_lists(old: &[Value], new: &[Value]) -> Vec<Value> {
    let replaced = places(new);
    let kept = old.iter().filter(|item| item_key(item).is_none_or(|key| !replaced.contains_key(key)));
    arrange(kept.chain(new).cloned().collect(), new, old)
}
