//! The appends that go to a follower.
//!
//! **Commit notices.** An append without entries only says how far the log is committed. openraft makes one for each
//! commit, at once. With a client that waits for each answer, that doubles the number of appends, and the notices leave
//! before the client's answer does. The next append says the same, so a notice is delayed by [`NOTICE_DELAY`] and
//! dropped if an append comes in that time. A notice leaves at once when somebody at another replica waits for the
//! commit ([`FlushSignal`]).

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::{
    Stream, StreamExt as _,
    stream::{self, Fuse},
};
use openraft::{OptionalSend, raft::AppendEntriesRequest};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Sleep, sleep},
};
use tokio_stream::wrappers::ReceiverStream;

use super::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;

/// The time for which a commit notice waits for an append to replace it. If nothing else happens, watchers at a
/// follower hear of a change later by this time.
const NOTICE_DELAY: Duration = Duration::from_millis(1);

/// A signal that makes every append stream send its delayed commit notice. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlushSignal(watch::Sender<()>);

impl FlushSignal {
    /// Sends the signal, because somebody at another replica waits for a commit.
    pub(super) fn send(&self) {
        self.0.send_replace(());
    }
}

/// The number of appends of one stream that were sent and have no response yet.
#[derive(Debug, Default)]
pub(super) struct UnansweredAppends(Mutex<usize>);

impl UnansweredAppends {
    fn add_append(&self) {
        *self.0.lock() += 1;
    }

    pub(super) fn any(&self) -> bool {
        *self.0.lock() > 0
    }

    pub(super) fn answer_one(&self) {
        let mut count = self.0.lock();
        *count = count.saturating_sub(1);
    }
}

/// Polls openraft's requests in a task of their own, one request ahead. openraft ends `input` with each call.
///
/// HTTP/2 stops polling when the follower stops reading, possibly in the middle of a log read. openraft waits for that
/// read before its next purge, so one stalled follower would block this replica's Raft.
pub(super) fn read_ahead<T: Send + 'static>(
    mut input: impl Stream<Item = T> + Send + Unpin + 'static,
) -> ReceiverStream<T> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Ok(slot) = sender.reserve().await
            && let Some(request) = input.next().await
        {
            slot.send(request);
        }
    });
    ReceiverStream::new(receiver)
}

/// Returns the appends to send, beginning with `first`.
pub(super) fn appends<S>(
    first: Append,
    input: S,
    flush: &FlushSignal,
    unanswered: Arc<UnansweredAppends>,
) -> impl Stream<Item = Append> + Send + 'static
where
    S: Stream<Item = Append> + OptionalSend + Unpin + 'static,
{
    unanswered.add_append();
    let rest = CommitNoticeDelay { input: input.fuse(), delayed: None, flush: flush.0.subscribe(), unanswered };
    stream::iter([first]).chain(stream::unfold(rest, CommitNoticeDelay::next))
}

/// The appends of openraft, with commit notices delayed.
struct CommitNoticeDelay<S> {
    input: Fuse<S>,
    /// The delayed notice, and the rest of its delay.
    delayed: Option<(Append, Pin<Box<Sleep>>)>,
    flush: watch::Receiver<()>,
    unanswered: Arc<UnansweredAppends>,
}

impl<S: Stream<Item = Append> + Unpin> CommitNoticeDelay<S> {
    async fn next(mut self) -> Option<(Append, Self)> {
        loop {
            let next = match &mut self.delayed {
                None => Next::Input(self.input.next().await),
                Some((_, delay)) => tokio::select! {
                    biased;
                    append = self.input.next() => Next::Input(append),
                    Ok(()) = self.flush.changed() => Next::DelayedNotice,
                    () = delay => Next::DelayedNotice,
                },
            };
            let append = match next {
                Next::Input(Some(notice)) if notice.entries.is_empty() => {
                    // A second notice does not prolong the delay of the first.
                    let delay = self.delayed.take().map_or_else(|| Box::pin(sleep(NOTICE_DELAY)), |(_, delay)| delay);
                    self.delayed = Some((notice, delay));
                    continue;
                }
                Next::Input(Some(append)) => {
                    // The append also says how far the log is committed, so the notice is dropped.
                    self.delayed = None;
                    self.flush.mark_unchanged();
                    append
                }
                // At the end of the input no append can replace the notice any more.
                Next::DelayedNotice | Next::Input(None) => self.delayed.take()?.0,
            };
            self.unanswered.add_append();
            return Some((append, self));
        }
    }
}

