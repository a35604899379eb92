//! Writes objects as protobuf. Kubernetes writes fields that are empty, too, except for those that may be missing.

use serde_json::{Map, Value};
use tenure_lease::Lease;

use super::{BYTES, MAGIC, VARINT, message_of};
use crate::{
    object::{self, ExpiredHolder},
    schema::{self, Field, Kind, Message, Presence},
    time, varint,
};

/// Returns the protobuf form of an object. An object of a kind that this API does not have is empty but for its type.
#[must_use]
pub fn encode(object: &Value) -> Vec<u8> {
    let (kind, version) = (text(&object["kind"]), text(&object["apiVersion"]));
    let mut raw = Vec::with_capacity(512);
    if let (Some(message), Value::Object(fields)) = (message_of(kind), object) {
        put_fields(message, fields, &mut raw);
    }
    envelope(kind, version, &raw)
}

/// Returns an event of a watch: its length in four bytes, and a `WatchEvent` with the object.
#[must_use]
pub fn encode_event(event_type: &str, object: &Value) -> Vec<u8> {
    event(event_type, &encode(object))
}

/// Returns an event of a watch with an object that is encoded already.
pub(crate) fn event(event_type: &str, object: &[u8]) -> Vec<u8> {
    let mut event = vec![0; 4];
    put_bytes(1, event_type.as_bytes(), &mut event);
    put_nested(2, &mut event, |out| put_bytes(1, object, out));
    let length = u32::try_from(event.len() - 4).unwrap_or(u32::MAX);
    event[..4].copy_from_slice(&length.to_be_bytes());
    event
}

/// Returns a lease as a read shows it, with another `renewTime` if one is given. Returns `None` if its attachment is
/// damaged.
pub(crate) fn encode_lease(lease: &Lease, expired_holder: ExpiredHolder, renew_time: Option<i64>) -> Option<Vec<u8>> {
    let mut raw = Vec::with_capacity(768);
    object::write_protobuf(lease, expired_holder, renew_time, &mut raw)?;
    Some(envelope(schema::LEASE.name, object::API_VERSION, &raw))
}

/// A list that is written item by item, so that a large one is never in memory as a tree of values.
#[derive(Debug)]
pub struct List {
    kind: &'static str,
    version: &'static str,
    raw: Vec<u8>,
}

impl List {
    /// Begins a list, for example a `LeaseList` of `coordination.k8s.io/v1`.
    #[must_use]
    pub const fn new(kind: &'static str, version: &'static str) -> Self {
        Self { kind, version, raw: Vec::new() }
    }

    /// Appends an object.
    pub fn push(&mut self, item: &Value) {
        let items = message_of(self.kind).and_then(|message| message.fields.iter().find(|field| field.name == "items"));
        if let (Some(Field { number, kind: Kind::Messages(message), .. }), Value::Object(fields)) = (items, item) {
            put_nested(*number, &mut self.raw, |out| put_fields(message, fields, out));
        }
    }

    /// Appends a lease as a read shows it. Returns `None` if its attachment is damaged.
    pub(crate) fn push_lease(&mut self, lease: &Lease, expired_holder: ExpiredHolder) -> Option<()> {
        let (before, mut result) = (self.raw.len(), None);
        // The items are the second field of a list.
        put_nested(2, &mut self.raw, |out| result = object::write_protobuf(lease, expired_holder, None, out));
        if result.is_none() {
            self.raw.truncate(before);
        }
        result
    }

