//! Writes the JSON text that a read shows as protobuf, without a tree of values in between. Lists, watches and the answers
//! to renewals go this way.
//!
//! The text is our own: it has no spaces, and its fields are in the order of the schema.

use std::borrow::Cow;

use super::{
    VARINT,
    encode::{put_bytes, put_empty, put_key, put_nested, put_time},
};
use crate::{
    schema::{Kind, Message, Presence},
    varint,
};

/// Appends the fields of the object in a text. Returns `None` if the text is not as it should be; something may be appended
/// then.
pub(super) fn put_text(message: &Message, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let mut text = Text(text);
    put_object(message, &mut text, out)?;
    text.0.is_empty().then_some(())
}

fn put_object(message: &Message, text: &mut Text<'_>, out: &mut Vec<u8>) -> Option<()> {
    let mut fields = message.fields.iter();
    text.each(b'{', b'}', |text| {
        let name = text.string()?;
        text.expect(b':')?;
        for field in fields.by_ref() {
            if field.name == name {
                return put_value(field.number, field.kind, text, out);
            }
            if field.number != 0 && field.presence != Presence::Optional {
                put_empty(field, out);
            }
        }
        None
    })?;
    let rest = fields.filter(|field| field.number != 0 && field.presence != Presence::Optional);
    rest.for_each(|field| put_empty(field, out));
    Some(())
}

fn put_value(number: u32, kind: Kind, text: &mut Text<'_>, out: &mut Vec<u8>) -> Option<()> {
    match kind {
        // The type of an object is in its envelope.
        Kind::Text if number == 0 => drop(text.string()?),
        Kind::Text => put_bytes(number, text.string()?.as_bytes(), out),
        Kind::Int32 | Kind::Int64 | Kind::Bool => {
            let integer: i64 = match text.value()? {
                b"true" => 1,
                b"false" => 0,
                digits => std::str::from_utf8(digits).ok()?.parse().ok()?,
            };
            put_key(number, VARINT, out);
            varint::put(out, integer.cast_unsigned());
        }
        Kind::Time | Kind::MicroTime => put_time(number, &text.string()?, out),
        Kind::TextMap => text.each(b'{', b'}', |text| {
            let key = text.string()?;
            text.expect(b':')?;
            let value = text.string()?;
            put_nested(number, out, |out| {
                put_bytes(1, key.as_bytes(), out);
                put_bytes(2, value.as_bytes(), out);
            });
            Some(())
        })?,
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

    /// Takes a text in quotes.
    fn string(&mut self) -> Option<Cow<'a, str>> {
        let quoted = self.value()?;
        let content = quoted.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
        if content.contains(&b'\\') {
            return serde_json::from_slice(quoted).ok().map(Cow::Owned);
        }
        std::str::from_utf8(content).ok().map(Cow::Borrowed)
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{
        object::{self, ExpiredHolder, testing},
        protobuf::{encode, encode_lease},
    };

    /// Returns a lease with every field that there is.
    fn full() -> Value {
        let mut object = object::from_lease(&testing::held(), ExpiredHolder::Auto);
        let metadata = json!({
            "generateName": "g", "deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0,
            "annotations": { "a": "with \"quotes\", \\ and é\n" }, "finalizers": ["a/b", "c/d"],
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u", "controller": true }],
            "managedFields": [{
                "manager": "m", "operation": "Update", "apiVersion": "coordination.k8s.io/v1",
                "time": "2026-01-01T00:00:00Z", "fieldsType": "FieldsV1",
                "fieldsV1": { "f:metadata": { "f:finalizers": { ".": {}, "v:\"a/b\"": {} } }, "f:spec": {} },
            }],
        });
        for (name, value) in metadata.as_object().expect("an object") {
            object["metadata"][name] = value.clone();
        }
        object::normalize(object).expect("a lease")
    }

    #[test]
    fn text_gives_the_same_bytes_as_the_object() {
        for object in [full(), object::from_lease(&testing::free(), ExpiredHolder::Auto)] {
            assert_eq!(encode_lease(object.to_string().as_bytes()), Some(encode(&object)), "{object:#}");
        }
    }

    #[test]
    fn other_texts_give_nothing() {
        let text = full().to_string();
        let unordered =
            text.replace(r#""kind":"Lease","#, "").replace(r#"{"apiVersion""#, r#"{"spec":{},"apiVersion""#);
        for other in ["", "{", "[]", "{} ", r#"{"kind":1}"#, &text[..text.len() - 1], &unordered] {
            assert_eq!(encode_lease(other.as_bytes()), None, "{other}");
        }
    }
}
