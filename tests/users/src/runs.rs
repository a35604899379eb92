//! Runners of a job that is due every second. They disagree about the time, fail halfway, and complete too late.

use std::time::{Duration, UNIX_EPOCH};

use rand::RngExt as _;
use tenure_checker::history::{Call, EndReason, HistoryEvent, Outcome, Terms};
use tenure_client::{Error, v1};
use tokio::time::timeout;

use crate::{Environment, User, from_wire, holding::LOOK_EVERY, terms::JOB};

/// The first due time, in seconds since 1970. It is long past on every wall clock, however wrong.
pub(crate) const FIRST_DUE: u64 = 1_000_000;

impl<E: Environment> User<E> {
    /// Runs the job through the SDK until the run ends, at least once or at most once for each due time.
    pub async fn run_job(mut self) {
        while !self.environment.is_ending() {
            self.pause(700).await;
            let (holder, at_most_once) = (self.fresh(), self.rng.random_bool(0.25));
            let terms = self.new_run(&holder, at_most_once);
            let duration = Duration::from_millis(self.pick(&[300, 600, 1_200]));
            let mut run = self.lease_on(JOB, &holder, duration, terms);
            if at_most_once {
                run = run.at_most_once();
            }
            let due = UNIX_EPOCH + Duration::from_millis(terms.due_ms.unwrap_or_default());
            let Ok(Ok(run)) = timeout(self.between(200, 6_000), run.once(due)).await else { continue };
            let Some(run) = run else {
                self.heard_done(holder);
                continue;
            };
            let how_long = self.quickly(1, 500);
            self.believe(&run, how_long, LOOK_EVERY).await;
            if self.rng.random_bool(0.65) {
                self.complete(run.token(), run.complete()).await;
            }
            if self.rng.random_bool(0.85) {
                drop(run.release().await);
            }
        }
    }

    /// Runs the job by hand until the run ends. Never renews, and repeats its requests and its completions.
    pub async fn run_job_by_hand(mut self) {
        while !self.environment.is_ending() {
            self.pause(1_500).await;
            let wait = self.rng.random_bool(0.8).then(|| self.between(50, 2_500));
            let asked = self.new_acquire(JOB.into(), Duration::from_millis(200), wait);
            let terms = self.new_run(&asked.holder, false);
            let token = match self.acquire_on(&asked, terms, false).await {
                Outcome::Granted { lease, .. } => lease.token,
                Outcome::Ended { reason: EndReason::AlreadyDone, .. } => {
                    self.heard_done(asked.holder);
                    continue;
                }
                _ => {
                    self.give_up(&asked).await;
                    continue;
                }
            };
            for _ in 0..self.rng.random_range(1..4) {
                self.pause(300).await;
                let request = v1::CompleteRequest {
                    namespace: asked.namespace.clone(),
                    name: JOB.into(),
                    token,
                    ..Default::default()
                };
                match self.rng.random_range(0..5) {
                    0 => drop(self.acquire_on(&asked, terms, false).await),
                    1 => drop(self.release(JOB, token).await),
                    _ => self.complete(token, self.client.raw().complete(request)).await,
                }
            }
        }
    }

    /// Picks the terms of a run, and records them for a holder. A few runs replace those of earlier due times.
    fn new_run(&mut self, holder: &str, at_most_once: bool) -> Terms {
        let second = self.environment.now() / 1_000_000_000 + self.pick(&[0, 1, 2, 2, 2]);
        let mut terms = Terms { due_ms: Some((FIRST_DUE + second) * 1_000), at_most_once, ..Terms::default() };
        if self.rng.random_bool(0.25) {
            terms = Terms { priority: second.cast_signed(), preempt_after_ms: Some(0), drain_ms: Some(50), ..terms };
        }
        self.environment.record(HistoryEvent::Terms { lease: self.full_name(JOB), holder: holder.into(), terms });
        terms
    }

    fn heard_done(&self, holder: String) {
        self.environment.record(HistoryEvent::AlreadyDone { lease: self.full_name(JOB), holder });
        self.environment.covered("run already done");
    }

    /// Records a call that completes the run of a token.
    pub(crate) async fn complete<T>(&self, token: u64, call: impl Future<Output = Result<T, Error>>) {
        let op = self.begin(None, Call::Complete { lease: self.full_name(JOB), token });
        match self.end(op, from_wire::completed(call.await.err().as_ref())) {
            Outcome::Completed => self.environment.covered("run completed"),
            Outcome::Lost { .. } => self.environment.covered("completion came too late"),
            _ => {}
        }
    }
}
