//! The differences between two states of a lease, as sets of fields.

use std::collections::BTreeMap;

use serde_json::Value;

use super::fields::{FieldSet, Step};
use crate::{
    patch::shape::Shape,
    schema::{Field, LEASE, Message},
};

/// The fields that the server sets. Nobody manages them.
const SET_BY_SERVER: [&str; 10] = [
    "apiVersion",
    "kind",
    "name",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "managedFields",
];

/// The beginning of the annotations that the server makes for readers. Nobody manages them, and clients that send them
/// back mean nothing by it.
const OWN_ANNOTATIONS: &str = "tenure.dev/";

/// The differences between two states of a lease.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    /// The fields that are new or have another value.
    pub(super) written: FieldSet,
    /// The fields that are gone.
    pub(super) removed: FieldSet,
}

impl Changes {
    /// Compares two states of a lease. `null` stands for a missing field, and so does an empty object or list.
    pub(super) fn between(before: Option<&Value>, after: &Value) -> Self {
        let mut changes = Self::default();
        changes.compare(&LEASE, before, Some(after), &mut Vec::new());
        changes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.written.is_empty() && self.removed.is_empty()
    }

    fn compare(
        &mut self,
        message: &'static Message,
        before: Option<&Value>,
        after: Option<&Value>,
        path: &mut Vec<Step>,
    ) {
        let (before, after) = (before.and_then(Value::as_object), after.and_then(Value::as_object));
        for (name, new) in after.into_iter().flatten() {
            self.compare_field(message, name, before.and_then(|before| before.get(name)), Some(new), path);
        }
        for (name, old) in before.into_iter().flatten() {
            if !after.is_some_and(|after| after.contains_key(name)) {
                self.compare_field(message, name, Some(old), None, path);
            }
        }
    }

    fn compare_field(
        &mut self,
        message: &'static Message,
        name: &str,
        before: Option<&Value>,
        after: Option<&Value>,
        path: &mut Vec<Step>,
    ) {
        let field = message.fields.iter().find(|field| field.name == name);
        let Some(field) = field.filter(|field| is_managed(field)) else { return };
        let (before, after) = (before.filter(|value| !value.is_null()), after.filter(|value| !value.is_null()));
        let shape = Shape::of(field);
        // Objects are not compared as a whole, because `managedFields` is long, and does not matter here.
        if !matches!(shape, Shape::Object(_)) && before == after {
            return;
        }
        path.push(Step::Field(field.name.into()));
        match shape {
            Shape::Object(message) => self.compare(message, before, after, path),
            Shape::Whole => self.note(before, after, path),
            Shape::Map | Shape::Set | Shape::Owners(_) => {
                self.compare_parts(parts(field, before), parts(field, after), path)
            }
        }
        path.pop();
    }

    fn compare_parts(&mut self, before: Parts<'_>, after: Parts<'_>, path: &mut Vec<Step>) {
        match (before.is_empty(), after.is_empty()) {
            (true, false) => self.written.insert(path),
            (false, true) => self.removed.insert(path),
            _ => {}
        }
        let gone = before.keys().filter(|step| !after.contains_key(*step));
        for step in after.keys().chain(gone) {
            path.push(step.clone());
            self.note(before.get(step).copied(), after.get(step).copied(), path);
            path.pop();
        }
    }

    /// Notes the change of a field that has no parts.
    fn note(&mut self, before: Option<&Value>, after: Option<&Value>, path: &[Step]) {
        match (before, after) {
            (before, Some(_)) if before != after => self.written.insert(path),
            (Some(_), None) => self.removed.insert(path),
            _ => {}
        }
    }
}

/// The parts of a map or a list that have managers of their own.
type Parts<'a> = BTreeMap<Step, &'a Value>;

fn parts<'a>(field: &Field, value: Option<&'a Value>) -> Parts<'a> {
    match value {
        Some(Value::Object(map)) => {
            let managed = map.iter().filter(|(key, _)| !is_own_annotation(field, key));
            managed.map(|(key, value)| (Step::Field(key.clone().into()), value)).collect()
        }
        Some(Value::Array(items)) => items.iter().filter_map(|item| Some((Step::to_item(item)?, item))).collect(),
        _ => BTreeMap::new(),
    }
}

/// Tells whether a field has a manager, or parts that have one.
pub(super) fn is_managed(field: &Field) -> bool {
    !SET_BY_SERVER.contains(&field.name)
}

/// Tells whether a key of this field is an annotation that the server makes.
pub(super) fn is_own_annotation(field: &Field, key: &str) -> bool {
    field.name == "annotations" && key.starts_with(OWN_ANNOTATIONS)
}
