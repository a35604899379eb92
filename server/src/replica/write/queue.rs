//! A bounded queue of commands, which gives each of them exactly one reply.
//!
//! Priority commands are drained before ordinary ones: renewals, releases by token, and sessions. They keep something
//! held, or make room. Both classes have limits of their own, so that no renewal is refused because other writes wait.
//! In each class, one source of clients leaves room for the others. A drain takes whatever there is.

use std::{
    collections::{HashMap, VecDeque},
    ops::{AddAssign, SubAssign},
    sync::Arc,
};

use parking_lot::Mutex;
use prost::Message;
use tenure_proto::peer::v1::{Command, Outcome};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};

use super::{bell::Bell, rules::Violation};
use crate::{
    base::{clock::Moment, telemetry::Span},
    ports::admission::{SourceKey, may_have},
    storage::wire::nature::{Class, Nature},
};

/// The reason for a missing outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SubmitFailure {
    /// The command was not applied and never will be. It has to go to the present raft leader.
    NotLeader,
    /// The command was not applied, because the queue is full.
    Overloaded,
    /// The command may or may not have been applied.
    Unknown,
    /// The command was not applied, because this replica is shutting down.
    Stopped,
    /// The command was not applied and never will be, because it breaks rules.
    Invalid(Vec<Violation>),
}

pub(super) type SubmitResult = Result<Outcome, SubmitFailure>;

/// The obligation to answer one command. A reply that is dropped without a result says that the outcome is unknown.
#[derive(Debug)]
pub(super) struct Reply {
    sender: Option<ReplySender>,
    /// The span of the call that waits for the reply, if that call is traced.
    pub(super) span: Option<Span>,
}

#[derive(Debug)]
enum ReplySender {
    /// The sender to a call at this replica.
    Call(oneshot::Sender<SubmitResult>),
    /// The sender to a stream of another replica, where ids tell the commands apart.
    Stream { id: u64, tx: mpsc::UnboundedSender<(u64, SubmitResult)> },
}

impl Reply {
    /// Creates a reply for a call at this replica.
    pub(super) fn to_call() -> (Self, oneshot::Receiver<SubmitResult>) {
        let (tx, rx) = oneshot::channel();
        (Self { sender: Some(ReplySender::Call(tx)), span: None }, rx)
    }

    /// Creates a reply for one command of a stream. The channel needs no bound of its own, because it holds no more
    /// than the queue admits.
    pub(super) fn to_stream(id: u64, tx: mpsc::UnboundedSender<(u64, SubmitResult)>) -> Self {
        Self { sender: Some(ReplySender::Stream { id, tx }), span: None }
    }

    pub(super) fn send(mut self, result: SubmitResult) {
        self.deliver(result);
    }

    /// Tells whether the receiver is gone.
    fn is_unwanted(&self) -> bool {
        match &self.sender {
            Some(ReplySender::Call(tx)) => tx.is_closed(),
            Some(ReplySender::Stream { tx, .. }) => tx.is_closed(),
            None => true,
        }
    }

    fn deliver(&mut self, result: SubmitResult) {
        // The receiver may be gone, and then nobody needs the result.
        match self.sender.take() {
            Some(ReplySender::Call(tx)) => drop(tx.send(result)),
            Some(ReplySender::Stream { id, tx }) => drop(tx.send((id, result))),
            None => {}
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.deliver(Err(SubmitFailure::Unknown));
    }
}

/// The replies to the commands of one entry, or of one message.
///
/// Each reply wakes a task, and waking a task on another thread takes a system call. So the replies to calls that are
/// served on another thread go there together, and wake their tasks from there.
#[derive(Debug)]
pub(super) struct ReplyBatch<'a> {
    /// The runtime that serves calls. `None`: it is on this thread.
    clients: Option<&'a Handle>,
    for_clients: Vec<(Reply, SubmitResult)>,
}

impl<'a> ReplyBatch<'a> {
    pub(super) const fn new(clients: Option<&'a Handle>) -> Self {
        Self { clients, for_clients: Vec::new() }
    }

    pub(super) fn send(&mut self, reply: Reply, result: SubmitResult) {
        if self.clients.is_some() && matches!(reply.sender, Some(ReplySender::Call(_))) {
            self.for_clients.push((reply, result));
        } else {
            reply.send(result);
        }
    }
}

