//! Sets of fields, in which each manager's part of an object is written down (`fieldsV1` of `managedFields`).

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde_json::{Map, Value, json};

use crate::patch::shape::item_key;

/// The entry of a tree that says that the field itself is in the set, and not only parts of it.
const ITSELF: &str = ".";

/// The way from an object to one of its parts. The order is that of Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// A field of an object, or a key of a map. It is written `f:NAME`.
    Field(Cow<'static, str>),
    /// The owner reference with this UID. It is written `k:{"uid":"UID"}`.
    Owner(String),
    /// A text in a list of texts. It is written `v:"TEXT"`.
    Item(String),
}

impl Step {
    /// Returns the step from a list to one of its items.
    pub(super) fn to_item(item: &Value) -> Option<Self> {
        let key = item_key(item)?.to_owned();
        Some(if item.is_object() { Self::Owner(key) } else { Self::Item(key) })
    }

    /// Reads a step. Returns `None` for those that no lease has, which Kubernetes ignores too.
    fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        match kind {
            "f" => Some(Self::Field(rest.to_owned().into())),
            "k" => {
                let key: Map<String, Value> = serde_json::from_str(rest).ok()?;
                let uid = key.get("uid")?.as_str()?;
                (key.len() == 1).then(|| Self::Owner(uid.to_owned()))
            }
            "v" => serde_json::from_str(rest).ok().map(Self::Item),
            _ => None,
        }
    }

    fn written(&self) -> String {
        match self {
            Self::Field(name) => format!("f:{name}"),
            Self::Owner(uid) => format!("k:{}", json!({ "uid": uid })),
            Self::Item(text) => format!("v:{}", json!(text)),
        }
    }
}

/// Writes the step as a part of a path in an error message.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Owner(uid) => write!(f, "[uid={uid:?}]"),
            Self::Item(text) => write!(f, "[={text:?}]"),
        }
    }
}

/// A set of fields. It can have a field without the parts of the field, and the other way round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet(BTreeMap<Step, Node>);

/// A field that is in a set, or has parts that are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Node {
    itself: bool,
    parts: FieldSet,
}

impl Node {
    fn is_empty(&self) -> bool {
        !self.itself && self.parts.is_empty()
    }

    fn parse(tree: &Value) -> Self {
        let parts = FieldSet::parse(tree);
        // An empty tree stands for the field itself.
        Self { itself: parts.is_empty() || tree.get(ITSELF).is_some(), parts }
    }
}

impl FieldSet {
    /// Reads a set. Whatever is no part of a lease is ignored.
    pub(super) fn parse(tree: &Value) -> Self {
        let entries = tree.as_object().into_iter().flatten();
        Self(entries.filter_map(|(step, tree)| Some((Step::parse(step)?, Node::parse(tree)))).collect())
    }

    /// Writes the set in the order of Kubernetes.
    pub(super) fn written(&self) -> Value {
        let mut tree = Map::with_capacity(self.0.len());
        for (step, node) in &self.0 {
            let mut parts = node.parts.written();
            if let Some(parts) = parts.as_object_mut().filter(|parts| node.itself && !parts.is_empty()) {
                parts.shift_insert(0, ITSELF.to_owned(), json!({}));
            }
            tree.insert(step.written(), parts);
        }
        tree.into()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the field at this path, without its parts.
    pub(super) fn insert(&mut self, path: &[Step]) {
        if let Some((first, rest)) = path.split_first() {
            let node = self.0.entry(first.clone()).or_default();
            if rest.is_empty() {
                node.itself = true;
            } else {
                node.parts.insert(rest);
            }
        }
    }

    /// Adds all fields of another set.
    pub(super) fn add(&mut self, other: &Self) {
        for (step, theirs) in &other.0 {
            let ours = self.0.entry(step.clone()).or_default();
            ours.itself |= theirs.itself;
            ours.parts.add(&theirs.parts);
        }
    }

    /// Removes the fields that another set has. A field stays when its parts are removed, and the other way round.
    pub(super) fn remove(&mut self, other: &Self) {
        for (step, theirs) in &other.0 {
            if let Some(ours) = self.0.get_mut(step) {
                ours.itself &= !theirs.itself;
                ours.parts.remove(&theirs.parts);
                if ours.is_empty() {
                    self.0.remove(step);
                }
            }
        }
    }

    /// Returns the fields that are in both sets.
    pub(super) fn common(&self, other: &Self) -> Self {
        let common = self.0.iter().filter_map(|(step, ours)| {
            let theirs = other.0.get(step)?;
            let node = Node { itself: ours.itself && theirs.itself, parts: ours.parts.common(&theirs.parts) };
            (!node.is_empty()).then(|| (step.clone(), node))
        });
        Self(common.collect())
    }

    /// Returns the paths of all fields as Kubernetes writes them in messages, for example `.spec.holderIdentity`. Those
    /// of a level come before the parts of any of them.
    pub(super) fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect_paths("", &mut paths);
        paths
    }

