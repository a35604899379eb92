//! Media types: which form a client wants an answer in, and in which form it sends a body.

use serde_json::Value;

use crate::{Failure, Reason, patch::PatchKind, protobuf, yaml};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// The form of a request body that holds a whole object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFormat {
    /// `application/json`, and a body without a `Content-Type`.
    Json,
    /// `application/yaml`. A JSON text is YAML, too.
    Yaml,
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
}

/// The form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Media {
    /// The encoding.
    pub format: BodyFormat,
    /// The object that is encoded.
    pub shape: Shape,
}

/// The object that a client wants to get for a lease or a list of leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// The object itself.
    Whole,
    /// A `Table` with columns for people, of this API version.
    Table(&'static str),
    /// A `PartialObjectMetadata`, of this API version.
    Metadata(&'static str),
    /// The document that describes all groups, `APIGroupDiscoveryList`. Only [`Offer::Discovery`] has it.
    Aggregated,
}

/// The forms that an endpoint offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// Objects and lists, in all forms.
    Objects,
    /// Watches, which cannot be YAML.
    Watch,
    /// The documents at `/api` and `/apis`.
    Discovery,
    /// Documents that have no other shape.
    Document,
    /// Documents that are always JSON, such as `/version`.
    Json,
}

/// Chooses the form of an answer by the `Accept` header.
///
/// # Errors
/// Returns 406 if the endpoint offers nothing that the client accepts.
pub fn negotiate(accept: Option<&str>, offer: Offer) -> Result<Media, Failure> {
    let accept = accept.map(str::trim).filter(|accept| !accept.is_empty()).unwrap_or("*/*");
    let mut wants_table = false;
    for range in ranges(accept) {
        let Some(format) = range.format() else { continue };
        let is_offered = match format {
            BodyFormat::Json => true,
            BodyFormat::Yaml => !matches!(offer, Offer::Watch | Offer::Json),
            BodyFormat::Protobuf => matches!(offer, Offer::Objects | Offer::Watch),
        };
        if !is_offered || (range.parameter("stream").is_some() && offer != Offer::Watch) {
            continue;
        }
        match range.shape(format, offer) {
            Some(shape) => return Ok(Media { format, shape }),
            None => wants_table = true,
        }
    }
    let offered = match offer {
        Offer::Objects => [JSON, YAML, PROTOBUF].join(", "),
        Offer::Watch => format!("{JSON};stream=watch, {PROTOBUF};stream=watch"),
        Offer::Discovery | Offer::Document => [JSON, YAML].join(", "),
        Offer::Json => JSON.to_owned(),
    };
    if wants_table {
        let message = format!("only the following media types are accepted: {offered}");
        return Err(Failure::new(406, Reason::NotAcceptable, message));
    }
    let message = format!("406: Not Acceptable\n\nAvailable representations: {offered}");
    Err(Failure { details: Some(serde_json::Map::new()), ..Failure::new(406, Reason::NotAcceptable, message) })
}

/// Returns the format of errors: the first one that the client accepts, and JSON if there is none.
#[must_use]
pub fn error_format(accept: Option<&str>) -> BodyFormat {
    ranges(accept.unwrap_or_default()).iter().find_map(MediaRange::format).unwrap_or(BodyFormat::Json)
}

/// A media type that a client accepts.
#[derive(Debug)]
struct MediaRange<'a> {
    name: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
    /// The preference of the client, from 0 to 1.
    quality: f32,
}

/// Parses an `Accept` header. The ranges that the client prefers come first.
fn ranges(accept: &str) -> Vec<MediaRange<'_>> {
    let mut ranges: Vec<MediaRange<'_>> = accept.split(',').map(MediaRange::parse).collect();
    ranges.sort_by(|a, b| b.quality.total_cmp(&a.quality));
    ranges
}

impl<'a> MediaRange<'a> {
    fn parse(range: &'a str) -> Self {
        let (name, rest) = range.split_once(';').unwrap_or((range, ""));
        let parameters: Vec<(&str, &str)> = rest
            .split(';')
            .filter_map(|one| one.split_once('='))
            .map(|(name, value)| (name.trim(), value.trim()))
            .collect();
        let quality = parameters.iter().find(|(name, _)| *name == "q").and_then(|(_, q)| q.parse().ok()).unwrap_or(1.0);
        Self { name: name.trim(), parameters, quality }
    }

    fn format(&self) -> Option<BodyFormat> {
        if self.name == "*/*" { Some(BodyFormat::Json) } else { body_format_of(self.name) }
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }

