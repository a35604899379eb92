//! The conflict of a server-side apply with the managers of the fields that it would change.

use serde_json::{Value, json};

use super::{
    entries::{API_VERSION, Entry, Operation},
    fields::FieldSet,
};
use crate::{Failure, Reason};

/// Checks that no entry has a field that is `contested`, apart from those that are `excepted`.
pub(super) fn check(entries: &[Entry], contested: &FieldSet, excepted: Option<&FieldSet>) -> Result<(), Failure> {
    let mut conflicts: Vec<(&Entry, Vec<String>)> = Vec::new();
    for entry in entries {
        let mut fields = entry.fields.common(contested);
        excepted.into_iter().for_each(|excepted| fields.remove(excepted));
        if !fields.is_empty() {
            conflicts.push((entry, fields.paths()));
        }
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    conflicts.sort_by(|(a, _), (b, _)| (&a.manager, a.operation).cmp(&(&b.manager, b.operation)));
    Err(Failure::new(409, Reason::Conflict, message(&conflicts)).with("causes", causes(&conflicts)))
}

fn message(conflicts: &[(&Entry, Vec<String>)]) -> String {
    if let [(entry, fields)] = conflicts
        && let [field] = fields.as_slice()
    {
        return format!("Apply failed with 1 conflict: conflict with {}: {field}", described(entry));
    }
    let count: usize = conflicts.iter().map(|(_, fields)| fields.len()).sum();
    let lines: Vec<String> = conflicts
        .iter()
        .map(|(entry, fields)| format!("conflicts with {}:\n- {}", described(entry), fields.join("\n- ")))
        .collect();
    format!("Apply failed with {count} conflicts: {}", lines.join("\n"))
}

fn causes(conflicts: &[(&Entry, Vec<String>)]) -> Value {
    let causes = conflicts.iter().flat_map(|(entry, fields)| {
        let message = format!("conflict with {}", described(entry));
        fields.iter().map(move |field| json!({ "reason": "FieldManagerConflict", "message": message, "field": field }))
    });
    causes.collect()
}

fn described(entry: &Entry) -> String {
    match entry.operation {
        Operation::Apply => format!("{:?}", entry.manager),
        Operation::Update => format!("{:?} using {API_VERSION}", entry.manager),
    }
}
