//! Tests of the translation alone. Those with real replicas are in `tests/web/`.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tenure_proto::v1;

use super::*;

const ACQUIRE: &str = "/v1/namespaces/a/leases/b/acquire";

fn route(path: &str) -> &'static routes::Route {
    routes::of_path(path).next().unwrap()
}

fn parsed(uri: &str, body: &str) -> Result<Value, Refusal> {
    let uri: http::Uri = uri.parse().unwrap();
    request::message(route(uri.path()), &uri, body.as_bytes()).map(|message| json!(message))
}

#[test]
fn fields_come_from_path_query_and_body_in_both_spellings() {
    let list = parsed("/v1/namespaces/%61/leases?page_size=2&labelSelector=a+in+(b)&stale=true", "");
    assert_eq!(list, Ok(json!({ "namespace": "a", "labelSelector": "a in (b)", "pageSize": 2, "stale": true })));
    let renew = parsed("/v1/renew", r#"{"items": [{"token": 7, "holder_data": ""}, {"token": "8"}]}"#);
    assert_eq!(renew, Ok(json!({ "items": [{ "token": "7", "holderData": "" }, { "token": "8" }] })));
}

#[test]
fn body_is_read_as_people_save_and_type_it() {
    let clean = parsed("/v1/renew", r#"{"items": [{"duration": "90s"}]}"#).unwrap();
    let typed = "\u{feff}{\"items\":\r\n[{\"duration\": \"1 min 30 s\"}]}\r\n";
    for body in [typed.as_bytes().to_vec(), typed.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        assert_eq!(json!(request::message(route("/v1/renew"), &"/v1/renew".parse().unwrap(), &body).unwrap()), clean);
    }
}

#[test]
fn token_with_a_point_is_read_exactly() {
    for token in 1_838_470_498_952_221_u64..1_838_470_498_952_321 {
        let renew = parsed("/v1/renew", &format!(r#"{{"items": [{{"token": {token}.0}}]}}"#));
        assert_eq!(renew, Ok(json!({ "items": [{ "token": token.to_string() }] })));
    }
}

#[test]
fn answer_hides_no_character_from_a_terminal() {
    let leases = vec![v1::Lease { holder: "é\u{9b}\u{202e}".into(), ..Default::default() }];
    let (encoded, mut text) = (v1::ListResponse { leases, ..Default::default() }.encode_to_vec(), Vec::new());
    json::write(route("/v1/leases").method.output(), encoded.into(), &mut text).unwrap();
    assert_eq!(String::from_utf8(text).unwrap(), r#"{"leases":[{"holder":"é\u009b\u202e"}]}"#);
}

#[test]
fn bad_input_is_named_by_its_field() {
    let many = format!(r#"{{"items": [{}{{}}]}}"#, "{},".repeat(60_000));
    for (uri, body, wrong, text) in [
        (ACQUIRE, r#"{"duration": 15}"#, "duration", "\"15s\""),
        (ACQUIRE, r#"{"waitFor": "1M"}"#, "waitFor", "minutes or months"),
        (ACQUIRE, r#"{"waitFor": "1m", "reclaim": 1}"#, "reclaim", "boolean"),
        (ACQUIRE, "{“holder”: 1}", "body", "a typographic quotation mark (U+201C) in column 2"),
        ("/v1/renew", r#"{"items": [{}, {"duration": "15"}]}"#, "items[1].duration", "has no unit"),
        (ACQUIRE, r#"{"name": "c"}"#, "name", "twice"),
        (ACQUIRE, r#"{"holdr": "c"}"#, "body", "holdr"),
        (ACQUIRE, r#"{"holder": "c"} x"#, "body", "trailing"),
        (ACQUIRE, "holder=c", "body", "line 1"),
        ("/v1/renew", r#"{"items": [{}, {"token": -1}]}"#, "items[1].token", "out of range"),
        ("/v1/renew", &many, "body", "at most"),
        ("/v1/renew?token=1", "", "query", "in the body"),
        ("/v1/leases", r#"{"stale": true}"#, "body", "in the query"),
        ("/v1/leases?stale=yes", "", "stale", "true or false"),
        ("/v1/leases?limit=1", "", "limit", "pageSize"),
        ("/v1/access/check?verb=fly", "", "verb", "ACQUIRE"),
    ] {
        let refusal = parsed(uri, body).unwrap_err();
        let Refusal::Invalid { field, description } = &refusal else { panic!("{refusal:?}") };
        assert!(field == wrong && description.contains(text), "{refusal:?}");
    }
}

#[test]
fn long_message_is_written_in_small_pieces_that_make_the_same_json() {
    let kind = route("/v1/leases").method.output();
    for (count, next_page_token) in [(3_000, "more"), (3_000, ""), (1, ""), (0, "")] {
        let lease = |n| v1::Lease { name: format!("lease-{n}"), token: n, ..Default::default() };
        let (leases, next_page_token) = ((0..count).map(lease).collect(), next_page_token.into());
        let encoded = Bytes::from(v1::ListResponse { header: None, leases, next_page_token }.encode_to_vec());
        let (mut text, mut piece) = (Vec::new(), Vec::new());
        let mut rest = json::write(kind.clone(), encoded.clone(), &mut piece).unwrap();
        loop {
            assert!(piece.len() < 17 << 10);
            text.append(&mut piece);
            let Some(more) = rest else { break };
            rest = more.write(&mut piece).unwrap();
        }
        let whole = json!(DynamicMessage::decode(kind.clone(), encoded).unwrap());
        assert_eq!(serde_json::from_slice::<Value>(&text).unwrap(), whole);
    }
}

#[tokio::test]
async fn grant_is_shown_only_after_the_end_of_its_stream() {
    static HAS_ENDED: AtomicBool = AtomicBool::new(false);
    let result = Some(v1::acquire_response::Result::Granted(v1::Granted::default()));
    let grant = [vec![0, 0, 0, 0, 2], v1::AcquireResponse { result, ..Default::default() }.encode_to_vec()].concat();
    let end = stream::poll_fn(|_| {
        HAS_ENDED.store(true, Ordering::Relaxed);
        std::task::Poll::Ready(None)
    });
    let frames = stream::iter([Ok::<_, Status>(http_body::Frame::data(Bytes::from(grant)))]).chain(end);
    let answer = Response::new(Body::new(StreamBody::new(frames)));
    let response = answer::translate(route(ACQUIRE), answer, answer::StreamFormat::Lines, |_| unreachable!()).await;
    let line = response.unwrap().into_body().frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(line, "{\"granted\":{}}\n");
    assert!(HAS_ENDED.load(Ordering::Relaxed), "a client that hangs up now would lose the lease that it relies on");
}

#[test]
fn published_openapi_document_is_the_one_that_is_served() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.json");
    if std::env::var_os("RENEW_API").is_some() {
        std::fs::write(path, &*OPENAPI).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == *OPENAPI, "run this test with RENEW_API=1 to write it anew");
}
