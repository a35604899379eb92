//! The well-behaved client beside every attack. It holds three leases, one through each replica, and renews each every
//! 0.3 s by a call with a deadline of 2 s. It records the time and the result of each call.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::MissedTickBehavior};
use tonic::Request;

use super::certificates::BYSTANDER;
use crate::{
    api::{self, Api},
    clock,
    kube::{self, KubeApi},
    v1::{AcquireRequest, RenewRequest, renew_result},
};

/// The time between two renewals of a lease.
const RENEW_EVERY: Duration = Duration::from_millis(300);
/// The deadline of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The record of one call.
#[derive(Clone, Copy, Debug)]
struct Call {
    begun: u64,
    took: Duration,
    /// The index of the replica that was asked.
    through: usize,
    fine: bool,
}

/// A summary of the calls in a time span.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    pub(super) calls: usize,
    pub(super) failed: usize,
    pub(super) lost: u64,
    pub(super) median: Duration,
    /// The time that 99 of 100 calls did not exceed. A failed call counts as one that took as long as it may.
    pub(super) p99: Duration,
    pub(super) worst: Duration,
    /// A description of the slowest calls.
    pub(super) slowest: String,
}

/// The number of calls in [`Seen::slowest`].
const SLOWEST_SHOWN: usize = 3;

#[derive(Debug, Default)]
struct Book {
    /// The duration of each lease.
    duration: Duration,
    calls: Mutex<Vec<Call>>,
    lost: AtomicU64,
    /// The time at which each lease was last known to be held.
    held: Mutex<Vec<u64>>,
}

impl Book {
    /// Records a call that has just ended.
    fn record(&self, begun: u64, through: usize, fine: bool) {
        let call = Call { begun, took: clock::since(begun), through, fine };
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
    }
}

/// A running bystander.
#[derive(Debug)]
pub(super) struct Bystander {
    book: Arc<Book>,
    _tasks: JoinSet<()>,
}

impl Bystander {
    /// Acquires the three leases. This uses each connection once, so that all of them are open before the attack.
    /// It keeps one more lease through each connection in `kube`.
    pub(super) async fn spawn(apis: Vec<Api>, kube: Vec<KubeApi>, duration: Duration) -> anyhow::Result<Self> {
        let book = Arc::new(Book { duration, held: Mutex::new(vec![clock::now(); apis.len()]), ..Book::default() });
        let mut tasks = JoinSet::new();
        for home in 0..apis.len() {
            let name = format!("lease-{home}");
            let lease = apis[home].grant(request(&name, duration)).await;
            let lease = lease.with_context(|| format!("the bystander acquires {name}"))?;
            let mut keeper = Keeper { apis: apis.clone(), home, name, token: lease.token, book: Arc::clone(&book) };
            tasks.spawn(async move { keeper.keep().await });
        }
        for (through, api) in kube.into_iter().enumerate() {
            tasks.spawn(keep_like_a_kubelet(api, through, Arc::clone(&book)));
        }
        Ok(Self { book, _tasks: tasks })
    }

    /// Returns the number of leases lost so far, and a summary of the calls since `from`, except those through replicas
    /// that are spared.
    pub(super) fn since(&self, from: u64, spared: &[usize]) -> Seen {
        let calls = self.book.calls.lock().unwrap_or_else(PoisonError::into_inner);
        let mut counted: Vec<&Call> = calls
            .iter()
            .filter(|call| call.begun + clock::nanos(call.took) >= from && !spared.contains(&call.through))
            .collect();
        counted.sort_unstable_by_key(|call| call.took);
        let mut times: Vec<Duration> =
            counted.iter().map(|call| if call.fine { call.took } else { call.took.max(CALL_TIMEOUT) }).collect();
        times.sort_unstable();
        let tell = |call: &&Call| {
            let (ms, after) =
                (call.took.as_millis(), Duration::from_nanos(call.begun.saturating_sub(from)).as_secs_f64());
            format!(
                "{ms} ms through replica {}{}, begun {after:.1} s after the attack",
                call.through + 1,
                if call.fine { "" } else { " (failed)" }
            )
        };
        let silent = self
            .book
            .held
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .filter(|at| clock::since(**at) > self.book.duration)
            .count();
        Seen {
            calls: counted.len(),
            failed: counted.iter().filter(|call| !call.fine).count(),
            // A holder that had no good answer for the whole duration of its lease has lost it, whatever the cluster
            // believes.
            lost: self.book.lost.load(Ordering::Relaxed) + silent as u64,
            median: counted.get(counted.len() / 2).map(|call| call.took).unwrap_or_default(),
            p99: times.get(times.len() * 99 / 100).copied().unwrap_or_default(),
            worst: counted.last().map(|call| call.took).unwrap_or_default(),
            slowest: counted.iter().rev().take(SLOWEST_SHOWN).map(tell).collect::<Vec<_>>().join("; "),
        }
    }
}

