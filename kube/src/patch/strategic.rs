//! Strategic merge patches: partial objects whose lists are merged, with directives for what merging cannot say.
//!
//! For a lease they differ from merge patches in the finalizers and the owner references. The directives are
//! `$patch`, `$retainKeys`, `$setElementOrder/FIELD` and `$deleteFromPrimitiveList/FIELD`.

use std::collections::HashSet;

use serde_json::{Map, Value};
use tenure_lease::quoted;

use super::shape::{Shape, arrange, item_key, places};
use crate::{
    Failure, Reason,
    schema::{Field, Message},
};

/// The directive for an object or a list as a whole: `replace`, `delete` or `merge`.
const DIRECTIVE: &str = "$patch";
/// The directive that lists the fields to keep. All others are removed.
const RETAIN_KEYS: &str = "$retainKeys";
/// The beginning of a directive that lists the items of a list in order.
const ORDER: &str = "$setElementOrder/";
/// The beginning of a directive that lists the texts to remove from a list of texts.
const DELETE: &str = "$deleteFromPrimitiveList/";

type Object = Map<String, Value>;

/// Returns `present`, which is a `message`, as `patch` changes it.
pub(super) fn apply(message: &'static Message, present: &Value, patch: &Value) -> Result<Value, Failure> {
    let patch = patch.as_object().ok_or_else(|| bad_request("a strategic merge patch must be an object"))?;
    let present = present.as_object().cloned().unwrap_or_default();
    Ok(merge_objects(Some(message), present, patch.clone())?.into())
}

fn bad_request(message: impl Into<String>) -> Failure {
    Failure::new(400, Reason::BadRequest, message)
}

/// Merges an object, which is a `message`, or a map if there is none.
fn merge_objects(message: Option<&'static Message>, mut present: Object, mut patch: Object) -> Result<Object, Failure> {
    match patch.remove(DIRECTIVE) {
        None => {}
        Some(directive) => match directive.as_str() {
            Some("merge") => {}
            Some("replace") => return Ok(patch),
            Some("delete") => return Ok(Object::new()),
            _ => return Err(unknown_directive(&directive)),
        },
    }
    if let Some(keys) = patch.remove(RETAIN_KEYS) {
        retain_keys(&mut present, &patch, &keys)?;
    }
    let (directives, fields): (Vec<_>, Vec<_>) =
        patch.into_iter().partition(|(name, _)| name.starts_with(ORDER) || name.starts_with(DELETE));
    let before = if directives.is_empty() { Object::new() } else { present.clone() };
    for (name, value) in fields {
        let field = message.and_then(|message| message.fields.iter().find(|field| field.name == name));
        let old = present.remove(&name);
        if let Some(new) = merge_values(field, old, value)? {
            present.insert(name, new);
        }
    }
    for (name, items) in directives {
        change_list(&mut present, &before, &name, &items)?;
    }
    Ok(present)
}

fn unknown_directive(directive: &Value) -> Failure {
    bad_request(format!("unknown patch type: {}", quoted(directive.as_str().unwrap_or_default())))
}

/// Removes the fields that are not in `keys`. All fields of the patch must be there, unless they are removed anyway.
fn retain_keys(present: &mut Object, patch: &Object, keys: &Value) -> Result<(), Failure> {
    let invalid = || bad_request("invalid patch format of retainKeys");
    let keys: HashSet<&str> = keys.as_array().ok_or_else(invalid)?.iter().filter_map(Value::as_str).collect();
    let listed = |(name, value): (&String, &Value)| {
        value.is_null() || name.starts_with(ORDER) || name.starts_with(DELETE) || keys.contains(name.as_str())
    };
    if !patch.iter().all(listed) {
        return Err(invalid());
    }
    present.retain(|name, _| keys.contains(name.as_str()));
    Ok(())
}

