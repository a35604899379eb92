//! The `apply` command: creates and changes leases as manifests say.
//!
//! The cluster checks every document before the first one is applied. Each document is one change, so it is applied as
//! a whole or not at all.
//!
//! **Invariant**: a lease that somebody else holds is neither taken nor changed in any other way.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs::File,
    io,
    path::{Path, PathBuf},
};

use prost_types::FieldMask;
use tenure_client::{
    Client, Code, Error,
    v1::{self, DeclaredHold, GetRequest, PutRequest},
};

use crate::{
    base::{
        fail::{Failed, Tally},
        hint,
        note::note,
        text::{duration, short, wire},
    },
    manifest::{self, Wanted},
    output::{
        print::{Output, Printer},
        view,
    },
};

#[derive(clap::Args, Debug)]
pub(crate) struct ApplyArgs {
    /// YAML or JSON manifest, directory of manifests, or - for stdin (repeatable)
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub(crate) file: Vec<PathBuf>,
    /// True if the command line itself names the namespace.
    #[arg(skip)]
    pub(crate) is_namespace_given: bool,
}

/// A lease of a manifest, with the name of its file.
struct Document {
    file: String,
    wanted: Wanted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    Created,
    Configured,
    Unchanged,
}

pub(crate) async fn apply(client: &Client, printer: Printer, namespace: &str, args: ApplyArgs) -> Result<(), Failed> {
    let mut all = Vec::new();
    for path in &files(&args.file)? {
        let (file, leases) = if path.as_os_str() == "-" {
            ("standard input".to_owned(), manifest::read(io::stdin()))
        } else {
            (path.display().to_string(), manifest::read(File::open(path).map_err(|error| unreadable(path, &error))?))
        };
        let leases = leases.map_err(|error| Failed::Usage(format!("{file}: {error}; nothing was applied")))?;
        if leases.is_empty() {
            note(&format!("{file} has a list without leases"));
        }
        all.extend(leases.into_iter().map(|wanted| Document { file: file.clone(), wanted }));
    }
    if args.is_namespace_given {
        warn_of_other_namespaces(&all, namespace);
    }
    let mut checked = Tally::default();
    for document in &all {
        checked.add(document.check(client, namespace).await)?;
    }
    checked.end()?;
    let mut tally = Tally::default();
    for document in &all {
        let result = document.apply(client, namespace).await;
        tally.add(result.and_then(|(lease, done)| show(printer, &document.wanted, &lease, done)))?;
    }
    tally.end()
}

/// Returns the files to read. Folders are replaced by the manifests in them, ordered by name.
fn files(given: &[PathBuf]) -> Result<Vec<PathBuf>, Failed> {
    let mut all = Vec::new();
    for path in given {
        if !path.is_dir() {
            all.push(path.clone());
            continue;
        }
        let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries = entries.map_err(|error| unreadable(path, &error))?;
        let mut found: Vec<_> = entries.iter().map(std::fs::DirEntry::path).filter(|file| is_manifest(file)).collect();
        if found.is_empty() {
            return Err(
                Failed::Usage(format!("{} has no .yaml, .yml or .json file in it", path.display())).hint("change -f")
            );
        }
        found.sort_unstable();
        all.append(&mut found);
    }
    Ok(all)
}

fn is_manifest(file: &Path) -> bool {
    file.is_file() && file.extension().is_some_and(|is| is == "yaml" || is == "yml" || is == "json")
}

fn unreadable(path: &Path, error: &io::Error) -> Failed {
    Failed::Usage(format!("cannot read {}: {error}", path.display())).hint("change -f")
}

/// Names each namespace that a manifest has in place of that of the command line, once.
fn warn_of_other_namespaces(all: &[Document], given: &str) {
    let mut named = BTreeSet::from([given]);
    for document in all {
        let used = document.namespace(given);
        if named.insert(used) {
            let (file, place) = (&document.file, document.wanted.source.at("metadata.namespace"));
            note(&format!("warning: {file}: {place}: using the namespace {used} instead of {given} from -n"));
        }
    }
}

fn show(printer: Printer, wanted: &Wanted, lease: &v1::Lease, done: Done) -> Result<(), Failed> {
    if printer.is_document() {
        return printer.one_of_many(&view::Lease::from(lease));
    }
    let id = format!("{}/{}", wanted.kind, wanted.name);
    if printer.output == Some(Output::Name) {
        return printer.line(&id);
    }
    let done = match done {
        Done::Created => "created",
        Done::Configured => "configured",
        Done::Unchanged => "unchanged",
    };
    printer.line(&format!("{id} {done}"))?;
    if printer.is_wide() {
        if let Some(hold) = &wanted.hold {
            note(&format!(
                "  held by {} with token {} for {} unless renewed",
                hold.holder,
                lease.token,
                short(hold.duration)
            ));
        }
        if !wanted.ignored.is_empty() {
            note(&format!("  ignored: {} (the cluster sets these itself)", wanted.ignored.join(", ")));
        }
    }
    Ok(())
}

impl Document {
    fn namespace<'a>(&'a self, namespace: &'a str) -> &'a str {
        self.wanted.namespace.as_deref().unwrap_or(namespace)
    }

    /// Lets the cluster check the request without changing anything.
    async fn check(&self, client: &Client, namespace: &str) -> Result<(), Failed> {
        let mut request = self.put(client, namespace, &[]);
        request.validate_only = true;
        client.raw().put(request).await.map(drop).map_err(|error| self.failed(error, "; nothing was applied"))
    }

