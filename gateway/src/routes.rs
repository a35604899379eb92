//! The routes that the protos declare.

use std::sync::LazyLock;

use http::{Method, Uri};
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, MethodDescriptor};
use tenure_proto::v1;

/// The routes of all methods, in the order of the protos.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(v1::FILE_DESCRIPTOR_SET).expect("the build has made the descriptors");
    let option = pool.get_extension_by_name("google.api.http").expect("the protos import the option");
    let mut routes = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            let options = method.options();
            let rule = options.get_extension(&option);
            let more = rule.as_message().and_then(|rule| rule.get_field_by_name("additional_bindings"));
            let rules = std::iter::once(&*rule).chain(more.iter().filter_map(|more| more.as_list()).flatten());
            let route = |rule: &prost_reflect::Value| Route::of(&method, rule.as_message()?);
            routes.extend(rules.map(|rule| route(rule).expect("every method has a valid route")));
        }
    }
    routes
});

/// One way to call a method over HTTP.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) verb: Method,
    /// The path, with the names of fields in braces.
    pub(crate) template: String,
    segments: Vec<Segment>,
    /// True if the fields that are not in the path are in the body, and false if they are in the query.
    pub(crate) has_body: bool,
    pub(crate) method: MethodDescriptor,
    pub(crate) call: v1::Method,
    pub(crate) grpc_path: Uri,
}

#[derive(Debug)]
enum Segment {
    Literal(String),
    Field(FieldDescriptor),
}

impl Route {
    fn of(method: &MethodDescriptor, rule: &DynamicMessage) -> Option<Self> {
        let verb = ["get", "put", "post", "delete"].into_iter().find(|verb| rule.has_field_by_name(verb))?;
        let template = rule.get_field_by_name(verb)?.as_str()?.to_owned();
        let segment = |text: &str| match text.strip_prefix('{') {
            Some(name) => method.input().get_field_by_name(name.strip_suffix('}')?).map(Segment::Field),
            None => Some(Segment::Literal(text.to_owned())),
        };
        let grpc_path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        Some(Self {
            verb: verb.to_uppercase().parse().ok()?,
            segments: template.split('/').map(segment).collect::<Option<_>>()?,
            template,
            has_body: rule.has_field_by_name("body"),
            method: method.clone(),
            call: v1::Method::from_path(&grpc_path)?,
            grpc_path: grpc_path.parse().ok()?,
        })
    }

    fn matches(&self, path: &str) -> bool {
        let mut given = path.split('/');
        let fits = |segment: &Segment| match segment {
            Segment::Literal(text) => given.next() == Some(text),
            Segment::Field(_) => given.next().is_some_and(|text| !text.is_empty()),
        };
        self.segments.iter().all(fits) && given.next().is_none()
    }

    /// Returns the fields that a path of this route sets, each with its segment.
    pub(crate) fn fields_in<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a FieldDescriptor, &'a str)> {
        self.segments.iter().zip(path.split('/')).filter_map(|(segment, text)| match segment {
            Segment::Field(field) => Some((field, text)),
            Segment::Literal(_) => None,
        })
    }

    /// Tells whether the answer is a stream. A method that answers each message of a stream gets one message here.
    pub(crate) fn is_stream(&self) -> bool {
        self.method.is_server_streaming() && !self.method.is_client_streaming()
    }
}

/// Returns the routes that have this path.
pub(crate) fn of_path(path: &str) -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().filter(move |route| route.matches(path))
}
