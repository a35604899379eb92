//! Connections take turns: each is served by one task, with all the calls on it, and does a limited amount of work
//! before the others have their turn.
//!
//! With a task for each call, as HTTP servers usually have it, a connection with a thousand calls would have a thousand
//! turns where another has one. A renewal would then wait for all of them, several times over. The connections of one
//! source address share a limit for each round.

use std::{
    convert::Infallible,
    error::Error,
    future::{Future, poll_fn},
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{FuturesUnordered, Stream},
};
use http::{HeaderValue, Request, Response, header::CONNECTION};
use hyper_util::{rt::TokioIo, server::conn::auto, service::TowerToHyperService};
use parking_lot::Mutex;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{body::Body, transport::server::Connected as _};
use tower::{Service, ServiceExt as _};

use super::{
    Admitted, Caller,
    backlog::Backlog,
    http2::{self, Http2Settings},
    standby::WithStandbys,
    time_share::TimeShare,
    wakeup::Wakeup,
};
use crate::base::clock::Clock;

/// The greatest amount of work of one connection in its turn.
const MAX_OF_CONNECTION: Work = Work { calls: 64, bytes: 16 << 10 };
/// The greatest amount of work of all connections of one source address in a round.
const MAX_OF_SOURCE: Work = Work { calls: 512, bytes: 128 << 10 };
/// The least amount of work of a connection in its turn, so that each makes progress however many its source address
/// has. With a budget of one call, a turn could not see that no other is ready, and would ask for another turn.
const MIN_OF_CONNECTION: Work = Work { calls: 2, bytes: 256 };
/// The greatest number of connections that a port accepts in a round. The others wait in the listen backlog.
///
/// A new connection costs as much CPU as several renewals. If too many share a round, the renewals on open connections
/// are late, and their hedged requests open yet more connections.
const MAX_NEW_CONNECTIONS: u32 = 32;

#[derive(Clone, Copy)]
struct Work {
    /// The number of calls that may proceed: begin, or write an answer.
    calls: usize,
    /// The number of bytes that may be read.
    bytes: usize,
}

impl Work {
    fn per_connection(connections_of_source: usize) -> Self {
        let share =
            |most: usize, of_source: usize, least: usize| (of_source / connections_of_source.max(1)).clamp(least, most);
        Self {
            calls: share(MAX_OF_CONNECTION.calls, MAX_OF_SOURCE.calls, MIN_OF_CONNECTION.calls),
            bytes: share(MAX_OF_CONNECTION.bytes, MAX_OF_SOURCE.bytes, MIN_OF_CONNECTION.bytes),
        }
    }
}

/// The work that a connection may still do in its present turn.
#[derive(Debug, Default)]
pub(super) struct TurnBudget {
    calls: AtomicUsize,
    bytes: AtomicUsize,
    /// The time of the connection, on a port whose turns are timed.
    time: Option<TimeShare>,
    backlog: Backlog,
}

impl TurnBudget {
    fn refill(&self, work: Work) {
        self.calls.store(work.calls, Ordering::Relaxed);
        self.bytes.store(if self.backlog.may_read() { work.bytes } else { 0 }, Ordering::Relaxed);
    }

