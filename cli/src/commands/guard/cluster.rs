//! Ends the requests of dead processes in the cluster, and keeps the connection to it ready.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tenure_client::{
    Client, Error,
    v1::{AbandonItem, AbandonRequest, AbandonResponse, release_response::Outcome},
};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    log::Log,
    policy::{Due, Request},
};
use crate::base::fail::{RETRY_DELAY, may_pass};

/// The most items that the cluster accepts in one call.
const MAX_BATCH: usize = 512;
const MAX_CONCURRENT_CALLS: usize = 64;
const RETRY_TIME: Duration = Duration::from_secs(60);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of leases that one message names.
const MAX_NAMED: usize = 3;

/// The result of trying to end a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Ended,
    LeftQueue,
    EndedEarlier,
    Unknown,
    /// It expires as usual, for this reason.
    Left(String),
}

#[derive(Clone)]
pub(super) struct Cluster {
    client: Client,
    log: Log,
    calls: Arc<Semaphore>,
}

impl Cluster {
    pub(super) fn new(client: Client, log: Log) -> Self {
        Self { client, log, calls: Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS)) }
    }

    /// Makes an empty call now and then, so that a handover needs no handshake, and logs changes. It never returns.
    pub(super) async fn stay_connected(&self) {
        let mut previous = None;
        loop {
            let result = self.client.raw().abandon(AbandonRequest::default()).await;
            let state = Some(result.as_ref().err().map(may_pass));
            let text = match &result {
                Ok(_) => "connected to the cluster".to_owned(),
                Err(error) => format!("cannot use the cluster, and will keep trying: {error}"),
            };
            if std::mem::replace(&mut previous, state) != state {
                self.log.write(text);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Ends requests, and logs the results. Returns those that held their leases.
    pub(super) async fn end(&self, due: Vec<Due>) -> Vec<Due> {
        let mut batches = JoinSet::new();
        for batch in due.chunks(MAX_BATCH) {
            let (cluster, batch) = (self.clone(), batch.to_vec());
            batches.spawn(async move {
                let requests = Vec::from_iter(batch.iter().map(|due| due.request.clone()));
                let late = || vec![Fate::Left("the cluster did not respond for a minute".into()); batch.len()];
                let fates = timeout(RETRY_TIME, cluster.end_batch(&requests)).await.unwrap_or_else(|_| late());
                describe(&requests, &fates).into_iter().for_each(|text| cluster.log.write(text));
                Vec::from_iter(
                    batch.into_iter().zip(fates).filter(|(_, fate)| *fate == Fate::Ended).map(|(due, _)| due),
                )
            });
        }
        batches.join_all().await.concat()
    }

    async fn end_batch(&self, batch: &[Request]) -> Vec<Fate> {
        if let Ok(fates) = self.abandon(batch).await {
            return fates;
        }
        // One forbidden request fails its whole batch, and must not keep the others held.
        let mut calls = JoinSet::new();
        for (number, request) in batch.iter().cloned().enumerate() {
            let cluster = self.clone();
            calls.spawn(async move { (number, cluster.end_one(request).await) });
        }
        BTreeMap::from_iter(calls.join_all().await).into_values().collect()
    }

    async fn end_one(&self, request: Request) -> Fate {
        match self.abandon(&[request]).await {
            Ok(mut fates) => fates.pop().unwrap_or(Fate::Unknown),
            Err(error) => Fate::Left(error.failure().message.clone()),
        }
    }

    /// Repeats the call until the cluster decides it. The caller limits the time.
    async fn abandon(&self, requests: &[Request]) -> Result<Vec<Fate>, Error> {
        let item =
            |Request { id, namespace, name, holder, .. }| AbandonItem { namespace, name, holder, request_id: id };
        let request = AbandonRequest { items: requests.iter().cloned().map(item).collect() };
        let _turn = self.calls.acquire().await;
        loop {
            match self.client.raw().abandon(request.clone()).await {
                Err(error) if may_pass(&error) => sleep(RETRY_DELAY).await,
                decided => return Ok(fates(&decided?)),
            }
        }
    }
}

fn fates(response: &AbandonResponse) -> Vec<Fate> {
    let never_granted = response.never_granted.iter().copied().chain(std::iter::repeat(false));
    response.outcomes().zip(never_granted).map(fate).collect()
}

fn fate((outcome, never_granted): (Outcome, bool)) -> Fate {
    match outcome {
        Outcome::Released if never_granted => Fate::LeftQueue,
        Outcome::Released => Fate::Ended,
        Outcome::AlreadyReleased => Fate::EndedEarlier,
        Outcome::NotHolder => Fate::Left("the process had reclaimed it, and the earlier holder may be alive".into()),
        Outcome::Barred | Outcome::Unspecified => Fate::Unknown,
    }
}

/// Returns one message for each distinct result.
fn describe(requests: &[Request], fates: &[Fate]) -> Vec<String> {
    let mut groups = BTreeMap::<&Fate, Vec<&Request>>::new();
    for (request, fate) in requests.iter().zip(fates) {
        groups.entry(fate).or_default().push(request);
    }
    let message = |(fate, requests): (&Fate, Vec<&Request>)| {
        let name = |it: &&Request| format!("{}/{} of {}", it.namespace, it.name, it.holder);
        let mut names = Vec::from_iter(requests.iter().take(MAX_NAMED).map(name)).join(", ");
        if requests.len() > MAX_NAMED {
            names = format!("{names} and {} more", requests.len() - MAX_NAMED);
        }
        match fate {
            Fate::Ended | Fate::LeftQueue => format!("a process died: ended {names}"),
            Fate::EndedEarlier => format!("a process died: {names} had already ended"),
            Fate::Unknown => format!(
                "a process died, but the cluster does not know its request for {names}: unless it died before \
                 sending it, check that the guard has the same credentials and cluster as the application"
            ),
            Fate::Left(reason) => format!("a process died, but {names} will expire as usual: {reason}"),
        }
    };
    groups.into_iter().map(message).collect()
}
