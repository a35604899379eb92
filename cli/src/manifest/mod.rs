//! Reads manifests: those of Tenure, and the Leases of Kubernetes. No code here uses the network.
//!
//! Files are read as kubectl reads them. `tree.rs` and `json.rs` handle the syntax, `leases.rs` the kinds of documents,
//! and `fields.rs` their fields. Every error names the document, the line and the field. An unknown field is an error,
//! because it may be a typing mistake.

mod fields;
mod json;
mod leases;
mod tree;

use std::{collections::BTreeMap, fmt::Write as _, io::Read, time::Duration};

use tenure_text::{file, look_alike};

use self::{leases::Leases, tree::Stopped};

type Pairs = BTreeMap<String, String>;

/// A lease that a manifest describes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// `lease.tenure.dev` or `lease.coordination.k8s.io`, for messages.
    pub(crate) kind: &'static str,
    /// The namespace, or `None` for that of the command line.
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    /// The labels. `None` means that the manifest does not mention them, and that they are not changed.
    pub(crate) labels: Option<Pairs>,
    pub(crate) annotations: Option<Pairs>,
    /// The retention. The outer `None` means that the manifest does not mention it, the inner one that the lease is
    /// kept for ever.
    pub(crate) retention: Option<Option<Duration>>,
    pub(crate) hold: Option<Hold>,
    /// The fields that the manifest mentions and that have no effect here.
    pub(crate) ignored: Vec<&'static str>,
    /// The place of the lease in its file, for messages.
    pub(crate) source: Source,
}

/// The hold that a manifest declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) holder: String,
    pub(crate) duration: Duration,
    pub(crate) data: Option<String>,
}

/// The place of a lease in its file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Source {
    /// The number of the document, counted from 1.
    document: usize,
    /// The prefix of fields, which is `items[2].` for an item of a list.
    prefix: String,
    line: usize,
    /// The line of each field that the manifest mentions.
    lines: BTreeMap<String, usize>,
}

impl Source {
    /// Returns the place of a field, such as `document 2, line 7, spec.duration`. An empty `field` means the whole
    /// lease.
    pub(crate) fn at(&self, field: &str) -> String {
        // A field that is missing has the line of the mapping that it belongs to.
        let line = self.lines.get(field).or_else(|| self.lines.get(field.split('.').next().unwrap_or_default()));
        place(self.document, *line.unwrap_or(&self.line), format!("{}{field}", self.prefix).trim_end_matches('.'))
    }
}

fn place(document: usize, line: usize, field: &str) -> String {
    let mut place = format!("document {document}, line {line}");
    if !field.is_empty() {
        let _ = write!(place, ", {field}");
    }
    place
}

/// The `apiVersion` of Tenure's own manifests.
pub(crate) const VERSION: &str = "tenure.dev/v1";
/// The retention of a lease that is never deleted by itself.
pub(crate) const FOREVER: &str = "forever";
const TENURE: &str = "lease.tenure.dev";
pub(crate) const KUBERNETES: &str = "lease.coordination.k8s.io";

/// The length of the beginning of a file that is looked at before the rest is read. It has more than a part in UTF-16.
const HEAD_BYTES: usize = 5 << 20;
/// The number of characters of a message that are shown. It may quote a long value.
const MAX_MESSAGE_CHARS: usize = 600;

/// Reads all documents of a file. It has no lease only if it has an empty list.
///
/// # Errors
/// The message describes the first mistake in the file.
pub(crate) fn read(mut source: impl Read) -> Result<Vec<Wanted>, String> {
    let mut bytes = Vec::new();
    let unreadable = |error| format!("it cannot be read: {error}");
    if source.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut bytes).map_err(unreadable)? == HEAD_BYTES {
        check_head(&bytes)?;
        source.read_to_end(&mut bytes).map_err(unreadable)?;
    }
    let text = file::decode(&bytes).map_err(|error| error.to_string())?;
    let mut leases = Leases::default();
    tree::read(&text, &mut leases).map_err(|stopped| message(&text, &leases.cause_of(stopped)))?;
    leases.end().ok_or_else(|| "the file contains no lease".to_owned())
}

/// Refuses a long file by its beginning, so that a wrong file or an endless stream is not read into memory.
fn check_head(head: &[u8]) -> Result<(), String> {
    // The head may end within a character.
    let text = (1..4).fold(file::decode(head), |text, cut| text.or_else(|_| file::decode(&head[..head.len() - cut])));
    let text = text.map_err(|error| error.to_string())?;
    let mut leases = Leases::default();
    match tree::read(&text, &mut leases) {
        Err(stopped) if !stopped.is_at_end => Err(message(&text, &leases.cause_of(stopped))),
        _ => Ok(()),
    }
}

fn message(text: &str, Stopped { document, wrong, .. }: &Stopped) -> String {
    let cut = |text: &str| match text.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    };
    let place = place(*document, wrong.line, &cut(&wrong.field));
    format!("{place}: {}{}", cut(&wrong.message), look_alike::near_line(text, wrong.line))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOO: &str = r#"apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: example-foo
  namespace: default
