//! The fields of the objects that this API reads and writes, once for everything that needs them: JSON, protobuf,
//! validation and the OpenAPI document. The names, types and numbers are those of Kubernetes.
//!
//! Two crates have these types as generated code for all of Kubernetes, which takes minutes to compile. Neither names
//! unknown fields or gives the errors of Kubernetes, and we need only these few messages.

use Kind::{Bool, Int32, Int64, Message as One, Messages, MicroTime, Text, TextMap, Texts, Time};
use Presence::{Optional, Plain, Required, Unused};

/// A type with fields.
#[derive(Debug)]
pub(crate) struct Message {
    /// The name of the type in Kubernetes, which errors give.
    pub(crate) name: &'static str,
    /// The description for `kubectl explain`. It is empty for types that are never described.
    pub(crate) about: &'static str,
    /// The fields in the order in which Kubernetes writes them as JSON.
    pub(crate) fields: &'static [Field],
}

/// A field of a [`Message`].
#[derive(Debug)]
pub(crate) struct Field {
    /// The name in JSON.
    pub(crate) name: &'static str,
    /// The number in protobuf. 0: the field is not in the message, because the envelope has it.
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) presence: Presence,
    /// The description for `kubectl explain`.
    pub(crate) about: &'static str,
}

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Text,
    Int32,
    Int64,
    Bool,
    /// A time in whole seconds.
    Time,
    /// A time with six digits after the second.
    MicroTime,
    /// An object whose values are texts.
    TextMap,
    Texts,
    Message(&'static Message),
    Messages(&'static Message),
    /// An object of any form, which protobuf carries as JSON.
    FieldSet,
}

/// The treatment of a field that is missing or empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// JSON leaves the field out if it is empty, and protobuf always has it. Lists and maps are plain, too.
    Plain,
    /// The field may be missing, which differs from being empty.
    Optional,
    /// Both JSON and protobuf always have the field.
    Required,
    /// Clients may send the field, but it means nothing here and is dropped.
    Unused,
}

impl Message {
    /// Returns the position of a field. `guess` is the likely one: clients send fields in the order of Kubernetes.
    pub(crate) fn position(&self, name: &str, guess: usize) -> Option<usize> {
        if self.fields.get(guess).is_some_and(|field| field.name == name) {
            return Some(guess);
        }
        self.fields.iter().position(|field| field.name == name)
    }
}

const fn field(name: &'static str, number: u32, kind: Kind, presence: Presence, about: &'static str) -> Field {
    Field { name, number, kind, presence, about }
}

const KIND: Field = field("kind", 0, Text, Plain, "The kind of this object.");
const API_VERSION: Field = field("apiVersion", 0, Text, Plain, "The group and the version of this object's kind.");

pub(crate) static LEASE: Message = Message {
    name: "Lease",
    about: "A Lease says who may do something, and until when. The server enforces its expiry, and rejects attempts by other clients to take it before then.",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&OBJECT_META), Required, "The name and other metadata of the lease."),
        field("spec", 2, One(&LEASE_SPEC), Required, "The holder, duration and timestamps of the lease."),
    ],
};

pub(crate) static LEASE_SPEC: Message = Message {
    name: "LeaseSpec",
    about: "LeaseSpec says who holds a lease, and for how long.",
    fields: &[
        field("holderIdentity", 1, Text, Optional, "The name of the holder. The lease is free if this is empty."),
        field(
            "leaseDurationSeconds",
            2,
            Int32,
            Optional,
            "The time in seconds after which the lease expires, unless it is renewed. The server counts it from when a renewal arrives.",
        ),
        field(
            "acquireTime",
            3,
            MicroTime,
            Optional,
            "The time at which the holder acquired the lease, by the holder's clock.",
        ),
        field("renewTime", 4, MicroTime, Optional, "The time of the last renewal, by the holder's clock."),
        field("leaseTransitions", 5, Int32, Optional, "The number of times that the lease went to another holder."),
        field(
            "strategy",
            6,
            Text,
            Optional,
            "The strategy of a coordinated election. It is stored, but this server does not coordinate elections.",
        ),
        field("preferredHolder", 7, Text, Optional, "The candidate that the current holder should yield to."),
    ],
};

