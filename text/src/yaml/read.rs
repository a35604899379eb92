//! Reads YAML documents by the rules of kubectl (sigs.k8s.io/yaml on go-yaml 2).
//!
//! There are merge keys (`<<`), and keys that are not text become text, as JSON needs them.
//! Two rules differ from kubectl on purpose. A duplicate key is an error here, while kubectl leaves
//! that to the server. And a merge key never overrides a key that is written out, wherever the merge key is.

use std::collections::HashMap;

use saphyr_parser::{BufferedInput, Event, Input, Parser, ScalarStyle, Span, StrInput, Tag};

use super::{
    Key, Node, Value,
    parts::{Meter, Metered, Taker},
    scalar::plain,
};

/// The number of characters of a key that an error quotes.
const MAX_QUOTED_CHARS: usize = 100;

/// The bounds of one document, which aliases can make far larger than its text, and the treatment of tags.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The greatest number of levels.
    pub max_depth: usize,
    /// The greatest number of values. A value with an anchor counts again, and so does each alias of it.
    pub max_values: usize,
    /// The greatest number of bytes in all keys and texts, counted in the same way.
    pub max_bytes: usize,
    /// True if a scalar with an unknown or unfitting tag is text. Otherwise such a tag is an error.
    pub ignores_tags: bool,
}

/// An error in a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The line, counted from 1.
    pub line: usize,
    /// A sentence that says what is wrong.
    pub message: String,
}

impl Error {
    fn at(line: usize, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }
}

/// The size of a document so far, or of a part of it.
#[derive(Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
}

/// The place of a value in its document.
enum Place<'p, 't> {
    Top(&'p mut Taker<'t>),
    /// A field of the mapping at the top, with the pairs before it and its key.
    Field(&'p mut Taker<'t>, &'p [(Key, Node)], &'p str),
    Below,
}

/// The documents of a text, in order. The first error ends them.
pub struct Documents<'a, I: Input = StrInput<'a>> {
    parser: Parser<'a, I>,
    /// The bound of the text between two parts that were taken. `None`: documents are read as a whole.
    meter: Option<Meter>,
    rules: Rules,
    /// The number of lines of the file before the text.
    before: usize,
    /// The values that aliases can repeat.
    anchors: HashMap<usize, (Node, Size)>,
    size: Size,
    /// The size of all that anchors and aliases have copied, in all documents.
    copied: Size,
    has_failed: bool,
}

impl Iterator for Documents<'_> {
    type Item = Result<Node, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_with(&mut |_, _, node| Some(node))
    }
}

impl<'a> Documents<'a> {
    /// Begins to read a text. `first_line` is the number that its first line has in its file.
    #[must_use]
    pub fn new(text: &'a str, first_line: usize, rules: Rules) -> Self {
        Self::of(Parser::new_from_str(text), None, first_line, rules)
    }
}

impl<'a> Documents<'a, BufferedInput<Metered<'a>>> {
    /// Begins to read a text of any length in bounded memory. The meter bounds each part of it. The numbers of values
    /// and bytes in the rules bound only what anchors and aliases copy, but for all documents together.
    #[must_use]
    pub fn in_parts(text: &'a str, first_line: usize, rules: Rules, meter: &Meter) -> Self {
        Self::of(Parser::new_from_iter(meter.on(text)), Some(meter.clone()), first_line, rules)
    }
}

impl<'a, I: Input> Documents<'a, I> {
    fn of(parser: Parser<'a, I>, meter: Option<Meter>, first_line: usize, rules: Rules) -> Self {
        let (before, size) = (first_line.saturating_sub(1), Size::default());
        Self { parser, meter, rules, before, anchors: HashMap::new(), size, copied: size, has_failed: false }
    }

    /// Returns the next document, without the items that `take` has taken.
    pub fn next_with(&mut self, take: &mut Taker<'_>) -> Option<Result<Node, Error>> {
        if self.has_failed {
            return None;
        }
        self.document(take).inspect_err(|_| self.has_failed = true).transpose()
    }

