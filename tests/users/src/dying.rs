//! Guarded processes that die at any stage of a request, and the call by which their guard then ends the requests.
//!
//! They send their requests by hand, because the SDK replaces a request id without telling its caller. Each keeps its
//! holder name across restarts.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt as _;
use tenure_checker::history::{Belief, Call, HistoryEvent, Outcome, RequestName, Share, Terms};
use tenure_client::v1::{self, acquire_response};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    AcquireCall, Environment, User, from_wire,
    holding::ELECTION,
    runs::FIRST_DUE,
    terms::{GROUP, JOB, POOL},
};

/// The duration of a shard.
const SHARD_DURATION: Duration = Duration::from_millis(1_500);
/// The wait of a candidate or a worker, which is longer than a run.
const LONG_WAIT: Duration = Duration::from_secs(600);
/// The time between two looks at whether the run ends.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// An environment in which a process can die.
pub trait Mortal: Environment {
    /// Returns the name of the process, unique in the history.
    fn process(&self) -> String;

    /// Tells that a request has reached a stage, at which the process may be killed.
    fn reaches(&self, stage: Stage);
}

/// The progress of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The request is registered, and has no answer yet.
    Sent,
    /// The request has a place in the queue.
    Queued,
    /// The grant has arrived, and was not renewed yet.
    Granted,
    /// The holder has renewed its grant, and acts on it.
    Holding,
}

/// The kind of lease that a guarded process asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// One of the leases that all users compete for.
    Lock,
    /// The lease of the election.
    Leadership,
    /// A permit of the semaphore.
    Permit,
    /// A run of the job.
    Run,
}

impl<E: Mortal> User<E> {
    /// Acquires and holds one lease after the other, until the process dies or the run ends.
    pub async fn hold_guarded(mut self, wanted: Wanted, holder: String) {
        while !self.environment.is_ending() {
            self.pause(500).await;
            let (asked, terms) = self.new_guarded(wanted, &holder);
            self.register(&asked, terms);
            let sent = self.environment.now();
            let on_queued = || self.environment.reaches(Stage::Queued);
            let acquire = self.send_acquire_with(asked.call(), asked.request_on(terms), on_queued);
            let outcome = tokio::select! { biased; outcome = acquire => Some(outcome), () = self.ending() => None };
            let Some(Outcome::Granted { lease, must_renew, valid_for_ms, .. }) = outcome else {
                self.give_up(&asked).await;
                continue;
            };
            let valid_ms = if must_renew { valid_for_ms } else { from_wire::milliseconds(Some(asked.duration)) };
            let deadline = deadline_after(sent, valid_ms);
            let belief = self.new_belief(lease.lease, &asked.holder, lease.token, deadline);
            let how_long = self.between(1, 1_200);
            self.keep_until(belief, asked.duration, sleep(how_long)).await;
            if wanted == Wanted::Run && self.rng.random_bool(0.5) {
                let namespace = asked.namespace.clone();
                let name = asked.name.clone();
                let request = v1::CompleteRequest { namespace, name, token: lease.token, ..Default::default() };
                self.complete(lease.token, self.client.raw().complete(request)).await;
            }
            self.release(&asked.name, lease.token).await;
        }
    }

    fn new_guarded(&mut self, wanted: Wanted, holder: &str) -> (AcquireCall, Terms) {
        let mut terms = Terms::default();
        let mut holder = holder.to_owned();
        let mut wait = self.rng.random_bool(0.8).then(|| self.between(50, 3_000));
        let name = match wanted {
            Wanted::Lock => self.lease(),
            Wanted::Leadership => {
                wait = Some(LONG_WAIT);
                ELECTION.into()
            }
            Wanted::Permit => {
                terms.share = Some(Share { limit: 2, weight: 1 });
                POOL.into()
            }
            Wanted::Run => {
                let second = FIRST_DUE + self.environment.now() / 1_000_000_000;
                terms.due_ms = Some(second * 1_000);
                holder = format!("{holder}-{second}");
                JOB.into()
            }
        };
        let duration = self.duration();
        (AcquireCall { holder, ..self.new_acquire(name, duration, wait) }, terms)
    }

    /// Is a worker in a group of `count` shards, until the process dies or the run ends. If another process with the
    /// same holder name takes its place, it works on its shards for a while before it joins again.
    pub async fn work_guarded(mut self, holder: String, count: u32) {
        let terms = Terms { shards: Some(count), drain_ms: Some(300), ..Terms::default() };
        while !self.environment.is_ending() {
            self.pause(500).await;
            let plain = self.new_acquire(GROUP.into(), SHARD_DURATION, Some(LONG_WAIT));
            let asked = AcquireCall { holder: holder.clone(), request_id: self.fresh(), ..plain };
            self.register(&asked, terms);
            let (stop, stopped) = watch::channel(());
            let mut consumers = JoinSet::new();
            let work = self.take_offers(&asked, terms, &mut consumers, &stopped);
            tokio::select! { biased; () = work => {}, () = self.ending() => {} }
            self.give_up(&asked).await;
            let _ = timeout(self.between(500, 4_000), self.ending()).await;
            drop(stop);
            consumers.join_all().await;
        }
    }

