//! Writes messages as JSON, and long ones piece by piece.
//!
//! A page of leases has megabytes. Converting it at once would keep the thread from renewals, and a client that does not
//! read would keep several times its size in memory.

use std::{borrow::Cow, collections::VecDeque};

use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tenure_text::escape::in_json;

use crate::Refusal;

/// The size beyond which a message is written in pieces, and at which a piece ends.
const PIECE_BYTES: usize = 16 << 10;

/// The elements of the list of a long message that are not written yet.
pub(crate) struct Rest {
    kind: MessageDescriptor,
    elements: VecDeque<Bytes>,
}

/// Writes an encoded message, or its beginning. Returns the rest, if there is one.
pub(crate) fn write(kind: MessageDescriptor, message: Bytes, out: &mut Vec<u8>) -> Result<Option<Rest>, Refusal> {
    let mut lists = kind.fields().filter(|field| field.is_list());
    let list = (message.len() > PIECE_BYTES).then(|| lists.next()).flatten();
    let Some((element, list)) = list.and_then(|list| Some((list.kind().as_message()?.clone(), list))) else {
        return write_whole(&kind, message, out).map(|()| None);
    };
    let (others, elements) = split(message, list.number()).map_err(|_| Refusal::BrokenAnswer)?;
    write_whole(&kind, others, out)?;
    // The list takes the place of the closing brace.
    out.pop();
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.extend_from_slice(format!("\"{}\":[", list.json_name()).as_bytes());
    Rest { kind: element, elements }.write(out)
}

impl Rest {
    /// Writes the next piece. Returns the rest after it, if there is one.
    pub(crate) fn write(mut self, out: &mut Vec<u8>) -> Result<Option<Self>, Refusal> {
        while let Some(element) = self.elements.pop_front() {
            write_whole(&self.kind, element, out)?;
            if !self.elements.is_empty() {
                out.push(b',');
                if out.len() >= PIECE_BYTES {
                    return Ok(Some(self));
                }
            }
        }
        out.extend_from_slice(b"]}");
        Ok(None)
    }
}

fn write_whole(kind: &MessageDescriptor, message: Bytes, out: &mut Vec<u8>) -> Result<(), Refusal> {
    let message = DynamicMessage::decode(kind.clone(), message).map_err(|_| Refusal::BrokenAnswer)?;
    let begin = out.len();
    serde_json::to_writer(&mut *out, &message).map_err(|_| Refusal::BrokenAnswer)?;
    // The answers of curl end up on terminals.
    if let Ok(Cow::Owned(escaped)) = str::from_utf8(&out[begin..]).map(in_json) {
        out.truncate(begin);
        out.extend_from_slice(escaped.as_bytes());
    }
    Ok(())
}

/// Splits an encoded message into its other fields and the elements of the field with this number.
fn split(mut message: Bytes, list: u32) -> Result<(Bytes, VecDeque<Bytes>), prost::DecodeError> {
    let (mut others, mut elements) = (Vec::new(), Vec::new());
    while !message.is_empty() {
        let before = message.clone();
        let (number, wire_type) = encoding::decode_key(&mut message)?;
        if number == list {
            encoding::bytes::merge_repeated(wire_type, &mut elements, &mut message, DecodeContext::default())?;
        } else {
            encoding::skip_field(wire_type, number, &mut message, DecodeContext::default())?;
            others.extend_from_slice(&before[..before.len() - message.len()]);
        }
    }
    Ok((others.into(), elements.into()))
}
