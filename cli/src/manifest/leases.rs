//! Makes leases of documents. The items of a list are read as they come, so that an export of any size can be applied.

use super::{
    VERSION, Wanted, fields,
    tree::{Key, Node, Sink, Stopped, Value, Wrong, too_long},
};

/// The leases of a file so far.
#[derive(Default)]
pub(super) struct Leases {
    all: Vec<Wanted>,
    /// True if a document was not empty.
    has_content: bool,
    present: Document,
}

/// The state of the document that is being read.
#[derive(Default)]
struct Document {
    number: usize,
    /// The leases of the items that were taken.
    leases: Vec<Wanted>,
    taken: usize,
    /// The error of the first item that was left in the document. Later fields may make it right, or be its cause.
    doubt: Option<Wrong>,
}

impl Leases {
    /// Returns the leases, or `None` if all documents were empty.
    pub(super) fn end(self) -> Option<Vec<Wanted>> {
        self.has_content.then_some(self.all)
    }

    /// Returns the error of an item in place of that of a list which has grown too long behind it.
    pub(super) fn cause_of(&mut self, stopped: Stopped) -> Stopped {
        match self.present.doubt.take() {
            Some(wrong) if stopped.wrong.message == too_long() => Stopped { wrong, ..stopped },
            _ => stopped,
        }
    }
}

impl Sink for Leases {
    fn begin(&mut self, number: usize) {
        self.present = Document { number, ..Document::default() };
    }

    fn item(&mut self, before: &[(Key, Node)], key: &str, item: Node) -> Option<Node> {
        match key {
            "items" => {}
            // An export has a copy of each lease here. The empty list that stays is an error in any other document.
            "leases" => return None,
            _ => return Some(item),
        }
        let typed = before.iter().find_map(|(key, node)| match &node.value {
            Value::Text(version) if key.text == "apiVersion" && version != "v1" => Some(version.as_str()),
            _ => None,
        });
        match of_any_kind(item.clone(), &format!("items[{}].", self.present.taken), typed, 0) {
            Ok(leases) => {
                self.present.leases.extend(leases);
                self.present.taken += 1;
                None
            }
            Err(wrong) => {
                self.present.doubt = Some(wrong);
                Some(item)
            }
        }
    }

    fn document(&mut self, document: Node) -> Result<(), Wrong> {
        if document.value == Value::Null {
            return Ok(());
        }
        let Document { number, mut leases, taken, .. } = std::mem::take(&mut self.present);
        leases.extend(of_any_kind(document, "", None, taken)?);
        leases.iter_mut().for_each(|wanted| wanted.source.document = number);
        self.all.append(&mut leases);
        self.has_content = true;
        Ok(())
    }
}

/// Reads a lease or a list of leases. The items of a typed list may leave out their kind and apiVersion; `expected` is
/// the apiVersion that they have then. `skipped` is the number of items of the list that were read before.
fn of_any_kind(node: Node, path: &str, expected: Option<&str>, skipped: usize) -> Result<Vec<Wanted>, Wrong> {
    let line = node.line;
    let mut document = fields::Fields::of(node, path)?;
    let version = document.text("apiVersion")?.filter(|version| !version.is_empty());
    let kind = document.text("kind")?.filter(|kind| !kind.is_empty());
    let (version, kind) = match (version, kind, expected) {
        (Some(version), Some(kind), _) => (version, kind),
        (version, kind, Some(expected)) => {
            (version.unwrap_or_else(|| expected.to_owned()), kind.unwrap_or_else(|| "Lease".to_owned()))
        }
        (version, _, None) => {
            let missing = if version.is_none() { "apiVersion" } else { "kind" };
            return Err(document.wrong("", format!("{missing} is missing: a lease starts with apiVersion and kind")));
        }
    };
    let is_list = kind == "List" || kind == "LeaseList";
    match (version.as_str(), kind.as_str()) {
        (VERSION, "Lease") => Ok(vec![fields::tenure(document, line)?]),
        ("coordination.k8s.io/v1" | "coordination.k8s.io/v1beta1", "Lease") => {
            Ok(vec![fields::kubernetes(document, line)?])
        }
        ("v1", "List") | (VERSION | "coordination.k8s.io/v1" | "coordination.k8s.io/v1beta1", "LeaseList") => {
            let typed = (kind == "LeaseList").then_some(version.as_str());
            let items = document.list("items")?;
            document.ignore("metadata");
            document.ignore_copies("revision", &["leases", "revision"]);
            document.end()?;
            let mut all = Vec::new();
            for (i, item) in (skipped..).zip(items) {
                all.extend(of_any_kind(item, &format!("{path}items[{i}]."), typed, 0)?);
            }
            Ok(all)
        }
        _ => {
            let what = if is_list {
                "a list of leases is v1 List or LeaseList"
            } else {
                "it must be Lease of tenure.dev/v1 or of coordination.k8s.io/v1"
            };
            Err(document.wrong("", format!("{version} {kind} cannot be applied: {what}")))
        }
    }
}
