//! Parses the YAML and JSON documents of a file into trees of values with their lines. No code here knows about leases.

use tenure_text::yaml::{Documents, Rules};
pub(super) use tenure_text::yaml::{Key, Node, Value};

use super::json;

/// An error in a text, with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wrong {
    pub(super) line: usize,
    /// The path of the field, such as `items[2].metadata.name`. It is empty for an error about the whole document.
    pub(super) field: String,
    pub(super) message: String,
}

impl Wrong {
    pub(super) fn at(line: usize, message: impl Into<String>) -> Self {
        Self { line, field: String::new(), message: message.into() }
    }
}

/// The greatest depth of a document. No lease needs more, and each level uses stack.
pub(super) const MAX_DEPTH: usize = 64;

/// Parses all documents of a text, in order.
///
/// Like kubectl, this reads a text that begins with `{` as JSON: one object after the other, with or without `---`
/// between them. If an object is not JSON, the rest of the text is read as YAML.
///
/// # Errors
/// The number of the first document that cannot be parsed, counted from 1, and its error.
pub(super) fn documents(text: &str) -> Result<Vec<Node>, (usize, Wrong)> {
    let lines = Lines::of(text);
    let mut found = Vec::new();
    let mut rest = skip_separators(text);
    while rest.starts_with('{') {
        let offset = text.len() - rest.len();
        match json::one(text, offset, &lines) {
            Ok((node, after)) => {
                found.push(node);
                rest = skip_separators(&text[after..]);
            }
            Err(json::Failed::Content(wrong)) => return Err((found.len() + 1, wrong)),
            Err(json::Failed::Syntax(wrong)) => {
                let (others, failed) = yaml_documents(rest, lines.line(offset));
                // A quoted key means that the author wanted JSON, so the error of the JSON parser is the useful one.
                let meant = rest[1..].trim_start().starts_with('"');
                return match failed {
                    Some(_) if meant => Err((found.len() + 1, wrong)),
                    Some(wrong) => Err((found.len() + others.len() + 1, wrong)),
                    None => {
                        found.extend(others);
                        Ok(found)
                    }
                };
            }
        }
    }
    if rest.is_empty() {
        return Ok(found);
    }
    let offset = if found.is_empty() { 0 } else { text.len() - rest.len() };
    let (others, failed) = yaml_documents(&text[offset..], lines.line(offset));
    found.extend(others);
    match failed {
        Some(wrong) => Err((found.len() + 1, wrong)),
        None => Ok(found),
    }
}

/// Reads all documents up to the end, or up to the first error. `first_line` is the number that the first line of the
/// text has in its file.
fn yaml_documents(text: &str, first_line: usize) -> (Vec<Node>, Option<Wrong>) {
    // An export has each value of a lease twice.
    let rules = Rules { max_depth: MAX_DEPTH, max_values: 200_000, max_bytes: 256 << 20, ignores_tags: false };
    let mut found = Vec::new();
    for document in Documents::new(text, first_line, rules) {
        match document {
            Ok(node) => found.push(node),
            Err(error) => return (found, Some(Wrong::at(error.line, error.message))),
        }
    }
    (found, None)
}

/// Skips white space and lines that only separate documents.
fn skip_separators(text: &str) -> &str {
    let mut rest = text.trim_start();
    while let Some(after) =
        rest.strip_prefix("---").filter(|after| after.is_empty() || after.starts_with(char::is_whitespace))
    {
        rest = after.trim_start();
    }
    rest
}

/// The offsets of all line breaks, to find the line of an offset.
pub(super) struct Lines(Vec<usize>);

impl Lines {
    fn of(text: &str) -> Self {
        Self(text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at).collect())
    }

    /// Returns the line of the byte at this offset, counted from 1.
    pub(super) fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(text: &str) -> Vec<Value> {
        documents(text).expect("it is right").into_iter().map(|node| node.value).collect()
    }

    #[test]
    fn json_documents_follow_one_another_in_every_form() {
        for text in [
            "{\"a\":1}{\"a\":1}",
            "{\"a\":1}\n{\"a\":1}",
            "{\"a\":1}\n---\n{\"a\":1}\n",
            "---\n{\"a\": 1}\n---\na: 1\n",
            "{a: 1}\n---\n{\"a\":1}",
        ] {
            let all = texts(text);
            assert_eq!(all.len(), 2, "{text}");
            assert_eq!(all[0], all[1], "{text}");
        }
    }

    #[test]
    fn json_is_read_as_json() {
        let text = "{\n\t\"slash\": \"a\\/b\",\n\t\"pair\": \"\\ud83d\\ude00\", \"yes\": \"yes\", \"no\": null}";
        let Value::Map(pairs) = &texts(text)[0] else { panic!("a mapping") };
        let values: Vec<&Value> = pairs.iter().map(|(_, node)| &node.value).collect();
        assert_eq!(
            values,
            [&Value::Text("a/b".into()), &Value::Text("😀".into()), &Value::Text("yes".into()), &Value::Null]
        );
        assert_eq!(pairs[1].1.line, 3);
    }

    #[test]
    fn an_error_of_syntax_names_document_and_line() {
        assert_eq!(documents("a: 1\n---\nb: [\n").unwrap_err().0, 2);
        let (document, wrong) = documents("{\"a\": 1}\n{\"a\": 1,\n \"a\": 2}").unwrap_err();
        assert_eq!((document, wrong.line), (2, 3), "{wrong:?}");
        let (document, wrong) = documents("{\"a\": 1}\n{\"a\": 1,,\n}").unwrap_err();
        assert_eq!((document, wrong.line), (2, 2), "{wrong:?}");
    }
}
