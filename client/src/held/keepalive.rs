//! The task that renews all leases of a client over one stream. One message renews many leases, and many messages may
//! be unanswered at a time. It runs on one of the runtimes that have asked for a lease, and moves to the next when
//! that one ends.
//!
//! **Invariant**: a lease that was given up is never renewed again, and no lease waits for the answer about another.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap, HashSet},
    sync::{Arc, Mutex, PoisonError, Weak, atomic::Ordering},
    time::Duration,
};

use tenure_proto::v1::{Lost, RenewItem, Renewed, renew_result::Result as Answer};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Mutex as AsyncMutex, mpsc, oneshot},
    task::{JoinError, JoinSet},
};

use crate::{
    base::{
        clock::Readings,
        code::Code,
        convert,
        error::{Error, Failure},
        info::EndReason,
        per_runtime::PerRuntime,
        renewal_policy::{postponed, renewal_delay},
        sleeper::Sleeper,
    },
    held::{
        given_up::send_report,
        hold::{Hold, LostReason},
    },
    raw::{
        client::RawClient,
        hedging::{Answered, Urgency},
        renew::RenewStream,
    },
    transport::shared::Transport,
};

/// The time by which a renewal may be early, to go into one message with others. An early renewal does no harm, and a
/// message for each lease would cost more.
const BATCH_WINDOW: Duration = Duration::from_millis(100);
/// The longest pause after a failed renewal.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The number of leases in one message: below the server's limit of 10,000, and some 50 KB.
const MAX_BATCH: usize = 5_000;

/// A handle to the task, which ends with its last handle.
#[derive(Debug)]
pub(crate) struct Keepalive {
    commands: mpsc::UnboundedSender<Command>,
    raw: RawClient,
    /// The state of the task. The runtime that has its lock runs it, and the others wait for that.
    task: Weak<AsyncMutex<Task>>,
    streams: PerRuntime<(RenewStream, Handle)>,
}

/// The task of a client and its clones, while there are leases to renew.
#[derive(Debug, Default)]
pub(crate) struct SharedKeepalive(Mutex<Weak<Keepalive>>);

/// The time at which a hold is renewed first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FirstRenewal {
    /// One interval after this time, before which the last successful request was sent.
    IntervalAfter(Readings),
    At(Readings),
}

#[derive(Debug)]
enum Command {
    /// Renews a hold, which has this number if it is a shard or a sublease.
    Keep(Arc<Hold>, Option<u32>, FirstRenewal),
    Forget(u64),
    List(oneshot::Sender<Vec<Arc<Hold>>>),
}

impl SharedKeepalive {
    /// Returns the running task, or starts one. Must be called on a tokio runtime.
    pub(crate) fn get(&self, raw: &RawClient) -> Arc<Keepalive> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // A task ends early when all runtimes that could carry it were shut down.
        let alive = running.upgrade().and_then(|keepalive| Some((keepalive.task.upgrade()?, keepalive)));
        let (_task, keepalive) = alive.unwrap_or_else(|| {
            let (commands, received) = mpsc::unbounded_channel();
            let task = Arc::new(AsyncMutex::new(Task::new(raw.transport(), received)));
            let keepalive =
                Keepalive { commands, raw: raw.clone(), task: Arc::downgrade(&task), streams: PerRuntime::default() };
            (task, Arc::new(keepalive))
        });
        keepalive.stream();
        *running = Arc::downgrade(&keepalive);
        keepalive
    }
}

impl Keepalive {
    /// Returns the stream of the present runtime, which stands by for the task from then on.
    pub(crate) fn stream(&self) -> RenewStream {
        let open = || {
            let stream = self.raw.renew_stream();
            if let Some(task) = self.task.upgrade() {
                let stream = stream.clone();
                tokio::spawn(async move { task.lock().await.run(&stream).await });
            }
            (stream, Handle::current())
        };
        self.streams.get_or_make(open).0
    }

    /// Wakes an idle worker of each runtime, which then takes over the timers and sockets if no other worker has them.
    pub(crate) fn wake_runtimes(&self) {
        for (_, runtime) in self.streams.all() {
            runtime.spawn(async {});
        }
    }

    /// Renews a hold from now on, and gives it up when that fails for too long.
    pub(crate) fn keep(&self, hold: &Arc<Hold>, number: Option<u32>, first: FirstRenewal) {
        if let FirstRenewal::At(due) = first {
            hold.expect_renewal_at(due);
        }
        if !self.send(Command::Keep(Arc::clone(hold), number, first)) {
            hold.not_renewed();
        }
    }

