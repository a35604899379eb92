//! One request with everything that its handler needs: who sent it, what it wants, and its body.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;

use super::{
    answer::{Answer, Wishes},
    query::Query,
};
use crate::{
    Failure,
    rights::Rights,
    store::Store,
    write::{Turns, time_text},
};

/// A request whose caller is authenticated.
pub(super) struct Call<S: Store> {
    pub(super) store: Arc<S>,
    pub(super) turns: Arc<Turns>,
    pub(super) caller: S::Caller,
    pub(super) headers: HeaderMap,
    pub(super) query: Query,
    pub(super) wishes: Wishes,
    pub(super) body: Bytes,
}

impl<S: Store> Call<S> {
    /// Returns the value of a header, if it is text.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// Returns the rights of the caller. `action` is the verb of the request in Kubernetes.
    pub(super) fn rights(&self, action: &'static str) -> Rights<'_, S> {
        Rights { store: &*self.store, caller: &self.caller, action }
    }

    /// Counts memory that this request takes from now on, and refuses it if the caller has too much.
    pub(super) fn count_memory(&self, bytes: usize) -> Result<(), Failure> {
        Ok(self.store.count_memory(&self.caller, bytes)?)
    }

    /// Makes and encodes an answer that may be large, on a thread where that delays no other request.
    pub(super) async fn large(&self, make: impl FnOnce() -> Answer + Send + 'static) -> Result<Answer, Failure> {
        let (wishes, now) = (self.wishes, self.store.now());
        Ok(Answer::response(self.store.compute(&self.caller, move || make().into_response(&wishes, now)).await?))
    }

    /// Returns the wall clock as Kubernetes writes times in metadata.
    pub(super) fn now(&self) -> String {
        time_text(self.store.now().wall_clock)
    }
}