pub(crate) static OBJECT_META: Message = Message {
    name: "ObjectMeta",
    about: "ObjectMeta is the metadata that all objects have.",
    fields: &[
        field("name", 1, Text, Plain, "The name, which is unique in its namespace and cannot be changed."),
        field("generateName", 2, Text, Plain, "A prefix from which the server generates a name, if no name is set."),
        field("namespace", 3, Text, Plain, "The namespace."),
        field("selfLink", 4, Text, Unused, "Not used any more."),
        field("uid", 5, Text, Plain, "The unique identifier of this object. It is never reused."),
        field("resourceVersion", 6, Text, Plain, "The version of the object. A write that has an old version fails."),
        field("generation", 7, Int64, Unused, "Not used for leases."),
        field("creationTimestamp", 8, Time, Plain, "The time at which the object was created."),
        field("deletionTimestamp", 9, Time, Optional, "The time at which deletion started, if finalizers delay it."),
        field("deletionGracePeriodSeconds", 10, Int64, Optional, "Always 0 for leases."),
        field("labels", 11, TextMap, Plain, "Keys and values by which objects are selected."),
        field("annotations", 12, TextMap, Plain, "Keys and values for any other data."),
        field("ownerReferences", 13, Messages(&OWNER_REFERENCE), Plain, "The objects on which this one depends."),
        field("finalizers", 14, Texts, Plain, "The object is deleted once this list is empty."),
        field(
            "managedFields",
            17,
            Messages(&MANAGED_FIELDS_ENTRY),
            Plain,
            "The fields that each program manages, for server-side apply.",
        ),
    ],
};

pub(crate) static OWNER_REFERENCE: Message = Message {
    name: "OwnerReference",
    about: "OwnerReference names an object on which another one depends.",
    fields: &[
        field("apiVersion", 5, Text, Required, "The API version of the owner."),
        field("kind", 1, Text, Required, "The kind of the owner."),
        field("name", 3, Text, Required, "The name of the owner."),
        field("uid", 4, Text, Required, "The UID of the owner."),
        field("controller", 6, Bool, Optional, "True for the owner that manages the object. There is at most one."),
        field("blockOwnerDeletion", 7, Bool, Optional, "True if the owner should not be deleted before this object."),
    ],
};

pub(crate) static MANAGED_FIELDS_ENTRY: Message = Message {
    name: "ManagedFieldsEntry",
    about: "ManagedFieldsEntry lists the fields that one program manages.",
    fields: &[
        field("manager", 1, Text, Plain, "The name of the program."),
        field("operation", 2, Text, Plain, "Apply for server-side apply, and Update for other writes."),
        field("apiVersion", 3, Text, Plain, "The API version of the field names."),
        field("time", 4, Time, Optional, "The time of the last change to these fields."),
        field("fieldsType", 6, Text, Plain, "Always FieldsV1."),
        field("fieldsV1", 7, Kind::FieldSet, Optional, "The fields as a tree."),
        field("subresource", 8, Text, Plain, "Leases have no subresources."),
    ],
};

pub(crate) static LIST_META: Message = Message {
    name: "ListMeta",
    about: "ListMeta is the metadata of a list.",
    fields: &[
        field("selfLink", 1, Text, Unused, "Not used any more."),
        field("resourceVersion", 2, Text, Plain, "The version that the list shows. A watch can start from it."),
        field("continue", 3, Text, Plain, "The token that a client sends back to get the next page."),
        field("remainingItemCount", 4, Int64, Optional, "The number of objects after this page."),
    ],
};

pub(crate) static LEASE_LIST: Message = Message {
    name: "LeaseList",
    about: "LeaseList is a list of leases.",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&LIST_META), Required, "The metadata of the list."),
        field("items", 2, Messages(&LEASE), Required, "The leases."),
    ],
};

pub(crate) static PARTIAL: Message = Message {
    name: "PartialObjectMetadata",
    about: "",
    fields: &[KIND, API_VERSION, field("metadata", 1, One(&OBJECT_META), Required, "")],
};

pub(crate) static PARTIAL_LIST: Message = Message {
    name: "PartialObjectMetadataList",
    about: "",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&LIST_META), Required, ""),
        field("items", 2, Messages(&PARTIAL), Required, ""),
    ],
};

pub(crate) static NAMESPACE: Message = Message {
    name: "Namespace",
    about: "",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&OBJECT_META), Required, ""),
        field("spec", 2, One(&NAMESPACE_SPEC), Required, ""),
        field("status", 3, One(&NAMESPACE_STATUS), Required, ""),
    ],
};

static NAMESPACE_SPEC: Message =
    Message { name: "NamespaceSpec", about: "", fields: &[field("finalizers", 1, Texts, Plain, "")] };

static NAMESPACE_STATUS: Message =
    Message { name: "NamespaceStatus", about: "", fields: &[field("phase", 1, Text, Plain, "")] };

pub(crate) static NAMESPACE_LIST: Message = Message {
    name: "NamespaceList",
    about: "",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&LIST_META), Required, ""),
        field("items", 2, Messages(&NAMESPACE), Required, ""),
    ],
};

