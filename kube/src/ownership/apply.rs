//! Server-side apply: a client sends the fields that it wants to manage, and gets a conflict if others manage them and
//! want other values.

use serde_json::{Value, json};

use super::{
    changes::Changes,
    configuration, conflict,
    entries::{self, API_VERSION, Entry, Operation},
    fields::FieldSet,
    last_applied, unchanged,
};
use crate::{Failure, Reason};

/// The manager of the fields that a lease had when its managers were first written down.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Returns `present` with `configuration` applied to it, and with its new `managedFields`. The caller normalizes the
/// result.
///
/// `present` is `None` when the lease does not exist. `configuration` is what the client sent, so that times are
/// compared as they are written. `now` is the time in seconds, as in `2026-01-01T00:00:00Z`.
///
/// # Errors
/// Returns a conflict if others manage fields that would change, unless `force` is set, and the errors of Kubernetes
/// for a configuration that is not one of a lease.
pub fn apply(
    present: Option<&Value>,
    configuration: &Value,
    manager: &str,
    force: bool,
    now: &str,
) -> Result<Value, Failure> {
    check_type(configuration)?;
    let wanted = configuration::fields(configuration).map_err(|mistakes| {
        let lease = described(configuration);
        unexplained(format!("failed to create typed patch object ({lease}): {mistakes}"))
    })?;
    let empty = json!({ "metadata": {} });
    let before = present.unwrap_or(&empty);
    let mut others = entries::of(before);
    if others.is_empty() {
        let mut first = Entry::new(BEFORE_FIRST_APPLY, Operation::Update);
        first.time = Some(now.to_owned());
        first.fields = Changes::between(None, before).written;
        others.push(first);
    }
    let own = others.iter().position(|entry| entry.is_of(manager, Operation::Apply));
    let mut own = own.map_or_else(|| Entry::new(manager, Operation::Apply), |index| others.swap_remove(index));

    let mut after = configuration::merge(before, configuration);
    abandoned(&own.fields, &wanted, &others).remove_from(&mut after);
    let changes = Changes::between(Some(before), &after);
    let mut contested = changes.removed.common(&wanted);
    contested.add(&changes.written);
    if !force {
        conflict::check(&others, &contested, last_applied::replaced_fields(manager, before).as_ref())?;
    }
    for entry in &mut others {
        entry.fields.remove(&contested);
        entry.fields.remove(&changes.removed);
    }
    if present.is_none() || !unchanged(before, &after) {
        own.time = Some(now.to_owned());
    }
    own.fields = wanted;
    others.push(own);
    entries::set(&mut after, others);
    last_applied::update(manager, configuration, &mut after);
    Ok(after)
}

/// Returns the fields that a manager had, does not want any more, and shares with nobody.
fn abandoned(had: &FieldSet, wanted: &FieldSet, others: &[Entry]) -> FieldSet {
    let mut abandoned = had.clone();
    abandoned.remove(wanted);
    others.iter().for_each(|entry| abandoned.remove(&entry.fields));
    abandoned
}

fn check_type(configuration: &Value) -> Result<(), Failure> {
    let (version, kind) = api_type(configuration);
    let bad_request = |message: String| Err(Failure::new(400, Reason::BadRequest, message));
    if (version, kind) != (API_VERSION, "Lease") {
        let version = if version.contains('/') { version.to_owned() } else { format!("/{version}") };
        return bad_request(format!("invalid object type: {version}, Kind={kind}"));
    }
    match configuration.get("metadata").and_then(|metadata| metadata.get("managedFields")) {
        None | Some(Value::Null) => Ok(()),
        Some(_) => bad_request("metadata.managedFields must be nil".to_owned()),
    }
}

fn api_type(object: &Value) -> (&str, &str) {
    let text = |name: &str| object.get(name).and_then(Value::as_str).unwrap_or_default();
    (text("apiVersion"), text("kind"))
}

/// Returns the name and the type of an object, as Kubernetes writes them in errors about a configuration.
pub(crate) fn described(object: &Value) -> String {
    let (version, kind) = api_type(object);
    let metadata = object.get("metadata");
    let text = |name: &str| metadata.and_then(|metadata| metadata.get(name)?.as_str()).unwrap_or_default();
    format!("{}/{}; {version}, Kind={kind}", text("namespace"), text("name"))
}

/// Returns an error for which Kubernetes has no reason, although the client has made the mistake.
fn unexplained(message: String) -> Failure {
    Failure { reason: None, ..Failure::new(500, Reason::InternalError, message) }
}
