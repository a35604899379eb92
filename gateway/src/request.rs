//! Makes a gRPC call of an HTTP request.

use std::{fmt::Display, time::Duration};

use bytes::{BufMut as _, Bytes};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use percent_encoding::percent_decode_str;
use prost::Message as _;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use tenure_proto::v1;
use tenure_text::{duration, file, look_alike};
use tonic::{Status, body::Body};

use crate::{Explain, Refusal, routes::Route};

/// The greatest length of a body.
const MAX_BODY_BYTES: usize = 1 << 20;
/// The greatest number of commas in a body. It bounds the number of values, each of which takes far more memory and time
/// than its two bytes. A renewal of 10,000 holds with all fields has 40,000.
const MAX_COMMAS: usize = 50_000;
/// The longest time that a client may say it waits.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The greatest number of characters of a text in an error, which may quote the request.
const MAX_QUOTED: usize = 300;

fn invalid(field: impl Display, description: impl Display) -> Refusal {
    let cut = |text: String| text.chars().take(MAX_QUOTED).collect();
    Refusal::Invalid { field: cut(field.to_string()), description: cut(description.to_string()) }
}

/// Returns the call. Its message is made when the services read it, so a caller that they refuse costs no parsing.
pub(crate) fn to_call(
    route: &'static Route,
    request: Request<Body>,
    explain: Explain,
) -> Result<Request<Body>, Refusal> {
    if is_of_foreign_origin(&request) {
        return Err(Refusal::ForeignOrigin);
    }
    let (mut head, body) = request.into_parts();
    let resume_after = head.headers.remove("last-event-id").filter(|_| route.call == v1::Method::LeaseWatch);
    translate_timeout(&mut head.headers)?;
    let uri = std::mem::replace(&mut head.uri, route.grpc_path.clone());
    head.method = Method::POST;
    let frame = async move {
        let body = read(body, explain).await?;
        let mut message = message(route, &uri, &body).map_err(explain)?;
        if let Some(id) = resume_after {
            resume(&mut message, &id).map_err(explain)?;
        }
        Ok::<_, Status>(Frame::data(framed(&message)))
    };
    Ok(Request::from_parts(head, Body::new(StreamBody::new(futures::stream::once(frame)))))
}

/// Tells whether a page of another origin has made a browser send the request. Only browsers send these headers.
#[must_use]
pub fn is_of_foreign_origin<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return false };
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| Some(request.uri().authority()?.as_str()));
    origin.to_str().ok().and_then(|origin| origin.split_once("://")).is_none_or(|(_, origin)| Some(origin) != host)
}

fn translate_timeout(headers: &mut HeaderMap) -> Result<(), Refusal> {
    let Some(given) = headers.get("tenure-timeout") else { return Ok(()) };
    let text = given.to_str().unwrap_or_default();
    // Programs may print a number of seconds with an exponent.
    let in_seconds = || Duration::try_from_secs_f64(text.strip_suffix('s')?.parse().ok()?).ok();
    let timeout = duration::parse(text).ok().or_else(in_seconds);
    let value = timeout.and_then(|timeout| format!("{}m", timeout.min(MAX_TIMEOUT).as_millis()).try_into().ok());
    let wrong = || invalid("Tenure-Timeout", "the header must be a duration with its unit, for example 1.5s");
    headers.insert("grpc-timeout", value.ok_or_else(wrong)?);
    Ok(())
}

async fn read(mut body: Body, explain: Explain) -> Result<Vec<u8>, Status> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if bytes.len() > MAX_BODY_BYTES {
            return Err(explain(invalid("body", format_args!("body may have at most {MAX_BODY_BYTES} bytes"))));
        }
    }
    Ok(bytes)
}

/// Makes the message of a call from the path, and from the body or the query.
pub(crate) fn message(route: &Route, uri: &Uri, body: &[u8]) -> Result<DynamicMessage, Refusal> {
    let (query, kind, verb) = (uri.query().unwrap_or_default(), route.method.input(), &route.verb);
    if route.has_body && !query.is_empty() {
        return Err(invalid("query", format_args!("a {verb} must send its fields in the body, as JSON")));
    }
    let body = file::decode(body).map_err(|error| invalid("body", error))?;
    let mut message = match body.trim_ascii() {
        "" | "{}" => DynamicMessage::new(kind.clone()),
        _ if route.has_body => from_json(&kind, &body)?,
        _ => return Err(invalid("body", format_args!("a {verb} must send its fields in the query"))),
    };
    for (name, text) in form_urlencoded::parse(query.as_bytes()) {
        let field = kind.get_field_by_json_name(&name).or_else(|| kind.get_field_by_name(&name)).ok_or_else(|| {
            let known: Vec<_> = kind.fields().map(|field| field.json_name().to_owned()).collect();
            invalid(&name, format_args!("this method has no such parameter; it accepts [{}]", known.join(", ")))
        })?;
        set(&mut message, &field, &text)?;
    }
    for (field, text) in route.fields_in(uri.path()) {
        set(&mut message, field, &percent_decode_str(text).decode_utf8_lossy())?;
    }
    Ok(message)
}

