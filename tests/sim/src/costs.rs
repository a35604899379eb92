//! Makes the requests and the handshakes of clients cost a replica's time.
//!
//! The simulation has no TLS. In its place, a client waits for one byte, which the replica sends at the price of a
//! handshake. Handshakes are done in the order of a real replica, and get a quarter of the CPU while requests
//! wait. A real replica was measured to give them from an eighth to a third when 2,000 nodes return.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    sync::oneshot,
    time::timeout,
};

use crate::clock;

/// The number of requests that cost as much as one handshake.
const REQUESTS_PER_HANDSHAKE: u32 = 10;
/// The wait after which a handshake goes behind newer ones, in nanoseconds.
const FRESH: u64 = 1_000_000_000;

/// The work that a replica has to do for its clients.
#[derive(Clone, Debug)]
pub(crate) struct Costs {
    request: Duration,
    work: Arc<Mutex<Work>>,
    /// The connections that have received something.
    readable: Arc<Mutex<Vec<Waker>>>,
}

/// Stands in for the waker of a connection, as an I/O driver does.
struct Readable(Costs, Waker);

impl Wake for Readable {
    fn wake(self: Arc<Self>) {
        self.0.readable.lock().push(self.1.clone());
    }
}

#[derive(Debug, Default)]
struct Work {
    is_charged: bool,
    /// The time that the requests which have been read still need.
    requests: Duration,
    /// The handshake under way, and the time that it still needs.
    handshake: Option<(oneshot::Sender<()>, Duration)>,
    /// The handshakes that have not begun, with the times of their arrival.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
}

impl Work {
    /// Takes the oldest handshake that is still fresh, or else the youngest.
    fn next_handshake(&mut self) -> Option<oneshot::Sender<()>> {
        let last = self.waiting.len().checked_sub(1)?;
        let fresh = self.waiting.iter().position(|(arrived, _)| clock::now() < arrived + FRESH);
        self.waiting.remove(fresh.unwrap_or(last)).map(|(_, done)| done)
    }
}

impl Costs {
    pub(crate) fn new(request: Duration) -> Self {
        Self { request, work: Arc::default(), readable: Arc::default() }
    }

    /// Tells whether this run has costs at all.
    pub(crate) const fn apply(&self) -> bool {
        !self.request.is_zero()
    }

    /// Charges for work from now on.
    pub(crate) fn begin(&self) {
        self.work.lock().is_charged = true;
    }

    /// Spends this much CPU time. Like a real replica, it skips the handshake of a client that has left.
    pub(crate) fn pay(&self, time: Duration) {
        let work = &mut *self.work.lock();
        while work.handshake.is_none()
            && let Some(next) = work.next_handshake()
        {
            let cost = self.request * REQUESTS_PER_HANDSHAKE * u32::from(work.is_charged);
            work.handshake = (!next.is_closed()).then_some((next, cost));
        }
        let share = if work.requests.is_zero() { time } else { time / 4 };
        work.requests = work.requests.saturating_sub(if work.handshake.is_some() { time - share } else { time });
        work.handshake.iter_mut().for_each(|(_, left)| *left = left.saturating_sub(share));
        if let Some((done, _)) = work.handshake.take_if(|(_, left)| left.is_zero()) {
            // The client may have left meanwhile.
            let _ = done.send(());
        }
    }

    /// Tells whether the thread that serves clients is ready for the next request.
    pub(crate) fn are_paid(&self) -> bool {
        self.work.lock().requests.is_zero()
    }

    /// Wakes the connections that have received something. Woken from within their runtime, they queue up with its other
    /// tasks, where the replica measures its delay.
    pub(crate) fn wake_readable(&self) {
        std::mem::take(&mut *self.readable.lock()).into_iter().for_each(Waker::wake);
    }

    fn charge(&self) {
        let work = &mut *self.work.lock();
        work.requests += self.request * u32::from(work.is_charged);
    }

    fn queue_handshake(&self) -> oneshot::Receiver<()> {
        let (sender, done) = oneshot::channel();
        self.work.lock().waiting.push_back((clock::now(), sender));
        done
    }
}

/// Waits for the replica's side of a handshake.
pub(crate) async fn handshake(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    loop {
        // A channel notices that it was dropped only when it is woken.
        if let Ok(read) = timeout(Duration::from_millis(100), stream.read_u8()).await {
            return read.map(drop);
        }
    }
}

/// The replica's end of a client's connection. Everything that it reads in one turn costs one request.
pub(crate) struct Charged<S> {
    stream: S,
    costs: Costs,
    handshake: Option<oneshot::Receiver<()>>,
    has_read: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Charged<S> {
    pub(crate) fn new(stream: S, costs: Costs) -> Self {
        Self { stream, handshake: costs.apply().then(|| costs.queue_handshake()), costs, has_read: false }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(done) = &mut self.handshake else { return Poll::Ready(Ok(())) };
        if Pin::new(&mut self.stream).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        ready!(Pin::new(done).poll(cx)).expect("the machine keeps its queue");
        self.handshake = None;
        // A simulated write never waits.
        Pin::new(&mut self.stream).poll_write(cx, &[0]).map_ok(drop)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Charged<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?;
        let before = buf.filled().len();
        let readable = self.costs.apply().then(|| Arc::new(Readable(self.costs.clone(), cx.waker().clone())).into());
        let mut cx = Context::from_waker(readable.as_ref().unwrap_or(cx.waker()));
        let polled = Pin::new(&mut self.stream).poll_read(&mut cx, buf);
        let has_read = buf.filled().len() > before;
        if has_read && !self.has_read {
            self.costs.charge();
        }
        self.has_read = has_read;
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Charged<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
