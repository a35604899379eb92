//! A worker in a group of shards, on a stream of its own.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use tonic::Streaming;

use crate::{
    Api, api,
    v1::{self, acquire_response::Result as Answer},
    waiter::next,
};

/// A place in a group. Dropping it detaches the worker.
#[derive(Debug)]
pub struct Worker {
    /// The lease of the group in the first answer.
    pub group: v1::Lease,
    /// The shards that were claimed and not released, by number.
    pub shards: BTreeMap<u32, v1::Lease>,
    request: v1::AcquireRequest,
    api: Api,
    answers: Streaming<v1::AcquireResponse>,
}

impl Worker {
    /// Sends a request, such as one of [`api::worker`]. Fails unless it is queued.
    pub async fn join(api: &Api, request: v1::AcquireRequest) -> anyhow::Result<Self> {
        let mut answers = api.lease.clone().acquire(request.clone()).await?.into_inner();
        match next(&mut answers).await? {
            Answer::Queued(v1::Queued { lease: Some(group), .. }) => {
                Ok(Self { group, shards: BTreeMap::new(), request, api: api.clone(), answers })
            }
            other => bail!("the worker was not queued: {other:?}"),
        }
    }

    /// Sends the request again on a new stream, and keeps the shards.
    pub async fn reattach(&mut self) -> anyhow::Result<()> {
        self.answers = Self::join(&self.api, self.request.clone()).await?.answers;
        Ok(())
    }

    /// Claims what is offered until the worker has this many shards. Returns their numbers.
    pub async fn claim(&mut self, count: usize) -> anyhow::Result<Vec<u32>> {
        while self.shards.len() < count {
            let answer = next(&mut self.answers).await.with_context(|| format!("waiting for {count} shards"))?;
            let Answer::Offered(v1::Offered { shards }) = answer else { bail!("no offer, but {answer:?}") };
            ensure!(!shards.is_empty(), "an offer is empty");
            let claims = self.api.renew(shards.iter().map(|shard| api::renewal(shard.token)).collect()).await?;
            for (shard, claim) in shards.into_iter().zip(claims.results) {
                // An earlier offer may list a shard that was claimed and released since.
                if let Some(v1::renew_result::Result::Renewed(_)) = claim.result {
                    self.shards.insert(shard.number.context("a shard has no number")?, shard);
                }
            }
        }
        Ok(self.shards.keys().copied().collect())
    }

    /// Renews all shards, and returns the numbers of those that are asked to yield. Fails if one is lost.
    pub async fn yielding(&self) -> anyhow::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for (number, shard) in &self.shards {
            numbers.extend(self.api.renewed(shard.token).await?.yield_in.map(|_| number));
        }
        Ok(numbers)
    }

    /// Releases one shard.
    pub async fn release(&mut self, number: u32) -> anyhow::Result<()> {
        let shard = self.shards.remove(&number).with_context(|| format!("the worker has no shard {number}"))?;
        let outcome = self.api.release(&shard.namespace, &shard.name, shard.token).await?.outcome();
        ensure!(outcome == v1::release_response::Outcome::Released, "{}: {outcome:?}", shard.name);
        Ok(())
    }

    /// Gives the place up by a release of the request id.
    pub async fn leave(&self) -> anyhow::Result<()> {
        let v1::AcquireRequest { namespace, name, holder, request_id, .. } = self.request.clone();
        let request = v1::ReleaseRequest { namespace, name, holder, request_id, ..Default::default() };
        self.api.lease.clone().release(request).await?;
        Ok(())
    }

    /// Claims nothing any more, and returns the reason with which the stream ends.
    pub async fn ended(&mut self) -> anyhow::Result<v1::hold::EndReason> {
        loop {
            match next(&mut self.answers).await? {
                Answer::Offered(_) => {}
                Answer::Ended(ended) => return Ok(ended.reason()),
                other => bail!("the place has not ended, but {other:?}"),
            }
        }
    }
}