fn from_json(kind: &MessageDescriptor, body: &str) -> Result<DynamicMessage, Refusal> {
    if body.bytes().filter(|byte| *byte == b',').count() > MAX_COMMAS {
        return Err(invalid("body", format_args!("body may have at most {MAX_COMMAS} values")));
    }
    let error = match of_proto3(kind, body) {
        Ok(message) => return Ok(message),
        Err(error) => error,
    };
    // Only a second reading looks for other units or the place of an error, so that other requests do not pay for it.
    let has_wrong_duration = error.to_string().contains("parse duration");
    let Some(mut json) = has_wrong_duration.then(|| body.parse::<serde_json::Value>().ok()).flatten() else {
        return Err(explained(kind, body, &error));
    };
    write_in_seconds(kind, &mut json, "")?;
    let body = json.to_string();
    of_proto3(kind, &body).map_err(|error| explained(kind, &body, &error))
}

fn of_proto3(kind: &MessageDescriptor, body: &str) -> serde_json::Result<DynamicMessage> {
    let mut json = serde_json::Deserializer::from_str(body);
    DynamicMessage::deserialize(kind.clone(), &mut json).and_then(|message| json.end().map(|()| message))
}

/// Rewrites the durations of a message as proto3 has them. `path` is that of the message, and ends with a point.
fn write_in_seconds(kind: &MessageDescriptor, json: &mut serde_json::Value, path: &str) -> Result<(), Refusal> {
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        let field = kind.get_field_by_json_name(name).or_else(|| kind.get_field_by_name(name));
        let Some(Kind::Message(kind)) = field.map(|field| field.kind()) else { continue };
        match value {
            serde_json::Value::String(text) if kind.full_name() == "google.protobuf.Duration" => {
                let time = duration::parse(text).map_err(|error| invalid(format_args!("{path}{name}"), error))?;
                *text = format!("{}.{:09}s", time.as_secs(), time.subsec_nanos());
            }
            serde_json::Value::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    write_in_seconds(&kind, item, &format!("{path}{name}[{at}]."))?;
                }
            }
            value => write_in_seconds(&kind, value, &format!("{path}{name}."))?,
        }
    }
    Ok(())
}

/// Names the field of an error in a body.
fn explained(kind: &MessageDescriptor, body: &str, error: &serde_json::Error) -> Refusal {
    let (mut json, mut track) = (serde_json::Deserializer::from_str(body), serde_path_to_error::Track::new());
    let _ = DynamicMessage::deserialize(kind.clone(), serde_path_to_error::Deserializer::new(&mut json, &mut track));
    let (path, mut description) = (track.path(), error.to_string());
    if description.contains("duration") {
        description.push_str("; a duration is a string with a unit, for example \"15s\"");
    }
    if description.contains("to fit in target type") {
        description.push_str("; the number is out of range for this field");
    }
    if error.is_syntax() {
        description.push_str(&look_alike::in_line(body, error.line()));
    }
    if error.is_data() && path.iter().len() > 0 { invalid(path, description) } else { invalid("body", description) }
}

/// Sets a field to the value that a path or a query has for it.
fn set(message: &mut DynamicMessage, field: &FieldDescriptor, text: &str) -> Result<(), Refusal> {
    let (value, rule) = match field.kind() {
        Kind::Bool => (text.parse().ok().map(Value::Bool), "true or false".into()),
        Kind::Uint32 => (text.parse().ok().map(Value::U32), "a whole number below 2^32".into()),
        Kind::Uint64 => (text.parse().ok().map(Value::U64), "a whole number below 2^64".into()),
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().skip(1).map(|value| value.name().to_owned()).collect();
            let value = values.get_value_by_name(text).map(|value| Value::EnumNumber(value.number()));
            (value, format!("one of {}", names.join(", ")))
        }
        Kind::Message(kind) if kind.full_name() == "google.protobuf.Timestamp" => {
            // A query turns the plus sign of an offset into a space.
            let time = DynamicMessage::deserialize(kind, serde_json::Value::from(text.replace(' ', "+")));
            (time.ok().map(Value::Message), "a time such as 2027-01-04T03:12:00Z".into())
        }
        _ => (Some(Value::String(text.to_owned())), String::new()),
    };
    let name = field.json_name();
    let value = value.ok_or_else(|| invalid(name, format_args!("{name} must be {rule}")))?;
    if message.has_field(field) && *message.get_field(field) != value {
        return Err(invalid(name, format_args!("{name} is given twice, with different values")));
    }
    message.try_set_field(field, value).map_err(|error| invalid(name, error))
}

/// Makes a watch go on after the last server-sent event that its client has got.
fn resume(watch: &mut DynamicMessage, id: &HeaderValue) -> Result<(), Refusal> {
    let revision = id.to_str().ok().and_then(|id| id.parse().ok());
    let revision = revision.ok_or_else(|| invalid("Last-Event-ID", "the header must be a bookmark of this watch"))?;
    watch.set_field_by_name("after_revision", Value::U64(revision));
    watch.clear_field_by_name("send_initial");
    Ok(())
}

/// Encodes a message with the prefix of gRPC: a byte of flags, and four bytes of length.
fn framed(message: &DynamicMessage) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(length + 5);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    message.encode_raw(&mut bytes);
    bytes.into()
}