/// Merges the values of a field, which is unknown in a map. Returns `None` if the field is removed.
fn merge_values(field: Option<&Field>, present: Option<Value>, patch: Value) -> Result<Option<Value>, Failure> {
    Ok(match (field.map(Shape::of), patch) {
        (_, Value::Null) => None,
        (Some(Shape::Set), Value::Array(patch)) => Some(merge_finalizers(list(present), patch)),
        (Some(Shape::Owners(owner)), Value::Array(patch)) => Some(merge_owners(owner, list(present), patch)?),
        (shape, Value::Object(patch)) => {
            let message = if let Some(Shape::Object(message)) = shape { Some(message) } else { None };
            Some(merge_objects(message, object(present), patch)?.into())
        }
        (_, patch) => Some(patch),
    })
}

fn object(value: Option<Value>) -> Object {
    if let Some(Value::Object(fields)) = value { fields } else { Object::new() }
}

fn list(value: Option<Value>) -> Vec<Value> {
    if let Some(Value::Array(items)) = value { items } else { Vec::new() }
}

/// Adds the texts of the patch that are not there yet. What is no text stays, for the caller to complain about.
fn merge_finalizers(present: Vec<Value>, patch: Vec<Value>) -> Value {
    let mut seen = HashSet::new();
    let all = present.iter().chain(&patch);
    let merged = all.filter(|item| item_key(item).is_none_or(|key| seen.insert(key))).cloned().collect();
    arrange(merged, &patch, &present).into()
}

fn merge_owners(message: &'static Message, present: Vec<Value>, patch: Vec<Value>) -> Result<Value, Failure> {
    let directive = |owner: &Value| owner.get(DIRECTIVE).filter(|directive| *directive != "merge").cloned();
    let (special, changed): (Vec<Value>, Vec<Value>) = patch.into_iter().partition(|owner| directive(owner).is_some());
    let mut owners: Object =
        present.iter().filter_map(|owner| Some((item_key(owner)?.to_owned(), owner.clone()))).collect();
    for owner in &special {
        match directive(owner) {
            Some(directive) if directive == "replace" => return Ok(changed.into()),
            Some(directive) if directive == "delete" => drop(owners.remove(uid(owner)?)),
            directive => return Err(unknown_directive(&directive.unwrap_or_default())),
        }
    }
    let mut seen = HashSet::new();
    for owner in &changed {
        let uid = uid(owner)?;
        // Merging thousands of times into one large owner would take seconds.
        if !seen.insert(uid) {
            return Err(bad_request(format!("the patch lists the owner with uid {} twice", quoted(uid))));
        }
        let present = object(owners.remove(uid));
        let merged = merge_objects(Some(message), present, object(Some(owner.clone())))?;
        owners.insert(uid.to_owned(), merged.into());
    }
    let merged = owners.into_iter().map(|(_, owner)| owner).collect();
    Ok(arrange(merged, &changed, &present).into())
}

fn uid(owner: &Value) -> Result<&str, Failure> {
    let missing = || format!("map: {} does not contain declared merge key: uid", quoted(&owner.to_string()));
    item_key(owner).filter(|_| owner.is_object()).ok_or_else(|| bad_request(missing()))
}

/// Carries out a directive for a list that has been merged. `before` is the object before the patch.
fn change_list(present: &mut Object, before: &Object, directive: &str, items: &Value) -> Result<(), Failure> {
    if let Some(name) = directive.strip_prefix(DELETE) {
        let items = items.as_array().ok_or_else(|| bad_request("invalid patch format of primitive list"))?;
        let deleted = places(items);
        if let Some(Value::Array(list)) = present.get_mut(name) {
            list.retain(|item| !item.as_str().is_some_and(|text| deleted.contains_key(text)));
        }
    } else if let Some(name) = directive.strip_prefix(ORDER) {
        let items = items.as_array().ok_or_else(|| bad_request("invalid patch format of setElementOrder list"))?;
        if let Some(Value::Array(list)) = present.get_mut(name) {
            let before = before.get(name).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
            *list = arrange(std::mem::take(list), items, before);
        }
    }
    Ok(())
}