impl Drop for ReplyBatch<'_> {
    fn drop(&mut self) {
        let send =
            |replies: Vec<(Reply, SubmitResult)>| replies.into_iter().for_each(|(reply, result)| reply.send(result));
        let replies = std::mem::take(&mut self.for_clients);
        match self.clients {
            Some(clients) if replies.len() > 1 => drop(clients.spawn(async move { send(replies) })),
            _ => send(replies),
        }
    }
}

/// A command in the queue.
#[derive(Debug)]
pub(super) struct Job {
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

impl Job {
    fn load(&self) -> Load {
        Load { weight: self.weight, bytes: self.size }
    }
}

/// The largest number of encoded bytes that may wait in each class. One command is always admitted, however long it is.
const MAX_CLASS_BYTES: usize = 32 << 20;

/// The queue, which many senders fill and one task drains.
#[derive(Debug)]
pub(super) struct CommandQueue {
    queues: Mutex<Queues>,
    work: Arc<Bell>,
    /// Set if calls are served on another thread than the one that drains.
    has_remote_calls: bool,
    limit: usize,
}

#[derive(Debug)]
struct Queues {
    priority: Queue,
    ordinary: Queue,
    /// The failure that every command gets while the queue is closed.
    closed: Option<SubmitFailure>,
}

#[derive(Debug, Default)]
struct Queue {
    jobs: VecDeque<Job>,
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

    fn push(&mut self, job: Job) {
        self.load += job.load();
        *self.by_source.entry(job.source).or_default() += job.load();
        self.jobs.push_back(job);
    }

    fn pop_if(&mut self, wanted: impl Fn(&Job) -> bool) -> Option<Job> {
        let job = self.jobs.pop_front_if(|job| wanted(job))?;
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
        let queues = Queues { priority: Queue::default(), ordinary: Queue::default(), closed };
        Self { queues: Mutex::new(queues), work: Arc::default(), has_remote_calls: false, limit }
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

    /// Returns the weight that waits in a class.
    pub(super) fn waiting(&self, class: Class) -> usize {
        let queues = self.queues.lock();
        match class {
            Class::Priority => queues.priority.load.weight,
            Class::Ordinary => queues.ordinary.load.weight,
        }
    }

    /// Queues a command, or replies at once that it is refused.
    pub(super) fn push(&self, command: Arc<Command>, source: SourceKey, reply: Reply) {
        let (Nature { class, weight, .. }, size) = (Nature::of(&command), command.encoded_len());
        let is_remote = self.has_remote_calls && matches!(reply.sender, Some(ReplySender::Call(_)));
        let job = Job { command, size, source, reply, queued_at: Moment::now(), class, weight };
        let mut queues = self.queues.lock();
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
        drop(queues);
        if is_remote { self.work.ring_after_this_round() } else { self.work.ring() }
    }

    /// Takes at most this many commands and bytes, except that the first command may exceed the bytes. An eighth is
    /// reserved for ordinary commands while any of them wait.
    pub(super) fn drain(&self, commands: usize, bytes: usize) -> Vec<Job> {
        self.drain_limited(commands, bytes, commands)
    }

    /// Takes commands like [`CommandQueue::drain`], but at most `ordinary` ordinary ones.
    pub(super) fn drain_limited(&self, commands: usize, bytes: usize, ordinary: usize) -> Vec<Job> {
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
        batch.jobs
    }

    /// Takes commands like [`CommandQueue::drain`], but only priority commands.
    pub(super) fn drain_priority(&self, commands: usize, bytes: usize) -> Vec<Job> {
        let mut batch = Batch { jobs: Vec::new(), bytes: 0 };
        batch.take(&mut self.queues.lock().priority, commands, bytes);
        batch.jobs
    }

    /// Resolves when there is something to drain. Only one task may wait at a time.
    pub(super) async fn wait(&self) {
        while self.waiting(Class::Priority) + self.waiting(Class::Ordinary) == 0 {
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

    /// Resolves when there are priority commands. Only one task may wait at a time.
    pub(super) async fn wait_priority(&self) {
        while self.waiting(Class::Priority) == 0 {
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

struct Batch {
    jobs: Vec<Job>,
    bytes: usize,
}

impl Batch {
    fn take(&mut self, queue: &mut Queue, commands: usize, bytes: usize) {
        while self.jobs.len() < commands {
            let Some(job) = queue.pop_if(|job| self.jobs.is_empty() || self.bytes + job.size <= bytes) else { return };
            // Dropping abandoned commands saves work for a raft leader that is behind.
            if !job.reply.is_unwanted() {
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

    use super::*;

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

    fn is_delete(job: &Job) -> bool {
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
