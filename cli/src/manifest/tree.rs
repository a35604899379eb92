//! Parses the YAML and JSON documents of a file into trees of values with their lines. No code here knows about leases.

use tenure_text::yaml::{Documents, Meter, Rules};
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

/// The greatest length of the text of one lease, and of a document without its leases. Kubernetes stores no larger
/// object. Leases are read one by one, so this bounds the memory of the parsers for a file of any size: that of YAML
/// may queue 100 bytes for each byte of a part.
pub(super) const MAX_PART_BYTES: usize = 2_000_000;
/// The bounds of what the anchors and aliases of one file may repeat.
const RULES: Rules = Rules { max_depth: MAX_DEPTH, max_values: 500_000, max_bytes: 32 << 20, ignores_tags: false };

/// Returns the message for a part that is too long.
pub(super) fn too_long() -> String {
    let bound = MAX_PART_BYTES / 1_000_000;
    format!("no lease ends within {bound} MB from here, which is the size limit for one lease: is this the right file?")
}

/// The receiver of the documents of a file.
pub(super) trait Sink {
    /// Notes that the document with this number begins, or begins again in another syntax.
    fn begin(&mut self, number: usize);
    /// Is offered an item of a list at the top of the document, as [`tenure_text::yaml::Taker`] describes.
    fn item(&mut self, before: &[(Key, Node)], key: &str, item: Node) -> Option<Node>;
    /// Takes the document, which lacks the items that were taken.
    fn document(&mut self, document: Node) -> Result<(), Wrong>;
}

/// The first error in a file.
#[derive(Debug)]
pub(super) struct Stopped {
    /// The number of its document, counted from 1.
    pub(super) document: usize,
    pub(super) wrong: Wrong,
    /// True if the end of the text may be the cause.
    pub(super) is_at_end: bool,
}

/// Parses all documents of a text, in order.
///
/// Like kubectl, this reads a text that begins with `{` as JSON: one object after the other, with or without `---`
/// between them. If an object is not JSON, the rest of the text is read as YAML.
pub(super) fn read(text: &str, sink: &mut dyn Sink) -> Result<(), Stopped> {
    let (mut lines, mut number, mut offset) = (Lines { text, offset: 0, line: 1 }, 1, 0);
    loop {
        let (rest, separators) = skip_separators(&text[offset..]);
        if rest.is_empty() {
            return Ok(());
        }
        if number == 1 && !rest.starts_with('{') {
            return yaml(text, 1, 1, sink);
        }
        // Two separators have an empty document between them.
        number += separators.saturating_sub(1);
        offset = text.len() - rest.len();
        let line = lines.line(offset);
        if !rest.starts_with('{') {
            return yaml(rest, line, number, sink);
        }
        let stopped = |wrong, is_at_end| Stopped { document: number, wrong, is_at_end };
        sink.begin(number);
        match json::one(offset, &mut lines, sink) {
            Ok((node, after)) => {
                sink.document(node).map_err(|wrong| stopped(wrong, false))?;
                (number, offset) = (number + 1, after);
            }
            Err(json::Failed::Content(wrong)) => return Err(stopped(wrong, false)),
            Err(json::Failed::Syntax { wrong, is_at_end }) => {
                // A quoted key means that the author wanted JSON, so the error of the JSON parser is the useful one.
                let meant = rest[1..].trim_start().starts_with('"');
                return yaml(rest, line, number, sink).map_err(|of_yaml| {
                    let is_of_syntax = of_yaml.document == number && of_yaml.wrong.field.is_empty();
                    if meant && is_of_syntax { stopped(wrong, is_at_end || of_yaml.is_at_end) } else { of_yaml }
                });
            }
        }
    }
}