fn request(name: &str, duration: Duration) -> AcquireRequest {
    let duration = u64::try_from(duration.as_millis()).unwrap_or(0);
    AcquireRequest { reclaim: true, ..api::acquire(BYSTANDER, name, BYSTANDER, duration) }
}

/// Keeps a lease through the Kubernetes API of one replica. Another token in an answer means that the lease was lost.
async fn keep_like_a_kubelet(api: KubeApi, through: usize, book: Arc<Book>) {
    let name = format!("kube-{through}");
    let path = format!("{}/{name}", kube::leases(BYSTANDER));
    let spec = json!({ "holderIdentity": BYSTANDER, "leaseDurationSeconds": book.duration.as_secs() });
    let mut lease = json!({ "metadata": { "name": name }, "spec": spec });
    let token = |lease: &Value| lease["metadata"]["annotations"]["tenure.dev/token"].clone();
    for renewal in 0..1_000_000 {
        lease["spec"]["renewTime"] = format!("2026-01-01T00:00:00.{renewal:06}Z").into();
        let begun = clock::now();
        let answer = tokio::time::timeout(CALL_TIMEOUT, api.send("PUT", &path, &lease)).await;
        let renewed = answer.ok().and_then(Result::ok).filter(|(code, _)| code.is_success());
        book.record(begun, through, renewed.is_some());
        if let Some((_, renewed)) = renewed {
            book.lost.fetch_add(u64::from(renewal > 0 && token(&renewed) != token(&lease)), Ordering::Relaxed);
            lease = renewed;
        }
        tokio::time::sleep(RENEW_EVERY).await;
    }
}

/// The answer to a renewal.
enum Word {
    Renewed,
    Lost,
    Nothing,
}

struct Keeper {
    apis: Vec<Api>,
    home: usize,
    name: String,
    token: u64,
    book: Arc<Book>,
}

impl Keeper {
    async fn keep(&mut self) {
        let mut ticks = tokio::time::interval(RENEW_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // The first attempt goes to the lease's own replica. If it fails, the next ones go to the other replicas at
            // once, as in every good client.
            for further in 0..self.apis.len() {
                match self.renew((self.home + further) % self.apis.len()).await {
                    Word::Renewed => break,
                    Word::Lost => {
                        self.book.lost.fetch_add(1, Ordering::Relaxed);
                        self.acquire().await;
                        break;
                    }
                    Word::Nothing => {}
                }
            }
        }
    }

    async fn renew(&self, through: usize) -> Word {
        let begun = clock::now();
        let word = match tokio::time::timeout(CALL_TIMEOUT, self.ask(through)).await {
            Ok(Ok(word)) => word,
            Ok(Err(_)) | Err(_) => Word::Nothing,
        };
        self.book.record(begun, through, !matches!(word, Word::Nothing));
        if matches!(word, Word::Renewed) {
            self.held_now();
        }
        word
    }

    async fn ask(&self, through: usize) -> Result<Word, tonic::Status> {
        let mut request = Request::new(tokio_stream::once(RenewRequest { items: vec![api::renewal(self.token)] }));
        request.set_timeout(CALL_TIMEOUT);
        let mut answers = self.apis[through].lease.clone().renew(request).await?.into_inner();
        let answer =
            answers.message().await?.ok_or_else(|| tonic::Status::unavailable("the stream ended without an answer"))?;
        match answer.results.into_iter().next().and_then(|result| result.result) {
            Some(renew_result::Result::Renewed(_)) => Ok(Word::Renewed),
            Some(renew_result::Result::Lost(_)) => Ok(Word::Lost),
            None => Err(tonic::Status::internal("a renewal without a result")),
        }
    }

    async fn acquire(&mut self) {
        for further in 0..self.apis.len() {
            let api = &self.apis[(self.home + further) % self.apis.len()];
            let granted = api.grant(request(&self.name, self.book.duration));
            if let Ok(Ok(lease)) = tokio::time::timeout(CALL_TIMEOUT, granted).await {
                self.token = lease.token;
                self.held_now();
                return;
            }
        }
    }

    fn held_now(&self) {
        if let Some(at) = self.book.held.lock().unwrap_or_else(PoisonError::into_inner).get_mut(self.home) {
            *at = clock::now();
        }
    }
}
