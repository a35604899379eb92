//! Names, labels and annotations, which follow the rules of Kubernetes.

use std::{collections::BTreeMap, sync::Arc};

/// The labels or the annotations of a lease: values by key.
pub type Labels = BTreeMap<Arc<str>, Arc<str>>;

const MAX_LABEL_LENGTH: usize = 63;
const MAX_SUBDOMAIN_LENGTH: usize = 253;
const MAX_ANNOTATIONS_BYTES: usize = 16 * 1024;
const MAX_LABELS: usize = 64;
const MAX_LABELS_BYTES: usize = 16 * 1024;

const DNS_LABEL: &str = "1 to 63 characters of a-z, 0-9 and '-', beginning and ending with a letter or digit";
const DNS_SUBDOMAIN: &str = "1 to 253 characters of a-z, 0-9, '-' and '.', where each part between dots begins and \
                             ends with a letter or digit";
const QUALIFIED_NAME: &str =
    "1 to 63 characters of letters, digits, '-', '_' and '.', beginning and ending with a letter or digit";

/// The identity of a lease: its namespace and its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseKey {
    /// The namespace, a DNS label of at most 63 characters.
    pub namespace: Arc<str>,
    /// The name, a DNS subdomain of at most 253 characters.
    pub name: Arc<str>,
}

/// The error for an invalid name, label or annotation. It says what is wrong and what is allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidName(pub String);

impl LeaseKey {
    /// Creates a key after checking both parts.
    ///
    /// # Errors
    /// Returns an error if the namespace is no DNS label or the name is no DNS subdomain.
    pub fn new(namespace: &str, name: &str) -> Result<Self, InvalidName> {
        Self::check_namespace(namespace)?;
        Self::check_name(name)?;
        Ok(Self::trusted(namespace, name))
    }

