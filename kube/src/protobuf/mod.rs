//! The protobuf form of Kubernetes objects, which client-go sends and prefers to get.
//!
//! An object is a message in an envelope: the bytes `k8s\0`, and an `Unknown` with the type of the object and its bytes.
//! The messages follow the module `schema`.

mod decode;
mod encode;
mod from_text;

pub use self::{
    decode::decode,
    encode::{List, encode, encode_event},
};
pub(crate) use self::{
    decode::renewal_of,
    encode::{encode_lease, event, put_bytes, put_integer, put_micros, put_nested},
    from_text::put_members,
};
use crate::schema::{self, Message};

/// The first bytes of each object.
const MAGIC: &[u8] = b"k8s\0";

/// The wire type of integers.
const VARINT: u32 = 0;
/// The wire type of texts, bytes and messages.
const BYTES: u32 = 2;

/// Returns the JSON text of a lease, or `None` if the bytes are no lease.
#[must_use]
pub fn text(body: &[u8]) -> Option<Vec<u8>> {
    Some(crate::object::normalize(decode(body).ok()?).ok()?.to_string().into_bytes())
}

/// Returns the message of a kind, if this API writes or reads objects of this kind.
fn message_of(kind: &str) -> Option<&'static Message> {
    const MESSAGES: [&Message; 11] = [
        &schema::LEASE,
        &schema::LEASE_LIST,
        &schema::STATUS,
        &schema::DELETE_OPTIONS,
        &schema::PARTIAL,
        &schema::PARTIAL_LIST,
        &schema::NAMESPACE,
        &schema::NAMESPACE_LIST,
        &schema::ACCESS_REVIEW,
        &schema::RULES_REVIEW,
        &schema::SUBJECT_REVIEW,
    ];
    MESSAGES.into_iter().find(|message| message.name == kind)
}

#[cfg(test)]
mod tests;