    fn event(&mut self) -> Result<(Event<'a>, usize), Error> {
        let event = self.parser.next_event();
        // The parser takes the place where the meter has stopped it for the end of the text.
        if let Some(error) = self.meter.as_ref().and_then(|meter| meter.error(self.before)) {
            return Err(error);
        }
        match event {
            Some(Ok((event, Span { start, .. }))) => Ok((event, start.line() + self.before)),
            Some(Err(error)) => Err(Error::at(
                error.marker().line() + self.before,
                format!("the YAML cannot be read: {}", error.info()),
            )),
            None => Ok((Event::StreamEnd, self.before)),
        }
    }

    fn document(&mut self, take: &mut Taker<'_>) -> Result<Option<Node>, Error> {
        loop {
            match self.event()? {
                (Event::StreamEnd, _) => return Ok(None),
                (Event::DocumentStart(_), _) => {
                    self.anchors.clear();
                    self.size = Size::default();
                    let (event, line) = self.event()?;
                    return self.node(event, line, 0, Place::Top(take)).map(Some);
                }
                _ => {}
            }
        }
    }

    /// Counts a part of the document before it is made.
    fn count(&mut self, part: Size, line: usize) -> Result<(), Error> {
        self.size = Size { values: self.size.values + part.values, bytes: self.size.bytes + part.bytes };
        let Rules { max_values, max_bytes, .. } = self.rules;
        if self.meter.is_some() {
            return Ok(());
        }
        let exceeded = if self.size.values > max_values {
            format!("the document has more than {max_values} values")
        } else if self.size.bytes > max_bytes {
            format!("the strings in the document total more than {max_bytes} bytes")
        } else {
            return Ok(());
        };
        Err(Error::at(line, format!("{exceeded}, with each alias counted in full")))
    }

    /// Counts a copy for an anchor or an alias before it is made.
    fn count_copy(&mut self, copy: Size, line: usize) -> Result<(), Error> {
        self.count(copy, line)?;
        self.copied = Size { values: self.copied.values + copy.values, bytes: self.copied.bytes + copy.bytes };
        let Rules { max_values, max_bytes, .. } = self.rules;
        if self.meter.is_none() || (self.copied.values <= max_values && self.copied.bytes <= max_bytes) {
            return Ok(());
        }
        let bound = format!("{max_values} values or {} MiB", max_bytes >> 20);
        Err(Error::at(line, format!("the aliases of this file expand to over {bound}: use fewer, or split the file")))
    }

    /// Returns the error of a tag, unless the rules ignore it.
    fn unless_ignored(&self, result: Result<(), Error>) -> Result<(), Error> {
        if self.rules.ignores_tags { Ok(()) } else { result }
    }