    /// Creates a key without checking it. Use this for names that were checked before, such as those in the log.
    #[must_use]
    pub fn trusted(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// Checks that a namespace is a DNS label of at most 63 characters.
    ///
    /// # Errors
    /// Returns an error that states this rule.
    pub fn check_namespace(namespace: &str) -> Result<(), InvalidName> {
        if namespace.len() <= MAX_LABEL_LENGTH && is_dns_label(namespace) {
            return Ok(());
        }
        Err(InvalidName(format!(
            "namespace {namespace} must be a DNS label: {DNS_LABEL}",
            namespace = quoted(namespace)
        )))
    }

    /// Checks that the name of a lease is a DNS subdomain of at most 253 characters.
    ///
    /// # Errors
    /// Returns an error that states this rule.
    pub fn check_name(name: &str) -> Result<(), InvalidName> {
        if is_subdomain(name) {
            return Ok(());
        }
        Err(InvalidName(format!("name {name} must be a DNS subdomain: {DNS_SUBDOMAIN}", name = quoted(name))))
    }
}

/// Splits the name of a sublease, `NAME:NUMBER`, into the name of its lease and its number. Returns `None` for any other
/// name.
#[must_use]
pub fn split_sublease(name: &str) -> Option<(&str, u32)> {
    // Most names are rejected by their last characters, which matters to a list of a million.
    let before = name.trim_end_matches(|c: char| c.is_ascii_digit());
    let (lease, digits) = (before.strip_suffix(':')?, &name[before.len()..]);
    let number = digits.parse().ok().filter(|_| digits == "0" || !digits.starts_with('0'))?;
    Some((lease, number))
}

/// Checks that label keys (`[dns-subdomain/]name`) and values follow the rules of Kubernetes, and that there are at
/// most 64 labels with at most 16 KiB in total. Kubernetes limits the size of the whole object instead. Here the labels
/// themselves are limited, because every remembered change keeps a copy of them.
///
/// # Errors
/// Returns an error that names the first invalid label and states the rule.
pub fn check_labels(labels: &Labels) -> Result<(), InvalidName> {
    for (key, value) in labels {
        check_label_key(key)
            .map_err(|problem| InvalidName(format!("label key {key}: {problem}", key = quoted(key))))?;
        check_label_value(value).map_err(|problem| {
            InvalidName(format!("value {value} of label {key} {problem}", key = quoted(key), value = quoted(value)))
        })?;
    }
    if labels.len() > MAX_LABELS {
        return Err(InvalidName(format!("there are {} labels, but at most {MAX_LABELS} are allowed", labels.len())));
    }
    let size = total_bytes(labels);
    if size > MAX_LABELS_BYTES {
        return Err(InvalidName(format!(
            "the labels have {size} bytes in total, but at most {MAX_LABELS_BYTES} are allowed"
        )));
    }
    Ok(())
}

/// Checks that annotation keys follow the rules of Kubernetes, and that the annotations have at most 16 KiB in total.
///
/// # Errors
/// Returns an error that names the first invalid annotation and states the rule.
pub fn check_annotations(annotations: &Labels) -> Result<(), InvalidName> {
    for key in annotations.keys() {
        // Kubernetes allows capital letters in the prefix of an annotation key, so they are allowed here too.
        check_label_key(&key.to_ascii_lowercase())
            .map_err(|problem| InvalidName(format!("annotation key {key}: {problem}", key = quoted(key))))?;
    }
    let size = total_bytes(annotations);
    if size > MAX_ANNOTATIONS_BYTES {
        return Err(InvalidName(format!(
            "the annotations have {size} bytes in total, but at most {MAX_ANNOTATIONS_BYTES} are allowed"
        )));
    }
    Ok(())
}

/// Returns the bytes of all keys and values.
fn total_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Checks the key of a label or of an annotation. The error is a sentence that says which part of the key is wrong.
pub(crate) fn check_label_key(key: &str) -> Result<(), String> {
    let (subject, name) = match key.split_once('/') {
        Some((prefix, _)) if !is_subdomain(prefix) => {
            return Err(format!("the part before '/' must be a DNS subdomain: {DNS_SUBDOMAIN}"));
        }
        Some((_, name)) => ("the part after '/'", name),
        None => ("the key", key),
    };
    if is_qualified_name(name) { Ok(()) } else { Err(format!("{subject} must be {QUALIFIED_NAME}")) }
}

/// Checks the value of a label. The error continues a sentence that begins with the value.
pub(crate) fn check_label_value(value: &str) -> Result<(), String> {
    if value.is_empty() || is_qualified_name(value) {
        Ok(())
    } else {
        Err(format!("must be empty or {QUALIFIED_NAME}"))
    }
}

/// Quotes text for an error message and cuts it after 100 characters. The beginning is enough to recognise the text,
/// and the message must fit into the headers of a response.
#[must_use]
pub fn quoted(text: &str) -> String {
    const MAX_CHARS: usize = 100;
    match text.char_indices().nth(MAX_CHARS) {
        None => format!("{text:?}"),
        Some((end, _)) => format!("{:?}… ({} bytes)", &text[..end], text.len()),
    }
}

fn is_subdomain(name: &str) -> bool {
    name.len() <= MAX_SUBDOMAIN_LENGTH && name.split('.').all(is_dns_label)
}

/// Tells whether the characters are those of a DNS label. The caller checks the length, because Kubernetes limits it
/// for a namespace but not for the parts of a subdomain.
fn is_dns_label(label: &str) -> bool {
    let alphanumeric = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = label.as_bytes();
    bytes.first().is_some_and(alphanumeric)
        && bytes.last().is_some_and(alphanumeric)
        && bytes.iter().all(|byte| alphanumeric(byte) || *byte == b'-')
}

fn is_qualified_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    name.len() <= MAX_LABEL_LENGTH
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect()
    }

    #[test]
    fn namespaces_are_dns_labels() {
        for good in ["default", "a", "0", "tenure-system", &"x".repeat(63)] {
            assert_eq!(LeaseKey::check_namespace(good), Ok(()), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "a_b", "ä", &"x".repeat(64)] {
            assert!(LeaseKey::check_namespace(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn lease_names_are_dns_subdomains() {
        for good in ["a", "node-1.example.com", "0.1", &"x".repeat(253), &format!("{}.b", "x".repeat(100))] {
            assert!(LeaseKey::new("default", good).is_ok(), "{good}");
        }
        for bad in ["", ".", "a.", ".a", "a..b", "a.-b", "Node", "a/b", &"x".repeat(254)] {
            let problem = LeaseKey::new("default", bad).expect_err(bad).to_string();
            assert!(problem.starts_with(&format!("name {} must be a DNS subdomain", quoted(bad))), "{problem}");
        }
    }

    #[test]
    fn a_sublease_has_one_name_for_each_number() {
        assert_eq!((split_sublease("a-1:0"), split_sublease("a:10")), (Some(("a-1", 0)), Some(("a", 10))));
        for name in ["a", "a1", "a:", "a:01", "a:+1", "a:-1", "a:1x", "a:4294967296"] {
            assert_eq!(split_sublease(name), None, "{name}");
        }
    }

    #[test]
    fn label_keys_have_an_optional_prefix_and_values_may_be_empty() {
        for (key, value) in
            [("app", "web"), ("example.com/app", ""), ("A_b.c-D", "1.0_X"), (&"k".repeat(63), &*"v".repeat(63))]
        {
            assert_eq!(check_labels(&labels(&[(key, value)])), Ok(()), "{key}={value}");
        }
        let long = "v".repeat(64);
        for (key, value) in [
            ("", "a"),
            ("a/b/c", ""),
            ("/a", ""),
            ("a/", ""),
            ("Example.com/a", ""),
            ("-a", ""),
            ("a", "-b"),
            ("a", "b c"),
            ("a", &long),
            (&long, ""),
        ] {
            assert!(check_labels(&labels(&[(key, value)])).is_err(), "{key}={value}");
        }
    }

    #[test]
    fn errors_name_the_invalid_part_of_a_label_and_the_rule() {
        for (key, value, start) in [
            ("-a", "", r#"label key "-a": the key must be 1 to 63 characters of letters"#),
            ("a/", "", r#"label key "a/": the part after '/' must be 1 to 63 characters of letters"#),
            ("A/b", "", r#"label key "A/b": the part before '/' must be a DNS subdomain: 1 to 253 characters"#),
            ("a", "b c", r#"value "b c" of label "a" must be empty or 1 to 63 characters of letters"#),
        ] {
            let problem = check_labels(&labels(&[(key, value)])).unwrap_err().0;
            assert!(problem.starts_with(start), "{problem}");
        }
    }

    #[test]
    fn labels_are_bounded_in_number_and_in_total_size() {
        let many = |count, prefix: &str, value: &str| -> Labels {
            (0..count).map(|n| (format!("{prefix}{n:063}").into(), value.into())).collect()
        };
        let (domain, value) = ([["p".repeat(63).as_str(); 3].join("."), "p".repeat(61)].join("."), "v".repeat(63));
        assert_eq!(check_labels(&many(64, "example.com/", &value)), Ok(()));
        assert_eq!(check_labels(&many(65, "", "v")).unwrap_err().0, "there are 65 labels, but at most 64 are allowed");
        let longest = many(48, &format!("{domain}/"), &value);
        assert_eq!(
            check_labels(&longest).unwrap_err().0,
            "the labels have 18240 bytes in total, but at most 16384 are allowed"
        );
    }

    /// A whole name would make the headers too large, and clients would see a broken stream.
    #[test]
    fn long_names_are_quoted_by_their_beginning() {
        assert_eq!(quoted("a\"b"), r#""a\"b""#);
        assert_eq!(quoted(&"é".repeat(100)), format!("{:?}", "é".repeat(100)));
        assert_eq!(quoted(&"é".repeat(101)), format!("{:?}… (202 bytes)", "é".repeat(100)));
        let problem = LeaseKey::new("default", &"x".repeat(1 << 20)).expect_err("too long").to_string();
        assert!(problem.len() < 400 && problem.contains("(1048576 bytes) must be a DNS subdomain"), "{problem}");
    }

    #[test]
    fn annotations_hold_any_text_up_to_16_kib() {
        assert_eq!(check_annotations(&labels(&[("Example.com/note", "any: text\n at all")])), Ok(()));
        assert!(check_annotations(&labels(&[("not a key", "")])).is_err());
        assert_eq!(check_annotations(&labels(&[("a", &"x".repeat(16 * 1024 - 1))])), Ok(()));
        assert!(check_annotations(&labels(&[("a", &"x".repeat(16 * 1024))])).is_err());
    }
}