pub(crate) static STATUS: Message = Message {
    name: "Status",
    about: "Status is the response to a request that returns no object.",
    fields: &[
        KIND,
        API_VERSION,
        field("metadata", 1, One(&LIST_META), Required, "Always empty."),
        field("status", 2, Text, Plain, "Success or Failure."),
        field("message", 3, Text, Plain, "A human-readable description."),
        field("reason", 4, Text, Plain, "The machine-readable reason for a failure."),
        field("details", 5, One(&STATUS_DETAILS), Optional, "The object and the fields that the response is about."),
        field("code", 6, Int32, Plain, "The HTTP status."),
    ],
};

pub(crate) static STATUS_DETAILS: Message = Message {
    name: "StatusDetails",
    about: "StatusDetails says what a response is about.",
    fields: &[
        field("name", 1, Text, Plain, "The name of the object."),
        field("group", 2, Text, Plain, "The API group."),
        field("kind", 3, Text, Plain, "The kind or the resource."),
        field("uid", 6, Text, Plain, "The UID of the object."),
        field("causes", 4, Messages(&STATUS_CAUSE), Plain, "The fields that are wrong."),
        field("retryAfterSeconds", 5, Int32, Plain, "The number of seconds to wait before retrying."),
    ],
};

pub(crate) static STATUS_CAUSE: Message = Message {
    name: "StatusCause",
    about: "StatusCause says what is wrong with one field.",
    fields: &[
        field("reason", 1, Text, Plain, "The machine-readable reason."),
        field("message", 2, Text, Plain, "A human-readable description."),
        field("field", 3, Text, Plain, "The path of the field."),
    ],
};

pub(crate) static DELETE_OPTIONS: Message = Message {
    name: "DeleteOptions",
    about: "DeleteOptions is the body of a deletion.",
    fields: &[
        KIND,
        API_VERSION,
        field("gracePeriodSeconds", 1, Int64, Optional, "Not used for leases."),
        field("preconditions", 2, One(&PRECONDITIONS), Optional, "Conditions for the deletion."),
        field("orphanDependents", 3, Bool, Optional, "An old form of propagationPolicy."),
        field("propagationPolicy", 4, Text, Optional, "Background, Foreground or Orphan."),
        field("dryRun", 5, Texts, Plain, "Set to All for a dry run."),
        field("ignoreStoreReadErrorWithClusterBreakingPotential", 6, Bool, Unused, "Not used."),
    ],
};

pub(crate) static PRECONDITIONS: Message = Message {
    name: "Preconditions",
    about: "Preconditions must be met before an object is deleted.",
    fields: &[
        field("uid", 1, Text, Optional, "The UID that the object must have."),
        field("resourceVersion", 2, Text, Optional, "The version that the object must have."),
    ],
};

// The questions of a caller about itself. Their answers are always JSON.

pub(crate) static ACCESS_REVIEW: Message = Message {
    name: "SelfSubjectAccessReview",
    about: "",
    fields: &[KIND, API_VERSION, field("spec", 2, One(&ACCESS_REVIEW_SPEC), Required, "")],
};

static ACCESS_REVIEW_SPEC: Message = Message {
    name: "SelfSubjectAccessReviewSpec",
    about: "",
    fields: &[
        field("resourceAttributes", 1, One(&RESOURCE_ATTRIBUTES), Optional, ""),
        field("nonResourceAttributes", 2, One(&NON_RESOURCE_ATTRIBUTES), Optional, ""),
    ],
};

static RESOURCE_ATTRIBUTES: Message = Message {
    name: "ResourceAttributes",
    about: "",
    fields: &[
        field("namespace", 1, Text, Plain, ""),
        field("verb", 2, Text, Plain, ""),
        field("group", 3, Text, Plain, ""),
        field("version", 4, Text, Plain, ""),
        field("resource", 5, Text, Plain, ""),
        field("subresource", 6, Text, Plain, ""),
        field("name", 7, Text, Plain, ""),
    ],
};

static NON_RESOURCE_ATTRIBUTES: Message = Message {
    name: "NonResourceAttributes",
    about: "",
    fields: &[field("path", 1, Text, Plain, ""), field("verb", 2, Text, Plain, "")],
};

pub(crate) static RULES_REVIEW: Message = Message {
    name: "SelfSubjectRulesReview",
    about: "",
    fields: &[KIND, API_VERSION, field("spec", 2, One(&RULES_REVIEW_SPEC), Required, "")],
};

static RULES_REVIEW_SPEC: Message =
    Message { name: "SelfSubjectRulesReviewSpec", about: "", fields: &[field("namespace", 1, Text, Plain, "")] };

pub(crate) static SUBJECT_REVIEW: Message =
    Message { name: "SelfSubjectReview", about: "", fields: &[KIND, API_VERSION] };