    /// Returns the number of bytes that may still be read.
    pub(super) fn bytes_left(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn has_read(&self, bytes: usize) {
        self.bytes.store(self.bytes_left().saturating_sub(bytes), Ordering::Relaxed);
    }

    fn calls_left(&self) -> usize {
        if self.time.as_ref().is_some_and(TimeShare::is_used_up) { 0 } else { self.calls.load(Ordering::Relaxed) }
    }

    fn spend<T>(&self, step: impl FnOnce() -> T) -> T {
        match &self.time {
            Some(time) => time.spend(step),
            None => step(),
        }
    }
}

/// The executor to which a connection gives its calls. The task of the connection takes them from here.
#[derive(Clone, Default)]
pub(crate) struct NewCalls(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for NewCalls {
    fn execute(&self, call: F) {
        self.0.lock().push(Box::pin(call));
    }
}

/// A call that proceeds only while the budget of its connection lasts.
struct BudgetedCall {
    call: BoxFuture<'static, ()>,
    budget: Arc<TurnBudget>,
    is_started: bool,
}

impl Future for BudgetedCall {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let left = self.budget.calls_left();
        if left == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.budget.calls.store(left - 1, Ordering::Relaxed);
        if !std::mem::replace(&mut self.is_started, true) {
            self.budget.backlog.remove_one();
        }
        // A call that panics ends alone, as if it had a task of its own.
        let Self { call, budget, .. } = &mut *self;
        let polled = budget.spend(|| std::panic::catch_unwind(AssertUnwindSafe(|| call.poll_unpin(cx))));
        polled.unwrap_or(Poll::Ready(()))
    }
}

/// Lets all calls proceed that can, as far as the budget lasts. A `FuturesUnordered` gives up after two calls that wake
/// themselves, and the answers of the others would then need writes of their own.
fn poll_ready_calls(calls: &mut FuturesUnordered<BudgetedCall>, budget: &TurnBudget, wakeup: &Wakeup) {
    while let before @ 1.. = budget.calls_left()
        && let Some(mut cx) = wakeup.take()
    {
        if calls.poll_next_unpin(&mut cx) == Poll::Ready(Some(())) {
            // It returns at the first call that ends, although more may be ready.
            wakeup.wake();
        } else if budget.calls_left() == before {
            return;
        }
    }
}

/// Serves one connection and the calls on it as one future.
///
/// While the budget lasts, a message reaches its call in the turn in which it is read. If that took another turn, the
/// oldest renewal of a backlog would wait until all others are read, and its client would add a hedged request.
async fn serve_connection<C>(
    mut connection: Pin<Box<C>>,
    calls: NewCalls,
    budget: Arc<TurnBudget>,
    allowance: impl Fn() -> Work,
    shutting_down: CancellationToken,
) -> C::Output
where
    C: Future + GracefulShutdown,
{
    let mut shutting_down = pin!(shutting_down.cancelled_owned().fuse());
    let mut under_way = FuturesUnordered::new();
    let mut waiting = None;
    let connection_wakeup = Wakeup::new();
    let calls_wakeup = Wakeup::new();
    poll_fn(|cx| {
        if let Some(time) = budget.time.as_ref().filter(|time| waiting.is_some() || time.must_wait()) {
            ready!(waiting.get_or_insert_with(|| time.regained().boxed()).poll_unpin(cx));
            waiting = None;
        }
        budget.refill(allowance());
        connection_wakeup.unregister();
        calls_wakeup.unregister();
        if shutting_down.as_mut().poll(cx).is_ready() {
            connection.as_mut().graceful_shutdown();
            connection_wakeup.wake();
        }
        // Each pass but the first polls a call, unless another thread is in the middle of waking one. The bound keeps
        // this thread from spinning until that one is done.
        for _ in 0..=budget.calls_left() {
            // Calls come first, so that their answers are written in the same turn.
            poll_ready_calls(&mut under_way, &budget, &calls_wakeup);
            if let Some(mut cx) = connection_wakeup.take()
                && let Poll::Ready(ended) = budget.spend(|| connection.as_mut().poll(&mut cx))
            {
                return Poll::Ready(ended);
            }
            let new = std::mem::take(&mut *calls.0.lock());
            if !new.is_empty() {
                budget.backlog.add(new.len());
                let budgeted = |call| BudgetedCall { call, budget: Arc::clone(&budget), is_started: false };
                under_way.extend(new.into_iter().map(budgeted));
                calls_wakeup.wake();
            }
            if budget.calls_left() == 0 || !calls_wakeup.is_woken() {
                break;
            }
        }
        connection_wakeup.register(cx.waker());
        calls_wakeup.register(cx.waker());
        Poll::Pending
    })
    .await
}

/// A connection that can be told to accept no more calls.
pub(super) trait GracefulShutdown {
    fn graceful_shutdown(self: Pin<&mut Self>);
}

impl<S> GracefulShutdown for auto::Connection<'static, TokioIo<Admitted>, S, NewCalls>
where
    S: hyper::service::HttpService<hyper::body::Incoming, ResBody = Body>,
    S::Future: 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    NewCalls: auto::HttpServerConnExec<S::Future, Body>,
{
    fn graceful_shutdown(self: Pin<&mut Self>) {
        Self::graceful_shutdown(self);
    }
}

/// Serves a connection to its end, and cancels `ending` when it has reached its greatest age.
async fn until_old<T>(serving: impl Future<Output = T>, max_age: Option<Duration>, ending: &CancellationToken) -> T {
    let mut serving = pin!(serving);
    if let Some(age) = max_age {
        match tokio::time::timeout(age, serving.as_mut()).await {
            Ok(ended) => return ended,
            Err(_) => ending.cancel(),
        }
    }
    serving.await
}

/// Serves HTTP/2 on connections as they come, until `shutting_down`, and then until every call on them has its answer.
/// A connection accepts no more calls after `max_age`, if that is given.
pub(crate) async fn serve<S>(
    incoming: impl Stream<Item = std::io::Result<Admitted>> + Unpin,
    settings: Http2Settings,
    service: S,
    max_age: Option<Duration>,
    shutting_down: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let connect = |connection: Admitted, calls, ending| {
        let service = for_connection(&service, connection.connect_info(), ending);
        http2::Connection::new(connection, &settings, service, calls)
    };
    serve_connections(incoming, connect, None, max_age, shutting_down).await;
}

/// Serves HTTP/1.1 and HTTP/2 in the same way as [`serve`], and times the turns by `clock`. `http` returns the limits
/// of a connection.
pub(crate) async fn serve_both_versions<S>(
    incoming: impl Stream<Item = std::io::Result<Admitted>> + Unpin,
    http: impl Fn(NewCalls) -> auto::Builder<NewCalls>,
    service: S,
    clock: Arc<dyn Clock>,
    max_age: Option<Duration>,
    shutting_down: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    let connect = |connection: Admitted, calls, ending| {
        let service = TowerToHyperService::new(for_connection(&service, connection.connect_info(), ending));
        http(calls).serve_connection(TokioIo::new(connection), service).into_owned()
    };
    serve_connections(incoming, connect, Some(clock), max_age, shutting_down).await;
}

/// Returns the service for one connection, whose requests say who their caller is. After a call that has dismissed the
/// connection, it sends `Connection: close`, and cancels `ending` for a GOAWAY.
fn for_connection<S, B>(
    service: &S,
    caller: Caller,
    ending: CancellationToken,
) -> impl Service<Request<B>, Response = S::Response, Error = S::Error, Future: Send> + Clone + Send + 'static + use<S, B>
where
    B: http_body::Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    S: Service<Request<Body>, Response = Response<Body>, Error: Send, Future: Send> + Clone + Send + 'static,
{
    // The service is cloned for each call, and a clone of a token takes a lock.
    let closing = Arc::new((caller.clone(), ending));
    let service = WithStandbys(service.clone()).map_response(move |mut response: Response<Body>| {
        let (caller, ending) = &*closing;
        if caller.is_dismissed() {
            // This header is removed from a response of HTTP/2.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            ending.cancel();
        }
        response
    });
    service.map_request(move |request: Request<B>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(caller.clone());
        request
    })
}

