//! Turns a lease in protobuf into the JSON text that a read shows, without a tree of values in between.
//!
//! This is for renewals, which are recognised by their text.

use std::io::Write as _;

use super::{
    MAGIC,
    decode::{Content, fields},
};
use crate::{
    object::{API_VERSION, json_text},
    schema::{Field, Kind, LEASE, Message, Presence},
    time,
};

/// Returns the JSON text of a lease, or `None` if the bytes are no lease.
#[must_use]
pub fn text(body: &[u8]) -> Option<Vec<u8>> {
    let mut envelope = fields(body.strip_prefix(MAGIC)?);
    let (Some(Ok((1, Content::Bytes(type_meta)))), Some(Ok((2, Content::Bytes(raw))))) =
        (envelope.next(), envelope.next())
    else {
        return None;
    };
    let mut names = fields(type_meta).map(|field| match field {
        Ok((_, Content::Bytes(name))) => name,
        _ => b"",
    });
    if (names.next(), names.next()) != (Some(API_VERSION.as_bytes()), Some(LEASE.name.as_bytes())) {
        return None;
    }
    let mut out = Vec::with_capacity(2 * body.len());
    write!(out, r#"{{"kind":"Lease","apiVersion":"{API_VERSION}","#).ok()?;
    write_fields(&LEASE, raw, &mut out)?;
    out.push(b'}');
    Some(out)
}

/// Writes the fields of a message in the order of Kubernetes, with commas between them.
fn write_fields(message: &Message, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let sent = fields(bytes).collect::<Result<Vec<_>, _>>().ok()?;
    for field in message.fields.iter().filter(|field| field.number != 0 && field.presence != Presence::Unused) {
        let contents = sent.iter().filter(|(number, _)| *number == field.number).map(|(_, content)| *content);
        let mut contents = contents.filter(|content| !is_left_out(field, *content)).peekable();
        if contents.peek().is_none() {
            continue;
        }
        json_text(field.name, out);
        out.push(b':');
        let (begin, end): (&[u8], &[u8]) = match field.kind {
            Kind::TextMap => (b"{", b"}"),
            Kind::Texts | Kind::Messages(_) => (b"[", b"]"),
            _ => (b"", b""),
        };
        out.extend_from_slice(begin);
        for content in contents {
            write_value(field.kind, content, out)?;
            out.push(b',');
        }
        out.pop();
        out.extend_from_slice(end);
        out.push(b',');
    }
    if out.last() == Some(&b',') {
        out.pop();
    }
    Some(())
}

/// Tells whether JSON has no field for this content. The empty time stands for no time.
fn is_left_out(field: &Field, content: Content<'_>) -> bool {
    let is_empty = matches!(content, Content::Integer(0) | Content::Bytes(b""));
    let is_time = matches!(field.kind, Kind::Time | Kind::MicroTime);
    is_empty && (field.presence == Presence::Plain || is_time)
}

fn write_value(kind: Kind, content: Content<'_>, out: &mut Vec<u8>) -> Option<()> {
    match (kind, content) {
        (Kind::Text | Kind::Texts, Content::Bytes(bytes)) => json_text(std::str::from_utf8(bytes).ok()?, out),
        (Kind::Int32 | Kind::Int64, Content::Integer(number)) => json_text(&number.cast_signed(), out),
        (Kind::Bool, Content::Integer(number)) => json_text(&(number != 0), out),
        (Kind::Time | Kind::MicroTime, Content::Bytes(bytes)) => {
            let mut parts = [0; 2];
            for field in fields(bytes) {
                let (number @ 1..=2, Content::Integer(value)) = field.ok()? else { return None };
                parts[number as usize - 1] = value.cast_signed();
            }
            let micros = parts[0].checked_mul(1_000_000)?.checked_add(parts[1] / 1000)?;
            let text = if matches!(kind, Kind::Time) { time::seconds(micros) } else { time::micro(micros) };
            json_text(&text?, out);
        }
        (Kind::TextMap, Content::Bytes(bytes)) => {
            let mut pair = fields(bytes);
            let (Some(Ok((1, Content::Bytes(key)))), Some(Ok((2, Content::Bytes(value))))) = (pair.next(), pair.next())
            else {
                return None;
            };
            json_text(std::str::from_utf8(key).ok()?, out);
            out.push(b':');
            json_text(std::str::from_utf8(value).ok()?, out);
        }
        (Kind::Message(message) | Kind::Messages(message), Content::Bytes(bytes)) => {
            out.push(b'{');
            write_fields(message, bytes, out)?;
            out.push(b'}');
        }
        (Kind::FieldSet, Content::Bytes(bytes)) => match fields(bytes).next()?.ok()? {
            (1, Content::Bytes(json)) => out.extend_from_slice(json),
            _ => return None,
        },
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        object::{self, ExpiredHolder, testing},
        protobuf,
    };

    #[test]
    fn text_of_a_lease_is_the_one_that_a_read_shows() {
        for lease in [testing::free(), testing::held()] {
            let mut shown = Vec::new();
            object::write_json(&lease, ExpiredHolder::Auto, &mut shown);
            let encoded = protobuf::encode(&object::from_lease(&lease, ExpiredHolder::Auto));
            let text = text(&encoded).expect("it is a lease");
            assert_eq!(String::from_utf8(text), String::from_utf8(shown));
        }
    }

    #[test]
    fn other_messages_have_no_text() {
        let lease = protobuf::encode(&object::from_lease(&testing::held(), ExpiredHolder::Auto));
        let status = protobuf::encode(&serde_json::json!({ "kind": "Status", "apiVersion": "v1" }));
        for other in [&b""[..], b"k8s\0", &lease[..lease.len() - 9], &status] {
            assert_eq!(text(other), None);
        }
    }
}