    /// Starts a consumer for each shard that is offered to a request, until its place ends.
    async fn take_offers(
        &self,
        asked: &AcquireCall,
        terms: Terms,
        consumers: &mut JoinSet<()>,
        stopped: &watch::Receiver<()>,
    ) {
        let mut answers = self.client.raw().acquire(asked.request_on(terms));
        let mut tokens = BTreeSet::new();
        while let Ok(Some(v1::AcquireResponse { result: Some(answer), .. })) = answers.next().await {
            let shards = match answer {
                acquire_response::Result::Offered(offered) => offered.shards,
                acquire_response::Result::Queued(_) => {
                    self.environment.reaches(Stage::Queued);
                    continue;
                }
                _ => return,
            };
            for shard in shards.iter().map(from_wire::state).filter(|shard| tokens.insert(shard.token)) {
                self.environment.record(HistoryEvent::Offered { request: asked.request_name(), token: shard.token });
                let belief = self.new_belief(shard.lease, &asked.holder, shard.token, 0);
                consumers.spawn(self.clone().work_on_shard(belief, stopped.clone()));
            }
        }
    }

    async fn work_on_shard(self, belief: Belief, mut stopped: watch::Receiver<()>) {
        let token = belief.token;
        self.keep_until(belief, SHARD_DURATION, async { drop(stopped.changed().await) }).await;
        self.release(GROUP, token).await;
    }

    fn register(&self, asked: &AcquireCall, terms: Terms) {
        let request = asked.request_name();
        let environment = &self.environment;
        environment.record(HistoryEvent::Terms { lease: request.lease.clone(), holder: asked.holder.clone(), terms });
        environment.record(HistoryEvent::Registered { process: environment.process(), request });
        environment.reaches(Stage::Sent);
    }

    fn new_belief(&self, lease: String, holder: &str, token: u64, deadline: u64) -> Belief {
        Belief { belief: self.environment.next_id(), lease, holder: holder.into(), token, deadline }
    }

    /// Acts as the holder until `stop` is ready or the hold is lost. If the deadline of the grant has passed, the
    /// belief begins with the first renewal.
    async fn keep_until(&self, belief: Belief, duration: Duration, stop: impl Future<Output = ()>) {
        let number = belief.belief;
        tokio::select! { biased; () = stop => {}, _ = self.renew_while_held(belief, duration) => {} }
        self.environment.record_doubt(number, self.environment.now());
    }

    async fn renew_while_held(&self, mut belief: Belief, duration: Duration) -> Option<()> {
        let environment = &self.environment;
        let name = belief.lease.split_once('/')?.1.to_owned();
        let time_until = |deadline: u64| deadline.checked_sub(environment.now()).map(Duration::from_nanos);
        let mut is_acting = time_until(belief.deadline).is_some();
        if is_acting {
            environment.record(HistoryEvent::Believe(belief.clone()));
        }
        environment.reaches(Stage::Granted);
        loop {
            let sent = environment.now();
            let limit = if is_acting { time_until(belief.deadline)? } else { duration };
            let outcome = timeout(limit, self.renew(&name, belief.token, None)).await.ok()?;
            let Outcome::Renewed { duration_ms, .. } = outcome else { return None };
            belief.deadline = belief.deadline.max(deadline_after(sent, duration_ms));
            let left = time_until(belief.deadline)?;
            is_acting = true;
            environment.record(HistoryEvent::Believe(belief.clone()));
            environment.reaches(Stage::Holding);
            sleep(left / 3).await;
        }
    }

    /// Waits until the run ends.
    async fn ending(&self) {
        while !self.environment.is_ending() {
            sleep(LOOK_EVERY).await;
        }
    }
}

impl<E: Environment> User<E> {
    /// Abandons requests in one call, and returns the outcome for each of them.
    pub async fn abandon(&self, requests: &[RequestName]) -> Vec<Outcome> {
        let ops: Vec<_> = requests.iter().map(|request| self.begin(None, Call::Abandon(request.clone()))).collect();
        let item = |RequestName { lease, holder, request_id }: &RequestName| {
            let (namespace, name) = lease.split_once('/').unwrap_or_default();
            v1::AbandonItem {
                namespace: namespace.into(),
                name: name.into(),
                holder: holder.clone(),
                request_id: request_id.clone(),
            }
        };
        let answer = self.client.raw().abandon(v1::AbandonRequest { items: requests.iter().map(item).collect() }).await;
        let outcome = |at| answer.as_ref().map_or_else(from_wire::failed, |answer| from_wire::abandoned(answer, at));
        ops.into_iter().enumerate().map(|(at, op)| self.end(op, outcome(at))).collect()
    }
}

/// Returns the true time until which a holder may rely on a duration that counts from `sent`, with the SDK's margin.
fn deadline_after(sent: u64, duration_ms: u64) -> u64 {
    (sent + duration_ms * 998_000).saturating_sub(1_000_000)
}