    /// Returns the shape that is wanted, or `None` if there is none of this kind and version.
    fn shape(&self, format: BodyFormat, offer: Offer) -> Option<Shape> {
        let Some(kind) = self.parameter("as") else { return Some(Shape::Whole) };
        let version = match (self.parameter("g"), self.parameter("v")) {
            (Some("apidiscovery.k8s.io"), Some("v2")) if offer == Offer::Discovery => {
                return (kind == "APIGroupDiscoveryList").then_some(Shape::Aggregated);
            }
            (Some("meta.k8s.io"), Some("v1")) => "meta.k8s.io/v1",
            (Some("meta.k8s.io"), Some("v1beta1")) => "meta.k8s.io/v1beta1",
            _ => return None,
        };
        match kind {
            _ if !matches!(offer, Offer::Objects | Offer::Watch) => None,
            "Table" if format != BodyFormat::Protobuf => Some(Shape::Table(version)),
            "PartialObjectMetadata" | "PartialObjectMetadataList" => Some(Shape::Metadata(version)),
            _ => None,
        }
    }
}

impl Media {
    /// Returns the `Content-Type` of an answer that is one object.
    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self.shape {
            Shape::Aggregated => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
            _ => self.format.content_type(),
        }
    }
}

impl BodyFormat {
    /// Returns the `Content-Type` of an answer that is one object.
    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Yaml => YAML,
            Self::Protobuf => PROTOBUF,
        }
    }

    /// Returns the `Content-Type` of a watch.
    #[must_use]
    pub const fn content_type_of_watch(self) -> &'static str {
        match self {
            Self::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
            Self::Json | Self::Yaml => JSON,
        }
    }

    /// Encodes an object. `pretty` indents JSON.
    #[must_use]
    pub fn encode(self, object: &Value, pretty: bool) -> Vec<u8> {
        let mut text = match self {
            Self::Protobuf => return protobuf::encode(object),
            Self::Yaml => return yaml::write(object).into_bytes(),
            Self::Json if pretty => format!("{object:#}"),
            Self::Json => object.to_string(),
        };
        text.push('\n');
        text.into_bytes()
    }
}

/// Tells whether JSON is indented: if the client wants that, or if a person seems to read it.
#[must_use]
pub fn is_pretty(parameter: Option<&str>, user_agent: Option<&str>) -> bool {
    match parameter {
        Some(value) => matches!(value, "true" | "1"),
        None => user_agent.is_some_and(|agent| agent.starts_with("curl") || agent.starts_with("Mozilla")),
    }
}

/// Returns the format of a body with a whole object by its `Content-Type`.
///
/// # Errors
/// Returns 415 for a type that is not known.
pub fn body_format(content_type: Option<&str>) -> Result<BodyFormat, Failure> {
    let name = media_type(content_type);
    if name.is_empty() {
        return Ok(BodyFormat::Json);
    }
    body_format_of(name).ok_or_else(|| {
        let accepted = [JSON, YAML, PROTOBUF].join(", ");
        let message =
            format!("the body of the request was in an unknown format - accepted media types include: {accepted}");
        Failure::new(415, Reason::UnsupportedMediaType, message)
    })
}

/// Returns the kind of a patch by its `Content-Type`. `force` is for server-side apply.
///
/// # Errors
/// Returns 415 for a type that is missing or not known.
pub fn patch_kind(content_type: Option<&str>, force: bool) -> Result<PatchKind, Failure> {
    match media_type(content_type) {
        "application/json-patch+json" => Ok(PatchKind::Json),
        "application/merge-patch+json" => Ok(PatchKind::Merge),
        "application/strategic-merge-patch+json" => Ok(PatchKind::Strategic),
        "application/apply-patch+yaml" => Ok(PatchKind::Apply { force }),
        _ => Err(Failure {
            details: Some(serde_json::Map::new()),
            ..Failure::new(415, Reason::UnsupportedMediaType, "415: Unsupported Media Type")
        }),
    }
}

/// Returns the media type without its parameters.
fn media_type(content_type: Option<&str>) -> &str {
    content_type.unwrap_or_default().split(';').next().unwrap_or_default().trim()
}

