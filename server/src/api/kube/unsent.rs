//! Counts the unsent chunks of this port's responses as the client port does.
//!
//! Other responses of the Kubernetes API than watches are part of the memory of their request (`replica.rs`), which is
//! known in time for a status of 429.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use http::{Request, Response};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::{BodyExt as _, StreamBody};
use tenure_gateway::Gateway;
use tonic::{Status, body::Body};

use crate::{
    api::grpc::status,
    ports::admission::{Caller, Unsent},
};

/// Responds to a call of the HTTP API. The services admit each message, and its JSON counts for the same call.
pub(super) fn through_gateway(
    gateway: &Gateway,
    mut request: Request<Body>,
) -> impl Future<Output = Response<Body>> + Send + use<> {
    let unsent = request.extensions().get::<Caller>().cloned().map(Unsent::new);
    if let Some(unsent) = &unsent {
        request.extensions_mut().insert(unsent.clone());
    }
    gateway.answer(request).map(|response| match unsent {
        Some(unsent) => response.map(|body| Body::new(Counted { body, unsent })),
        None => response,
    })
}

/// A body whose chunks are counted. It keeps the exact length of a whole document.
struct Counted {
    body: Body,
    unsent: Unsent,
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| frame.map_data(|chunk| self.unsent.count(chunk)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The account of a request that turns out to be a watch. Only authentication knows for which user it counts.
#[derive(Clone, Default)]
pub(super) struct WatchAccount(Arc<OnceLock<Unsent>>);

impl WatchAccount {
    pub(super) fn open(&self, caller: &Caller) {
        self.0.get_or_init(|| Unsent::new(caller.clone()));
    }

    /// Breaks off the body of a watch at the first chunk that finds no room. Clients then resume the watch.
    pub(super) fn limit(&self, body: Body) -> Body {
        // The error of a watch that did not begin is a whole document.
        let Some(unsent) = self.0.get().filter(|_| body.size_hint().exact().is_none()).cloned() else { return body };
        let admit = move |chunk: Result<Bytes, Status>| {
            unsent.admit(chunk?, false).map(Frame::data).ok_or_else(status::unread_responses)
        };
        Body::new(StreamBody::new(body.into_data_stream().map(admit)))
    }
}
