use proptest::prelude::*;
use serde_json::json;
use tenure_lease::Lease;

use super::*;

fn parsed(body: &str) -> Value {
    parse(body.as_bytes(), BodyFormat::Json, FieldValidation::Strict).expect(body).object
}

fn refused(body: &str, validation: FieldValidation) -> String {
    let failure = parse(body.as_bytes(), BodyFormat::Json, validation).expect_err(body);
    assert_eq!((failure.code, failure.reason, failure.details), (400, Some(Reason::BadRequest), None));
    failure.message
}

fn shown(lease: &Lease) -> Value {
    from_lease(lease, ExpiredHolder::Auto)
}

#[test]
fn objects_get_the_order_of_kubernetes_and_lose_what_is_empty() {
    let body = r#"{
        "spec": {"renewTime": "2026-01-01T02:00:00+02:00", "leaseDurationSeconds": 30, "holderIdentity": ""},
        "metadata": {"labels": {"b": "1", "a": null}, "annotations": {}, "selfLink": "x", "generation": 4,
            "creationTimestamp": null, "finalizers": [], "namespace": "default", "name": "a"}
    }"#;
    assert_eq!(
        parsed(body).to_string(),
        concat!(
            r#"{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","#,
            r#""metadata":{"name":"a","namespace":"default","labels":{"a":"","b":"1"}},"#,
            r#""spec":{"holderIdentity":"","leaseDurationSeconds":30,"renewTime":"2026-01-01T00:00:00.000000Z"}}"#
        )
    );
}

