//! Lets a long text be read part by part, so that neither its tree nor the queue of the parser is ever whole in memory.

use std::{cell::Cell, rc::Rc, str::Chars};

use super::{Error, Key, Node};

/// A function that is offered each item of a list in the mapping at the top of a document, with the pairs before that
/// list and its key. It returns the item if it does not take it, and is then offered no further item of that list.
pub type Taker<'t> = dyn FnMut(&[(Key, Node)], &str, Node) -> Option<Node> + 't;

/// The count of the bytes that were read of a part. A part ends when an item is taken, and at [`Meter::begin_part`].
#[derive(Clone, Debug)]
pub struct Meter(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    max_bytes: usize,
    /// The message of the error for a part that is too long.
    too_long: String,
    bytes: Cell<usize>,
    line_breaks: Cell<usize>,
    line_breaks_before_part: Cell<usize>,
    has_reached_end: Cell<bool>,
}

impl Meter {
    /// Makes a meter for one text. A part of more than `max_bytes` is an error with this message.
    #[must_use]
    pub fn new(max_bytes: usize, too_long: String) -> Self {
        Self(Rc::new(Counts { max_bytes, too_long, ..Counts::default() }))
    }

    /// Notes that all that was read so far has left the memory.
    pub fn begin_part(&self) {
        self.0.bytes.set(0);
        self.0.line_breaks_before_part.set(self.0.line_breaks.get());
    }

    /// Tells whether the parser has seen the end of the text. An error before that stays if the text grows.
    #[must_use]
    pub fn has_reached_end(&self) -> bool {
        self.0.has_reached_end.get()
    }

    pub(super) fn on<'a>(&self, text: &'a str) -> Metered<'a> {
        Metered { characters: text.chars(), meter: self.clone() }
    }

    /// Returns an error if the present part is too long. `before` is the number of lines of the file before the text.
    pub(super) fn error(&self, before: usize) -> Option<Error> {
        let Counts { max_bytes, too_long, bytes, line_breaks_before_part, .. } = &*self.0;
        let line = before + line_breaks_before_part.get() + 1;
        (bytes.get() > *max_bytes).then(|| Error { line, message: too_long.clone() })
    }
}

/// The characters of a text, which end early if a part is too long.
#[derive(Debug)]
pub struct Metered<'a> {
    characters: Chars<'a>,
    meter: Meter,
}

impl Iterator for Metered<'_> {
    type Item = char;

    fn next(&mut self) -> Option<char> {
        let counts = &*self.meter.0;
        if counts.bytes.get() > counts.max_bytes {
            return None;
        }
        let Some(next) = self.characters.next() else {
            counts.has_reached_end.set(true);
            return None;
        };
        counts.bytes.set(counts.bytes.get() + next.len_utf8());
        counts.line_breaks.set(counts.line_breaks.get() + usize::from(next == '\n'));
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::{Documents, Rules};

    const RULES: Rules = Rules { max_depth: 8, max_values: 20, max_bytes: 1_000, ignores_tags: false };

    /// Reads all documents, and takes the items of `items`. Returns their number.
    fn taken(text: &str) -> Result<usize, Error> {
        let (meter, mut count) = (Meter::new(100, "too long".into()), 0);
        let mut documents = Documents::in_parts(text, 1, RULES, &meter);
        let mut take = |_: &[(Key, Node)], key: &str, node: Node| {
            count += usize::from(key == "items");
            (key != "items").then_some(node)
        };
        while documents.next_with(&mut take).transpose()?.is_some() {
            meter.begin_part();
        }
        Ok(count)
    }

    #[test]
    fn only_what_stays_in_memory_is_bounded() {
        let many = "- {a: 1}\n".repeat(1_000);
        assert_eq!(taken(&format!("kind: List\nitems:\n{many}more: 1\n")), Ok(1_000));
        for text in [format!("others:\n{many}"), format!("a:\n  items:\n  - {}", "x".repeat(200)), many] {
            assert_eq!(taken(&text), Err(Error { line: 1, message: "too long".into() }), "{text:.20}");
        }
    }

    #[test]
    fn aliases_of_all_documents_count_together() {
        let document = "---\na: &a [1, 2, 3]\nb: *a\n";
        assert_eq!(taken(&document.repeat(2)), Ok(0));
        assert!(taken(&document.repeat(3)).unwrap_err().message.contains("expand to over 20 values"));
    }
}
