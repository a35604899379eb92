use serde_json::{Value, json};

use super::*;
use crate::{
    Failure,
    media::BodyFormat,
    object::{self, FieldValidation, testing},
};

/// A lease as client-go sends it by PUT, with the empty fields that it writes. The messages of the crate k8s-pb made it.
const LEASE: &str = concat!(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c6561736512ac010a89010a02673312001a0764656661756c",
    "7422002a0032023132380042005a0a0a0361707012037765626a100a044e6f64651a016e2201752a0276317201788a014a0a016d1206557064",
    "6174651a16636f6f7264696e6174696f6e2e6b38732e696f2f76312208088af2d6ca06100032084669656c647356313a0f0a0d7b22663a7370",
    "6563223a7b7d7d4200121e0a0168100f1a080881f2d6ca061000220b0883f2d6ca06108094ef3a28001a002200"
);

/// The same lease without its owner, whose fields are in another order in Kubernetes.
const ORPHAN: &str = concat!(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c656173651299010a770a02673312001a0764656661756c74",
    "22002a0032023132380042005a0a0a0361707012037765627201788a014a0a016d12065570646174651a16636f6f7264696e6174696f6e2e6b",
    "38732e696f2f76312208088af2d6ca06100032084669656c647356313a0f0a0d7b22663a73706563223a7b7d7d4200121e0a0168100f1a0808",
    "81f2d6ca061000220b0883f2d6ca06108094ef3a28001a002200"
);

const STATUS: &str = concat!(
    "6b3873000a0c0a027631120653746174757312220a060a0012001a0012074661696c7572651a026e6f22084e6f74466f756e643094031a0022",
    "00"
);

const DELETE_OPTIONS: &str =
    "6b3873000a130a027631120d44656c6574654f7074696f6e73121612030a0175220a4261636b67726f756e642a03416c6c1a002200";

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(body: &[u8]) -> Result<Value, Failure> {
    object::parse(body, BodyFormat::Protobuf, FieldValidation::Strict).map(|read| read.object)
}

fn lease() -> Value {
    json!({
        "kind": "Lease",
        "apiVersion": "coordination.k8s.io/v1",
        "metadata": {
            "name": "g3",
            "namespace": "default",
            "resourceVersion": "12",
            "labels": { "app": "web" },
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u" }],
            "finalizers": ["x"],
            "managedFields": [{
                "manager": "m",
                "operation": "Update",
                "apiVersion": "coordination.k8s.io/v1",
                "time": "2026-01-01T00:00:10Z",
                "fieldsType": "FieldsV1",
                "fieldsV1": { "f:spec": {} },
            }],
        },
        "spec": {
            "holderIdentity": "h",
            "leaseDurationSeconds": 15,
            "acquireTime": "2026-01-01T00:00:01.000000Z",
            "renewTime": "2026-01-01T00:00:03.123456Z",
            "leaseTransitions": 0,
        },
    })
}

#[test]
fn bodies_of_client_go_are_read() {
    assert_eq!(read(&bytes(LEASE)).map(|object| object.to_string()), Ok(lease().to_string()));
    let options = object::parse_delete_options(&bytes(DELETE_OPTIONS), BodyFormat::Protobuf, FieldValidation::Warn);
    assert_eq!(
        options.map(|read| read.object),
        Ok(json!({
            "kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "u"},
            "propagationPolicy": "Background", "dryRun": ["All"],
        }))
    );
}

#[test]
fn objects_are_written_like_those_of_kubernetes() {
    let mut orphan = lease();
    orphan["metadata"].as_object_mut().expect("metadata is an object").remove("ownerReferences");
    assert_eq!(hex(&encode(&orphan)), ORPHAN);
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": "no",
        "reason": "NotFound", "code": 404,
    });
    assert_eq!(hex(&encode(&status)), STATUS);
}

#[test]
fn objects_are_read_as_they_were_written() {
    for object in [lease(), testing::node()] {
        assert_eq!(read(&encode(&object)).map(|read| read.to_string()), Ok(object.to_string()));
    }
    let failure = Failure::invalid("Lease", "g", "n", &[]).status();
    assert_eq!(decode(&encode(&failure)).map(|read| read["details"]["kind"].clone()), Ok("Lease".into()));
}

#[test]
fn lists_have_all_items_and_end_with_their_metadata() {
    let mut list = List::new("LeaseList", "coordination.k8s.io/v1");
    assert!(list.is_empty());
    list.push(&testing::node());
    list.push(&lease());
    let list = decode(&list.finish(&json!({"resourceVersion": "9", "remainingItemCount": 300}))).expect("it is a list");
    assert_eq!((&list["kind"], &list["metadata"]["resourceVersion"]), (&json!("LeaseList"), &json!("9")));
    assert_eq!(list["metadata"]["remainingItemCount"], 300);
    assert_eq!(list["items"].as_array().map(Vec::len), Some(2));
    assert_eq!(list["items"][1]["spec"], lease()["spec"]);
}

#[test]
fn events_have_their_length_before_them() {
    let event = encode_event("ADDED", &lease());
    assert_eq!(event[..4], u32::try_from(event.len() - 4).expect("it is short").to_be_bytes());
    assert_eq!(event[4..11], *b"\x0a\x05ADDED");
    // The length of the extension, and the length of the object in it, take two bytes each.
    assert_eq!((event[11], event[14]), (0x12, 0x0a));
    assert_eq!(event[17..], encode(&lease()));
}

#[test]
fn other_bytes_are_refused() {
    let whole = bytes(LEASE);
    let mut bodies: Vec<Vec<u8>> = [5, 20, 60, 100, whole.len() - 10].map(|length| whole[..length].to_vec()).into();
    bodies.extend([b"".to_vec(), b"k8s\0".to_vec(), b"noise".to_vec(), b"k8s\0\xff\xff\xff".to_vec()]);
    bodies.push(bytes(STATUS));
    for body in bodies {
        assert_eq!(read(&body).map_err(|failure| failure.code), Err(400), "{body:?}");
    }
}

#[test]
fn unknown_fields_are_skipped() {
    // Field 1000 with each wire type, in the envelope.
    let mut body = bytes(LEASE);
    body.extend(b"\xc0\x3e\x05\xc1\x3e12345678\xc2\x3e\x02ab\xc5\x3e1234");
    assert_eq!(read(&body), Ok(lease()));
}

#[test]
fn order_of_the_fields_does_not_matter() {
    let object = lease();
    let reversed = |object: &Value| -> Value {
        object.as_object().into_iter().flatten().rev().map(|(k, v)| (k.clone(), v.clone())).collect()
    };
    let mut other = reversed(&object);
    other["metadata"] = reversed(&object["metadata"]);
    assert_eq!(encode(&other), encode(&object));
}