    fn node(&mut self, event: Event<'a>, line: usize, depth: usize, place: Place<'_, '_>) -> Result<Node, Error> {
        if depth > self.rules.max_depth {
            return Err(Error::at(
                line,
                format!("the document is nested more than {} levels deep", self.rules.max_depth),
            ));
        }
        let before = self.size;
        let bytes = if let Event::Scalar(text, ..) = &event { text.len() } else { 0 };
        self.count(Size { values: 1, bytes }, line)?;
        let (anchor, value) = match event {
            Event::Scalar(text, style, anchor, tag) => match scalar(&text, style, tag.as_deref(), line) {
                Ok(value) => (anchor, value),
                Err(error) => (anchor, self.unless_ignored(Err(error)).map(|()| Value::Text(text.into_owned()))?),
            },
            Event::Alias(anchor) => {
                let incomplete = || Error::at(line, "an alias refers to an anchor that is not complete yet");
                self.count_copy(self.anchors.get(&anchor).ok_or_else(incomplete)?.1, line)?;
                return Ok(Node { line, value: self.anchors[&anchor].0.value.clone() });
            }
            Event::SequenceStart(anchor, tag) => {
                self.unless_ignored(only(tag.as_deref(), "seq", line))?;
                // An alias must find all items of its anchor.
                (anchor, self.list(depth, if anchor > 0 { Place::Below } else { place })?)
            }
            Event::MappingStart(anchor, tag) => {
                self.unless_ignored(only(tag.as_deref(), "map", line))?;
                (anchor, self.mapping(depth, if anchor > 0 { Place::Below } else { place })?)
            }
            _ => return Err(Error::at(line, "a value is missing")),
        };
        let node = Node { line, value };
        if anchor > 0 {
            let size = Size { values: self.size.values - before.values, bytes: self.size.bytes - before.bytes };
            self.count_copy(size, line)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize, mut place: Place<'_, '_>) -> Result<Value, Error> {
        let mut items = Vec::new();
        loop {
            let item = match self.event()? {
                (Event::SequenceEnd, _) => return Ok(Value::List(items)),
                (event, line) => self.node(event, line, depth + 1, Place::Below)?,
            };
            let left = match &mut place {
                Place::Field(take, before, key) if items.is_empty() => take(before, key, item),
                _ => Some(item),
            };
            match left {
                Some(item) => items.push(item),
                None => self.meter.iter().for_each(Meter::begin_part),
            }
        }
    }

    fn mapping(&mut self, depth: usize, mut place: Place<'_, '_>) -> Result<Value, Error> {
        let mut pairs: Vec<(Key, Node)> = Vec::new();
        let mut lines_of_keys: HashMap<String, usize> = HashMap::new();
        let mut merged: Vec<Node> = Vec::new();
        loop {
            let (event, line) = self.event()?;
            if matches!(event, Event::MappingEnd) {
                break;
            }
            let merges = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, _, None) if text == "<<");
            let key = self.node(event, line, depth + 1, Place::Below)?;
            // A key and its value count as one value.
            self.size.values -= 1;
            let (event, line) = self.event()?;
            let place = match (&mut place, &key.value) {
                (Place::Top(take), Value::Text(key)) if !merges => Place::Field(&mut **take, &pairs, key),
                _ => Place::Below,
            };
            let value = self.node(event, line, depth + 1, place)?;
            if merges {
                merged.push(value);
                continue;
            }
            let key = Key { line: key.line, text: key_text(&key)? };
            if let Some(first) = lines_of_keys.insert(key.text.clone(), key.line) {
                let shown: String = key.text.chars().take(MAX_QUOTED_CHARS).collect();
                return Err(Error::at(key.line, format!("the key {shown:?} appears twice, first on line {first}")));
            }
            pairs.push((key, value));
        }
        for source in merged {
            let line = source.line;
            let sources = match source.value {
                Value::List(items) => items,
                _ => vec![source],
            };
            for source in sources {
                let Value::Map(others) = source.value else {
                    return Err(Error::at(
                        line,
                        "a merge key (<<) takes a mapping, an alias of one, or a list of those",
                    ));
                };
                for (key, value) in others {
                    if lines_of_keys.insert(key.text.clone(), key.line).is_none() {
                        pairs.push((key, value));
                    }
                }
            }
        }
        Ok(Value::Map(pairs))
    }
}

