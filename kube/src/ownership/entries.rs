//! The managers of a lease's fields, as `metadata.managedFields` lists them.

use serde_json::{Map, Value};

use super::fields::FieldSet;

/// The only version of leases whose fields are managed here.
pub(super) const API_VERSION: &str = "coordination.k8s.io/v1";

/// The form in which fields are written down.
const FIELDS_TYPE: &str = "FieldsV1";

/// The number of entries for writes other than server-side apply. If there are more, the oldest become one.
const MAX_UPDATES: usize = 10;

/// The manager of the entry that the oldest ones become.
const ANCIENT: &str = "ancient-changes";

/// The kind of write by which a manager got its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    /// Server-side apply.
    Apply,
    /// Any other write.
    Update,
}

/// One manager, and the fields that it manages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) manager: String,
    pub(super) operation: Operation,
    /// The subresource through which the fields were written. Leases have none, but clients may send any entries.
    subresource: String,
    /// The time of the manager's last change, in seconds. It is missing for a manager that has changed no value yet.
    pub(super) time: Option<String>,
    pub(super) fields: FieldSet,
}

impl Entry {
    pub(super) fn new(manager: &str, operation: Operation) -> Self {
        let manager = manager.to_owned();
        Self { manager, operation, subresource: String::new(), time: None, fields: FieldSet::default() }
    }

    /// Tells whether writes of this kind by this manager are counted in the entry.
    pub(super) fn is_of(&self, manager: &str, operation: Operation) -> bool {
        self.manager == manager && self.operation == operation && self.subresource.is_empty()
    }

    /// Reads an entry. Returns `None` if it is invalid.
    fn parse(entry: &Value) -> Option<Self> {
        let text = |name: &str| entry.get(name).and_then(Value::as_str).map(str::to_owned);
        let operation = match entry.get("operation")?.as_str()? {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return None,
        };
        (entry.get("fieldsType")? == FIELDS_TYPE && !text("apiVersion")?.is_empty()).then(|| Self {
            manager: text("manager").unwrap_or_default(),
            operation,
            subresource: text("subresource").unwrap_or_default(),
            time: text("time"),
            fields: entry.get("fieldsV1").map(FieldSet::parse).unwrap_or_default(),
        })
    }

    fn written(&self) -> Value {
        let mut entry = Map::new();
        let mut put = |name: &str, value: Value| entry.insert(name.to_owned(), value);
        put("manager", self.manager.as_str().into());
        put("operation", format!("{:?}", self.operation).into());
        put("apiVersion", API_VERSION.into());
        if let Some(time) = &self.time {
            put("time", time.as_str().into());
        }
        put("fieldsType", FIELDS_TYPE.into());
        put("fieldsV1", self.fields.written());
        if !self.subresource.is_empty() {
            put("subresource", self.subresource.as_str().into());
        }
        entry.into()
    }
}

fn managed_fields(object: &Value) -> Option<&Vec<Value>> {
    object.get("metadata")?.get("managedFields")?.as_array()
}

/// Tells whether a client wants to remove all managers, by an empty list or one empty entry.
pub(super) fn is_reset(object: &Value) -> bool {
    let is_unset = |value: &Value| value.is_null() || value == "";
    match managed_fields(object).map(Vec::as_slice) {
        Some([]) => true,
        Some([Value::Object(entry)]) => entry.values().all(is_unset),
        _ => false,
    }
}

/// Returns the managers of an object. There are none if any entry is invalid.
pub(super) fn of(object: &Value) -> Vec<Entry> {
    let entries = managed_fields(object).into_iter().flatten();
    // Entries for other versions of leases are forgotten, as kube-apiserver forgets those of versions that it lacks.
    let current = |entry: &&Value| entry.get("apiVersion").is_none_or(|version| version == API_VERSION);
    entries.filter(current).map(Entry::parse).collect::<Option<_>>().unwrap_or_default()
}

/// Makes these the managers of an object. Managers without fields are left out.
pub(super) fn set(object: &mut Value, mut entries: Vec<Entry>) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    entries.retain(|entry| !entry.fields.is_empty());
    // Removed first, because it comes last in the order of Kubernetes.
    metadata.shift_remove("managedFields");
    if !entries.is_empty() {
        entries.sort_by(|a, b| place(a).cmp(&place(b)));
        metadata.insert("managedFields".to_owned(), entries.iter().map(Entry::written).collect());
    }
}

fn place(entry: &Entry) -> (Operation, Option<&str>, &str, &str) {
    (entry.operation, entry.time.as_deref(), &entry.manager, &entry.subresource)
}

/// Joins the oldest entries for writes other than server-side apply, so that their number stays bounded.
pub(super) fn bound(entries: &mut Vec<Entry>) {
    let (mut updates, applies): (Vec<Entry>, Vec<Entry>) =
        entries.drain(..).partition(|entry| entry.operation == Operation::Update);
    *entries = applies;
    if updates.len() > MAX_UPDATES {
        updates.sort_by(|a, b| place(a).cmp(&place(b)));
        let recent = updates.split_off(updates.len() + 1 - MAX_UPDATES);
        let (ancient, recent): (Vec<Entry>, Vec<Entry>) =
            recent.into_iter().partition(|entry| entry.is_of(ANCIENT, Operation::Update));
        let mut joined = Entry::new(ANCIENT, Operation::Update);
        updates.into_iter().chain(ancient).for_each(|entry| join(&mut joined, entry));
        updates = recent;
        updates.push(joined);
    }
    entries.append(&mut updates);
}

fn join(joined: &mut Entry, entry: Entry) {
    joined.fields.add(&entry.fields);
    joined.time = joined.time.take().max(entry.time);
}

/// Tells whether two objects have the same managers with the same fields, whatever their times.
pub(super) fn are_alike(a: &Value, b: &Value) -> bool {
    let without_times = |object: &Value| {
        let mut entries: Vec<Entry> = of(object).into_iter().map(|entry| Entry { time: None, ..entry }).collect();
        entries.sort_by(|a, b| place(a).cmp(&place(b)));
        entries
    };
    without_times(a) == without_times(b)
}