#[test]
fn missing_parts_are_filled_in() {
    let empty = json!({"kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "metadata": {}, "spec": {}});
    for body in ["null", "{}", r#"{"spec":null,"metadata":null}"#, r#"{"apiVersion":"coordination.k8s.io/v1"}"#] {
        assert_eq!(parsed(body), empty, "{body}");
        assert!(parsed(body).to_string().starts_with(r#"{"kind":"Lease","apiVersion":"#), "{body}");
    }
    assert_eq!(parsed(r#"{"spec":{"renewTime":"0001-01-01T00:00:00.000000Z"}}"#), empty);
}

#[test]
fn normal_objects_stay_as_they_are() {
    assert_eq!(normalize(testing::node()).map(|object| object.to_string()), Ok(testing::node().to_string()));
}

#[test]
fn wrong_types_get_the_errors_of_kubernetes() {
    let at = "Lease in version \"v1\" cannot be handled as a Lease: ";
    for (body, reason) in [
        (
            r#"{"spec":{"leaseDurationSeconds":"15"}}"#,
            "json: cannot unmarshal string into Go struct field LeaseSpec.spec.leaseDurationSeconds of type int32",
        ),
        (
            r#"{"spec":{"leaseDurationSeconds":3000000000}}"#,
            "json: cannot unmarshal number 3000000000 into Go struct field LeaseSpec.spec.leaseDurationSeconds of type int32",
        ),
        (
            r#"{"spec":{"holderIdentity":true}}"#,
            "json: cannot unmarshal bool into Go struct field LeaseSpec.spec.holderIdentity of type string",
        ),
        (
            r#"{"metadata":{"labels":{"a":5}}}"#,
            "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string",
        ),
        (
            r#"{"metadata":{"ownerReferences":[{"name":"x"},{"name":[]}]}}"#,
            "json: cannot unmarshal array into Go struct field OwnerReference.metadata.ownerReferences.name of type string",
        ),
        (
            r#"{"spec":{"renewTime":"today"}}"#,
            "parsing time \"today\": it must be an RFC 3339 time, such as 2026-01-02T15:04:05.000000Z",
        ),
    ] {
        assert_eq!(refused(body, FieldValidation::Ignore), format!("{at}{reason}"));
    }
    assert_eq!(
        refused(r#"{"kind":"Pod","apiVersion":"v1"}"#, FieldValidation::Warn),
        "Pod in version \"v1\" cannot be handled as a Lease: no kind \"Pod\" is registered for version \"v1\""
    );
}

#[test]
fn bodies_that_are_cut_off_are_unrecognized() {
    let at =
        "the object provided is unrecognized (must be of type Lease): couldn't get version/kind; json parse error: ";
    let message = refused("", FieldValidation::Warn);
    assert!(message.starts_with(at) && message.ends_with(" (<empty>)"), "{message}");
    let message = refused(r#"{"kind":"Lease","spec":{"holderIdentity":"#, FieldValidation::Warn);
    assert!(message.starts_with(at) && message.ends_with(r#" ({"kind":"Lease","spec":{"holde ...)"#), "{message}");
    let message = refused("\u{1}ab", FieldValidation::Warn);
    assert!(message.ends_with(" (016162)"), "{message}");
}

#[test]
fn unknown_and_duplicate_fields_are_warned_of_or_refused() {
    let body = r#"{"spec":{"holderIdentity":"a","nosuch":1,"holderIdentity":"b"},"top":{}}"#;
    let warnings =
        ["duplicate field \"spec.holderIdentity\"", "unknown field \"spec.nosuch\"", "unknown field \"top\""];
    let read = |validation| parse(body.as_bytes(), BodyFormat::Json, validation).expect("it is only warned of");
    let read_with_warnings = read(FieldValidation::Warn);
    assert_eq!(read_with_warnings.warnings, warnings);
    assert_eq!(read_with_warnings.object["spec"], json!({"holderIdentity": "b"}));
    assert_eq!(read(FieldValidation::Ignore).warnings, [""; 0]);
    assert_eq!(
        refused(body, FieldValidation::Strict),
        format!("Lease in version \"v1\" cannot be handled as a Lease: strict decoding error: {}", warnings.join(", "))
    );
}

#[test]
fn yaml_and_json_bodies_give_the_same_object() {
    let yaml = b"apiVersion: coordination.k8s.io/v1\nkind: Lease\nmetadata:\n  name: a\nspec:\n  holderIdentity: b\n  renewTime: 2023-12-02T10:00:00Z\n";
    let json = r#"{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"a"},
        "spec":{"holderIdentity":"b","renewTime":"2023-12-02T10:00:00.000000Z"}}"#;
    let read = parse(yaml, BodyFormat::Yaml, FieldValidation::Strict).expect("it is a lease");
    assert_eq!(read.object, parsed(json));
    // An unquoted y is a boolean.
    let failure = parse(b"spec: {holderIdentity: y}", BodyFormat::Yaml, FieldValidation::Warn).expect_err("a boolean");
    assert!(failure.message.ends_with("of type string"), "{}", failure.message);
}

#[test]
fn deletions_may_have_options() {
    let read = |body: &str| parse_delete_options(body.as_bytes(), BodyFormat::Json, FieldValidation::Warn);
    assert_eq!(read("").map(|read| read.object), Ok(json!({})));
    let body =
        r#"{"apiVersion":"v1","kind":"DeleteOptions","preconditions":{"uid":"u"},"propagationPolicy":"Background"}"#;
    let object = read(body).expect("these are options").object;
    assert_eq!((&object["preconditions"]["uid"], &object["propagationPolicy"]), (&json!("u"), &json!("Background")));
    assert!(read(r#"{"kind":"Lease"}"#).is_err());
}

#[test]
fn lease_of_grpc_shows_its_stamps() {
    assert_eq!(
        shown(&testing::held()).to_string(),
        concat!(
            r#"{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{"name":"g3","namespace":"default","#,
            r#""uid":"01234567-89ab-8def-8123-456789abcdef","resourceVersion":"9","#,
            r#""creationTimestamp":"2026-01-01T00:00:00Z","labels":{"app":"web"},"#,
            r#""annotations":{"tenure.dev/state":"Held","tenure.dev/token":"7"}},"#,
            r#""spec":{"holderIdentity":"h","leaseDurationSeconds":15,"acquireTime":"2026-01-01T00:00:01.000000Z","#,
            r#""renewTime":"2026-01-01T00:00:03.000000Z","leaseTransitions":1}}"#
        )
    );
    let free = shown(&testing::free());
    assert_eq!((&free["spec"], &free["metadata"]["annotations"]), (&json!({}), &json!({"tenure.dev/state": "Free"})));
}

#[test]
fn reads_show_what_a_client_wrote_to_the_letter() {
    let node = testing::node();
    let lease = testing::written(testing::held(), &node);
    let mut expected = node;
    expected["metadata"]["annotations"] = json!({"tenure.dev/state": "Held", "tenure.dev/token": "7"});
    assert_eq!(shown(&lease), expected);
    assert_eq!(
        normalize(shown(&lease)).map(|object| object.to_string()),
        Ok(shown(&lease).to_string()),
        "the order is that of Kubernetes"
    );
}

#[test]
fn every_field_of_an_attachment_is_kept() {
    let mut object = testing::node();
    let metadata = json!({
        "name": "g3", "generateName": "g", "deletionTimestamp": "2026-01-02T00:00:00Z", "deletionGracePeriodSeconds": 0,
        "finalizers": ["g3", "2026-01-02T00:00:00Z", "x\"g3\"", "é\n", "0A1b2c3d-4e5f-4a6b-8c7d-9e8f7a6b5c4d"],
        "annotations": {"a": "b", "tenure.dev/token": "99", "z": "\u{1}"},
    });
    object["metadata"] = metadata.clone();
    object["spec"] = json!({
        "holderIdentity": "h", "leaseDurationSeconds": i32::MAX, "acquireTime": "1969-01-01T00:00:00.000001Z",
        "renewTime": "2026-01-01T00:00:00.000000Z", "leaseTransitions": 0, "strategy": "", "preferredHolder": "g3",
    });
    let read = shown(&testing::written(testing::held(), &object));
    assert_eq!(read["spec"], object["spec"]);
    for field in ["generateName", "deletionTimestamp", "deletionGracePeriodSeconds", "finalizers"] {
        assert_eq!(read["metadata"][field], metadata[field], "{field}");
    }
    assert_eq!(
        read["metadata"]["annotations"].to_string(),
        r#"{"a":"b","tenure.dev/state":"Held","tenure.dev/token":"7","z":"\u0001"}"#
    );
}

#[test]
fn annotations_of_the_server_stay_as_they_are() {
    let texts = |pairs: &[(&str, &str)]| pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let present =
        Lease { annotations: std::sync::Arc::new(texts(&[("tenure.dev/a", "1"), ("b", "2")])), ..testing::held() };
    let object = json!({"metadata": {"annotations": {"tenure.dev/a": "9", "tenure.dev/new": "9", "c": "3"}}});
    assert_eq!(annotations(&object, Some(&present)), texts(&[("c", "3"), ("tenure.dev/a", "1")]));
    assert_eq!(annotations(&object, None), texts(&[("c", "3")]));
}

proptest! {
    #[test]
    fn damaged_bodies_are_read_or_refused(
        body in prop::sample::select(vec![testing::node().to_string().into_bytes(), protobuf::encode(&testing::node()), yaml::write(&testing::node()).into_bytes()]),
        damages in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        end in any::<prop::sample::Index>(),
        is_cut in any::<bool>(),
    ) {
        let mut body = body;
        for (at, byte) in damages {
            *at.get_mut(&mut body) = byte;
        }
        if is_cut {
            body.truncate(end.index(body.len()));
        }
        for format in [BodyFormat::Json, BodyFormat::Yaml, BodyFormat::Protobuf] {
            if let Ok(read) = parse(&body, format, FieldValidation::Warn) {
                // What was read is in the form of Kubernetes already, and survives the lease table.
                prop_assert_eq!(normalize(read.object.clone()), Ok(read.object.clone()));
                let lease = testing::written(testing::held(), &read.object);
                let shown = shown(&lease);
                for field in ["ownerReferences", "finalizers", "managedFields"] {
                    prop_assert_eq!(&shown["metadata"][field], &read.object["metadata"][field]);
                }
            }
        }
    }
}

#[test]
fn leases_of_nodes_share_most_of_their_attachments() {
    let of_node = |number: u32| {
        let text = testing::node().to_string();
        let uid = format!("{number:08x}-4e5f-4a6b-8c7d-9e8f7a6b5c4d");
        let text =
            text.replace("node-17", &format!("node-{number}")).replace("0a1b2c3d-4e5f-4a6b-8c7d-9e8f7a6b5c4d", &uid);
        let text = text.replace("00:10", &format!("00:{}", 10 + number % 50));
        attachment(&serde_json::from_str(&text).expect("it is JSON"))
    };
    let (one, other) = (of_node(1), of_node(999_999));
    assert_eq!(one.shared, other.shared);
    assert!(one.own.len() <= 64, "{} bytes", one.own.len());
}

#[test]
fn damaged_attachments_are_left_out() {
    let whole = attachment(&testing::node());
    let mut lease = testing::written(testing::held(), &testing::node());
    for (shared, own) in [
        (&b""[..], &*whole.own),
        (b"9{}", &whole.own),
        (&whole.shared, b""),
        (&whole.shared, &whole.own[..20]),
        (&whole.shared[..50], &whole.own),
        (b"1\xff\n\"\n{\n", &whole.own),
    ] {
        lease.attachment =
            Some(std::sync::Arc::new(tenure_lease::Attachment { shared: shared.into(), own: own.into() }));
        assert_eq!(shown(&lease)["metadata"]["name"], "node-17.example.com", "{shared:?} {own:?}");
    }
    // A newer version of this program may have written the attachment. Then the lease table says who has the lease.
    lease.attachment = Some(std::sync::Arc::new(tenure_lease::Attachment { shared: b"9"[..].into(), own: whole.own }));
    assert_eq!(shown(&lease)["spec"]["holderIdentity"], "h");
}

#[test]
fn expired_elections_show_no_holder_and_expired_nodes_do() {
    let expired = |object: &Value| {
        let mut lease = testing::held();
        lease.holder = object["spec"]["holderIdentity"].as_str().map(Into::into);
        testing::expired(testing::written(lease, object))
    };
    let holder = |lease: &Lease, rule| from_lease(lease, rule)["spec"]["holderIdentity"].clone();

    let node = expired(&testing::node());
    assert_eq!(holder(&node, ExpiredHolder::Auto), "node-17.example.com");
    assert_eq!(holder(&node, ExpiredHolder::Clear), "");
    // A later renewTime would look like a renewal.
    assert_eq!(shown(&node)["spec"]["renewTime"], testing::node()["spec"]["renewTime"]);

    let mut election = testing::node();
    election["spec"]["acquireTime"] = "2026-01-01T00:00:01.000000Z".into();
    let election = expired(&election);
    assert_eq!(holder(&election, ExpiredHolder::Auto), "");
    assert_eq!(holder(&election, ExpiredHolder::Keep), "node-17.example.com");
    assert_eq!(holder(&testing::expired(testing::held()), ExpiredHolder::Auto), "");
}

#[test]
fn stamps_count_after_a_renewal_by_grpc() {
    let mut node = testing::node();
    node["spec"]["holderIdentity"] = "h".into();
    let mut lease = testing::written(testing::held(), &node);
    lease.renew_revision += 1;
    assert_eq!(
        shown(&lease)["spec"],
        json!({"holderIdentity": "h", "leaseDurationSeconds": 15, "renewTime": "2026-01-01T00:00:03.000000Z"})
    );
    let released =
        Lease { holder: None, last_holder: Some("h".into()), state: tenure_lease::LeaseState::Free, ..lease };
    assert_eq!(shown(&released)["spec"]["holderIdentity"], "");
}