spec:
  holderIdentity: my-leader-instance
  leaseDurationSeconds: 30
  renewTime: "2023-12-02T10:00:00Z"
"#;

    fn foo() -> Wanted {
        Wanted {
            kind: KUBERNETES,
            namespace: Some("default".into()),
            name: "example-foo".into(),
            hold: Some(Hold { holder: "my-leader-instance".into(), duration: Duration::from_secs(30), data: None }),
            ignored: vec!["renewTime"],
            ..Default::default()
        }
    }

    #[test]
    fn a_kubernetes_lease_is_read_unchanged() {
        assert_eq!(parsed(FOO), [foo()]);
    }

    #[test]
    fn a_dump_of_a_kubernetes_cluster_is_read() {
        let dump = r#"{"apiVersion":"v1","kind":"List","metadata":{"resourceVersion":""},"items":[{"apiVersion":"coordination.k8s.io/v1","kind":"Lease",
            "metadata":{"name":"a","namespace":"kube-system","uid":"x","resourceVersion":"5","creationTimestamp":"2023-12-02T10:00:00Z","labels":{"k":"v"}},
            "spec":{"holderIdentity":"","leaseDurationSeconds":1,"leaseTransitions":3,"acquireTime":null}}]}"#;
        let wanted = Wanted {
            kind: KUBERNETES,
            namespace: Some("kube-system".into()),
            name: "a".into(),
            labels: Some([("k".into(), "v".into())].into()),
            ignored: vec!["leaseTransitions"],
            ..Default::default()
        };
        assert_eq!(parsed(dump), [wanted]);
    }

    #[test]
    fn many_documents_and_both_kinds_in_one_text() {
        let text = format!(
            "---\n{FOO}---\n# nothing here\n---\napiVersion: tenure.dev/v1\nkind: Lease\nmetadata:\n  name: b\n  annotations: {{a: b}}\n\
             spec:\n  retention: 1h\n  holder: me\n  duration: 1m30s\n  holderData: 10.0.0.1:80\n---\n"
        );
        let tenure = Wanted {
            kind: TENURE,
            name: "b".into(),
            annotations: Some([("a".into(), "b".into())].into()),
            retention: Some(Some(Duration::from_secs(3_600))),
            hold: Some(Hold {
                holder: "me".into(),
                duration: Duration::from_secs(90),
                data: Some("10.0.0.1:80".into()),
            }),
            ..Default::default()
        };
        assert_eq!(parsed(&text), [foo(), tenure]);
    }

    #[test]
    fn retention_may_be_for_ever_or_unmentioned() {
        let read = |spec: &str| {
            parsed(&format!("apiVersion: tenure.dev/v1\nkind: Lease\nmetadata: {{name: a}}\n{spec}"))
                .remove(0)
                .retention
        };
        assert_eq!(read(""), None);
        assert_eq!(read("spec: {}"), None);
        assert_eq!(read("spec: {retention: forever}"), Some(None));
        assert_eq!(read("spec: {retention: null}"), None);
        assert_eq!(read("spec: {retention: 5m}"), Some(Some(Duration::from_secs(300))));
    }

    /// Reads leases without their places in the file.
    fn parsed(text: &str) -> Vec<Wanted> {
        let all = read(text.as_bytes()).expect("it is right");
        all.into_iter().map(|wanted| Wanted { source: Source::default(), ..wanted }).collect()
    }

    #[test]
    fn an_error_names_document_line_and_field() {
        let wrong = |text: &str| read(text.as_bytes()).unwrap_err();
        let error = wrong(&format!("{FOO}---\n{}", FOO.replace("leaseDurationSeconds", "leaseDurationSecond")));
        assert!(
            error.starts_with("document 2, line 18, spec.leaseDurationSecond: unknown field; the known ones are"),
            "{error}"
        );
        let error = wrong(&FOO.replace("metadata", "metdata"));
        assert!(error.starts_with("document 1, line 3, metdata: unknown field; the known ones are"), "{error}");
        let error = wrong(&FOO.replace("30", "half a minute"));
        assert_eq!(
            error,
            "document 1, line 8, spec.leaseDurationSeconds: it must be a whole number, not the text \"half a minute\""
        );
        let error = wrong(&FOO.replace("30", "0"));
        assert_eq!(error, "document 1, line 8, spec.leaseDurationSeconds: it is 0, and must be greater than 0");
        let error = wrong(&FOO.replace("  leaseDurationSeconds: 30\n", ""));
        assert!(
            error.starts_with(
                "document 1, line 7, spec.holderIdentity: spec.holderIdentity needs spec.leaseDurationSeconds"
            ),
            "{error}"
        );
        let error = wrong("apiVersion: apps/v1\nkind: Deployment\n");
        assert!(error.starts_with("document 1, line 1: apps/v1 Deployment cannot be applied"), "{error}");
        assert_eq!(wrong("# nothing\n"), "the file contains no lease");
        assert!(wrong("a: [").contains("line"), "{}", wrong("a: ["));
        let error =
            wrong("apiVersion: tenure.dev/v1\nkind: Lease\nmetadata: {name: a}\nspec:\n  holder: me\n  duration: 15\n");
        assert_eq!(error, "document 1, line 6, spec.duration: it must be a duration such as 15s, not the number 15");
        let error =
            wrong("apiVersion: tenure.dev/v1\nkind: Lease\nmetadata:\n  name: a\n  labels:\n    on: x\n    app: yes\n");
        assert_eq!(
            error,
            "document 1, line 7, metadata.labels.app: it must be text, not the boolean true: put it in quotes"
        );
    }

    #[test]
    fn lists_contain_leases_of_either_kind_and_nothing_else() {
        let of = |kind: &str, item: &str| format!("apiVersion: {kind}\nitems:\n- {item}\n");
        let ours = "{apiVersion: tenure.dev/v1, kind: Lease, metadata: {name: a}, spec: {retention: 1h}}";
        assert_eq!(parsed(&of("v1\nkind: List", ours))[0].retention, Some(Some(Duration::from_secs(3_600))));
        let bare = "{metadata: {name: a}, spec: {holderIdentity: x, leaseDurationSeconds: 5}}";
        assert!(parsed(&of("coordination.k8s.io/v1\nkind: LeaseList", bare))[0].hold.is_some());
        assert_eq!(
            parsed(&of("coordination.k8s.io/v1beta1\nkind: LeaseList", "{metadata: {name: a}}"))[0].kind,
            KUBERNETES
        );
        for other in [
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}",
            "{apiVersion: other.example/v1, kind: Lease, metadata: {name: a}}",
            bare,
        ] {
            let error = read(of("v1\nkind: List", other).as_bytes()).unwrap_err();
            assert!(error.starts_with("document 1, line 4, items[0]: "), "{error}");
        }
    }

    #[test]
    fn a_place_in_a_file_is_named_by_line_and_field() {
        let all =
            read(format!("apiVersion: v1\nkind: List\nitems:\n- {}", FOO.replace('\n', "\n  ")).as_bytes()).unwrap();
        assert_eq!(
            all[0].source.at("spec.leaseDurationSeconds"),
            "document 1, line 11, items[0].spec.leaseDurationSeconds"
        );
        assert_eq!(all[0].source.at(""), "document 1, line 4, items[0]");
        assert_eq!(all[0].source.at("metadata.labels"), "document 1, line 6, items[0].metadata.labels");
    }

    #[test]
    fn whole_number_may_have_a_point() {
        assert_eq!(parsed(&FOO.replace("30", "30.0")), [foo()]);
        assert!(read(FOO.replace("30", "30.5").as_bytes()).unwrap_err().ends_with("not the number 30.5"));
    }

    #[test]
    fn look_alike_is_named_with_its_place() {
        for (from, to, place) in [
            ("  name", "\u{a0}\u{a0}name", "line 4 has a no-break space (U+00A0) in column 1"),
            ("kind: ", "kind:\u{a0}", "line 2 has a no-break space (U+00A0) in column 6"),
            ("Lease\n", "“Lease”\n", "line 2 has a typographic quotation mark (U+201C) in column 7"),
        ] {
            let error = read(FOO.replace(from, to).as_bytes()).unwrap_err();
            assert!(error.contains(place), "{error}");
        }
    }

    #[test]
    fn items_may_come_before_the_kind_of_their_list() {
        let items = "items:\n- {apiVersion: tenure.dev/v1, kind: Lease, metadata: {name: a}}\n- metadata: {name: b}\n";
        let all = read(format!("{items}apiVersion: tenure.dev/v1\nkind: LeaseList\n").as_bytes()).unwrap();
        let places: Vec<_> = all.iter().map(|wanted| wanted.source.at("")).collect();
        assert_eq!(places, ["document 1, line 2, items[0]", "document 1, line 3, items[1]"]);
        let error = read(format!("apiVersion: v1\n{items}kind: ConfigMapList\n").as_bytes()).unwrap_err();
        assert!(error.contains("ConfigMapList cannot be applied"), "{error}");
    }

    #[test]
    fn wrong_item_of_a_long_list_is_named() {
        let item = format!("- metadata: {{name: a, annotations: {{a: {}}}}}\n", "x".repeat(10_000));
        let text = format!("apiVersion: {VERSION}\nitems:\n{item}- metdata: {{}}\n{}kind: LeaseList", item.repeat(250));
        let error = read(text.as_bytes()).unwrap_err();
        assert!(error.starts_with("document 1, line 4, items[1].metdata: unknown field"), "{error}");
    }

    #[test]
    fn long_file_is_read_wherever_its_head_ends() {
        let lease = format!("{FOO}# {}\n---\n", "😀".repeat(100_000));
        for indent in 0..4 {
            assert_eq!(parsed(&format!("#{}\n{}", " ".repeat(indent), lease.repeat(14))).len(), 14);
        }
    }

    #[test]
    fn endless_source_is_refused_by_its_beginning() {
        assert!(read(std::io::repeat(0)).unwrap_err().contains("zero byte"));
        assert!(read(std::io::repeat(b'y')).unwrap_err().contains("no lease ends within 2 MB"));
    }
}