fn body_format_of(name: &str) -> Option<BodyFormat> {
    match name {
        JSON => Some(BodyFormat::Json),
        YAML => Some(BodyFormat::Yaml),
        PROTOBUF => Some(BodyFormat::Protobuf),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(accept: &str, offer: Offer) -> Result<(BodyFormat, Shape), u16> {
        negotiate(Some(accept), offer).map(|media| (media.format, media.shape)).map_err(|failure| failure.code)
    }

    #[test]
    fn clients_get_the_first_form_that_they_accept() {
        use BodyFormat::{Json, Protobuf, Yaml};
        for (accept, expected) in [
            ("", Ok((Json, Shape::Whole))),
            ("*/*", Ok((Json, Shape::Whole))),
            ("application/json; charset=utf-8;q=0.1;x=y", Ok((Json, Shape::Whole))),
            ("application/yaml;q=0.4,application/json;q=0.5", Ok((Json, Shape::Whole))),
            ("application/yaml;q=0.5,application/json;q=0.4", Ok((Yaml, Shape::Whole))),
            ("application/vnd.kubernetes.protobuf,application/json", Ok((Protobuf, Shape::Whole))),
            ("text/html,application/xhtml+xml,*/*;q=0.8", Ok((Json, Shape::Whole))),
            (
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
                Ok((Json, Shape::Table("meta.k8s.io/v1"))),
            ),
            ("application/json;as=Table;v=v1beta1;g=meta.k8s.io", Ok((Json, Shape::Table("meta.k8s.io/v1beta1")))),
            ("application/json;as=Table;v=v7;g=meta.k8s.io,application/json", Ok((Json, Shape::Whole))),
            (
                "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
                Ok((Protobuf, Shape::Metadata("meta.k8s.io/v1"))),
            ),
            ("application/*", Err(406)),
            ("application/cbor", Err(406)),
        ] {
            assert_eq!(chosen(accept, Offer::Objects), expected, "{accept}");
        }
        assert_eq!(chosen("application/json;stream=watch", Offer::Watch), Ok((Json, Shape::Whole)));
        assert_eq!(chosen("application/json;stream=watch", Offer::Objects), Err(406));
        assert_eq!(chosen("application/yaml", Offer::Watch), Err(406));
        assert_eq!(chosen("application/yaml", Offer::Json), Err(406));
    }

    #[test]
    fn discovery_has_a_shape_of_its_own() {
        let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let old = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";
        let media =
            negotiate(Some(&format!("{aggregated},{old},application/json")), Offer::Discovery).expect("offered");
        assert_eq!((media.shape, media.content_type()), (Shape::Aggregated, aggregated));
        let media = negotiate(Some(&format!("{old},application/json")), Offer::Discovery).expect("offered");
        assert_eq!((media.shape, media.content_type()), (Shape::Whole, "application/json"));
    }

    #[test]
    fn refusals_name_what_is_offered() {
        let failure = negotiate(Some("text/plain"), Offer::Objects).expect_err("not offered");
        assert_eq!(
            failure.message,
            "406: Not Acceptable\n\nAvailable representations: application/json, application/yaml, \
             application/vnd.kubernetes.protobuf"
        );
        assert_eq!(
            (failure.status()["details"].clone(), failure.status()["reason"].clone()),
            ("{}".parse().expect("JSON"), "NotAcceptable".into())
        );
        let failure =
            negotiate(Some("application/json;as=Table;v=v7;g=meta.k8s.io"), Offer::Objects).expect_err("unknown");
        assert_eq!(
            (
                failure.details,
                failure.message.starts_with("only the following media types are accepted: application/json")
            ),
            (None, true)
        );
        assert_eq!(error_format(Some("application/yaml")), BodyFormat::Yaml);
        assert_eq!(error_format(Some("application/json;as=Table;v=v7;g=meta.k8s.io")), BodyFormat::Json);
        assert_eq!(error_format(Some("text/plain")), BodyFormat::Json);
    }

    #[test]
    fn bodies_without_a_type_are_json() {
        assert_eq!(body_format(None), Ok(BodyFormat::Json));
        assert_eq!(body_format(Some("application/json; charset=utf-8")), Ok(BodyFormat::Json));
        assert_eq!(body_format(Some("application/yaml")), Ok(BodyFormat::Yaml));
        let failure = body_format(Some("text/plain")).expect_err("not accepted");
        assert_eq!(
            (failure.code, &*failure.message, failure.details),
            (
                415,
                "the body of the request was in an unknown format - accepted media types include: application/json, \
                 application/yaml, application/vnd.kubernetes.protobuf",
                None
            )
        );
    }

    #[test]
    fn patches_need_a_type() {
        assert_eq!(patch_kind(Some("application/merge-patch+json"), false), Ok(PatchKind::Merge));
        assert_eq!(patch_kind(Some("application/apply-patch+yaml"), true), Ok(PatchKind::Apply { force: true }));
        for other in [None, Some("application/json"), Some("application/apply-patch+json")] {
            let failure = patch_kind(other, false).expect_err("no type of patches");
            assert_eq!((failure.code, &*failure.message), (415, "415: Unsupported Media Type"));
            assert_eq!(failure.details, Some(serde_json::Map::new()));
        }
    }

    #[test]
    fn answers_to_people_are_indented() {
        let object = serde_json::json!({"a": {"b": 1}});
        assert_eq!(BodyFormat::Json.encode(&object, false), b"{\"a\":{\"b\":1}}\n");
        assert_eq!(BodyFormat::Json.encode(&object, true), b"{\n  \"a\": {\n    \"b\": 1\n  }\n}\n");
        assert_eq!(BodyFormat::Yaml.encode(&object, true), b"a:\n  b: 1\n");
        assert!(is_pretty(None, Some("curl/8.5.0")) && is_pretty(Some("1"), None));
        assert!(!is_pretty(Some("false"), Some("curl/8.5.0")) && !is_pretty(None, Some("kubectl/v1.37.1")));
    }
}
