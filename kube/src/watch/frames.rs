//! The frames of a watch: one JSON text a line, or protobuf messages, each behind its length.

use std::io::Write as _;

use bytes::Bytes;
use serde_json::Value;

use super::change::Change;
use crate::{
    Failure,
    media::{BodyFormat, Shape},
    object, protobuf,
    table::Now,
    view::View,
};

/// Writes the frames of one watch.
#[derive(Clone, Debug)]
pub(crate) struct Frames {
    view: View,
    /// True until the first table, which alone has columns.
    is_first: bool,
}

impl Frames {
    pub(crate) const fn new(view: View) -> Self {
        Self { view, is_first: true }
    }

    /// Appends a change.
    pub(super) fn change(&mut self, change: &Change, now: Now, out: &mut Vec<u8>) {
        let (kind, view) = (change.kind.as_str(), &self.view);
        if view.media.shape != Shape::Whole {
            let object = view.lease(&change.lease, now, std::mem::take(&mut self.is_first));
            return self.frame(kind, &object, out);
        }
        // Most events take this way, on which the object is never a tree of values.
        if view.media.format == BodyFormat::Protobuf {
            return out.extend(protobuf::event(kind, &view.encode(&change.lease, now, false)));
        }
        out.extend_from_slice(br#"{"type":""#);
        out.extend_from_slice(kind.as_bytes());
        out.extend_from_slice(br#"","object":"#);
        object::write_json(&change.lease, view.expired_holder, out);
        out.extend_from_slice(b"}\n");
    }

    /// Returns a bookmark, which says that the client has seen everything up to a revision.
    pub(super) fn bookmark(&mut self, revision: u64, ends_initial: bool) -> Bytes {
        let object = self.view.bookmark(revision, ends_initial, std::mem::take(&mut self.is_first));
        let mut out = Vec::new();
        self.frame("BOOKMARK", &object, &mut out);
        out.into()
    }

    /// Returns the error that ends a watch.
    pub(crate) fn error(&self, failure: &Failure) -> Bytes {
        let mut out = Vec::new();
        self.frame("ERROR", &failure.status(), &mut out);
        out.into()
    }

    fn frame(&self, kind: &str, object: &Value, out: &mut Vec<u8>) {
        match self.view.media.format {
            BodyFormat::Protobuf => out.extend(protobuf::encode_event(kind, object)),
            BodyFormat::Json | BodyFormat::Yaml => {
                writeln!(out, r#"{{"type":"{kind}","object":{object}}}"#).expect("writing to memory does not fail");
            }
        }
    }
}
