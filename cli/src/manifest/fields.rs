//! Reads the fields of a lease and checks their types. As with kubectl, a field that is null counts as not mentioned.

use std::{collections::BTreeMap, time::Duration};

use super::{
    FOREVER, Hold, KUBERNETES, Pairs, Source, TENURE, Wanted,
    tree::{Key, Node, Value, Wrong},
};
use crate::base::text::parse_duration;

/// The fields of one mapping that have not been read yet.
pub(super) struct Fields {
    /// The path of the mapping: `metadata.`, `items[2].spec.`, or nothing for the document.
    path: String,
    line: usize,
    pairs: Vec<(Key, Node)>,
    known: Vec<&'static str>,
    lines: BTreeMap<String, usize>,
}

impl Fields {
    pub(super) fn of(node: Node, path: &str) -> Result<Self, Wrong> {
        match node.value {
            Value::Map(pairs) => {
                Ok(Self { path: path.to_owned(), line: node.line, pairs, known: Vec::new(), lines: BTreeMap::new() })
            }
            _ => Err(Wrong {
                line: node.line,
                field: path.trim_end_matches('.').to_owned(),
                message: format!("it must be a mapping, not {}", node.described()),
            }),
        }
    }

    /// Returns an error about a field, or about the mapping if `field` is empty.
    pub(super) fn wrong(&self, field: &str, message: String) -> Wrong {
        let line = self.lines.get(field).copied().unwrap_or(self.line);
        Wrong { line, field: format!("{}{field}", self.path).trim_end_matches('.').to_owned(), message }
    }

    fn take(&mut self, field: &'static str) -> Option<Node> {
        self.known.push(field);
        let at = self.pairs.iter().position(|(key, _)| key.text == field)?;
        let (key, node) = self.pairs.remove(at);
        self.lines.insert(field.to_owned(), key.line);
        (node.value != Value::Null).then_some(node)
    }

    /// Skips a field of any type. Returns whether it was there.
    pub(super) fn ignore(&mut self, field: &'static str) -> bool {
        self.take(field).is_some()
    }

    /// Skips the copies that an export has beside its manifest, and which the field `mark` gives away. In a manifest
    /// that somebody wrote, the same fields are mistakes.
    pub(super) fn ignore_copies(&mut self, mark: &str, copies: &[&str]) {
        if self.pairs.iter().any(|(key, _)| key.text == mark) {
            self.pairs.retain(|(key, _)| !copies.contains(&key.text.as_str()));
        }
    }

    pub(super) fn text(&mut self, field: &'static str) -> Result<Option<String>, Wrong> {
        match self.take(field) {
            None => Ok(None),
            Some(Node { value: Value::Text(text), .. }) => Ok(Some(text)),
            Some(node) => {
                Err(self.wrong(field, format!("it must be text, not {}: put it in quotes", node.described())))
            }
        }
    }

    fn whole_number(&mut self, field: &'static str) -> Result<Option<i64>, Wrong> {
        match self.take(field) {
            None => Ok(None),
            Some(Node { value: Value::Int(number), .. }) => Ok(Some(number)),
            #[expect(clippy::cast_possible_truncation, reason = "it is whole, and fits")]
            Some(Node { value: Value::Float(number), .. }) if number.fract() == 0.0 && number.abs() < 1e15 => {
                Ok(Some(number as i64))
            }
            Some(node) => Err(self.wrong(field, format!("it must be a whole number, not {}", node.described()))),
        }
    }

    pub(super) fn list(&mut self, field: &'static str) -> Result<Vec<Node>, Wrong> {
        match self.take(field) {
            None => Ok(Vec::new()),
            Some(Node { value: Value::List(items), .. }) => Ok(items),
            Some(node) => Err(self.wrong(field, format!("it must be a list, not {}", node.described()))),
        }
    }