    fn collect_paths(&self, parent: &str, paths: &mut Vec<String>) {
        paths.extend(self.0.iter().filter(|(_, node)| node.itself).map(|(step, _)| format!("{parent}{step}")));
        for (step, node) in &self.0 {
            node.parts.collect_paths(&format!("{parent}{step}"), paths);
        }
    }

    /// Removes the fields of this set from an object. Objects and lists lose their parts only, because they may have
    /// others that nobody manages.
    pub(super) fn remove_from(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                for (step, node) in &self.0 {
                    let Step::Field(name) = step else { continue };
                    let Some(field) = fields.get_mut(name.as_ref()) else { continue };
                    if field.is_object() || field.is_array() {
                        node.parts.remove_from(field);
                    } else if node.itself {
                        fields.remove(name.as_ref());
                    }
                }
            }
            Value::Array(items) => items.retain(|item| {
                let step = Step::to_item(item);
                !step.is_some_and(|step| self.0.get(&step).is_some_and(|node| node.itself))
            }),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_path() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            3 => "[a-c]|a/b|a\\.b:c".prop_map(|name| Step::Field(name.into())),
            1 => "[a-b]\"?".prop_map(Step::Owner),
            1 => "[a-b]\"?".prop_map(Step::Item),
        ];
        prop::collection::vec(step, 1..4)
    }

    fn any_set() -> impl Strategy<Value = FieldSet> {
        prop::collection::vec(any_path(), 0..12).prop_map(|paths| {
            let mut set = FieldSet::default();
            paths.iter().for_each(|path| set.insert(path));
            set
        })
    }

    fn set(tree: Value) -> FieldSet {
        FieldSet::parse(&tree)
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn written_set_is_read_back_as_it_was(set in any_set()) {
            prop_assert_eq!(FieldSet::parse(&set.written()), set);
        }

        #[test]
        fn set_is_what_two_sets_share_and_what_they_do_not(a in any_set(), b in any_set()) {
            let common = a.common(&b);
            prop_assert_eq!(&common, &b.common(&a));
            let mut rest = a.clone();
            rest.remove(&b);
            prop_assert!(rest.common(&b).is_empty());
            rest.add(&common);
            prop_assert_eq!(&rest, &a);
            let mut both = a.clone();
            both.add(&b);
            prop_assert_eq!(both.common(&a), a);
        }

        #[test]
        fn steps_are_written_in_the_order_of_kubernetes(set in any_set()) {
            let written = set.written();
            let steps: Vec<&String> = written.as_object().unwrap().keys().collect();
            prop_assert!(steps.is_sorted());
        }
    }

    #[test]
    fn field_is_in_the_set_by_an_empty_tree_or_a_dot() {
        assert_eq!(set(json!({ "f:a": {} })).paths(), [".a"]);
        assert_eq!(set(json!({ "f:a": { "f:b": {} } })).paths(), [".a.b"]);
        assert_eq!(set(json!({ "f:a": { "f:b": {}, ".": {} } })).paths(), [".a", ".a.b"]);
        assert_eq!(set(json!({ "f:a": { "f:b": {}, ".": {} } })).written().to_string(), r#"{"f:a":{".":{},"f:b":{}}}"#);
    }

    #[test]
    fn paths_are_written_as_in_messages_of_kubernetes() {
        let fields = json!({
            "f:metadata": {
                "f:finalizers": { "v:\"x/y\"": {} },
                "f:generateName": {},
                "f:ownerReferences": { "k:{\"uid\":\"1\"}": {} },
            },
            "f:spec": { "f:renewTime": {}, "f:holderIdentity": {} },
        });
        assert_eq!(
            set(fields).paths(),
            [
                ".metadata.generateName",
                ".metadata.finalizers[=\"x/y\"]",
                ".metadata.ownerReferences[uid=\"1\"]",
                ".spec.holderIdentity",
                ".spec.renewTime",
            ]
        );
    }

    #[test]
    fn steps_that_no_lease_has_are_ignored() {
        let strange =
            json!({ "i:0": {}, "x:y": {}, "v:5": {}, "k:{\"name\":\"a\"}": {}, "f": {}, "f:a": { "i:1": {} } });
        assert_eq!(set(strange).written(), json!({ "f:a": {} }));
        assert!(set(json!("text")).is_empty());
    }
}
