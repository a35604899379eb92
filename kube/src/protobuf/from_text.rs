//! Writes the parts of an attachment as protobuf, without a tree of values in between.
//!
//! The text is our own: it has no spaces, and its fields are in the order of the schema.

use std::borrow::Cow;

use super::encode::{put_bytes, put_empty, put_integer, put_nested, put_time};
use crate::schema::{Kind, Message, Presence};

/// Appends some fields of a message from their JSON text, which has a comma behind each. Returns `None` if the text is not
/// as it should be; something may be appended then.
pub(crate) fn put_members(message: &Message, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (mut text, mut fields) = (Text(text), message.fields.iter());
    while !text.0.is_empty() {
        let name = text.name()?;
        let field = fields.find(|field| field.name.as_bytes() == name)?;
        put_value(field.number, field.kind, &mut text, out)?;
        text.expect(b',')?;
    }
    Some(())
}

fn put_object(message: &Message, text: &mut Text<'_>, out: &mut Vec<u8>) -> Option<()> {
    let mut fields = message.fields.iter();
    // The field with the highest number so far, and its place. Go writes fields by their numbers, and in JSON one of an
    // owner reference comes too early for that.
    let mut highest = (0, out.len());
    text.each(b'{', b'}', |text| {
        let name = text.name()?;
        for field in fields.by_ref() {
            if field.name.as_bytes() == name {
                let begin = out.len();
                put_value(field.number, field.kind, text, out)?;
                if field.number < highest.0 {
                    let length = out.len() - begin;
                    out[highest.1..].rotate_right(length);
                    highest.1 += length;
                } else {
                    highest = (field.number, begin);
                }
                return Some(());
            }
            if field.presence != Presence::Optional {
                put_empty(field, out);
            }
        }
        None
    })?;
    fields.filter(|field| field.presence != Presence::Optional).for_each(|field| put_empty(field, out));
    Some(())
}

fn put_value(number: u32, kind: Kind, text: &mut Text<'_>, out: &mut Vec<u8>) -> Option<()> {
    match kind {
        Kind::Text => put_bytes(number, text.string()?.as_bytes(), out),
        Kind::Int32 | Kind::Int64 | Kind::Bool => {
            let integer: i64 = match text.value()? {
                b"true" => 1,
                b"false" => 0,
                digits => std::str::from_utf8(digits).ok()?.parse().ok()?,
            };
            put_integer(number, integer, out);
        }
        Kind::Time | Kind::MicroTime => put_time(number, &text.string()?, out),
        // The lease table has the labels and the annotations.
        Kind::TextMap => return None,
        Kind::Texts => text.each(b'[', b']', |text| {
            put_bytes(number, text.string()?.as_bytes(), out);
            Some(())
        })?,
        Kind::Message(message) => put_message(number, message, text, out)?,
        Kind::Messages(message) => text.each(b'[', b']', |text| put_message(number, message, text, out))?,
        Kind::FieldSet => {
            let fields = text.value()?;
            put_nested(number, out, |out| put_bytes(1, fields, out));
        }
    }
    Some(())
}

fn put_message(number: u32, message: &Message, text: &mut Text<'_>, out: &mut Vec<u8>) -> Option<()> {
    let mut result = None;
    put_nested(number, out, |out| result = put_object(message, text, out));
    result
}

/// A JSON text without spaces that is being read.
struct Text<'a>(&'a [u8]);

impl<'a> Text<'a> {
    /// Takes one character.
    fn expect(&mut self, wanted: u8) -> Option<()> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        (*first == wanted).then_some(())
    }

    /// Takes an object or a list, and calls `read` at the beginning of each part of it.
    fn each(&mut self, begin: u8, end: u8, mut read: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.expect(begin)?;
        if self.0.first() == Some(&end) {
            return self.expect(end);
        }
        loop {
            read(self)?;
            if self.0.first() != Some(&b',') {
                return self.expect(end);
            }
            self.expect(b',')?;
        }
    }

    /// Takes the name of a field of the schema, which needs no escapes, and its colon.
    fn name(&mut self) -> Option<&'a [u8]> {
        self.expect(b'"')?;
        let (name, rest) = self.0.split_at(self.0.iter().position(|byte| *byte == b'"')?);
        self.0 = rest.strip_prefix(b"\":")?;
        Some(name)
    }

    /// Takes a text in quotes.
    fn string(&mut self) -> Option<Cow<'a, str>> {
        let rest = self.0.strip_prefix(b"\"")?;
        let end = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
        if rest[end] == b'\\' {
            return serde_json::from_slice(self.value()?).ok().map(Cow::Owned);
        }
        self.0 = &rest[end + 1..];
        std::str::from_utf8(&rest[..end]).ok().map(Cow::Borrowed)
    }

    /// Takes a value of any kind, and returns its text.
    fn value(&mut self) -> Option<&'a [u8]> {
        let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
        let end = self.0.iter().position(|byte| {
            if is_quoted {
                (is_quoted, is_escaped) = (is_escaped || *byte != b'"', *byte == b'\\' && !is_escaped);
                return false;
            }
            match byte {
                b'"' => is_quoted = true,
                b'{' | b'[' => depth += 1,
                b'}' | b']' | b',' | b':' if depth == 0 => return true,
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            false
        });
        let (value, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        (!value.is_empty()).then_some(value)
    }
}
