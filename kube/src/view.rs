//! The form in which a client sees leases: whole, as rows of a table, or only their metadata.

use serde_json::{Value, json};
use tenure_lease::Lease;

use crate::{
    media::{BodyFormat, Media, Shape},
    object::{self, API_VERSION, ExpiredHolder},
    protobuf,
    table::{Form, IncludeObject, Now, metadata_only},
};

/// The form in which a client sees leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View {
    pub(crate) media: Media,
    /// The object that comes with each row of a table.
    pub(crate) include: IncludeObject,
    pub(crate) expired_holder: ExpiredHolder,
}

impl View {
    fn table(&self, version: &'static str) -> Form {
        Form { version, include: self.include }
    }

    /// Returns one lease. Tables of a watch have columns only in the first event.
    pub(crate) fn lease(&self, lease: &Lease, now: Now, has_columns: bool) -> Value {
        let object = object::from_lease(lease, self.expired_holder);
        match self.media.shape {
            Shape::Table(version) => {
                let (form, metadata) = (self.table(version), object["metadata"].clone());
                form.table(&metadata, vec![form.row(lease, object, now)], has_columns)
            }
            Shape::Metadata(version) => metadata_only(version, object),
            Shape::Whole | Shape::Aggregated => object,
        }
    }

    /// Returns one lease as the client gets it.
    pub(crate) fn encode(&self, lease: &Lease, now: Now, pretty: bool) -> Vec<u8> {
        // Most answers take this way, on which the lease is never a tree of values.
        if self.media.shape == Shape::Whole && !pretty {
            match self.media.format {
                BodyFormat::Json => {
                    let mut text = Vec::with_capacity(1024);
                    object::write_json(lease, self.expired_holder, &mut text);
                    text.push(b'\n');
                    return text;
                }
                BodyFormat::Protobuf => {
                    if let Some(bytes) = protobuf::encode_lease(lease, self.expired_holder, None) {
                        return bytes;
                    }
                }
                BodyFormat::Yaml => {}
            }
        }
        self.media.format.encode(&self.lease(lease, now, true), pretty)
    }

    /// Returns an object that is not in the lease table, such as the result of a write that was only tried. There are no
    /// tables of those: clients must expect the object in place of a table, because old servers have none.
    pub(crate) fn object(&self, object: Value) -> Value {
        match self.media.shape {
            Shape::Metadata(version) if object["kind"] == "Lease" => metadata_only(version, object),
            _ => object,
        }
    }

    /// Returns a bookmark of a watch.
    pub(crate) fn bookmark(&self, revision: u64, ends_initial: bool, has_columns: bool) -> Value {
        let mut metadata = json!({ "resourceVersion": revision.to_string() });
        if ends_initial {
            metadata["annotations"] = json!({ "k8s.io/initial-events-end": "true" });
        }
        let object = json!({ "kind": "Lease", "apiVersion": API_VERSION, "metadata": metadata, "spec": {} });
        match self.media.shape {
            Shape::Table(version) => {
                let form = self.table(version);
                form.table(&metadata, vec![form.bookmark_row(object)], has_columns)
            }
            Shape::Metadata(version) => metadata_only(version, object),
            Shape::Whole | Shape::Aggregated => object,
        }
    }

    /// Returns a list without its items, whose field is the last one.
    pub(crate) fn empty_list(&self, metadata: &Value) -> Value {
        let list = |kind, version| json!({ "kind": kind, "apiVersion": version, "metadata": metadata, "items": [] });
        match self.media.shape {
            Shape::Table(version) => self.table(version).table(metadata, Vec::new(), true),
            Shape::Metadata(version) => list("PartialObjectMetadataList", version),
            Shape::Whole | Shape::Aggregated => list("LeaseList", API_VERSION),
        }
    }

    /// Returns a lease as an item of such a list.
    pub(crate) fn item(&self, lease: &Lease, now: Now) -> Value {
        let mut object = object::from_lease(lease, self.expired_holder);
        match self.media.shape {
            Shape::Table(version) => self.table(version).row(lease, object, now),
            Shape::Metadata(version) => metadata_only(version, object),
            Shape::Whole | Shape::Aggregated => {
                if let Some(fields) = object.as_object_mut() {
                    fields.retain(|name, _| name != "kind" && name != "apiVersion");
                }
                object
            }
        }
    }
}
