//! Watches one key, or keys with a common prefix.

use anyhow::{Context as _, ensure};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use super::{
    balancer::request,
    pb::{
        Event, WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient, watch_request::RequestUnion,
    },
};

/// An open watch.
#[derive(Debug)]
pub(crate) struct Watch {
    answers: Streaming<WatchResponse>,
    /// The stream of requests. The watch ends when it is dropped.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Watch {
    /// Watches all keys with this prefix from now on.
    pub(crate) async fn open(channel: Channel, prefix: &str) -> anyhow::Result<Self> {
        let mut end = Vec::from(prefix);
        *end.last_mut().context("the prefix is empty")? += 1;
        let create = WatchCreateRequest { key: prefix.into(), range_end: end, start_revision: 0 };
        Self::create(channel, create, false).await
    }

    pub(super) async fn create(
        channel: Channel,
        create: WatchCreateRequest,
        require_leader: bool,
    ) -> anyhow::Result<Self> {
        let (send, requests) = mpsc::channel(1);
        send.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
        let requests = request(ReceiverStream::new(requests), require_leader);
        let mut answers = WatchClient::new(channel).watch(requests).await?.into_inner();
        let first = answers.message().await?.context("the watch has ended")?;
        ensure!(first.created && !first.canceled, "no watch: {first:?}");
        Ok(Self { answers, _requests: send })
    }

    pub(crate) async fn next(&mut self) -> anyhow::Result<Vec<Event>> {
        let answer = self.answers.message().await?.context("the watch has ended")?;
        ensure!(!answer.canceled, "the watch was cancelled: {}", answer.cancel_reason);
        Ok(answer.events)
    }
}