    /// Returns the number of bytes so far.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.raw.len()
    }

    /// Tells whether the list has no items.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.raw.is_empty()
    }

    /// Ends the list. Its metadata comes last, because it says what follows the last item.
    #[must_use]
    pub fn finish(mut self, metadata: &Value) -> Vec<u8> {
        if let Value::Object(fields) = metadata {
            put_nested(1, &mut self.raw, |out| put_fields(&schema::LIST_META, fields, out));
        }
        envelope(self.kind, self.version, &self.raw)
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Puts the bytes of a message into an `Unknown`.
fn envelope(kind: &str, version: &str, raw: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(raw.len() + 64);
    out.extend_from_slice(MAGIC);
    put_nested(1, &mut out, |out| {
        put_bytes(1, version.as_bytes(), out);
        put_bytes(2, kind.as_bytes(), out);
    });
    put_bytes(2, raw, &mut out);
    put_bytes(3, b"", &mut out);
    put_bytes(4, b"", &mut out);
    out
}

fn put_fields(message: &Message, fields: &Map<String, Value>, out: &mut Vec<u8>) {
    // Most objects are in the order of the message, so the next field is known without a search.
    let mut rest = fields.iter().peekable();
    for field in message.fields {
        let next = rest.next_if(|(name, _)| **name == *field.name).map(|(_, value)| value);
        let value = next.or_else(|| rest.peek().and_then(|_| fields.get(field.name)));
        match value.filter(|value| !value.is_null()) {
            _ if field.number == 0 => {}
            Some(value) => put_value(field.number, field.kind, value, out),
            None if field.presence == Presence::Optional => {}
            None => put_empty(field, out),
        }
    }
}

fn put_value(number: u32, kind: Kind, value: &Value, out: &mut Vec<u8>) {
    match (kind, value) {
        (Kind::Text, value) => put_bytes(number, text(value).as_bytes(), out),
        (Kind::Int32 | Kind::Int64 | Kind::Bool, value) => {
            let integer = value.as_i64().unwrap_or_else(|| value.as_bool().unwrap_or_default().into());
            put_integer(number, integer, out);
        }
        (Kind::Time | Kind::MicroTime, value) => put_time(number, text(value), out),
        (Kind::TextMap, Value::Object(map)) => {
            for (key, value) in map {
                put_nested(number, out, |out| {
                    put_bytes(1, key.as_bytes(), out);
                    put_bytes(2, text(value).as_bytes(), out);
                });
            }
        }
        (Kind::Texts, Value::Array(items)) => {
            items.iter().for_each(|item| put_bytes(number, text(item).as_bytes(), out));
        }
        (Kind::Message(message), Value::Object(fields)) => {
            put_nested(number, out, |out| put_fields(message, fields, out));
        }
        (Kind::Messages(message), Value::Array(items)) => {
            for fields in items.iter().filter_map(Value::as_object) {
                put_nested(number, out, |out| put_fields(message, fields, out));
            }
        }
        (Kind::FieldSet, value) => put_nested(number, out, |out| put_bytes(1, value.to_string().as_bytes(), out)),
        (Kind::TextMap | Kind::Texts | Kind::Message(_) | Kind::Messages(_), _) => {}
    }
}

/// Writes a time, which is empty if the text is none.
pub(super) fn put_time(number: u32, text: &str, out: &mut Vec<u8>) {
    match time::parse(text) {
        Ok(micros) => put_micros(number, micros, out),
        Err(_) => put_bytes(number, b"", out),
    }
}

/// Writes a time in microseconds since 1970.
pub(crate) fn put_micros(number: u32, micros: i64, out: &mut Vec<u8>) {
    put_nested(number, out, |out| {
        put_integer(1, micros.div_euclid(1_000_000), out);
        put_integer(2, micros.rem_euclid(1_000_000) * 1000, out);
    });
}

/// Writes a field with a number or a truth value.
pub(crate) fn put_integer(number: u32, integer: i64, out: &mut Vec<u8>) {
    put_key(number, VARINT, out);
    varint::put(out, integer.cast_unsigned());
}

/// Writes a field that JSON leaves out because it is empty.
pub(super) fn put_empty(field: &Field, out: &mut Vec<u8>) {
    match field.kind {
        Kind::Text | Kind::Time | Kind::MicroTime => put_bytes(field.number, b"", out),
        Kind::Int32 | Kind::Int64 | Kind::Bool => put_value(field.number, field.kind, &Value::Bool(false), out),
        Kind::Message(message) => put_nested(field.number, out, |out| put_fields(message, &Map::new(), out)),
        Kind::TextMap | Kind::Texts | Kind::Messages(_) | Kind::FieldSet => {}
    }
}

fn put_key(number: u32, wire_type: u32, out: &mut Vec<u8>) {
    varint::put(out, u64::from(number << 3 | wire_type));
}

/// Writes a field with a text, bytes or a message.
pub(crate) fn put_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    put_key(number, BYTES, out);
    varint::put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Writes a field whose length is known once `write` has written it.
pub(crate) fn put_nested(number: u32, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    put_key(number, BYTES, out);
    let begin = out.len();
    // Most messages are shorter than 128 bytes, so that one byte is enough for the length.
    out.push(0);
    write(out);
    let length = out.len() - begin - 1;
    if length < 0x80 {
        out[begin] = length as u8;
    } else {
        varint::put(out, length as u64);
        let digits = out.len() - begin - 1 - length;
        out[begin] = out.remove(begin + 1 + length);
        out[begin + 1..].rotate_right(digits - 1);
    }
}