    fn pairs(&mut self, field: &'static str) -> Result<Option<Pairs>, Wrong> {
        let Some(node) = self.take(field) else { return Ok(None) };
        let Value::Map(pairs) = node.value else {
            return Err(self.wrong(field, format!("it must be a mapping of text to text, not {}", node.described())));
        };
        let mut all = Pairs::new();
        for (key, value) in pairs {
            let text = match value.value {
                Value::Text(text) => text,
                // kubectl reads null as an empty text here, too.
                Value::Null => String::new(),
                _ => {
                    let message = format!("it must be text, not {}: put it in quotes", value.described());
                    return Err(Wrong { line: key.line, field: format!("{}{field}.{}", self.path, key.text), message });
                }
            };
            all.insert(key.text, text);
        }
        Ok(Some(all))
    }

    fn mapping(&mut self, field: &'static str) -> Result<Option<Self>, Wrong> {
        let path = format!("{}{field}.", self.path);
        self.take(field).map(|node| Self::of(node, &path)).transpose()
    }

    /// Returns an error if a field is left that nobody has read. Must come before the checks for missing fields,
    /// because a misspelt field is often the reason why another one is missing.
    pub(super) fn end(&self) -> Result<(), Wrong> {
        self.pairs.first().map_or(Ok(()), |(key, _)| {
            let message = format!("unknown field; the known ones are {}", self.known.join(", "));
            Err(Wrong { line: key.line, field: format!("{}{}", self.path, key.text), message })
        })
    }
}

