//! A bounded queue of commands, which gives each of them exactly one reply.
//!
//! Priority commands are drained before ordinary ones: renewals, releases by token, and sessions. They keep something
//! held, or make room. Both classes have limits of their own, so that no renewal is refused because other writes wait.
//! In each class, one source of clients leaves room for the others. A drain takes whatever there is, but routine
//! commands alone ask for one only after a [`RoutinePause`].

use std::{
    collections::{HashMap, VecDeque},
    ops::{AddAssign, SubAssign},
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message;
use tenure_proto::peer::v1::Command;
use tokio::runtime::Handle;

use super::{
    batching::{RoutinePause, max_routine},
    notify::CoalescingNotify,
    reply::{Reply, SubmitFailure},
};
use crate::{
    base::clock::Moment,
    ports::admission::{SourceKey, may_have},
    storage::wire::nature::{Class, Nature},
};

/// A command in the queue.
#[derive(Debug)]
pub(super) struct QueuedCommand {
    /// The command, shared with its sender, which may have to send it again.
    pub(super) command: Arc<Command>,
    /// The encoded size of the command in bytes.
    pub(super) size: usize,
    /// The source of clients that sent the command.
    pub(super) source: SourceKey,
    pub(super) reply: Reply,
    pub(super) queued_at: Moment,
    pub(super) class: Class,
    weight: usize,
}

impl QueuedCommand {
    fn load(&self) -> Load {
        Load { weight: self.weight, bytes: self.size }
    }
}

/// The largest number of encoded bytes that may wait in each class. One command is always admitted, however long it is.
const MAX_CLASS_BYTES: usize = 32 << 20;

/// The queue, which many senders fill and one task drains.
#[derive(Debug)]
pub(super) struct CommandQueue {
    queues: Arc<Mutex<Queues>>,
    work: Arc<CoalescingNotify>,
    /// Set if calls are served on another thread than the one that drains.
    has_remote_calls: bool,
    limit: usize,
}

#[derive(Debug)]
struct Queues {
    priority: Queue,
    ordinary: Queue,
    pause: RoutinePause,
    /// The failure that every command gets while the queue is closed.
    closed: Option<SubmitFailure>,
}

#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<QueuedCommand>,
    /// The number of routine ones among them.
    routine: usize,
    /// The number of routine commands, including those that were drained.
    #[cfg(test)]
    routine_total: usize,
    load: Load,
    /// The load of each source. The map keeps its capacity, so that counting allocates nothing.
    by_source: HashMap<SourceKey, Load>,
}

/// The load of commands: their weight, which is larger for renewals of many leases, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Load {
    weight: usize,
    bytes: usize,
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.weight += other.weight;
        self.bytes += other.bytes;
    }
}

impl SubAssign for Load {
    fn sub_assign(&mut self, other: Self) {
        self.weight -= other.weight;
        self.bytes -= other.bytes;
    }
}

impl Queue {
    fn has_room(&self, source: SourceKey, new: Load, limit: usize) -> bool {
        let own = self.by_source.get(&source).copied().unwrap_or_default();
        // An empty queue admits one command, however heavy.
        self.load.weight == 0
            || (may_have(own.weight, self.load.weight, new.weight, limit)
                && may_have(own.bytes, self.load.bytes, new.bytes, MAX_CLASS_BYTES))
    }

    fn push(&mut self, job: QueuedCommand) {
        self.routine += usize::from(job.reply.is_routine);
        #[cfg(test)]
        if job.reply.is_routine {
            self.routine_total += 1;
        }
        self.load += job.load();
        *self.by_source.entry(job.source).or_default() += job.load();
        self.jobs.push_back(job);
    }

