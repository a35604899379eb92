//! One entry of the Raft log as a record: its format on disk, and its cost.

use std::io::{self, Read as _};

use bytes::Bytes;
use raft_log::codeq::{Decode, Encode};

/// The cost of an entry besides its bytes: cache and index in memory, and record framing on disk.
pub(super) const ENTRY_OVERHEAD: u64 = 200;
/// The largest payload of an entry, which is also the largest message between replicas.
const MAX_PAYLOAD: u32 = 64 << 20;

/// The payload of an entry as it is on disk: length, format, kind, body.
#[derive(Clone, Debug)]
pub struct Record {
    kind: RecordKind,
    body: Bytes,
}

/// The kind of an entry. The numbers are on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// An entry without a body, with which a raft leader begins its term.
    Blank = 0,
    /// An encoded `tenure.peer.v1.Entry`.
    Normal = 1,
    /// An encoded `tenure.peer.v1.Membership`.
    Membership = 2,
}

const FORMAT: u8 = 1;

impl Encode for Record {
    fn encode<W: io::Write>(&self, mut w: W) -> io::Result<usize> {
        let length = u32::try_from(self.body.len() + 2)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "an entry of 4 GiB"))?;
        w.write_all(&length.to_be_bytes())?;
        w.write_all(&[FORMAT, self.kind as u8])?;
        w.write_all(&self.body)?;
        Ok(6 + self.body.len())
    }
}

impl Decode for Record {
    fn decode<R: io::Read>(mut r: R) -> io::Result<Self> {
        let mut head = [0; 6];
        r.read_exact(&mut head)?;
        let length = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
        if !(2..=MAX_PAYLOAD).contains(&length) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("an entry of {length} bytes")));
        }
        let kind = match (head[4], head[5]) {
            (FORMAT, 0) => RecordKind::Blank,
            (FORMAT, 1) => RecordKind::Normal,
            (FORMAT, 2) => RecordKind::Membership,
            (format, kind) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("an entry of format {format}, kind {kind}: not known to this build"),
                ));
            }
        };
        // The vector grows with the bytes that are there, not with the announced length.
        let mut body = Vec::new();
        io::Read::take(&mut r, u64::from(length) - 2).read_to_end(&mut body)?;
        if body.len() as u64 != u64::from(length) - 2 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self { kind, body: body.into() })
    }
}

impl Record {
    /// Returns the number of bytes that the record takes, in memory and on disk.
    pub(crate) fn cost(&self) -> u64 {
        self.body.len() as u64 + ENTRY_OVERHEAD
    }

    /// Returns the length of the body in bytes.
    pub(crate) fn len(&self) -> usize {
        self.body.len()
    }

    /// Returns the membership, if the record is one. The simulation counts its quorums by it.
    #[must_use]
    pub fn membership(&self) -> Option<tenure_proto::peer::v1::Membership> {
        let body = (self.kind == RecordKind::Membership).then_some(&self.body[..])?;
        prost::Message::decode(body).ok()
    }

    pub(crate) fn new(kind: RecordKind, body: Bytes) -> Self {
        Self { kind, body }
    }

    pub(crate) fn into_parts(self) -> (RecordKind, Bytes) {
        (self.kind, self.body)
    }
}
