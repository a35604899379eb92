//! The deprecated twins of renamed fields, for clients that go by the names of the first release (docs/releases.md).
//!
//! The twins are in the protos and on the wire, but not in the structs: a program that names all fields of a struct
//! would not compile with one more. So the generated code derives [`plain::Message`] for these structs, and this file
//! adds the twins to it.

use prost::{
    DecodeError,
    bytes::{Buf, BufMut},
    encoding::{DecodeContext, WireType, string},
};

use crate::v1::{AddMemberRequest, Member, ResponseHeader};

/// The crate `prost`, with a trait of our own for its macro to derive.
pub(crate) mod plain {
    pub(crate) use prost::*;

    use super::{Buf, BufMut, DecodeContext, WireType};

    /// A message without its twins.
    pub(crate) trait Message {
        fn encode_raw(&self, buf: &mut impl BufMut);
        fn merge_field(
            &mut self,
            tag: u32,
            wire_type: WireType,
            buf: &mut impl Buf,
            context: DecodeContext,
        ) -> Result<(), DecodeError>;
        fn encoded_len(&self) -> usize;
        fn clear(&mut self);
    }
}

/// Implements [`prost::Message`]. An answer sends a field under the number of its twin as well. A request reads the
/// twin into the field, unless that is set.
macro_rules! twins {
    ($message:ty $(, sends $sent:ident as $sent_tag:literal)* $(, reads $read:ident from $read_tag:literal)*) => {
        impl prost::Message for $message {
            fn encode_raw(&self, buf: &mut impl BufMut) {
                plain::Message::encode_raw(self, buf);
                $(if !self.$sent.is_empty() {
                    string::encode($sent_tag, &self.$sent, buf);
                })*
            }

            fn merge_field(
                &mut self,
                tag: u32,
                wire_type: WireType,
                buf: &mut impl Buf,
                context: DecodeContext,
            ) -> Result<(), DecodeError> {
                $(if tag == $read_tag && self.$read.is_empty() {
                    return string::merge(wire_type, &mut self.$read, buf, context);
                })*
                plain::Message::merge_field(self, tag, wire_type, buf, context)
            }

            fn encoded_len(&self) -> usize {
                plain::Message::encoded_len(self)
                    $(+ if self.$sent.is_empty() { 0 } else { string::encoded_len($sent_tag, &self.$sent) })*
            }

            fn clear(&mut self) {
                plain::Message::clear(self);
            }
        }
    };
}

twins!(ResponseHeader, sends raft_leader_address as 5);
twins!(Member, sends client_address as 11, sends peer_address as 12, sends http_address as 13);
twins!(AddMemberRequest, reads peer_address from 4);