    fn pop_if(&mut self, wanted: impl Fn(&QueuedCommand) -> bool) -> Option<QueuedCommand> {
        let job = self.jobs.pop_front_if(|job| wanted(job))?;
        self.routine -= usize::from(job.reply.is_routine);
        self.load -= job.load();
        if let Some(own) = self.by_source.get_mut(&job.source) {
            *own -= job.load();
            if own.weight == 0 {
                self.by_source.remove(&job.source);
            }
        }
        Some(job)
    }
}

impl CommandQueue {
    /// Creates a closed queue. `limit` is the weight that may wait in each class. A renewal weighs by its leases.
    pub(super) fn new(limit: usize) -> Self {
        let closed = Some(SubmitFailure::NotLeader);
        let queues =
            Queues { priority: Queue::default(), ordinary: Queue::default(), pause: RoutinePause::default(), closed };
        Self { queues: Arc::new(Mutex::new(queues)), work: Arc::default(), has_remote_calls: false, limit }
    }

    /// Creates a closed queue for a replica. `clients` is the runtime that serves calls, if that is on another thread.
    pub(super) fn for_calls(limit: usize, clients: Option<&Handle>) -> Self {
        Self { has_remote_calls: clients.is_some(), ..Self::new(limit) }
    }

    /// Returns the number of commands that wait.
    pub(super) fn commands(&self) -> usize {
        let queues = self.queues.lock();
        queues.priority.jobs.len() + queues.ordinary.jobs.len()
    }

    /// Returns the number of routine commands that were queued since the queue was opened.
    #[cfg(test)]
    pub(super) fn routine_total(&self) -> usize {
        self.queues.lock().priority.routine_total
    }

    /// Tells whether commands wait for which a drain is due. During a pause, routine ones only go along with others.
    pub(super) fn is_ready(&self) -> bool {
        let queues = self.queues.lock();
        queues.pause.is_ready(queues.priority.jobs.len() + queues.ordinary.jobs.len(), queues.priority.routine)
    }

    /// Returns the weight that waits in a class.
    pub(super) fn waiting(&self, class: Class) -> usize {
        let queues = self.queues.lock();
        match class {
            Class::Priority => queues.priority.load.weight,
            Class::Ordinary => queues.ordinary.load.weight,
        }
    }

    /// Queues a command, or replies at once that it is refused.
    pub(super) fn push(&self, command: Arc<Command>, source: SourceKey, mut reply: Reply) {
        let (Nature { class, weight, .. }, size) = (Nature::of(&command), command.encoded_len());
        let is_remote = self.has_remote_calls && reply.is_for_call();
        let queued_at = Moment::now();
        let mut queues = self.queues.lock();
        reply.is_routine &= queues.priority.routine < max_routine(self.limit);
        let is_routine = reply.is_routine;
        let job = QueuedCommand { command, size, source, reply, queued_at, class, weight };
        let closed = queues.closed.clone();
        let queue = match class {
            Class::Priority => &mut queues.priority,
            Class::Ordinary => &mut queues.ordinary,
        };
        let full = !queue.has_room(source, job.load(), self.limit);
        if let Some(failure) = closed.or(full.then_some(SubmitFailure::Overloaded)) {
            drop(queues);
            return job.reply.send(Err(failure));
        }
        queue.push(job);
        let must_wake = queues.pause.on_arrival(is_routine);
        drop(queues);
        if !must_wake {
            return;
        }
        if is_remote { self.work.notify_after_this_round() } else { self.work.notify() }
    }

    /// Takes at most this many commands and bytes, except that the first command may exceed the bytes. An eighth is
    /// reserved for ordinary commands while any of them wait.
    pub(super) fn drain(&self, commands: usize, bytes: usize) -> Vec<QueuedCommand> {
        self.drain_limited(commands, bytes, commands)
    }

