//! Renews leases in etcd in two ways. The durable way is a transaction that puts a record again if nobody else has
//! changed it, as Kubernetes renews its leases. The other way is LeaseKeepAlive, which the raft leader keeps in memory
//! only.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Channel};

use super::{
    balancer::request,
    grant,
    pb::{
        Compare, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, RequestOp, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        kv_client::KvClient,
        lease_client::LeaseClient,
        request_op::Request,
    },
};
use crate::load::Op;

/// The value of a record. It is as long as the holder name in Tenure.
const VALUE: &[u8] = crate::tenure::HOLDER.as_bytes();

/// A client that renews one or more records with a compare and a put in one transaction.
#[derive(Debug)]
pub(crate) struct Durable {
    client: KvClient<Channel>,
    keys: Vec<Bytes>,
    /// The revision of all records, which are always put together. `None` before the first put, which compares nothing.
    revision: Option<i64>,
}

impl Durable {
    /// Makes a client and puts its records for the first time.
    pub(crate) async fn new(channel: Channel, who: usize, records: usize) -> anyhow::Result<Self> {
        let keys = (0..records).map(|n| Vec::from(format!("tenure-bench/renew-{who}-{n}")).into()).collect();
        let mut new = Self { client: KvClient::new(channel), keys, revision: None };
        new.once().await?;
        Ok(new)
    }
}

fn put(key: &Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(PutRequest { key: key.to_vec(), value: VALUE.to_vec(), lease: 0 })) }
}

impl Op for Durable {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let compare = |key: &Bytes| {
            let is = TargetUnion::ModRevision(self.revision?);
            Some(Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: key.to_vec(),
                target_union: Some(is),
            })
        };
        let request = TxnRequest {
            compare: self.keys.iter().filter_map(compare).collect(),
            success: self.keys.iter().map(put).collect(),
            failure: Vec::new(),
        };
        let answer = self.client.txn(request).await?.into_inner();
        let (puts, expected) = (answer.responses.len(), self.keys.len());
        ensure!(
            answer.succeeded && puts == expected,
            "not renewed: succeeded {}, {puts} of {expected} puts",
            answer.succeeded
        );
        self.revision = Some(answer.header.context("the response has no header")?.revision);
        Ok(None)
    }
}

/// A client that puts a record without a comparison. It can repeat a put whose outcome is unknown.
#[derive(Debug)]
pub(crate) struct Put {
    pub(crate) client: KvClient<Channel>,
    pub(crate) key: Vec<u8>,
}

impl Op for Put {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let answer =
            self.client.put(PutRequest { key: self.key.clone(), value: VALUE.to_vec(), lease: 0 }).await?.into_inner();
        ensure!(answer.header.is_some_and(|header| header.revision > 0), "no revision");
        Ok(None)
    }
}

/// A client that keeps one lease alive on its own stream, with one message in flight.
#[derive(Debug)]
pub(crate) struct KeepAlive {
    pub(super) id: i64,
    send: mpsc::Sender<LeaseKeepAliveRequest>,
    answers: Streaming<LeaseKeepAliveResponse>,
}

impl KeepAlive {
    pub(crate) async fn open(channel: Channel, ttl: Duration) -> anyhow::Result<Self> {
        let id = grant(&channel, ttl).await?;
        Self::of_lease(channel, id).await
    }

    /// Opens a stream for a lease that exists, and keeps that alive once.
    pub(super) async fn of_lease(channel: Channel, id: i64) -> anyhow::Result<Self> {
        let (send, messages) = mpsc::channel(1);
        send.send(LeaseKeepAliveRequest { id }).await?;
        // The Go client always requires a Raft leader for this stream.
        let messages = request(ReceiverStream::new(messages), true);
        let answers = LeaseClient::new(channel).lease_keep_alive(messages).await?.into_inner();
        let mut opened = Self { id, send, answers };
        opened.answer().await?;
        Ok(opened)
    }

    /// Waits until an idle stream ends or breaks.
    pub(super) async fn closed(&mut self) {
        while self.answer().await.is_ok() {}
    }

    async fn answer(&mut self) -> anyhow::Result<()> {
        let answer = self.answers.message().await?.context("the keep-alive stream ended")?;
        ensure!(answer.id == self.id && answer.ttl > 0, "not kept alive: {answer:?}");
        Ok(())
    }
}

impl Op for KeepAlive {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        self.send.send(LeaseKeepAliveRequest { id: self.id }).await?;
        self.answer().await?;
        Ok(None)
    }
}