    async fn apply(&self, client: &Client, namespace: &str) -> Result<(v1::Lease, Done), Failed> {
        let get = GetRequest {
            namespace: self.namespace(namespace).into(),
            name: self.wanted.name.clone(),
            ..Default::default()
        };
        let found = match client.raw().get(get).await {
            Ok(answer) => answer.lease,
            Err(Error::Refused(failure)) if failure.code == Code::NotFound => None,
            Err(error) => return Err(self.failed(error, "")),
        };
        let mut mask = Vec::new();
        if let Some(found) = &found {
            mask = differences(found, &self.wanted);
            if mask.is_empty() && self.wanted.hold.is_none() {
                return Ok((found.clone(), Done::Unchanged));
            }
        }
        let mut request = self.put(client, namespace, &mask);
        if let Some(found) = found.as_ref().filter(|_| mask.is_empty()) {
            // Only the hold is new. An empty mask would mean every field, so the mask names one field, which is set to
            // its present value. `if_revision` refuses the request if that value has changed meanwhile.
            request.update_mask = Some(FieldMask { paths: vec!["retention".to_owned()] });
            request.retention = found.retention;
            request.if_revision = found.revision;
        }
        // A request without a mask sets every field, so it must not change a lease that somebody else created
        // meanwhile.
        request.must_not_exist = found.is_none();
        let lease = client.raw().put(request).await.map_err(|error| self.failed(error, ""))?.lease.unwrap_or_default();
        Ok((lease, if found.is_some() { Done::Configured } else { Done::Created }))
    }

    fn put(&self, client: &Client, namespace: &str, mask: &[&str]) -> PutRequest {
        let wanted = &self.wanted;
        let pairs = |pairs: &Option<BTreeMap<String, String>>| {
            pairs.clone().unwrap_or_default().into_iter().collect::<HashMap<_, _>>()
        };
        PutRequest {
            namespace: self.namespace(namespace).into(),
            name: wanted.name.clone(),
            labels: pairs(&wanted.labels),
            annotations: pairs(&wanted.annotations),
            retention: wanted.retention.flatten().map(wire),
            update_mask: (!mask.is_empty())
                .then(|| FieldMask { paths: mask.iter().map(ToString::to_string).collect() }),
            hold: wanted.hold.as_ref().map(|hold| DeclaredHold {
                holder: hold.holder.clone(),
                duration: Some(wire(hold.duration)),
                holder_data: hold.data.clone().unwrap_or_default().into_bytes(),
                // A new id for each run, so that applying a manifest again restarts the duration.
                request_id: client.unique_holder().chars().rev().take(36).collect(),
            }),
            ..Default::default()
        }
    }

    /// Returns an error that names the place in the manifest. `so` ends the sentence.
    fn failed(&self, error: Error, so: &str) -> Failed {
        let violations = &error.failure().violations;
        if !matches!(error, Error::Misuse(_)) || violations.is_empty() {
            let named = format!("{}: {}", self.file, self.wanted.source.at(""));
            return match error {
                Error::Refused(failure) => {
                    let reason = failure.reason.as_deref().map(|reason| format!(" [{reason}]")).unwrap_or_default();
                    Failed::Refused(format!("{named}: {}{reason}", failure.message))
                }
                error => error.into(),
            };
        }
        let mut lines = violations.iter().map(|(field, text)| {
            let ours = self.field(field);
            format!("{}: {}: {}{so}", self.file, self.wanted.source.at(&ours), text.replace(field.as_str(), &ours))
        });
        let look_alike = violations.iter().find_map(|(_, text)| hint::look_alike(text));
        Failed::Usage(lines.next().unwrap_or_default()).hints(lines.chain(look_alike))
    }

    /// Returns the name that a field of the request has in the manifest.
    fn field(&self, field: &str) -> String {
        let kubernetes = self.wanted.kind == manifest::KUBERNETES;
        let ours = match field.split('[').next().unwrap_or(field) {
            "namespace" => "metadata.namespace",
            "name" => "metadata.name",
            "labels" => "metadata.labels",
            "annotations" => "metadata.annotations",
            "retention" => "spec.retention",
            "hold.holder" if kubernetes => "spec.holderIdentity",
            "hold.duration" if kubernetes => "spec.leaseDurationSeconds",
            "hold.holder" => "spec.holder",
            "hold.duration" => "spec.duration",
            "hold.holder_data" => "spec.holderData",
            other => other,
        };
        ours.to_owned()
    }
}

/// Returns the fields that the manifest mentions and that have another value in the lease.
fn differences(lease: &v1::Lease, wanted: &Wanted) -> Vec<&'static str> {
    let differ = |have: &HashMap<String, String>, want: &Option<BTreeMap<String, String>>| {
        want.as_ref().is_some_and(|want| {
            have.len() != want.len() || want.iter().any(|(key, value)| have.get(key) != Some(value))
        })
    };
    let mut fields = Vec::new();
    if differ(&lease.labels, &wanted.labels) {
        fields.push("labels");
    }
    if differ(&lease.annotations, &wanted.annotations) {
        fields.push("annotations");
    }
    if wanted.retention.is_some_and(|want| want != duration(lease.retention.as_ref())) {
        fields.push("retention");
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_fields_that_are_mentioned_and_differ_are_changed() {
        let lease = v1::Lease {
            labels: [("a".into(), "1".into())].into(),
            retention: Some(prost_types::Duration { seconds: 60, nanos: 0 }),
            ..Default::default()
        };
        let same = Wanted {
            labels: Some([("a".into(), "1".into())].into()),
            retention: Some(Some(Duration::from_secs(60))),
            ..Default::default()
        };
        assert!(differences(&lease, &Wanted::default()).is_empty());
        assert!(differences(&lease, &same).is_empty());
        let other = Wanted {
            labels: Some(BTreeMap::new()),
            annotations: Some([("k".into(), "v".into())].into()),
            retention: Some(None),
            ..same
        };
        assert_eq!(differences(&lease, &other), ["labels", "annotations", "retention"]);
    }
}