    /// Takes commands like [`CommandQueue::drain`], but at most `ordinary` ordinary ones.
    pub(super) fn drain_limited(&self, commands: usize, bytes: usize, ordinary: usize) -> Vec<QueuedCommand> {
        let mut queues = self.queues.lock();
        let queues = &mut *queues;
        let waiting = queues.priority.jobs.len() + queues.ordinary.jobs.len();
        let mut batch = Batch { jobs: Vec::with_capacity(waiting.min(commands)), bytes: 0 };
        let reserved = if queues.ordinary.jobs.is_empty() { 0 } else { 8 };
        batch.take(
            &mut queues.priority,
            commands - commands.checked_div(reserved).unwrap_or(0),
            bytes - bytes.checked_div(reserved).unwrap_or(0),
        );
        let with_ordinary = commands.min(batch.jobs.len() + ordinary);
        batch.take(&mut queues.ordinary, with_ordinary, bytes);
        batch.take(&mut queues.priority, commands, bytes);
        if batch.jobs.iter().any(|job| job.reply.is_routine)
            && let Some(timeout) = queues.pause.on_routine_batch()
        {
            tokio::spawn(run_pause_timer(Arc::downgrade(&self.queues), Arc::clone(&self.work), timeout));
        }
        batch.jobs
    }

    /// Takes commands like [`CommandQueue::drain`], but only priority commands.
    pub(super) fn drain_priority(&self, commands: usize, bytes: usize) -> Vec<QueuedCommand> {
        let mut batch = Batch { jobs: Vec::new(), bytes: 0 };
        batch.take(&mut self.queues.lock().priority, commands, bytes);
        batch.jobs
    }

    /// Resolves when the queue [is ready](Self::is_ready). Only one task may wait at a time.
    pub(super) async fn wait(&self) {
        while !self.is_ready() {
            self.work.wait().await;
        }
    }

    /// Resolves when a command was queued since the last wait. Only one task may wait at a time.
    pub(super) async fn wait_for_another(&self) {
        self.work.wait().await;
    }

    /// Returns all commands that wait, if they are ordinary ones, and from one to `most`.
    pub(super) fn few_ordinary(&self, most: usize) -> Option<Vec<Arc<Command>>> {
        let queues = self.queues.lock();
        let jobs = &queues.ordinary.jobs;
        (queues.priority.jobs.is_empty() && (1..=most).contains(&jobs.len()))
            .then(|| jobs.iter().map(|job| Arc::clone(&job.command)).collect())
    }

    /// Resolves when the queue is ready and has priority commands. Only one task may wait at a time.
    pub(super) async fn wait_priority(&self) {
        while self.waiting(Class::Priority) == 0 || !self.is_ready() {
            self.work.wait().await;
        }
    }

    pub(super) fn open(&self) {
        self.queues.lock().closed = None;
    }

    /// Closes the queue. All waiting commands, and all that come later, fail with `why`.
    pub(super) fn close(&self, why: SubmitFailure) {
        let (priority, ordinary) = {
            let mut queues = self.queues.lock();
            queues.closed = Some(why.clone());
            (std::mem::take(&mut queues.priority), std::mem::take(&mut queues.ordinary))
        };
        for job in priority.jobs.into_iter().chain(ordinary.jobs) {
            job.reply.send(Err(why.clone()));
        }
    }
}

/// Runs the timers of one pause. It does not keep the commands of a dropped queue alive.
async fn run_pause_timer(queues: Weak<Mutex<Queues>>, work: Arc<CoalescingNotify>, first: Duration) {
    let mut next = Some(first);
    while let Some(timeout) = next {
        tokio::time::sleep(timeout).await;
        let Some(queues) = queues.upgrade() else { return };
        let step = queues.lock().pause.on_timeout();
        if step.wake {
            work.notify();
        }
        next = step.timeout;
    }
}

struct Batch {
    jobs: Vec<QueuedCommand>,
    bytes: usize,
}