/// Reads all documents of a text, whose first line and first document have these numbers in their file.
fn yaml(text: &str, first_line: usize, first: usize, sink: &mut dyn Sink) -> Result<(), Stopped> {
    let meter = Meter::new(MAX_PART_BYTES, too_long());
    let mut documents = Documents::in_parts(text, first_line, RULES, &meter);
    let stopped = |document, wrong| Stopped { document, wrong, is_at_end: meter.has_reached_end() };
    let of_syntax = |error: tenure_text::yaml::Error| {
        let document = first + documents_before(text, error.line.saturating_sub(first_line));
        stopped(document, Wrong::at(error.line, error.message))
    };
    for number in first.. {
        sink.begin(number);
        let Some(document) = documents.next_with(&mut |before, key, item| sink.item(before, key, item)) else { break };
        let document = document.map_err(of_syntax)?;
        if document.value != Value::Null {
            meter.begin_part();
        }
        if let Err(wrong) = sink.document(document) {
            // A line that is indented too little ends the document early. That is the cause if a field is missing.
            let later = documents.next_with(&mut |_, _, item| Some(item)).and_then(Result::err).map(of_syntax);
            return Err(later.filter(|later| later.document == number).unwrap_or_else(|| stopped(number, wrong)));
        }
    }
    Ok(())
}

/// Counts the documents of YAML that end before a line, counted from 0. The parser cannot tell, because it finds some
/// errors only after it has ended their document.
fn documents_before(text: &str, line: usize) -> usize {
    let (mut begun, mut is_inside) = (0_usize, false);
    for (at, text) in text.lines().take(line + 1).enumerate() {
        let has_content = |text: &str| !matches!(text.trim_start().chars().next(), None | Some('#'));
        match (after_mark(text, "---"), after_mark(text, "...")) {
            // An error at a bare separator is that of the document which it cuts off.
            (Some(rest), _) if at < line || has_content(rest) => (begun, is_inside) = (begun + 1, true),
            (_, Some(_)) => is_inside = false,
            (None, None) if !is_inside && has_content(text) && !text.starts_with('%') => {
                (begun, is_inside) = (begun + 1, true);
            }
            _ => {}
        }
    }
    begun.saturating_sub(1)
}

fn after_mark<'a>(text: &'a str, mark: &str) -> Option<&'a str> {
    text.strip_prefix(mark).filter(|after| after.is_empty() || after.starts_with([' ', '\t', '\n']))
}

/// Skips white space and lines that only separate documents, and counts those.
fn skip_separators(text: &str) -> (&str, usize) {
    let (mut rest, mut count) = (text.trim_start(), 0);
    while let Some(after) = after_mark(rest, "---") {
        (rest, count) = (after.trim_start(), count + 1);
    }
    (rest, count)
}

/// A text with the last place whose line was asked for.
pub(super) struct Lines<'a> {
    pub(super) text: &'a str,
    offset: usize,
    line: usize,
}

impl Lines<'_> {
    /// Returns the line of the byte at this offset, counted from 1. Offsets must not go back.
    pub(super) fn line(&mut self, offset: usize) -> usize {
        self.line += self.text.get(self.offset..offset).map_or(0, |passed| passed.matches('\n').count());
        self.offset = self.offset.max(offset);
        self.line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Sink for Vec<Node> {
        fn begin(&mut self, _: usize) {}

        fn item(&mut self, _: &[(Key, Node)], _: &str, item: Node) -> Option<Node> {
            Some(item)
        }

        fn document(&mut self, document: Node) -> Result<(), Wrong> {
            self.push(document);
            Ok(())
        }
    }

    fn documents(text: &str) -> Result<Vec<Node>, (usize, Wrong)> {
        let mut all = Vec::new();
        read(text, &mut all).map(|()| all).map_err(|stopped| (stopped.document, stopped.wrong))
    }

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

    #[test]
    fn number_of_the_document_is_that_of_the_line_with_the_error() {
        for (text, number) in [
            ("  a: 1\nb: 2\n---\nc: 3\n", 1),
            ("# about\n---\na: [1]\n]\n---\nc: 3\n", 1),
            ("a: 1\n---\nb: [\n---\nc: 3\n", 2),
            ("a: 1\n---\n\"b\n---\nc: 3\n", 2),
            ("a: 1\n--- ]\n", 2),
            ("a: 1\n...\n]\n", 2),
            ("a: 1\n---\n---\nb: [\n", 3),
            ("{\"a\": 1}\n---\n---\n{\"b\": [\n", 3),
            ("{\"a\": 1,}\n---\n{\"b\": [\n", 2),
        ] {
            assert_eq!(documents(text).unwrap_err().0, number, "{text:?}");
        }
    }
}
