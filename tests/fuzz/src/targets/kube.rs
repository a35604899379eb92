//! Bodies of the Kubernetes API. Each input is read in every format, and used as a lease and as every kind of patch. A
//! lease that is accepted must be read the same again after it was written.

use serde_json::Value;
use tenure_kube::{
    media::BodyFormat,
    object, ownership,
    patch::{self, PatchKind},
    protobuf, validate,
};

use super::{Shape, Target};

pub(super) const TARGET: Target = Target {
    name: "kube",
    reads: "leases and patches of the Kubernetes API",
    shape: Shape::Text,
    words: &["null", "{}", "[]", "\"\"", "0", "metadata", "spec", "labels", "uid", "$patch", "delete", "&a ", "*a"],
    mutations: 5_000,
    run,
};

const NOW: &str = "2026-01-01T00:00:00Z";
const PRESENT: &[u8] = include_bytes!("../../corpus/kube/valid-lease");

fn run(input: &[u8]) -> bool {
    let present = object::read(PRESENT, BodyFormat::Json).expect("it is JSON").value;
    let present = object::normalize(present).expect("it is a lease");
    drop(protobuf::text(input));
    let mut accepted = false;
    for format in [BodyFormat::Json, BodyFormat::Yaml, BodyFormat::Protobuf] {
        let Ok(document) = object::read(input, format).map(|document| document.value) else { continue };
        let kinds = [PatchKind::Json, PatchKind::Merge, PatchKind::Strategic];
        let patched = kinds.map(|kind| patch::apply(kind, &present, &document));
        let applied = ownership::apply(Some(&present), &document, "applier", true, NOW);
        for after in patched.into_iter().chain([applied, Ok(document)]).flatten() {
            accepted |= write(&present, after);
        }
    }
    accepted
}

/// Tells whether `after` may replace `present`.
fn write(present: &Value, after: Value) -> bool {
    let Ok(after) = object::normalize(after) else { return false };
    if validate::update(present, &after).is_err() {
        return false;
    }
    let again = object::read(after.to_string().as_bytes(), BodyFormat::Json).expect("it is JSON").value;
    assert_eq!(object::normalize(again).expect("it is a lease")["spec"], after["spec"]);
    let owned = ownership::update(Some(present), after, "writer", NOW);
    drop(object::attachment(&owned));
    protobuf::decode(&protobuf::encode(&owned)).expect("what was written can be read");
    true
}
