//! The parts of an object that the lease table has no fields for, packed as the [`Attachment`] of its lease.
//!
//! A million leases of nodes differ in a few names, UIDs and times, and are alike otherwise. `shared` has the text of
//! their metadata with a mark for each of these, and `own` has the marked values and the `spec` as its client wrote it.
//! Whatever follows these in `own` is not shown ([`attachment_end`]).
//!
//! Attachments are in logs and snapshots, so later versions must read what this one writes. A change of the form needs
//! another [`FORM`].

use serde_json::Value;
use tenure_lease::{Attachment, Lease};
use uuid::Uuid;

use super::json_text;
use crate::{time, varint};

/// The first byte of `shared`.
const FORM: u8 = b'1';

/// The metadata that is kept, in the groups between which other fields are written. Each group ends with [`END`].
const GROUPS: [&[&str]; 3] = [
    &["generateName"],
    &["deletionTimestamp", "deletionGracePeriodSeconds"],
    &["ownerReferences", "finalizers", "managedFields"],
];

// These bytes cannot be in a JSON text without spaces, where they would be escaped.
const END: u8 = b'\n';
pub(super) const NAME: u8 = 1;
pub(super) const UUID: u8 = 2;
pub(super) const TIME: u8 = 3;

/// The `spec` of a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Spec<'a> {
    pub(super) holder: Option<&'a str>,
    pub(super) duration_seconds: Option<u32>,
    /// The time in microseconds since 1970.
    pub(super) acquire_time: Option<i64>,
    /// The time in microseconds since 1970.
    pub(super) renew_time: Option<i64>,
    pub(super) transitions: Option<u32>,
    pub(super) strategy: Option<&'a str>,
    pub(super) preferred_holder: Option<&'a str>,
}

/// Returns the attachment that a lease gets when this object is written. The object must have been normalised.
#[must_use]
pub fn attachment(object: &Value) -> Attachment {
    let metadata = &object["metadata"];
    let mut text = Vec::with_capacity(512);
    for group in GROUPS {
        for name in group {
            if let Some(value) = metadata.get(name) {
                json_text(name, &mut text);
                text.push(b':');
                json_text(value, &mut text);
                text.push(b',');
            }
        }
        text.push(END);
    }
    let name = metadata["name"].as_str().unwrap_or_default();
    let mut own = Vec::with_capacity(64);
    pack_spec(&object["spec"], name, &mut own);
    let mut shared = Vec::with_capacity(text.len() + 1);
    shared.push(FORM);
    mark(&text, name, &mut shared, &mut own);
    Attachment { shared: shared.into(), own: own.into() }
}

/// Tells whether Kubernetes clients use the lease with this attachment for an election. Unlike heartbeats, those write an
/// `acquireTime`.
#[must_use]
pub fn is_election(attachment: &Attachment) -> bool {
    Unpacked::new(attachment, "").is_some_and(|unpacked| unpacked.spec.acquire_time.is_some())
}

/// Returns the bytes of a lease's attachment that come behind the parts of the object.
pub(crate) fn attachment_end(lease: &Lease) -> &[u8] {
    let end = || {
        let Unpacked { text, mut values, .. } = Unpacked::new(lease.attachment.as_deref()?, &lease.name)?;
        for mark in text {
            match *mark {
                UUID => values = values.get(16..)?,
                TIME => drop(varint::take_signed(&mut values)?),
                _ => {}
            }
        }
        Some(values)
    };
    end().unwrap_or_default()
}

/// Copies a JSON text, and moves the values that few leases have in common to `own`. All of them begin behind a quote.
fn mark(text: &[u8], name: &str, shared: &mut Vec<u8>, own: &mut Vec<u8>) {
    let mut rest = text;
    while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
        let (before, after) = rest.split_at(quote + 1);
        shared.extend_from_slice(before);
        rest = after;
        if !name.is_empty() && rest.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.starts_with(b"\"")) {
            shared.push(NAME);
            rest = &rest[name.len()..];
        } else if let Some(uuid) = rest.first_chunk::<36>().and_then(parse_uuid) {
            shared.push(UUID);
            own.extend(uuid.to_be_bytes());
            rest = &rest[36..];
        } else if let Some(seconds) = rest.first_chunk::<21>().and_then(parse_seconds) {
            shared.push(TIME);
            varint::put_signed(own, seconds);
            rest = &rest[20..];
        }
    }
    shared.extend_from_slice(rest);
}

/// Reads a UUID in the form in which [`uuid()`] writes it.
fn parse_uuid(text: &[u8; 36]) -> Option<u128> {
    let uuid = Uuid::try_parse_ascii(text).ok()?;
    (!text.iter().any(u8::is_ascii_uppercase)).then(|| uuid.as_u128())
}

