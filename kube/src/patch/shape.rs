//! The ways in which the fields of a lease are merged. Strategic merge patches and server-side apply agree on them.

use std::collections::HashMap;

use serde_json::Value;

use crate::schema::{Field, Kind, Message, OWNER_REFERENCE};

/// The key by which owner references are told apart.
const UID: &str = "uid";

/// The way in which the values of a field are merged.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    /// One value replaces the other.
    Whole,
    /// An object, whose fields are merged one by one.
    Object(&'static Message),
    /// Labels or annotations, which are merged key by key.
    Map,
    /// The finalizers, a list of different texts.
    Set,
    /// The owner references, a list of objects with different UIDs.
    Owners(&'static Message),
}

impl Shape {
    pub(crate) fn of(field: &Field) -> Self {
        match field.kind {
            Kind::Message(message) => Self::Object(message),
            Kind::TextMap => Self::Map,
            Kind::Texts => Self::Set,
            Kind::Messages(message) if message.name == OWNER_REFERENCE.name => Self::Owners(message),
            _ => Self::Whole,
        }
    }
}

/// Returns what tells an item from the others of its list: a finalizer itself, or the UID of an owner reference.
pub(crate) fn item_key(item: &Value) -> Option<&str> {
    match item {
        Value::String(text) => Some(text),
        Value::Object(owner) => owner.get(UID)?.as_str(),
        _ => None,
    }
}

/// Returns the place of each item in a list, by its key.
pub(crate) fn places(list: &[Value]) -> HashMap<&str, usize> {
    // From the end, so that the first of equal keys counts.
    list.iter().enumerate().rev().filter_map(|(place, item)| Some((item_key(item)?, place))).collect()
}

fn place(places: &HashMap<&str, usize>, item: &Value) -> Option<usize> {
    places.get(item_key(item)?).copied()
}

/// Returns `items` with those of `wanted` in the order that they have there. The others stay before the items that they
/// preceded in `present`.
pub(crate) fn arrange(items: Vec<Value>, wanted: &[Value], present: &[Value]) -> Vec<Value> {
    let (wanted, present) = (places(wanted), places(present));
    let (mut named, mut others): (Vec<Value>, Vec<Value>) =
        items.into_iter().partition(|item| place(&wanted, item).is_some());
    named.sort_by_key(|item| place(&wanted, item));
    others.sort_by_key(|item| place(&present, item).unwrap_or(usize::MAX));
    let mut arranged = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for item in named {
        if let Some(here) = place(&present, &item) {
            while let Some(other) = others.next_if(|other| place(&present, other).is_some_and(|there| there < here)) {
                arranged.push(other);
            }
        }
        arranged.push(item);
    }
    arranged.extend(others);
    arranged
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn arranged(items: Value, wanted: Value, present: Value) -> Value {
        let list = |value: Value| value.as_array().cloned().unwrap_or_default();
        arrange(list(items), &list(wanted), &list(present)).into()
    }

    #[test]
    fn items_take_the_wanted_order_and_others_keep_their_place() {
        assert_eq!(arranged(json!(["a", "b"]), json!(["b", "a"]), json!(["a", "b"])), json!(["b", "a"]));
        assert_eq!(arranged(json!(["a", "b", "c"]), json!(["c", "a"]), json!(["a", "b", "c"])), json!(["b", "c", "a"]));
        assert_eq!(arranged(json!(["x", "new"]), json!(["new"]), json!(["x"])), json!(["new", "x"]));
        let owners = json!([{ "uid": "1", "name": "a" }, { "uid": "2" }]);
        assert_eq!(
            arranged(owners.clone(), json!([{ "uid": "2" }, { "uid": "1" }]), owners),
            json!([{ "uid": "2" }, { "uid": "1", "name": "a" }])
        );
    }
}
