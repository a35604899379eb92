//! Reads objects from protobuf. Fields that are unknown are skipped, as Kubernetes does.

use serde_json::{Map, Value};

use super::{BYTES, MAGIC, VARINT, message_of};
use crate::{
    object::json,
    schema::{Kind, Message},
    size::Size,
    time, varint,
};

/// Reads an object. The result has the fields that were sent, in no particular order.
///
/// # Errors
/// Returns what is wrong with the bytes.
pub fn decode(body: &[u8]) -> Result<Value, String> {
    let envelope = body.strip_prefix(MAGIC).ok_or("the body does not start with the Kubernetes protobuf prefix")?;
    let (mut kind, mut version, mut raw) = ("", "", &[][..]);
    for field in fields(envelope) {
        match field? {
            (1, Content::Bytes(type_meta)) => {
                for field in fields(type_meta) {
                    match field? {
                        (1, Content::Bytes(bytes)) => version = text(bytes)?,
                        (2, Content::Bytes(bytes)) => kind = text(bytes)?,
                        _ => {}
                    }
                }
            }
            (2, Content::Bytes(bytes)) => raw = bytes,
            (3, Content::Bytes(encoding)) if !encoding.is_empty() => {
                return Err("the message has a content encoding, which is not supported".to_owned());
            }
            _ => {}
        }
    }
    let mut object = Map::new();
    object.insert("kind".to_owned(), kind.into());
    object.insert("apiVersion".to_owned(), version.into());
    let message =
        message_of(kind).ok_or_else(|| format!("no kind \"{kind}\" is registered for version \"{version}\""))?;
    read_fields(message, raw, &mut object, &mut Size::default())?;
    Ok(Value::Object(object))
}

/// Returns the resource version of a lease and its `renewTime` in microseconds since 1970, and checks nothing else.
pub(crate) fn renewal_of(body: &[u8]) -> Option<(u64, i64)> {
    fn field(bytes: &[u8], wanted: u32) -> Option<Content<'_>> {
        fields(bytes).map_while(Result::ok).find(|(number, _)| *number == wanted).map(|(_, content)| content)
    }
    fn part(bytes: &[u8], number: u32) -> Option<&[u8]> {
        if let Content::Bytes(part) = field(bytes, number)? { Some(part) } else { None }
    }
    let lease = part(body.strip_prefix(MAGIC)?, 2)?;
    let version = text(part(part(lease, 1)?, 6)?).ok()?.parse().ok()?;
    let time = part(part(lease, 2)?, 4)?;
    let (Content::Integer(seconds), Content::Integer(nanos)) = (field(time, 1)?, field(time, 2)?) else { return None };
    Some((version, seconds.cast_signed().checked_mul(1_000_000)?.checked_add(nanos.cast_signed() / 1000)?))
}

/// The content of a field on the wire.
#[derive(Clone, Copy, Debug)]
enum Content<'a> {
    Integer(u64),
    Bytes(&'a [u8]),
    /// Content that no field of Kubernetes has.
    Other,
}

/// Returns the fields of a message: the number and the content of each.
fn fields(mut bytes: &[u8]) -> impl Iterator<Item = Result<(u32, Content<'_>), String>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let field = take_field(&mut bytes);
        if field.is_none() {
            bytes = &[];
        }
        Some(field.ok_or_else(|| "proto: the message is truncated or corrupt".to_owned()))
    })
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, Content<'a>)> {
    let key = u32::try_from(varint::take(bytes)?).ok()?;
    let mut take = |length: usize| {
        let (content, rest) = bytes.split_at_checked(length)?;
        *bytes = rest;
        Some(content)
    };
    let content = match key & 7 {
        VARINT => Content::Integer(varint::take(bytes)?),
        1 => take(8).map(|_| Content::Other)?,
        BYTES => {
            let length = usize::try_from(varint::take(bytes)?).ok()?;
            let (content, rest) = bytes.split_at_checked(length)?;
            *bytes = rest;
            Content::Bytes(content)
        }
        5 => take(4).map(|_| Content::Other)?,
        _ => return None,
    };
    Some((key >> 3, content)).filter(|(number, _)| *number != 0)
}

fn text(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "proto: a string is not valid UTF-8".to_owned())
}

fn read_fields(
    message: &'static Message,
    bytes: &[u8],
    object: &mut Map<String, Value>,
    size: &mut Size,
) -> Result<(), String> {
    for field in fields(bytes) {
        let (number, content) = field?;
        size.grow()?;
        let Some(field) = message.fields.iter().find(|field| field.number == number) else { continue };
        match (field.kind, content) {
            (Kind::Int32 | Kind::Int64, Content::Integer(number)) => {
                object.insert(field.name.to_owned(), number.cast_signed().into());
            }
            (Kind::Bool, Content::Integer(number)) => {
                object.insert(field.name.to_owned(), (number != 0).into());
            }
            (kind, Content::Bytes(bytes)) => {
                read_value(kind, bytes, object.entry(field.name).or_insert(Value::Null), size)?
            }
            _ => return Err(format!("proto: wrong wireType for field {}", field.name)),
        }
    }
    Ok(())
}

/// Reads the content of a field into its value. A list or a map gets one more item.
fn read_value(kind: Kind, bytes: &[u8], value: &mut Value, size: &mut Size) -> Result<(), String> {
    match kind {
        Kind::Text => *value = text(bytes)?.into(),
        Kind::Time | Kind::MicroTime => *value = read_time(bytes)?,
        Kind::Texts => push(value, text(bytes)?.into()),
        Kind::TextMap => {
            let (mut key, mut content) = ("", "");
            for field in fields(bytes) {
                match field? {
                    (1, Content::Bytes(bytes)) => key = text(bytes)?,
                    (2, Content::Bytes(bytes)) => content = text(bytes)?,
                    _ => {}
                }
            }
            fields_of(value).insert(key.to_owned(), content.into());
        }
        Kind::Message(message) => read_fields(message, bytes, fields_of(value), size)?,
        Kind::Messages(message) => {
            let mut item = Map::new();
            read_fields(message, bytes, &mut item, size)?;
            push(value, Value::Object(item));
        }
        Kind::FieldSet => {
            for field in fields(bytes) {
                if let (1, Content::Bytes(json)) = field? {
                    *value = json::read(json, size).map_err(|error| format!("proto: fieldsV1: {error}"))?.value;
                }
            }
        }
        Kind::Int32 | Kind::Int64 | Kind::Bool => return Err("proto: an integer has the wrong wireType".to_owned()),
    }
    Ok(())
}

/// Reads a time. An empty message stands for no time.
fn read_time(bytes: &[u8]) -> Result<Value, String> {
    let (mut seconds, mut nanos) = (0, 0);
    for field in fields(bytes) {
        match field? {
            (1, Content::Integer(number)) => seconds = number.cast_signed(),
            (2, Content::Integer(number)) => nanos = number.cast_signed(),
            _ => {}
        }
    }
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let micros = seconds.saturating_mul(1_000_000).saturating_add(nanos / 1000);
    Ok(time::micro(micros).map_or(Value::Null, Value::String))
}

fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = Value::Array(vec![item]),
    }
}

/// Returns the fields of an object, which is made if there is none.
fn fields_of(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("the line above made it an object")
}
