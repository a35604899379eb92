//! An agent that renews many leases on one stream, in batches at regular intervals. If its replica fails, it continues
//! with another one.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use hdrhistogram::Histogram;

use super::renew::Renewals;
use crate::{
    clock::{self, Moment},
    connect,
    load::{histogram, nanos},
};

/// The time to wait for an answer before the agent asks another replica.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The settings and counters that all agents share.
#[derive(Debug)]
pub(crate) struct Round {
    begun: Moment,
    /// The time between two renewals of a batch.
    every: Duration,
    latency: RefCell<Histogram<u64>>,
    renewed: Cell<u64>,
    retried: Cell<u64>,
    over: Cell<bool>,
}

/// The counters since the previous lap.
#[derive(Debug)]
pub(crate) struct Lap {
    /// The latency of each message, from the time at which it was due.
    pub(crate) latency: Histogram<u64>,
    /// The number of renewals.
    pub(crate) renewed: u64,
    /// The number of messages that were sent again, usually to another replica.
    pub(crate) retried: u64,
}

impl Round {
    pub(crate) fn new(every: Duration) -> anyhow::Result<Rc<Self>> {
        let latency = RefCell::new(histogram()?);
        Ok(Rc::new(Self {
            begun: clock::now(),
            every,
            latency,
            renewed: Cell::new(0),
            retried: Cell::new(0),
            over: Cell::new(false),
        }))
    }

    pub(crate) fn lap(&self) -> anyhow::Result<Lap> {
        Ok(Lap {
            latency: self.latency.replace(histogram()?),
            renewed: self.renewed.take(),
            retried: self.retried.take(),
        })
    }

    pub(crate) fn end(&self) {
        self.over.set(true);
    }
}

/// Renews the batches of tokens until the round is over. `share`, from 0 to 1, is the part of the time between two
/// messages that passes before the first one, so that the agents do not send at the same time.
pub(crate) async fn keep(
    endpoints: Vec<connect::Address>,
    mut at: usize,
    batches: Vec<Vec<u64>>,
    share: f64,
    round: Rc<Round>,
) -> anyhow::Result<()> {
    let pause = round.every / u32::try_from(batches.len())?;
    let mut due = round.begun.passed() + pause.mul_f64(share);
    let mut stream: Option<Renewals> = None;
    for batch in batches.iter().cycle() {
        tokio::time::sleep(due.saturating_sub(round.begun.passed())).await;
        if round.over.get() {
            break;
        }
        loop {
            match tokio::time::timeout(ANSWER_TIMEOUT, send(&endpoints[at % endpoints.len()], &mut stream, batch)).await
            {
                Ok(Ok(())) => break,
                // The agent tries again after a refusal or a broken connection. A lost lease ends the run.
                Ok(Err(error)) if !is_transient(&error) => return Err(error),
                _ => {
                    round.retried.set(round.retried.get() + 1);
                    (stream, at) = (None, at + 1);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        round.latency.borrow_mut().record(nanos(round.begun.passed().saturating_sub(due))?)?;
        round.renewed.set(round.renewed.get() + batch.len() as u64);
        due += pause;
    }
    Ok(())
}

fn is_transient(error: &anyhow::Error) -> bool {
    error.is::<tonic::Status>() || error.is::<tonic::transport::Error>() || error.is::<super::renew::Ended>()
}

async fn send(address: &connect::Address, stream: &mut Option<Renewals>, tokens: &[u64]) -> anyhow::Result<()> {
    match stream {
        Some(open) => open.renew(tokens).await,
        None => {
            // Opening the stream renews these leases, too.
            *stream = Some(Renewals::open(connect::channel(address).await?, tokens).await?);
            Ok(())
        }
    }
}