    /// Returns the holds that are being renewed.
    pub(crate) async fn holds(&self) -> Vec<Arc<Hold>> {
        let (reply, holds) = oneshot::channel();
        // A task that has ended has no holds.
        self.send(Command::List(reply));
        holds.await.unwrap_or_default()
    }

    /// Stops renewing a hold. Does not block.
    pub(crate) fn forget(&self, token: u64) {
        self.send(Command::Forget(token));
    }

    /// Sends a command, and tells whether the task is still there.
    fn send(&self, command: Command) -> bool {
        let is_sent = self.commands.send(command).is_ok();
        // tokio reserves the task that was woken last for this worker, and no other worker can steal it. If the caller
        // now blocks, renewals would stop. An empty task takes that place, and moves ours to the shared queue.
        if let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
        {
            runtime.spawn(async {});
        }
        is_sent
    }
}

/// A hold that the task renews.
struct Kept {
    hold: Arc<Hold>,
    /// The time of the next renewal; `None` while one is unanswered.
    due: Option<Duration>,
    /// The time of the timer that counts. Earlier timers of the hold are left over and mean nothing.
    next: Duration,
    number: Option<u32>,
}

impl Kept {
    /// Returns what a hold has in common with the one that reclaims it.
    fn identity(&self) -> (&str, &str, Option<u32>, &str) {
        (&self.hold.namespace, &self.hold.name, self.number, &self.hold.holder)
    }
}

/// The answer to one message, with the tokens that it renews.
struct BatchAnswer {
    tokens: Vec<u64>,
    answer: Result<Answered, Error>,
}

/// The state of the task. Times count from `base`.
struct Task {
    transport: Arc<Transport>,
    commands: mpsc::UnboundedReceiver<Command>,
    kept: HashMap<u64, Kept>,
    /// The times at which holds are to be looked at, with their tokens.
    timers: BinaryHeap<Reverse<(Duration, u64)>>,
    answers: JoinSet<BatchAnswer>,
    base: Readings,
}

impl Task {
    fn new(transport: &Arc<Transport>, commands: mpsc::UnboundedReceiver<Command>) -> Self {
        Self {
            transport: Arc::clone(transport),
            commands,
            kept: HashMap::new(),
            timers: BinaryHeap::new(),
            answers: JoinSet::new(),
            base: transport.clock.readings(),
        }
    }

