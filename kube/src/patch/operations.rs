//! JSON patches (RFC 6902), with what kube-apiserver allows beyond the standard, and limits for what a patch may cost.

use json_patch::{AddOperation, PatchOperation, jsonptr::Pointer};
use serde_json::{Map, Value};

use super::malformed;
use crate::{Failure, Reason, size::VALUE_BYTES};

/// The number of operations in one patch, as in Kubernetes.
const MAX_OPERATIONS: usize = 10_000;

/// The number of bytes and list items that one patch may copy or move. Without a limit, a patch of a few hundred bytes
/// could double the object with each operation.
const MAX_COPIED: usize = 3 * 1024 * 1024;

/// The depth to which objects may be nested. Our JSON parser has the same limit, because deeper ones exhaust the stack.
const MAX_DEPTH: usize = 128;

/// Returns `present` after all operations of `patch`.
pub(super) fn apply(present: &Value, patch: &Value) -> Result<Value, Failure> {
    let operations = patch.as_array().ok_or_else(|| malformed("a JSON patch must be a list of operations"))?;
    if operations.len() > MAX_OPERATIONS {
        return Err(Failure::new(
            413,
            Reason::RequestEntityTooLarge,
            format!("The allowed maximum operations in a JSON patch is {MAX_OPERATIONS}, got {}", operations.len()),
        ));
    }
    if operations.iter().any(|operation| !operation.is_object()) {
        return Err(malformed("each operation of a JSON patch must be an object"));
    }
    let mut patched = Patched { object: present.clone(), depth: depth(present), value_depth: depth(patch), copied: 0 };
    for operation in operations {
        patched.apply(operation).ok_or_else(inapplicable)?;
    }
    Ok(patched.object)
}

/// Returns the error for an operation that cannot be applied. Kubernetes does not say which one it was.
fn inapplicable() -> Failure {
    let message = "the server rejected our request due to an error in our request";
    Failure { details: Some(Map::new()), ..Failure::new(422, Reason::Invalid, message) }
}

/// The object while a patch is being applied, and what that has cost.
struct Patched {
    object: Value,
    /// A depth that the object does not exceed.
    depth: usize,
    /// A depth that no value in the patch exceeds.
    value_depth: usize,
    copied: usize,
}

impl Patched {
    /// Applies one operation. Returns `None` if that is impossible, and the object is not to be used then.
    fn apply(&mut self, operation: &Value) -> Option<()> {
        let mut operation = operation.clone();
        // An operation without a value has the value null for kube-apiserver.
        operation.as_object_mut()?.entry("value").or_insert(Value::Null);
        let operation = match serde_json::from_value(operation).ok()? {
            // kube-apiserver succeeds in these two cases, where the standard wants an error.
            PatchOperation::Test(test) if test.value.is_null() && self.lacks(&test.path) => return Some(()),
            PatchOperation::Replace(replace) if self.lacks(&replace.path) => {
                PatchOperation::Add(AddOperation { path: replace.path, value: replace.value })
            }
            other => other,
        };
        self.count(&operation)?;
        json_patch::patch_unsafe(&mut self.object, &[operation]).ok()
    }

    /// Tells whether there is an object that could have this field, but has not.
    fn lacks(&self, path: &Pointer) -> bool {
        self.parent(path).is_some_and(Value::is_object) && self.object.pointer(path.as_str()).is_none()
    }

    fn parent(&self, path: &Pointer) -> Option<&Value> {
        self.object.pointer(path.split_back()?.0.as_str())
    }

    /// Counts what the operation copies, moves and nests. Returns `None` if it is too much.
    fn count(&mut self, operation: &PatchOperation) -> Option<()> {
        let nested = match operation {
            PatchOperation::Add(_) | PatchOperation::Replace(_) => self.value_depth,
            PatchOperation::Remove(_) | PatchOperation::Test(_) => 0,
            PatchOperation::Copy(copy) => {
                self.copied += self.object.pointer(copy.from.as_str()).map_or(0, weight);
                self.depth.saturating_sub(copy.from.count())
            }
            PatchOperation::Move(from) => {
                self.copied += self.items_beside(&from.from);
                self.depth.saturating_sub(from.from.count())
            }
        };
        self.copied += self.items_beside(operation.path());
        self.depth = self.depth.max(operation.path().count() + nested);
        (self.copied <= MAX_COPIED && self.depth <= MAX_DEPTH).then_some(())
    }

    /// Returns the number of items in the list to which the path leads. They move when an item is added or removed.
    fn items_beside(&self, path: &Pointer) -> usize {
        self.parent(path).and_then(Value::as_array).map_or(0, Vec::len)
    }
}

/// Returns the memory of a value, roughly.
fn weight(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(weight).sum(),
            Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + weight(value)).sum(),
            _ => 0,
        }
}

/// Returns the number of levels in a value.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