async fn serve_connections<C, E>(
    mut incoming: impl Stream<Item = std::io::Result<Admitted>> + Unpin,
    connect: impl Fn(Admitted, NewCalls, CancellationToken) -> C,
    clock: Option<Arc<dyn Clock>>,
    max_age: Option<Duration>,
    shutting_down: CancellationToken,
) where
    C: Future<Output = Result<(), E>> + GracefulShutdown + Send + 'static,
    E: std::fmt::Display + Send,
{
    let connections = TaskTracker::new();
    let mut accepted_so_far = 0_u32;
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutting_down.cancelled() => break,
            accepted = incoming.next() => accepted,
        };
        let mut connection = match accepted {
            Some(Ok(connection)) => connection,
            // The socket still works; only the connection that could not be accepted is gone.
            Some(Err(_)) => continue,
            None => break,
        };
        let (caller, calls) = (connection.connect_info(), NewCalls::default());
        let time = clock.clone().map(|clock| TimeShare { source: caller.time_of_source(), clock });
        let budget = Arc::new(TurnBudget { time, backlog: caller.new_backlog(), ..TurnBudget::default() });
        connection.read_in_turns(Arc::clone(&budget));
        let ending = shutting_down.child_token();
        // Without the box, each async function that passes the connection on would keep room for a copy of it.
        let connection = Box::pin(connect(connection, calls.clone(), ending.clone()));
        // Connections that began together must not end together.
        accepted_so_far = accepted_so_far.wrapping_add(1);
        let max_age = max_age.map(|age| age.mul_f64(0.9 + f64::from(accepted_so_far % 64) / 320.0));
        connections.spawn(async move {
            let allowance = || caller.connections_of_source().map_or(MIN_OF_CONNECTION, Work::per_connection);
            let serving = serve_connection(connection, calls, budget, allowance, ending.clone());
            if let Err(error) = until_old(serving, max_age, &ending).await {
                tracing::debug!(%error, "a connection ended with an error");
            }
        });
        if accepted_so_far.is_multiple_of(MAX_NEW_CONNECTIONS) {
            tokio::task::yield_now().await;
        }
    }
    drop(incoming);
    connections.close();
    connections.wait().await;
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

    use super::*;

    /// A connection on which all calls come at once, and that ends when it is told to shut down.
    struct AllAtOnce {
        calls: NewCalls,
        to_come: Vec<BoxFuture<'static, ()>>,
        ends: bool,
    }

    impl Future for AllAtOnce {
        type Output = ();

        fn poll(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<()> {
            let to_come = std::mem::take(&mut self.to_come);
            self.calls.0.lock().extend(to_come);
            if self.ends { Poll::Ready(()) } else { Poll::Pending }
        }
    }

    impl GracefulShutdown for AllAtOnce {
        fn graceful_shutdown(mut self: Pin<&mut Self>) {
            self.ends = true;
        }
    }

    /// Serves connections with the given numbers of calls. Returns the connections of the calls, in the order in which
    /// the calls were done.
    async fn order(connections: &[usize], time: impl Fn(usize) -> Option<TimeShare>) -> Vec<usize> {
        let done = Arc::new(Mutex::new(Vec::new()));
        let shutting_down = CancellationToken::new();
        let served = TaskTracker::new();
        for (connection, number) in connections.iter().enumerate() {
            let call = || {
                let done = Arc::clone(&done);
                async move { done.lock().push(connection) }.boxed()
            };
            let calls = NewCalls::default();
            let all = AllAtOnce { calls: calls.clone(), to_come: (0..*number).map(|_| call()).collect(), ends: false };
            served.spawn(serve_connection(
                Box::pin(all),
                calls,
                Arc::new(TurnBudget { time: time(connection), ..TurnBudget::default() }),
                || Work::per_connection(1),
                shutting_down.clone(),
            ));
        }
        while done.lock().len() < connections.iter().sum() {
            tokio::task::yield_now().await;
        }
        shutting_down.cancel();
        served.close();
        served.wait().await;
        done.lock().clone()
    }

    #[tokio::test]
    async fn call_waits_for_only_one_turn_of_a_connection_with_thousands() {
        let order = order(&[3_000, 1, 3_000], |_| None).await;
        assert_eq!(order.len(), 6_001);
        let place = order.iter().position(|connection| *connection == 1).expect("it was done");
        assert!(place <= MAX_OF_CONNECTION.calls, "{place} calls of others came first");
    }

    #[test]
    fn calls_that_wake_themselves_do_not_end_the_turn_of_the_others() {
        let (budget, polls) = (Arc::new(TurnBudget::default()), Arc::new(AtomicUsize::new(0)));
        budget.refill(MAX_OF_CONNECTION);
        let call = |_| {
            let (polls, mut is_first) = (Arc::clone(&polls), true);
            let call = poll_fn(move |cx| {
                polls.fetch_add(1, Ordering::Relaxed);
                if std::mem::take(&mut is_first) {
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            });
            BudgetedCall { call: call.boxed(), budget: Arc::clone(&budget), is_started: true }
        };
        let mut calls = (0..16).map(call).collect();
        poll_ready_calls(&mut calls, &budget, &Wakeup::new());
        assert_eq!(polls.load(Ordering::Relaxed), 32);
    }

    /// A connection that passes the messages of its socket on to its one call.
    struct OneStream {
        socket: UnboundedReceiver<()>,
        call: UnboundedSender<()>,
    }

    impl Future for OneStream {
        type Output = ();

        fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
            while ready!(self.socket.poll_recv(cx)).is_some() {
                self.call.send(()).expect("the call lasts");
            }
            Poll::Ready(())
        }
    }

    impl GracefulShutdown for OneStream {
        fn graceful_shutdown(self: Pin<&mut Self>) {}
    }

    #[test]
    fn message_reaches_its_call_in_one_turn_that_asks_for_no_other() {
        let (client, socket) = unbounded_channel();
        let (call, mut messages) = unbounded_channel();
        let (answer, mut answers) = unbounded_channel();
        let calls = NewCalls::default();
        calls.0.lock().push(Box::pin(async move {
            while messages.recv().await.is_some() {
                answer.send(()).expect("the test reads");
            }
        }));
        let connection = Box::pin(OneStream { socket, call });
        let mut served =
            pin!(serve_connection(connection, calls, Arc::default(), || MIN_OF_CONNECTION, CancellationToken::new()));
        let task = Wakeup::new();
        for _ in 0..3 {
            client.send(()).expect("the connection reads");
            let mut cx = task.take().expect("the message wakes the task");
            assert!(served.as_mut().poll(&mut cx).is_pending());
            assert_eq!(answers.try_recv(), Ok(()));
            assert!(!task.is_woken());
        }
    }

    /// A clock on which every step takes 10 ms.
    #[derive(Debug, Default)]
    struct SlowSteps(std::sync::atomic::AtomicU64);

    impl Clock for SlowSteps {
        fn readings(&self) -> crate::base::clock::Readings {
            let now = self.0.fetch_add(10_000_000, Ordering::Relaxed);
            crate::base::clock::Readings { boottime_ns: now, monotonic_raw_ns: now }
        }

        fn wall_unix_ms(&self) -> u64 {
            0
        }
    }

    #[tokio::test]
    async fn call_does_not_wait_for_the_slow_calls_on_all_connections_of_another_source() {
        let mut connections = [50; 21];
        connections[20] = 1;
        let slow = Arc::default();
        let time = |at| (at < 20).then(|| TimeShare { source: Arc::clone(&slow), clock: Arc::<SlowSteps>::default() });
        let order = order(&connections, time).await;
        assert_eq!(order.len(), 1_001);
        assert!(order[..2].contains(&20), "{order:?}");
    }

    #[tokio::test]
    async fn call_that_panics_ends_alone() {
        let (calls, shutting_down) = (NewCalls::default(), CancellationToken::new());
        let (done, mut answered) = tokio::sync::oneshot::channel();
        let to_come =
            vec![async { panic!("on purpose") }.boxed(), async { done.send(()).expect("somebody waits") }.boxed()];
        let all = AllAtOnce { calls: calls.clone(), to_come, ends: false };
        let served = tokio::spawn(serve_connection(
            Box::pin(all),
            calls,
            Arc::default(),
            || Work::per_connection(1),
            shutting_down.clone(),
        ));
        (&mut answered).await.expect("the other call is answered");
        shutting_down.cancel();
        served.await.expect("the connection lives on, and ends when it is told to");
    }

    #[test]
    fn connections_of_one_source_share_a_round_and_each_makes_progress() {
        let shares = [1, 8, 64, 100_000]
            .map(|connections| (Work::per_connection(connections).calls, Work::per_connection(connections).bytes));
        assert_eq!(shares, [(64, 16 << 10), (64, 16 << 10), (8, 2 << 10), (2, 256)]);
    }
}
