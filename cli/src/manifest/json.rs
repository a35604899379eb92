//! Reads JSON documents. Numbers, escapes and duplicate keys follow the rules of JSON, not those of YAML.

use std::{collections::HashMap, fmt};

use serde::{
    Deserializer as _,
    de::{Error as _, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::tree::{Key, Lines, MAX_DEPTH, MAX_PART_BYTES, Node, Sink, Value, Wrong, too_long};

/// An error in a text that should be JSON.
pub(super) enum Failed {
    /// The text is not JSON. `is_at_end` is true if it only ends too early.
    Syntax { wrong: Wrong, is_at_end: bool },
    /// The text is JSON, but breaks a rule for documents.
    Content(Wrong),
}

/// Converts an error of the parser in a text that begins in this line.
fn syntax(first_line: usize, error: &serde_json::Error) -> Failed {
    let message = error.to_string();
    // The error of this crate names the line itself, so the position is cut off the message.
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    Failed::Syntax { wrong: Wrong::at(first_line + error.line().saturating_sub(1), message), is_at_end: error.is_eof() }
}

/// Reads the document that begins at `offset`. Returns it without the items that the sink has taken, and the offset of
/// its end.
pub(super) fn one(offset: usize, lines: &mut Lines<'_>, sink: &mut dyn Sink) -> Result<(Node, usize), Failed> {
    let (text, line) = (lines.text, lines.line(offset));
    let mut stream = serde_json::Deserializer::from_str(&text[offset..]).into_iter::<&RawValue>();
    let raw = stream.next().unwrap_or_else(|| Err(serde_json::Error::custom("the JSON document is empty")));
    let raw = raw.map_err(|error| syntax(line, &error))?;
    let node = Reader { lines, sink, part: (offset, line) }.node(raw.get(), 0, None)?;
    Ok((node, offset + stream.byte_offset()))
}

struct Reader<'r, 'a> {
    lines: &'r mut Lines<'a>,
    sink: &'r mut dyn Sink,
    /// The offset and the line after the last item that was taken.
    part: (usize, usize),
}

/// The pairs before a field at the top of a document, and its key.
type Field<'f> = Option<(&'f [(Key, Node)], &'f str)>;

impl Reader<'_, '_> {
    /// Returns the offset of a value. It borrows from the text, so that is the distance of their pointers.
    fn offset(&self, source: &str) -> usize {
        source.as_ptr().addr().saturating_sub(self.lines.text.as_ptr().addr())
    }

    fn node(&mut self, source: &str, depth: usize, field: Field<'_>) -> Result<Node, Failed> {
        let offset = self.offset(source);
        let line = self.lines.line(offset);
        let end = if source.starts_with(['{', '[']) { offset } else { offset + source.len() };
        if end.saturating_sub(self.part.0) > MAX_PART_BYTES {
            return Err(Failed::Content(Wrong::at(self.part.1, too_long())));
        }
        if depth > MAX_DEPTH {
            let message = format!("the document is nested more than {MAX_DEPTH} levels deep");
            return Err(Failed::Content(Wrong::at(line, message)));
        }
        let value = match source.as_bytes().first() {
            Some(b'{') => self.mapping(source, line, depth)?,
            Some(b'[') => self.list(source, line, depth, field)?,
            _ => match serde_json::from_str(source).map_err(|error| syntax(line, &error))? {
                serde_json::Value::Bool(value) => Value::Bool(value),
                serde_json::Value::Number(number) => {
                    number.as_i64().map_or_else(|| Value::Float(number.as_f64().unwrap_or(f64::NAN)), Value::Int)
                }
                serde_json::Value::String(text) => Value::Text(text),
                _ => Value::Null,
            },
        };
        Ok(Node { line, value })
    }

    fn mapping(&mut self, source: &str, line: usize, depth: usize) -> Result<Value, Failed> {
        let (mut pairs, mut lines_of_keys) = (Vec::new(), HashMap::new());
        for_each_member(source, line, &mut |key, source| {
            let value = self.node(source, depth + 1, (depth == 0).then_some((&pairs, &key)))?;
            if let Some(first) = lines_of_keys.insert(key.clone(), value.line) {
                let message = format!("the key {key:?} appears twice, first on line {first}");
                return Err(Failed::Content(Wrong::at(value.line, message)));
            }
            pairs.push((Key { line: value.line, text: key }, value));
            Ok(())
        })?;
        Ok(Value::Map(pairs))
    }

    fn list(&mut self, source: &str, line: usize, depth: usize, field: Field<'_>) -> Result<Value, Failed> {
        let mut items = Vec::new();
        for_each_member(source, line, &mut |_, source| {
            let item = self.node(source, depth + 1, None)?;
            let left = match field {
                Some((before, key)) if items.is_empty() => self.sink.item(before, key, item),
                _ => Some(item),
            };
            if left.is_none() {
                let end = self.offset(source) + source.len();
                self.part = (end, self.lines.line(end));
            }
            items.extend(left);
            Ok(())
        })?;
        Ok(Value::List(items))
    }
}

/// A function that gets the key and the text of a member of an object. The members of an array have empty keys.
type Visit<'v> = dyn FnMut(String, &str) -> Result<(), Failed> + 'v;

/// Visits the members of an object or an array one by one, duplicate keys included.
fn for_each_member(source: &str, line: usize, visit: &mut Visit<'_>) -> Result<(), Failed> {
    let mut failed = None;
    let read = serde_json::Deserializer::from_str(source).deserialize_any(Members { visit, failed: &mut failed });
    read.map_err(|error| failed.unwrap_or_else(|| syntax(line, &error)))
}

struct Members<'m, 'v> {
    visit: &'m mut Visit<'v>,
    /// The error of the visit that has ended the reading.
    failed: &'m mut Option<Failed>,
}

impl Members<'_, '_> {
    fn visit<E: serde::de::Error>(&mut self, key: String, raw: &RawValue) -> Result<(), E> {
        *self.failed = (self.visit)(key, raw.get()).err();
        if self.failed.is_some() { Err(E::custom("stopped")) } else { Ok(()) }
    }
}

impl<'de> Visitor<'de> for Members<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((key, raw)) = map.next_entry::<String, &RawValue>()? {
            self.visit(key, raw)?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        while let Some(raw) = items.next_element::<&RawValue>()? {
            self.visit(String::new(), raw)?;
        }
        Ok(())
    }
}