fn key_text(key: &Node) -> Result<String, Error> {
    Ok(match &key.value {
        Value::Text(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Null => "null".to_owned(),
        Value::List(_) | Value::Map(_) => return Err(Error::at(key.line, "a key must be text")),
    })
}

/// Returns an error for any tag but the standard one of this kind.
fn only(tag: Option<&Tag>, kind: &str, line: usize) -> Result<(), Error> {
    match tag {
        None => Ok(()),
        Some(tag) if tag.is_yaml_core_schema() && tag.suffix == kind => Ok(()),
        Some(tag) => Err(Error::at(line, format!("the YAML tag {}{} is not supported here", tag.handle, tag.suffix))),
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>, line: usize) -> Result<Value, Error> {
    let Some(tag) = tag else {
        return Ok(if style == ScalarStyle::Plain { plain(text) } else { Value::Text(text.to_owned()) });
    };
    if !tag.is_yaml_core_schema() {
        // The tag `!` alone means text.
        return only(Some(tag).filter(|tag| !(tag.handle.is_empty() && tag.suffix == "!")), "", line)
            .map(|()| Value::Text(text.to_owned()));
    }
    let value = plain(text);
    match (tag.suffix.as_str(), &value) {
        ("str", _) => Ok(Value::Text(text.to_owned())),
        ("null", Value::Null) | ("bool", Value::Bool(_)) | ("int", Value::Int(_)) | ("float", Value::Float(_)) => {
            Ok(value)
        }
        #[expect(clippy::cast_precision_loss, reason = "the tag asks for it")]
        ("float", Value::Int(number)) => Ok(Value::Float(*number as f64)),
        ("null" | "bool" | "int" | "float", _) => {
            Err(Error::at(line, format!("{text:?} has the tag !!{}, but is of a different type", tag.suffix)))
        }
        _ => only(Some(tag), "", line).map(|()| value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: Rules = Rules { max_depth: 64, max_values: 1_000, max_bytes: 10_000, ignores_tags: false };

    fn read(text: &str) -> Value {
        Documents::new(text, 1, RULES).next().expect("a document").expect(text).value
    }

    fn wrong(text: &str) -> Error {
        Documents::new(text, 1, RULES).find_map(Result::err).expect("it is wrong")
    }

    #[test]
    fn unquoted_scalars_have_the_type_that_kubectl_gives_them() {
        for (text, value) in [
            ("yes", Value::Bool(true)),
            ("off", Value::Bool(false)),
            ("~", Value::Null),
            ("30", Value::Int(30)),
            ("010", Value::Int(8)),
            ("0x10", Value::Int(16)),
            ("0X1F", Value::Int(31)),
            (".inf", Value::Text(".inf".into())),
            ("+inf", Value::Text("+inf".into())),
            ("1_000", Value::Int(1_000)),
            ("-5", Value::Int(-5)),
            ("1.5", Value::Float(1.5)),
            ("1e3", Value::Float(1_000.0)),
            ("'30'", Value::Text("30".into())),
            ("!!str 30", Value::Text("30".into())),
            ("2023-12-02T10:00:00Z", Value::Text("2023-12-02T10:00:00Z".into())),
            ("1:30", Value::Text("1:30".into())),
            ("15s", Value::Text("15s".into())),
            ("1.2.3", Value::Text("1.2.3".into())),
            ("--5", Value::Text("--5".into())),
            ("08", Value::Float(8.0)),
        ] {
            assert_eq!(read(text), value, "{text}");
        }
    }

    #[test]
    fn merge_keys_fill_in_what_is_not_written_out() {
        let merged = read("a: &a {x: 1, y1: 1}\nb: &b {x: 2, z: 2}\nc:\n  <<: [*a, *b]\n  y1: 3\n");
        let Value::Map(pairs) = merged else { panic!("a mapping") };
        let Value::Map(c) = &pairs[2].1.value else { panic!("a mapping") };
        let c: Vec<(&str, &Value)> = c.iter().map(|(key, node)| (key.text.as_str(), &node.value)).collect();
        assert_eq!(c, [("y1", &Value::Int(3)), ("x", &Value::Int(1)), ("z", &Value::Int(2))]);
        assert!(wrong("a: {<<: 5}").message.contains("merge key"));
        assert_eq!(
            read("{'<<': 1}"),
            Value::Map(vec![(Key { line: 1, text: "<<".into() }, Node { line: 1, value: Value::Int(1) })])
        );
    }

    #[test]
    fn aliases_cannot_make_a_document_huge() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..12 {
            let alias = format!("*a{}", level - 1);
            text.push_str(&format!("a{level}: &a{level} [{}]\n", [alias.as_str(); 10].join(", ")));
        }
        assert!(wrong(&text).message.contains("more than 1000 values"), "{:?}", wrong(&text));
        let long = format!("a: &a {}\nb: [{}]", "x".repeat(1_000), "*a,".repeat(10));
        assert!(wrong(&long).message.contains("more than 10000 bytes"));
        assert!(wrong(&"[".repeat(5_000)).message.len() < 200);
        assert!(wrong("a: &a [*a]").message.contains("not complete yet"));
    }

    #[test]
    fn unknown_tag_is_an_error_unless_the_rules_ignore_it() {
        assert!(wrong("a: !Ref x").message.contains("!Ref is not supported"));
        let mut lenient = Documents::new("!list [!Ref 5, !!int 5]", 1, Rules { ignores_tags: true, ..RULES });
        assert_eq!(serde_json::Value::from(lenient.next().unwrap().unwrap()), serde_json::json!(["5", 5]));
    }

    #[test]
    fn an_error_about_a_duplicate_key_names_both_lines() {
        assert_eq!(wrong("a: 1\nb: 2\na: 3\n"), Error::at(3, "the key \"a\" appears twice, first on line 1"));
    }
}
