//! Protobuf messages as trees. A mutation of a tree changes a field without breaking the lengths around it.
//!
//! This module knows no schema: it takes every field that can be read as a message for one. It may write a message with
//! other bytes than it read, if the input had varints in an unusual form.

/// The greatest depth of nested messages. Deeper messages stay bytes.
const MAX_DEPTH: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub number: u32,
    pub value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Varint(u64),
    Fixed64([u8; 8]),
    Fixed32([u8; 4]),
    Bytes(Vec<u8>),
    Message(Vec<Field>),
}

/// Reads a message. Returns `None` if the bytes are not a message.
pub fn read(bytes: &[u8]) -> Option<Vec<Field>> {
    read_at(bytes, 0)
}

fn read_at(mut bytes: &[u8], depth: usize) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let tag = varint(&mut bytes)?;
        let number = u32::try_from(tag >> 3).ok().filter(|number| *number > 0)?;
        let value = match tag & 7 {
            0 => Value::Varint(varint(&mut bytes)?),
            1 => Value::Fixed64(*take_array(&mut bytes)?),
            5 => Value::Fixed32(*take_array(&mut bytes)?),
            2 => {
                let length = usize::try_from(varint(&mut bytes)?).ok()?;
                let (content, rest) = bytes.split_at_checked(length)?;
                bytes = rest;
                let message = if content.is_empty() || depth == MAX_DEPTH { None } else { read_at(content, depth + 1) };
                message.map_or_else(|| Value::Bytes(content.to_vec()), Value::Message)
            }
            _ => return None,
        };
        fields.push(Field { number, value });
    }
    Some(fields)
}

fn take_array<'a, const N: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (array, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(array)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0_u64;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Writes a message.
pub fn write(fields: &[Field]) -> Vec<u8> {
    let mut out = Vec::new();
    for Field { number, value } in fields {
        let tag = u64::from(*number) << 3;
        match value {
            Value::Varint(n) => {
                put(&mut out, tag);
                put(&mut out, *n);
            }
            Value::Fixed64(bytes) => {
                put(&mut out, tag | 1);
                out.extend(bytes);
            }
            Value::Fixed32(bytes) => {
                put(&mut out, tag | 5);
                out.extend(bytes);
            }
            Value::Bytes(bytes) => put_bytes(&mut out, tag, bytes),
            Value::Message(fields) => put_bytes(&mut out, tag, &write(fields)),
        }
    }
    out
}

fn put_bytes(out: &mut Vec<u8>, tag: u64, bytes: &[u8]) {
    put(out, tag | 2);
    put(out, bytes.len() as u64);
    out.extend(bytes);
}

fn put(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}