/// Returns a UUID with its hyphens.
pub(crate) fn uuid(uuid: u128) -> String {
    Uuid::from_u128(uuid).to_string()
}

/// Reads a time in whole seconds, which a quote must follow.
fn parse_seconds(text: &[u8; 21]) -> Option<i64> {
    if (text[4], text[10], text[19], text[20]) != (b'-', b'T', b'Z', b'"') {
        return None;
    }
    let text = std::str::from_utf8(&text[..20]).ok()?;
    let micros = time::parse(text).ok()?;
    (time::seconds(micros).as_deref() == Some(text)).then_some(micros / 1_000_000)
}

fn pack_spec(spec: &Value, name: &str, own: &mut Vec<u8>) {
    let text = |field: &str| spec[field].as_str();
    let number = |field: &str| spec[field].as_u64();
    let micros = |field: &str| text(field).and_then(|text| time::parse(text).ok());
    let holder = text("holderIdentity");
    let holder_is_name = holder == Some(name);
    let texts = [holder.filter(|_| !holder_is_name), text("strategy"), text("preferredHolder")];
    let numbers = [number("leaseDurationSeconds"), number("leaseTransitions")];
    let times = [micros("acquireTime"), micros("renewTime")];
    let present = [holder_is_name]
        .into_iter()
        .chain(texts.iter().map(Option::is_some))
        .chain(numbers.iter().map(Option::is_some))
        .chain(times.iter().map(Option::is_some));
    own.push(present.enumerate().map(|(bit, is_some)| u8::from(is_some) << bit).sum());
    for text in texts.into_iter().flatten() {
        varint::put(own, text.len() as u64);
        own.extend_from_slice(text.as_bytes());
    }
    numbers.into_iter().flatten().for_each(|number| varint::put(own, number));
    times.into_iter().flatten().for_each(|micros| varint::put_signed(own, micros));
}

fn unpack_spec<'a>(own: &mut &'a [u8], name: &'a str) -> Option<Spec<'a>> {
    let (present, rest) = own.split_first()?;
    *own = rest;
    let has = |bit: u8| present >> bit & 1 == 1;
    let text = |own: &mut &'a [u8]| -> Option<&'a str> {
        let length = usize::try_from(varint::take(own)?).ok()?;
        let (text, rest) = own.split_at_checked(length)?;
        *own = rest;
        std::str::from_utf8(text).ok()
    };
    let number = |own: &mut &'a [u8]| u32::try_from(varint::take(own)?).ok();
    let mut spec = Spec::default();
    if has(0) {
        spec.holder = Some(name);
    }
    for (bit, field) in [(1, &mut spec.holder), (2, &mut spec.strategy), (3, &mut spec.preferred_holder)] {
        if has(bit) {
            *field = Some(text(own)?);
        }
    }
    for (bit, field) in [(4, &mut spec.duration_seconds), (5, &mut spec.transitions)] {
        if has(bit) {
            *field = Some(number(own)?);
        }
    }
    for (bit, field) in [(6, &mut spec.acquire_time), (7, &mut spec.renew_time)] {
        if has(bit) {
            *field = Some(varint::take_signed(own)?);
        }
    }
    Some(spec)
}

/// An attachment that is being read.
pub(super) struct Unpacked<'a> {
    pub(super) spec: Spec<'a>,
    name: &'a str,
    /// The rest of the marked text.
    text: &'a [u8],
    /// The rest of the marked values.
    pub(super) values: &'a [u8],
}

impl<'a> Unpacked<'a> {
    /// Begins to read the attachment of the lease with this name. Returns `None` if it has an unknown form.
    pub(super) fn new(attachment: &'a Attachment, name: &'a str) -> Option<Self> {
        let text = attachment.shared.strip_prefix(&[FORM])?;
        let mut values = &*attachment.own;
        let spec = unpack_spec(&mut values, name)?;
        Some(Self { spec, name, text, values })
    }

    /// Writes the next group of fields, with a comma behind each.
    pub(super) fn write_group(&mut self, out: &mut Vec<u8>) {
        while let Some(mark) = self.text.iter().position(|byte| *byte < b' ') {
            let (before, after) = self.text.split_at(mark);
            out.extend_from_slice(before);
            self.text = &after[1..];
            match after[0] {
                END => return,
                NAME => out.extend_from_slice(self.name.as_bytes()),
                UUID => {
                    let Some((bytes, rest)) = self.values.split_first_chunk() else { return };
                    self.values = rest;
                    out.extend_from_slice(uuid(u128::from_be_bytes(*bytes)).as_bytes());
                }
                _ => {
                    let seconds = varint::take_signed(&mut self.values).unwrap_or_default();
                    out.extend_from_slice(
                        time::seconds(seconds.saturating_mul(1_000_000)).unwrap_or_default().as_bytes(),
                    );
                }
            }
        }
    }
}
