//! The documents that describe the API, with the headers by which clients cache them.

use http::{
    HeaderValue, Response, StatusCode,
    header::{ACCEPT, CACHE_CONTROL, ETAG, HOST, IF_NONE_MATCH, VARY},
    request::Parts,
};

use super::{
    answer::with_type,
    body::{Body, whole},
    is_pretty,
    query::Query,
    text,
};
use crate::{Failure, discovery, errors};

/// Returns the document at the path of a request.
pub(super) fn document(head: &Parts, query: &Query) -> Result<Response<Body>, Failure> {
    let (path, accept) = (head.uri.path(), text(&head.headers, &ACCEPT));
    // HTTP/2 has the host in the URI.
    let host = text(&head.headers, &HOST).or_else(|| head.uri.authority().map(|authority| authority.as_str()));
    let document = discovery::document(path, accept, host.unwrap_or_default(), is_pretty(head, query))?;
    let document = document.ok_or_else(errors::unknown_resource)?;
    let is_known = text(&head.headers, &IF_NONE_MATCH).is_some_and(|known| known.contains(&document.etag));
    let mut response =
        with_type(whole(if is_known { Vec::new() } else { document.body }), document.content_type, false);
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    // The address of a document with a hash changes with its content.
    let is_immutable = query.get("hash").is_some();
    let caching = if is_immutable { "public, immutable, max-age=31536000" } else { "public" };
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(caching));
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    if let Ok(etag) = HeaderValue::from_str(&document.etag) {
        headers.insert(ETAG, etag);
    }
    Ok(response)
}