    async fn run(&mut self, stream: &RenewStream) {
        // The renewals that were unanswered when another runtime ended are sent again.
        self.answers = JoinSet::new();
        for (token, kept) in self.kept.iter_mut().filter(|(_, kept)| kept.due.is_none()) {
            (kept.due, kept.next) = (Some(Duration::ZERO), Duration::ZERO);
            self.timers.push(Reverse((kept.next, *token)));
        }
        let mut sleeper = Sleeper::new(&self.transport.clock);
        loop {
            let pause = self.timers.peek().map(|Reverse((at, _))| at.saturating_sub(self.now()));
            tokio::select! {
                // Commands come first, so that no answer is applied to a hold that is to be forgotten.
                biased;
                command = self.commands.recv() => match command {
                    Some(command) => self.apply(command),
                    None => return,
                },
                Some(answer) = self.answers.join_next(), if !self.answers.is_empty() => self.answered(answer),
                () = sleeper.sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
            while let Ok(command) = self.commands.try_recv() {
                self.apply(command);
            }
            self.run_timers(stream);
            self.transport.is_holding.store(!self.kept.is_empty(), Ordering::Relaxed);
        }
    }

    fn now(&self) -> Duration {
        self.transport.clock.readings().elapsed_max(self.base)
    }

    fn apply(&mut self, command: Command) {
        match command {
            Command::Keep(hold, number, first) => {
                let due = Some(match first {
                    FirstRenewal::IntervalAfter(sent) => {
                        sent.elapsed_max(self.base) + delay(&self.transport, &hold, Duration::MAX)
                    }
                    FirstRenewal::At(time) => time.elapsed_max(self.base),
                });
                let token = hold.token;
                self.kept.insert(token, Kept { hold, due, next: Duration::ZERO, number });
                self.set_timer(token);
            }
            Command::Forget(token) => {
                self.kept.remove(&token);
            }
            Command::List(reply) => {
                let _ = reply.send(self.kept.values().map(|kept| Arc::clone(&kept.hold)).collect());
            }
        }
    }

    fn set_timer(&mut self, token: u64) {
        let now = self.now();
        if let Some(kept) = self.kept.get_mut(&token) {
            let give_up = now + kept.hold.until_give_up();
            kept.next = kept.due.map_or(give_up, |due| due.min(give_up));
            self.timers.push(Reverse((kept.next, token)));
        }
    }

    /// Gives up the holds that have run out, and renews those that are due.
    fn run_timers(&mut self, stream: &RenewStream) {
        let now = self.now();
        if self.timers.peek().is_none_or(|Reverse((at, _))| *at > now) {
            return;
        }
        let (mut due, mut still_held) = (Vec::new(), Vec::new());
        let mut urgency = Urgency { left: Duration::MAX, limit: Duration::ZERO, interval: Duration::MAX };
        while let Some(Reverse((at, token))) =
            self.timers.peek().copied().filter(|Reverse((at, _))| *at <= now + BATCH_WINDOW)
        {
            self.timers.pop();
            let Some(kept) = self.kept.get_mut(&token).filter(|kept| kept.next == at) else { continue };
            let left = kept.hold.until_give_up();
            if left.is_zero() {
                kept.hold.not_renewed();
                self.kept.remove(&token);
                continue;
            }
            still_held.push(token);
            let early = BATCH_WINDOW.min(kept.hold.terms.renew_every / 10);
            if kept.due.is_some_and(|due| due <= now + early) {
                kept.due = None;
                kept.hold.renewing_on(stream, self.base.plus(now));
                urgency.left = urgency.left.min(left);
                urgency.limit = urgency.limit.max(left);
                urgency.interval = urgency.interval.min(kept.hold.terms.renew_every);
                due.push(token);
            }
        }
        still_held.into_iter().for_each(|token| self.set_timer(token));
        for tokens in due.chunks(MAX_BATCH) {
            self.renew(stream.clone(), tokens.to_vec(), urgency);
        }
    }

    fn renew(&mut self, stream: RenewStream, tokens: Vec<u64>, urgency: Urgency) {
        let items = tokens.iter().map(|&token| RenewItem { token, ..RenewItem::default() }).collect();
        self.answers.spawn(async move { BatchAnswer { tokens, answer: stream.renew(items, urgency).await } });
    }

    fn answered(&mut self, answer: Result<BatchAnswer, JoinError>) {
        // These tasks do not panic, and nobody aborts them while this one runs.
        let Ok(BatchAnswer { tokens, answer }) = answer else { return };
        let (now, is_overloaded) = (self.now(), answer.as_ref().is_ok_and(|answer| answer.response.overloaded));
        let mut reclaimed = Vec::new();
        for (at, token) in tokens.into_iter().enumerate() {
            let Some(kept) = self.kept.get_mut(&token) else { continue };
            let result =
                answer.as_ref().map(|answer| Some((answer.response.results.get(at)?.result.as_ref()?, answer.sent)));
            match result {
                Ok(Some((Answer::Renewed(Renewed { duration, yield_in, .. }), sent))) => {
                    let duration = convert::duration(*duration).unwrap_or_default();
                    kept.hold.renewed(sent, duration);
                    kept.hold.note_yield(sent, convert::duration(*yield_in));
                    let sent = sent.elapsed_max(self.base);
                    let mut due = sent + delay(&self.transport, &kept.hold, duration);
                    if is_overloaded {
                        due = postponed(due, sent, now + kept.hold.until_give_up());
                        kept.hold.expect_renewal_at(self.base.plus(due));
                    }
                    kept.due = Some(due);
                }
                Ok(Some((Answer::Lost(Lost { reason, .. }), _))) => {
                    kept.hold
                        .lose(LostReason::Ended { reason: convert::end_reason(*reason).unwrap_or(EndReason::Other) });
                }
                Ok(None) => self.failed(token, &missing_result()),
                Err(error) => self.failed(token, error),
            }
            match self.kept.get(&token).and_then(|kept| kept.hold.lost()) {
                Some(LostReason::Ended { reason: EndReason::Reclaimed }) => reclaimed.extend(self.kept.remove(&token)),
                Some(_) => drop(self.kept.remove(&token)),
                None => self.set_timer(token),
            }
        }
        self.report_replaced(&reclaimed);
    }

    /// Tells the cluster that these holders were still running, unless this client has reclaimed their leases itself.
    fn report_replaced(&self, reclaimed: &[Kept]) {
        if reclaimed.is_empty() {
            return;
        }
        let held: HashSet<_> = self.kept.values().map(Kept::identity).collect();
        let raw = RawClient::new(Arc::clone(&self.transport));
        for kept in reclaimed {
            if held.contains(&kept.identity()) {
                kept.hold.omit_report();
            } else {
                send_report(&raw, &kept.hold);
            }
        }
    }

    /// Notes a failed renewal, and plans the next one soon.
    fn failed(&mut self, token: u64, error: &Error) {
        let now = self.now();
        if let Some(kept) = self.kept.get_mut(&token) {
            kept.hold.failed(error);
            let pause = (kept.hold.terms.renew_every / 10).min(MAX_RETRY_DELAY);
            kept.due = Some(now + self.transport.random.jitter(pause));
        }
    }
}

/// Returns the time to the next renewal. The field `renew_within` goes by the shortest lease of a message instead.
fn delay(transport: &Transport, hold: &Hold, granted: Duration) -> Duration {
    renewal_delay(hold.terms.renew_every, granted, hold.terms.jitter, transport.random.fraction())
}

fn missing_result() -> Error {
    let message = "the response has too few results".into();
    Error::OutcomeUnknown(Box::new(Failure::new("renew".into(), String::new(), Code::Internal, message)))
}

impl Drop for Task {
    /// Ends all holds when the last runtime shuts down: nothing renews them any more, and their guards may live on
    /// in another runtime.
    fn drop(&mut self) {
        self.transport.is_holding.store(false, Ordering::Relaxed);
        self.kept.values().for_each(|kept| kept.hold.not_renewed());
        // Holds that are still on their way to this task are not renewed either. The channel is closed first, so that
        // the sender of a later one notices by itself.
        self.commands.close();
        while let Ok(command) = self.commands.try_recv() {
            if let Command::Keep(hold, ..) = command {
                hold.not_renewed();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_proto::v1::{RenewResponse, RenewResult};

    use super::*;
    use crate::{
        Client,
        held::hold::{Terms, safe_duration},
        vectors::{ManualClock, cases, millis},
    };

    #[test]
    fn batches_are_those_of_the_vectors() {
        const HOUR: Duration = Duration::from_secs(3_600);
        let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
        let clock = Arc::new(ManualClock::default());
        let client = Client::builder().endpoints(["a:1"]).clock(Arc::<ManualClock>::clone(&clock)).build().unwrap();
        // The runtime of this stream is gone, so each message comes back at once with its tokens.
        let stream = runtime().block_on(async { client.raw_calls().renew_stream() });
        for case in cases("batching.json", "cases") {
            let mut task = Task::new(client.transport(), mpsc::unbounded_channel().1);
            clock.advance(HOUR);
            let groups = case["holds"].as_array().unwrap().iter();
            let holds = groups.flat_map(|group| (0..group["count"].as_u64().unwrap()).map(move |_| group));
            for (token, group) in (1..).zip(holds) {
                let stop_before = safe_duration(HOUR) - millis(&group["remaining_ms"]);
                let terms = Terms {
                    stop_before,
                    renew_every: millis(&group["renew_every_ms"]),
                    jitter: 0.0,
                    claim_first: false,
                    release_on_panic: false,
                };
                let due = group["due_in_ms"].as_i64().map(|ms| Duration::from_millis((3_600_000 + ms).unsigned_abs()));
                let hold = Arc::new(clock.hold(token, terms, HOUR));
                task.kept.insert(token, Kept { hold, due, next: Duration::ZERO, number: None });
                task.set_timer(token);
            }
            let answers = runtime().block_on(async {
                task.run_timers(&stream);
                std::mem::take(&mut task.answers).join_all().await
            });
            let sizes: serde_json::Value = answers.iter().map(|answer| answer.tokens.len()).collect();
            assert_eq!(sizes, case["messages"], "{}", case["name"]);
        }
    }

    #[test]
    fn report_of_overload_postpones_the_next_renewal() {
        let clock = Arc::new(ManualClock::default());
        let client = Client::builder().endpoints(["a:1"]).clock(Arc::<ManualClock>::clone(&clock)).build().unwrap();
        let [renew_every, stop_before, duration] = [2, 5, 15].map(Duration::from_secs);
        let terms = Terms { stop_before, renew_every, jitter: 0.0, claim_first: false, release_on_panic: false };
        for (overloaded, due) in [(false, renew_every), (true, (safe_duration(duration) - stop_before) / 2)] {
            let mut task = Task::new(client.transport(), mpsc::unbounded_channel().1);
            let hold = Arc::new(clock.hold(1, terms, duration));
            task.kept.insert(1, Kept { hold, due: None, next: Duration::ZERO, number: None });
            let renewed = Renewed { duration: duration.try_into().ok(), ..Renewed::default() };
            let results = vec![RenewResult { result: Some(Answer::Renewed(renewed)) }];
            let response = RenewResponse { results, overloaded, ..RenewResponse::default() };
            task.answered(Ok(BatchAnswer { tokens: vec![1], answer: Ok(Answered { response, sent: task.base }) }));
            assert_eq!(task.kept[&1].due, Some(due));
        }
    }
}
