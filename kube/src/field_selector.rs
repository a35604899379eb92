//! Selectors of clients: `fieldSelector` for names and namespaces, and `labelSelector`.

use tenure_lease::Selector;

use crate::{Failure, Reason};

/// A parsed `fieldSelector`. The default one matches every lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSelector(Vec<Requirement>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    field: Field,
    /// True if the field must have the value, and false if it must not.
    equal: bool,
    value: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Name,
    Namespace,
}

impl FieldSelector {
    /// Parses a selector such as `metadata.name=a,metadata.namespace!=b`.
    ///
    /// # Errors
    /// Returns 400 if the text is no selector, or if it names another field.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let mut requirements = Vec::new();
        for term in split(text).into_iter().filter(|term| !term.is_empty()) {
            let (operator, at) = ["!=", "==", "="]
                .into_iter()
                .filter_map(|operator| term.find(operator).map(|at| (operator, at)))
                .min_by_key(|(operator, at)| (*at, usize::MAX - operator.len()))
                .ok_or_else(|| bad_request(format!("invalid selector: '{text}'; can't understand '{term}'")))?;
            let field = match &term[..at] {
                "metadata.name" => Field::Name,
                "metadata.namespace" => Field::Namespace,
                other => {
                    return Err(bad_request(format!(
                        "\"{other}\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
                    )));
                }
            };
            let value = unescape(&term[at + operator.len()..])
                .ok_or_else(|| bad_request(format!("invalid selector: '{text}'; can't understand '{term}'")))?;
            requirements.push(Requirement { field, equal: operator != "!=", value });
        }
        Ok(Self(requirements))
    }

    /// Tells whether a lease matches.
    #[must_use]
    pub fn matches(&self, namespace: &str, name: &str) -> bool {
        self.0.iter().all(|Requirement { field, equal, value }| {
            let found = if *field == Field::Name { name } else { namespace };
            (found == value) == *equal
        })
    }

    /// Tells whether the selector matches every lease.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the only name that can match, if there is one. Most selectors name one lease, which is then found without
    /// a search.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.only(Field::Name)
    }

    /// Returns the only namespace that can match, if there is one.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        self.only(Field::Namespace)
    }

    fn only(&self, field: Field) -> Option<&str> {
        self.0.iter().find(|one| one.field == field && one.equal).map(|one| &*one.value)
    }
}

/// Parses a `labelSelector`.
///
/// # Errors
/// Returns 400 if the text is no selector.
pub fn label_selector(text: &str) -> Result<Selector, Failure> {
    text.parse().map_err(|error| bad_request(format!("unable to parse requirement: {error}")))
}

fn bad_request(message: String) -> Failure {
    Failure::new(400, Reason::BadRequest, message)
}

/// Splits a selector at its commas. A comma behind a backslash belongs to a value.
fn split(text: &str) -> Vec<&str> {
    let mut is_escaped = false;
    text.split(|c: char| {
        let splits = c == ',' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
    .collect()
}

/// Returns a value without its backslashes, or `None` if a character should have one, or must not have one.
fn unescape(value: &str) -> Option<String> {
    let mut text = String::with_capacity(value.len());
    let mut characters = value.chars();
    while let Some(c) = characters.next() {
        text.push(match c {
            '\\' => characters.next().filter(|c| matches!(c, '\\' | ',' | '='))?,
            '=' => return None,
            c => c,
        });
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> FieldSelector {
        FieldSelector::parse(text).expect(text)
    }

    #[test]
    fn names_and_namespaces_are_compared() {
        for (text, matches) in [
            ("", true),
            ("metadata.name=a", true),
            ("metadata.name==a", true),
            ("metadata.name!=a", false),
            ("metadata.name!=b", true),
            ("metadata.name=b", false),
            ("metadata.name=", false),
            ("metadata.name=a,metadata.namespace=n", true),
            ("metadata.namespace=other,metadata.name=a", false),
        ] {
            assert_eq!(parsed(text).matches("n", "a"), matches, "{text}");
        }
        assert!(parsed(r"metadata.name=a\,b\=c\\").matches("n", r"a,b=c\"));
        assert_eq!(parsed("metadata.namespace!=n,metadata.name=a").name(), Some("a"));
        assert_eq!((parsed("metadata.name!=a").name(), parsed("metadata.namespace=n").namespace()), (None, Some("n")));
    }

    #[test]
    fn other_selectors_are_refused_in_the_words_of_kubernetes() {
        for (text, message) in [
            ("spec.x=1", "\"spec.x\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\""),
            ("bad", "invalid selector: 'bad'; can't understand 'bad'"),
            ("metadata.name=a=b", "invalid selector: 'metadata.name=a=b'; can't understand 'metadata.name=a=b'"),
        ] {
            let failure = FieldSelector::parse(text).expect_err(text);
            assert_eq!((failure.code, &*failure.message), (400, message));
        }
        let failure = label_selector("a b").expect_err("no selector");
        assert_eq!((failure.code, failure.message.starts_with("unable to parse requirement: ")), (400, true));
    }
}