/// The metadata that a Kubernetes server adds, which has no meaning for Tenure.
const SERVER_METADATA: [&str; 10] = [
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "finalizers",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The deprecated keys under which an export repeats the values of its manifest.
const COPIES: [&str; 23] = [
    "namespace",
    "name",
    "state",
    "holder",
    "lastHolder",
    "holderData",
    "holderDataBase64",
    "token",
    "duration",
    "expiresIn",
    "acquireTime",
    "renewTime",
    "createTime",
    "transitions",
    "waiters",
    "uid",
    "revision",
    "renewRevision",
    "createRevision",
    "recentHolds",
    "retention",
    "labels",
    "annotations",
];

/// Reads the fields that both kinds of leases have. Returns the lease, and the fields of `spec` for the caller to read.
fn base(kind: &'static str, mut document: Fields, line: usize) -> Result<(Wanted, Option<Fields>), Wrong> {
    let metadata = document.mapping("metadata")?;
    let spec = document.mapping("spec")?;
    document.end()?;
    let Some(mut metadata) = metadata else {
        return Err(document.wrong("", "metadata.name is missing".to_owned()));
    };
    let name = metadata.text("name")?;
    let mut wanted = Wanted {
        kind,
        namespace: metadata.text("namespace")?.filter(|namespace| !namespace.is_empty()),
        labels: metadata.pairs("labels")?,
        annotations: metadata.pairs("annotations")?,
        source: Source { prefix: document.path, line, lines: document.lines, ..Source::default() },
        ..Wanted::default()
    };
    for field in SERVER_METADATA {
        metadata.ignore(field);
    }
    if metadata.ignore("generateName") {
        return Err(metadata.wrong("generateName", "it cannot be applied: use metadata.name".to_owned()));
    }
    metadata.end()?;
    wanted.name = name
        .filter(|name| !name.is_empty())
        .ok_or_else(|| metadata.wrong("", "metadata.name is missing".to_owned()))?;
    wanted.source.lines.extend(metadata.lines.iter().map(|(field, line)| (format!("metadata.{field}"), *line)));
    Ok((wanted, spec))
}

/// Checks that all fields of `spec` were read, and stores their lines.
fn end_spec(wanted: &mut Wanted, spec: &Fields) -> Result<(), Wrong> {
    spec.end()?;
    wanted.source.lines.extend(spec.lines.iter().map(|(field, line)| (format!("spec.{field}"), *line)));
    Ok(())
}

fn length(fields: &mut Fields, field: &'static str) -> Result<Option<Duration>, Wrong> {
    match fields.take(field) {
        None => Ok(None),
        Some(Node { value: Value::Text(text), .. }) => {
            parse_duration(&text).map(Some).map_err(|error| fields.wrong(field, error))
        }
        Some(node) => Err(fields.wrong(field, format!("it must be a duration such as 15s, not {}", node.described()))),
    }
}

fn kept(fields: &mut Fields, field: &'static str) -> Result<Option<Option<Duration>>, Wrong> {
    let forever =
        fields.pairs.iter().any(|(key, node)| key.text == field && node.value == Value::Text(FOREVER.to_owned()));
    if forever {
        fields.take(field);
        return Ok(Some(None));
    }
    let kept =
        length(fields, field).map_err(|wrong| Wrong { message: format!("{}, or forever", wrong.message), ..wrong })?;
    Ok(kept.map(Some))
}

/// Reads a lease of Tenure.
pub(super) fn tenure(mut document: Fields, line: usize) -> Result<Wanted, Wrong> {
    // The status is the state at the time of an export. It may include a hold, which must not be taken again.
    document.ignore("status");
    document.ignore_copies("createRevision", &COPIES);
    let (mut wanted, spec) = base(TENURE, document, line)?;
    let Some(mut spec) = spec else { return Ok(wanted) };
    wanted.retention = kept(&mut spec, "retention")?;
    let holder = spec.text("holder")?.filter(|holder| !holder.is_empty());
    let duration = length(&mut spec, "duration")?;
    let data = spec.text("holderData")?;
    end_spec(&mut wanted, &spec)?;
    wanted.hold = match (holder, duration, data) {
        (Some(holder), Some(duration), data) => Some(Hold { holder, duration, data }),
        (Some(_), None, _) => {
            return Err(
                spec.wrong("holder", "spec.holder needs spec.duration: every grant must have an expiry".to_owned())
            );
        }
        (None, None, None) => None,
        (None, _, _) => {
            return Err(spec.wrong("", "spec.duration and spec.holderData need spec.holder".to_owned()));
        }
    };
    Ok(wanted)
}

/// Reads a Lease of Kubernetes.
pub(super) fn kubernetes(document: Fields, line: usize) -> Result<Wanted, Wrong> {
    let (mut wanted, spec) = base(KUBERNETES, document, line)?;
    let Some(mut spec) = spec else { return Ok(wanted) };
    for field in ["strategy", "preferredHolder"] {
        if spec.text(field)?.is_some() {
            return Err(spec.wrong(field, "coordinated leader election is not supported".to_owned()));
        }
    }
    for field in ["acquireTime", "renewTime"] {
        if spec.text(field)?.is_some() {
            wanted.ignored.push(field);
        }
    }
    if spec.whole_number("leaseTransitions")?.is_some() {
        wanted.ignored.push("leaseTransitions");
    }
    let holder = spec.text("holderIdentity")?.filter(|holder| !holder.is_empty());
    let seconds = spec.whole_number("leaseDurationSeconds")?;
    end_spec(&mut wanted, &spec)?;
    wanted.hold = match (holder, seconds) {
        // Clients of Kubernetes leave the duration in place when they release a lease.
        (None, _) => None,
        (Some(_), None) => {
            return Err(spec.wrong(
                "holderIdentity",
                "spec.holderIdentity needs spec.leaseDurationSeconds: every grant must have an expiry".to_owned(),
            ));
        }
        (Some(holder), Some(seconds)) => {
            let duration = u64::try_from(seconds).ok().filter(|&seconds| seconds > 0).map(Duration::from_secs);
            let duration = duration.ok_or_else(|| {
                spec.wrong("leaseDurationSeconds", format!("it is {seconds}, and must be greater than 0"))
            })?;
            Some(Hold { holder, duration, data: None })
        }
    };
    Ok(wanted)
}
