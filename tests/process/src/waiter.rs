//! A request that waits in the queue of a lease, on a stream of its own.

use anyhow::{Context as _, bail};
use tonic::Streaming;

use crate::{
    Api, seconds,
    v1::{self, acquire_response::Result as Answer},
    wait::soon,
};

/// A place in a queue. Dropping it detaches the waiter.
#[derive(Debug)]
pub struct Waiter {
    /// The first answer.
    pub queued: v1::Queued,
    api: Api,
    answers: Streaming<v1::AcquireResponse>,
}

impl Waiter {
    /// Sends a request that waits for ten minutes. Fails unless it is queued.
    pub async fn join(api: &Api, request: v1::AcquireRequest) -> anyhow::Result<Self> {
        let request = v1::AcquireRequest { wait_for: seconds(600), ..request };
        let mut answers = api.lease.clone().acquire(request).await?.into_inner();
        match next(&mut answers).await? {
            Answer::Queued(queued) => Ok(Self { queued, api: api.clone(), answers }),
            other => bail!("the request was not queued: {other:?}"),
        }
    }

    /// Waits until the replica tells this position.
    pub async fn reaches(&mut self, position: u32) -> anyhow::Result<()> {
        loop {
            match next(&mut self.answers).await.with_context(|| format!("waiting for position {position}"))? {
                Answer::Queued(queued) if queued.position == position => return Ok(()),
                Answer::Queued(_) => {}
                other => bail!("the wait has ended before position {position}: {other:?}"),
            }
        }
    }

    /// Waits until the request ends without a grant.
    pub async fn ended(mut self) -> anyhow::Result<v1::Ended> {
        loop {
            match next(&mut self.answers).await? {
                Answer::Queued(_) => {}
                Answer::Ended(ended) => return Ok(ended),
                other => bail!("the request has not ended, but {other:?}"),
            }
        }
    }

    /// Waits for the grant, and claims it by a renewal.
    pub async fn granted(mut self) -> anyhow::Result<v1::Lease> {
        loop {
            match next(&mut self.answers).await? {
                Answer::Queued(_) => {}
                Answer::Granted(v1::Granted { lease: Some(lease), .. }) => {
                    return self.api.renewed(lease.token).await.map(|_| lease);
                }
                other => bail!("the wait has ended without a grant: {other:?}"),
            }
        }
    }
}

/// Returns the next answer of a stream that must go on.
pub(crate) async fn next(answers: &mut Streaming<v1::AcquireResponse>) -> anyhow::Result<Answer> {
    let answer = soon(answers.message()).await.context("the replica says nothing")??;
    answer.and_then(|answer| answer.result).context("the stream has ended")
}