enum Next {
    /// The next append of openraft. `None` is the end of the stream.
    Input(Option<Append>),
    /// The delayed notice is due.
    DelayedNotice,
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream::BoxStream};
    use openraft::{
        EntryPayload,
        entry::RaftEntry as _,
        vote::{RaftLeaderId as _, RaftVote as _},
    };
    use tokio::{
        sync::mpsc::{UnboundedSender, unbounded_channel},
        time::timeout,
    };
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::{
        super::types::{Entry, LeaderId, Vote, log_id},
        *,
    };

    /// Returns an append that reaches up to entry `last`, and has that entry or none.
    fn append(last: u64, entry: bool, committed: u64) -> Append {
        Append {
            vote: Vote::from_leader_id(LeaderId::new(1, 1), true),
            prev_log_id: Some(log_id(1, 1, if entry { last - 1 } else { last })),
            leader_commit: Some(log_id(1, 1, committed)),
            entries: if entry { vec![Entry::new(log_id(1, 1, last), EntryPayload::Blank)] } else { Vec::new() },
        }
    }

    fn entry(last: u64) -> Append {
        append(last, true, last - 1)
    }

    fn notice(committed: u64) -> Append {
        append(committed, false, committed)
    }

    struct TestStream {
        input: UnboundedSender<Append>,
        sent: BoxStream<'static, Append>,
        flush: FlushSignal,
        unanswered: Arc<UnansweredAppends>,
    }

    impl TestStream {
        /// Returns a stream that has sent entry 1.
        async fn begin() -> Self {
            let (input, appends) = unbounded_channel();
            let (flush, unanswered) = (FlushSignal::default(), Arc::default());
            let sent = super::appends(entry(1), UnboundedReceiverStream::new(appends), &flush, Arc::clone(&unanswered))
                .boxed();
            let mut stream = Self { input, sent, flush, unanswered };
            assert_eq!(stream.next().await, (1, Some(1)));
            stream
        }

        fn push(&self, append: Append) {
            assert!(self.input.send(append).is_ok());
        }

        /// Waits for the next append, and returns the number of its entries and the index of the last one.
        async fn next(&mut self) -> (usize, Option<u64>) {
            let append = self.sent.next().await.expect("an append");
            (append.entries.len(), append.entries.last().map(|entry| entry.index()))
        }

        fn nothing_yet(&mut self) -> bool {
            self.sent.next().now_or_never().is_none()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_connection_leaves_no_log_read_unfinished() {
        let reads = Arc::new(tokio::sync::Mutex::new(0));
        let input = stream::repeat(Arc::clone(&reads)).take(100).then(async |reads| {
            let mut count = reads.lock().await;
            sleep(NOTICE_DELAY).await;
            *count += 1;
        });
        let mut requests = read_ahead(input.boxed());
        assert!(requests.next().now_or_never().is_none());
        sleep(10 * NOTICE_DELAY).await;
        assert_eq!(*reads.try_lock().expect("no read holds the log"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn notice_is_replaced_by_an_append_and_is_sent_when_none_comes() {
        let mut stream = TestStream::begin().await;
        stream.push(notice(1));
        assert!(stream.nothing_yet());
        stream.push(entry(2));
        assert_eq!(stream.next().await, (1, Some(2)));
        stream.push(notice(2));
        assert!(stream.nothing_yet());
        assert_eq!(timeout(NOTICE_DELAY * 2, stream.next()).await, Ok((0, None)));
        assert!(stream.nothing_yet());
    }

    #[tokio::test(start_paused = true)]
    async fn second_notice_does_not_prolong_the_delay_of_the_first() {
        let mut stream = TestStream::begin().await;
        for _ in 0..2 {
            stream.push(notice(1));
            assert!(stream.nothing_yet());
            tokio::time::advance(NOTICE_DELAY * 3 / 5).await;
        }
        assert!(!stream.nothing_yet());
    }

    #[tokio::test(start_paused = true)]
    async fn flush_signal_sends_a_notice_that_was_made_before_or_after_it() {
        let mut stream = TestStream::begin().await;
        stream.push(notice(1));
        assert!(stream.nothing_yet());
        stream.flush.send();
        assert_eq!(stream.sent.next().now_or_never().flatten().map(|append| append.entries.len()), Some(0));
        stream.flush.send();
        stream.push(notice(1));
        assert_eq!(stream.sent.next().now_or_never().flatten().map(|append| append.entries.len()), Some(0));
        // The append answers the signal, so the next notice is delayed again.
        stream.flush.send();
        stream.push(entry(2));
        assert_eq!(stream.next().await, (1, Some(2)));
        stream.push(notice(2));
        assert!(stream.nothing_yet());
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_notice_is_sent_at_the_end_of_the_stream() {
        let mut stream = TestStream::begin().await;
        stream.push(notice(1));
        drop(std::mem::replace(&mut stream.input, unbounded_channel().0));
        assert_eq!(stream.next().await, (0, None));
        assert!(stream.sent.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn notice_that_was_replaced_needs_no_response() {
        let mut stream = TestStream::begin().await;
        stream.push(notice(1));
        stream.push(entry(2));
        assert_eq!(stream.next().await, (1, Some(2)));
        for is_one_left in [true, false] {
            stream.unanswered.answer_one();
            assert_eq!(stream.unanswered.any(), is_one_left);
        }
    }
}