impl Batch {
    fn take(&mut self, queue: &mut Queue, commands: usize, bytes: usize) {
        while self.jobs.len() < commands {
            let Some(job) = queue.pop_if(|job| self.jobs.is_empty() || self.bytes + job.size <= bytes) else { return };
            // Dropping abandoned commands saves work for a raft leader that is behind.
            if job.reply.is_unwanted() {
                job.reply.send(Err(SubmitFailure::Unwanted));
            } else {
                self.bytes += job.size;
                self.jobs.push(job);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tenure_proto::peer::v1::{Acquire, Delete, KeepSession, Renew, command::Kind};
    use tokio::{
        sync::{mpsc, oneshot},
        time::timeout,
    };

    use super::{
        super::{
            batching::{MAX_ROUTINE, ROUTINE_PAUSE},
            reply::SubmitResult,
        },
        *,
    };

    fn renew(items: usize) -> Arc<Command> {
        Arc::new(Command::from(Kind::Renew(Renew { tokens: vec![1; items], ..Renew::default() })))
    }

    fn delete() -> Arc<Command> {
        Arc::new(Command::from(Kind::Delete(Delete::default())))
    }

    fn open(limit: usize) -> CommandQueue {
        let queue = CommandQueue::new(limit);
        queue.open();
        queue
    }

    fn push(queue: &CommandQueue, command: &Arc<Command>) -> oneshot::Receiver<SubmitResult> {
        // Each command comes from another source.
        static NEXT: AtomicU32 = AtomicU32::new(1_000);
        push_from(queue, NEXT.fetch_add(1, Ordering::Relaxed), command)
    }

    fn push_from(queue: &CommandQueue, source: u32, command: &Arc<Command>) -> oneshot::Receiver<SubmitResult> {
        let (reply, rx) = Reply::to_call();
        queue.push(Arc::clone(command), SourceKey(source), reply);
        rx
    }

    fn is_delete(job: &QueuedCommand) -> bool {
        matches!(job.command.kind, Some(Kind::Delete(_)))
    }

    #[test]
    fn renewals_overtake_ordinary_commands() {
        let queue = open(100);
        let keep = Arc::new(Command::from(Kind::KeepSession(KeepSession::default())));
        let _waiting = [push(&queue, &delete()), push(&queue, &renew(1)), push(&queue, &delete()), push(&queue, &keep)];
        let order: Vec<_> = queue.drain(100, 10_000).iter().map(is_delete).collect();
        assert_eq!(order, [false, false, true, true]);
    }

    #[test]
    fn ordinary_commands_are_not_starved_by_renewals() {
        let queue = open(100);
        let _renewals: Vec<_> = (0..50).map(|_| push(&queue, &renew(1))).collect();
        let _deletes: Vec<_> = (0..50).map(|_| push(&queue, &delete())).collect();
        let batch = queue.drain(16, 10_000);
        assert_eq!(batch.len(), 16);
        assert_eq!(batch.iter().filter(|job| is_delete(job)).count(), 2);
    }

    #[test]
    fn entry_can_be_limited_to_fewer_ordinary_commands() {
        let queue = open(100);
        let _deletes: Vec<_> = (0..20).map(|_| push(&queue, &delete())).collect();
        let _renewals: Vec<_> = (0..20).map(|_| push(&queue, &renew(1))).collect();
        let batch = queue.drain_limited(100, 10_000, 5);
        assert_eq!((batch.len(), batch.iter().filter(|job| is_delete(job)).count()), (25, 5));
    }

    #[test]
    fn full_queue_refuses_and_drained_one_accepts_again() {
        let queue = open(2);
        let mut waiting = [push(&queue, &delete()), push(&queue, &delete()), push(&queue, &delete())];
        assert_eq!(waiting[2].try_recv(), Ok(Err(SubmitFailure::Overloaded)));
        assert_eq!(waiting[1].try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(queue.drain(100, 10_000).len(), 2);
        let mut again = push(&queue, &delete());
        assert_eq!(again.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[test]
    fn full_ordinary_queue_refuses_no_priority_command() {
        let queue = open(2);
        let _writes: Vec<_> = (0..3).map(|_| push(&queue, &delete())).collect();
        let mut renewals = [push(&queue, &renew(1)), push(&queue, &renew(1)), push(&queue, &renew(1))];
        let replies = renewals.each_mut().map(|renewal| renewal.try_recv());
        let waits = Err(oneshot::error::TryRecvError::Empty);
        assert_eq!(replies, [waits.clone(), waits, Ok(Err(SubmitFailure::Overloaded))]);
        assert_eq!((queue.waiting(Class::Priority), queue.waiting(Class::Ordinary)), (2, 2));
        assert_eq!(queue.drain_priority(100, 10_000).len(), 2);
        assert_eq!((queue.waiting(Class::Priority), queue.waiting(Class::Ordinary)), (0, 2));
    }

    #[test]
    fn source_that_floods_the_queue_is_refused_and_others_are_not() {
        let queue = open(1_000);
        let waits =
            |done: &mut oneshot::Receiver<SubmitResult>| done.try_recv() == Err(oneshot::error::TryRecvError::Empty);
        let flood = |source| {
            (0..2_000)
                .map(|_| push_from(&queue, source, &renew(1)))
                .filter_map(|mut done| waits(&mut done).then_some(done))
                .collect()
        };
        let floods: [Vec<_>; 3] = [flood(1), flood(2), flood(3)];
        assert_eq!(floods.each_ref().map(Vec::len), [250, 187, 141], "each source leaves three times as much free");
        let mut others: Vec<_> = (4..104).map(|source| push_from(&queue, source, &renew(100))).collect();
        assert!(others.iter_mut().all(waits));
        assert_eq!(queue.drain(10_000, 1 << 20).len(), 678);
        assert!(waits(&mut push_from(&queue, 1, &renew(1))), "drained commands do not count any more");
    }

    #[test]
    fn queue_is_bounded_in_bytes_too() {
        let queue = open(1_000);
        let large = Acquire { holder_data: vec![0; MAX_CLASS_BYTES / 2].into(), ..Acquire::default() };
        let large = Arc::new(Command::from(Kind::Acquire(large)));
        let mut waiting = [push(&queue, &large), push(&queue, &large), push(&queue, &delete())];
        assert_eq!(waiting[1].try_recv(), Ok(Err(SubmitFailure::Overloaded)));
        assert_eq!(waiting[2].try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(queue.drain(1, 1).len(), 1);
        let mut again = push(&queue, &large);
        assert_eq!(again.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[test]
    fn message_heavier_than_the_limit_passes_alone() {
        let queue = open(3);
        let mut heavy = push(&queue, &renew(10_000));
        assert_eq!(heavy.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(queue.drain(100, 10).len(), 1);
    }

    #[test]
    fn drain_keeps_to_its_bounds() {
        let queue = open(1_000);
        let _waiting: Vec<_> = (0..10).map(|_| push(&queue, &renew(100))).collect();
        assert_eq!(queue.drain(4, 1 << 20).len(), 4);
        assert_eq!(queue.drain(100, 1_700).len(), 2);
        assert_eq!(queue.drain(100, 1 << 20).len(), 4);
    }

    #[test]
    fn closed_queue_answers_waiting_and_new_commands() {
        let queue = open(100);
        let mut before = push(&queue, &delete());
        queue.close(SubmitFailure::NotLeader);
        let mut after = push(&queue, &delete());
        assert_eq!(before.try_recv(), Ok(Err(SubmitFailure::NotLeader)));
        assert_eq!(after.try_recv(), Ok(Err(SubmitFailure::NotLeader)));
        queue.open();
        let _later = push(&queue, &delete());
        assert_eq!(queue.drain(100, 100).len(), 1);
    }

    fn push_routine(queue: &CommandQueue) -> oneshot::Receiver<SubmitResult> {
        let (mut reply, rx) = Reply::to_call();
        reply.is_routine = true;
        queue.push(renew(1), SourceKey(1), reply);
        rx
    }

    #[tokio::test(start_paused = true)]
    async fn routine_commands_wait_only_after_others_of_their_kind_and_only_for_the_pause() {
        let queue = open(100);
        for _ in 0..2 {
            let _first = push_routine(&queue);
            assert!(queue.is_ready(), "a lone one does not wait");
            assert_eq!(queue.drain(100, 10_000).len(), 1);
            let _next = [push_routine(&queue), push_routine(&queue)];
            assert!(futures::poll!(std::pin::pin!(queue.wait_priority())).is_pending());
            assert!(timeout(ROUTINE_PAUSE * 9 / 10, queue.wait()).await.is_err());
            assert!(timeout(ROUTINE_PAUSE / 5, queue.wait()).await.is_ok());
            assert_eq!(queue.drain(100, 10_000).len(), 2);
            tokio::time::sleep(2 * ROUTINE_PAUSE).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sequential_renewals_are_rarely_delayed_and_scattered_ones_are_batched_again_afterwards() {
        for threads in [1, 4] {
            let queue = open(1_000);
            let sequential = async {
                for _ in 0..1_000 {
                    let _replies: Vec<_> = (0..threads).map(|_| push_routine(&queue)).collect();
                    queue.wait().await;
                    assert_eq!(queue.drain(100, 10_000).len(), threads);
                    tokio::time::sleep(ROUTINE_PAUSE / 25).await;
                }
            };
            assert!(timeout(50 * ROUTINE_PAUSE, sequential).await.is_ok(), "the commits alone take 40 pauses");
            let mut batch = 0;
            let mut replies = Vec::new();
            for _ in 0..300 {
                replies.push(push_routine(&queue));
                if queue.is_ready() {
                    batch = queue.drain(100, 10_000).len();
                }
                tokio::time::sleep(ROUTINE_PAUSE / 10).await;
            }
            assert!(batch >= 9, "{batch}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn any_other_command_leaves_at_once_and_takes_the_routine_ones_along() {
        let queue = open(100);
        let _first = push_routine(&queue);
        queue.drain(100, 10_000);
        for other in [renew(1), delete()] {
            let _routine = push_routine(&queue);
            let mut ready = std::pin::pin!(queue.wait());
            assert!(futures::poll!(&mut ready).is_pending());
            let _other = push(&queue, &other);
            assert!(futures::poll!(&mut ready).is_ready());
            assert_eq!(queue.drain(100, 10_000).len(), 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn routine_commands_stop_waiting_long_before_they_fill_the_queue() {
        for (limit, most) in [(16, 1), (65_536, MAX_ROUTINE)] {
            let queue = open(limit);
            let _first = push_routine(&queue);
            queue.drain(100, 10_000);
            let _waiting = Vec::from_iter((0..most).map(|_| push_routine(&queue)));
            assert!(!queue.is_ready());
            let _one_more = push_routine(&queue);
            assert!(queue.is_ready());
        }
    }

    #[test]
    fn command_that_nobody_waits_for_is_not_proposed() {
        let queue = open(100);
        drop(push(&queue, &delete()));
        let _kept = push(&queue, &delete());
        assert_eq!(queue.drain(100, 10_000).len(), 1);
    }

    #[test]
    fn dropped_job_says_that_its_outcome_is_not_known() {
        let queue = open(100);
        let mut one = push(&queue, &delete());
        let (tx, mut replies) = mpsc::unbounded_channel();
        queue.push(delete(), SourceKey(1), Reply::to_stream(9, tx));
        drop(queue.drain(100, 10_000));
        assert_eq!(one.try_recv(), Ok(Err(SubmitFailure::Unknown)));
        assert_eq!(replies.try_recv(), Ok((9, Err(SubmitFailure::Unknown))));
    }
}
