//! The connections of one port: which are accepted, and which are closed to make room.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt as _, task::AtomicWaker};
use parking_lot::Mutex;

use super::{
    Admitted, Busy, Rules,
    backlog::Backlog,
    source::{Source, may_have},
    standby::Purpose,
    table::{ConnectionTable, Standing},
    time_share::SourceTime,
};
use crate::{
    base::{clock::Clock, log_throttle::LogThrottle},
    ports::{
        certificate_owner::{CertificateOwner, VerifiedOwner},
        net::{Conn, Incoming, TlsAddress},
    },
};

/// The time for which a port for clients spares a new connection, so that newcomers do not replace each other before
/// their first calls are read.
pub(super) const NEWCOMER_GRACE: Duration = Duration::from_secs(1);
/// The time for which it spares a connection after a call that takes or renews a lease. Over HTTP/1.1 a holder has no
/// call between its renewals. One that renews less often has minutes to find another place.
const HOLDER_GRACE: Duration = Duration::from_secs(60);
/// The number of evicted connections that may still have their descriptors. They count among the reserved ones.
const MAX_UNCLOSED: usize = 16;
/// The nanoseconds between two dismissed connections, on average. Without a quorum every replica dismisses its clients,
/// and their handshakes must not take the CPU that the recovery needs.
const DISMISSAL_INTERVAL_NS: u64 = 5_000_000;
/// The number of connections that may be dismissed at once.
const DISMISSAL_BURST: u64 = 200;

/// A port and its connections. The accepting loop, the connections and the metrics share it.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) rules: Rules,
    /// `None`: the port spares no idle connection.
    clock: Option<Arc<dyn Clock>>,
    pub(super) table: Mutex<ConnectionTable>,
    /// True once the port accepts no more connections. It changes under the lock of the table.
    closing: AtomicBool,
    /// The number of connections whose descriptors are open, including evicted ones that have not closed yet.
    open: AtomicUsize,
    /// The number of events so far. It orders them, so that the connection idle longest is known without a clock.
    events: AtomicU64,
    /// The bytes of unfinished requests.
    unfinished: AtomicUsize,
    /// The number of calls under way.
    calls: AtomicUsize,
    /// The memory that calls under way have counted.
    memory: AtomicUsize,
    /// The bytes of responses that are not sent yet.
    pub(super) unsent: AtomicUsize,
    /// The time until which earlier dismissals use up the rate, in nanoseconds.
    dismissals_until: AtomicU64,
    log_throttle: LogThrottle,
}

/// The totals of all connections of one source address, or of one user.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) connections: AtomicUsize,
    /// The bytes of unfinished requests.
    unfinished: AtomicUsize,
    /// The number of calls under way.
    pub(crate) calls: AtomicUsize,
    /// The memory that calls under way have counted.
    memory: AtomicUsize,
    /// The bytes of responses that are not sent yet.
    pub(super) unsent: AtomicUsize,
    time: Arc<SourceTime>,
    /// The number of calls that have been read and not started.
    backlog: Arc<AtomicUsize>,
}

/// The user for whom a connection is counted. Dropping it ends the count.
#[derive(Debug)]
struct ConnectionUser {
    totals: Arc<Totals>,
    /// The greatest number of bytes of unfinished requests on all connections of the user.
    max_unfinished: usize,
    /// False while the connection is a standby, or if the user had too many when it stopped being one.
    is_counted: AtomicBool,
}

impl ConnectionUser {
    /// Counts the connection, unless it is counted already. Returns false if the user has `max_connections`.
    fn count(&self, max_connections: usize) -> bool {
        let add = |count| (count < max_connections).then_some(count + 1);
        let is_counted = self.is_counted.load(Ordering::Relaxed)
            || self.totals.connections.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        self.is_counted.store(is_counted, Ordering::Relaxed);
        is_counted
    }

    fn stop_counting(&self) {
        if self.is_counted.swap(false, Ordering::Relaxed) {
            self.totals.connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for ConnectionUser {
    fn drop(&mut self) {
        self.stop_counting();
    }
}

/// The state of one connection.
#[derive(Debug)]
pub(super) struct ConnectionState {
    pub(super) id: u64,
    pub(super) source: Source,
    /// The time until which it is not replaced, in nanoseconds.
    spared_until: AtomicU64,
    calls: AtomicUsize,
    /// The event by which the connection was last busy.
    pub(super) last_busy: AtomicU64,
    /// The time of its last renewal in milliseconds, or 0.
    renewed_at: AtomicU64,
    evicted: AtomicBool,
    dismissed: AtomicBool,
    waker: AtomicWaker,
    unfinished: AtomicUsize,
    pub(super) unsent: AtomicUsize,
    of_source: Arc<Totals>,
    /// The user that was authenticated first on this connection.
    user: OnceLock<ConnectionUser>,
    pub(super) tls_address: TlsAddress,
    pub(super) purpose: Purpose,
}

impl ConnectionState {
    fn new(id: u64, conn: &Conn, source: Source, of_source: Arc<Totals>) -> Self {
        Self {
            id,
            source,
            spared_until: AtomicU64::new(0),
            calls: AtomicUsize::new(0),
            last_busy: AtomicU64::new(0),
            renewed_at: AtomicU64::new(0),
            evicted: AtomicBool::new(false),
            dismissed: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            unfinished: AtomicUsize::new(0),
            unsent: AtomicUsize::new(0),
            of_source,
            user: OnceLock::new(),
            tls_address: Arc::clone(&conn.tls_address),
            purpose: Purpose::default(),
        }
    }

    fn evict(&self) {
        self.evicted.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.evicted.load(Ordering::Acquire)
    }

    /// Tells whether the connection is evicted. If it is not, `waker` is woken when it is.
    pub(super) fn is_evicted_or_wakes(&self, waker: &std::task::Waker) -> bool {
        self.waker.register(waker);
        self.is_evicted()
    }

    pub(super) fn has_calls(&self) -> bool {
        self.calls.load(Ordering::Relaxed) > 0
    }
}

/// A connection, as the calls on it see it.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(super) port: Arc<Port>,
    pub(super) connection: Arc<ConnectionState>,
    owner: VerifiedOwner,
    /// The totals in which calls and their memory count. `None`: those of the source address.
    share: Option<Arc<Totals>>,
}

/// A call under way. Dropping it ends the count.
#[derive(Debug)]
pub(crate) struct CallUnderWay(Caller);

/// Memory that is counted for a source address. Dropping it ends the count.
#[derive(Debug)]
pub(crate) struct CountedMemory {
    caller: Caller,
    bytes: AtomicUsize,
}

impl CountedMemory {
    pub(crate) const fn new(caller: Caller) -> Self {
        Self { caller, bytes: AtomicUsize::new(0) }
    }

    /// Counts more bytes. Returns false if the source address now has more than its share of `limit`, which holds for the
    /// whole port.
    pub(crate) fn add(&self, bytes: usize, limit: usize) -> bool {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let [own, all] = self.counters().map(|counter| counter.fetch_add(bytes, Ordering::Relaxed));
        may_have(own, all, bytes, limit)
    }

    fn counters(&self) -> [&AtomicUsize; 2] {
        [&self.caller.share().memory, &self.caller.port.memory]
    }
}

impl Drop for CountedMemory {
    fn drop(&mut self) {
        for counter in self.counters() {
            counter.fetch_sub(self.bytes.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}

impl Caller {
    /// Returns a number that no other connection of its port has.
    pub(crate) fn connection_id(&self) -> u64 {
        self.connection.id
    }

    /// Notes a renewal, and returns the milliseconds since the previous one on this connection, if there was one.
    pub(crate) fn note_renewal(&self, now_ms: u64) -> Option<u64> {
        let previous = self.connection.renewed_at.swap(now_ms, Ordering::Relaxed);
        (previous != 0).then(|| now_ms.saturating_sub(previous))
    }

    /// Returns the owner of the certificate that the other side has shown, or the reason why the certificate names none.
    /// `None`: it has shown no certificate.
    pub(crate) fn certificate_owner(&self) -> Option<Result<&CertificateOwner, &str>> {
        self.owner.get().map(|owner| owner.as_ref().map_err(String::as_str))
    }

    /// Returns the same connection, whose calls and their memory count in these totals, as if they were a source
    /// address.
    pub(crate) fn with_share(&self, totals: &Arc<Totals>) -> Self {
        Self { share: Some(Arc::clone(totals)), ..self.clone() }
    }

    pub(super) fn share(&self) -> &Totals {
        self.share.as_ref().unwrap_or(&self.connection.of_source)
    }

    /// Returns the source address of the connection.
    pub(crate) fn source(&self) -> Option<Source> {
        Some(self.connection.source.clone())
    }

    /// Counts the connection for a user, until it is closed, unless it is counted for one already. Returns false if the
    /// user has `max_connections`.
    pub(crate) fn count_connection_for(
        &self,
        totals: &Arc<Totals>,
        max_connections: usize,
        max_unfinished: usize,
    ) -> bool {
        if let Some(user) = self.connection.user.get() {
            return user.count(max_connections);
        }
        let user = ConnectionUser { totals: Arc::clone(totals), max_unfinished, is_counted: AtomicBool::new(false) };
        if !user.count(max_connections) {
            return false;
        }
        // If another call was faster, dropping this user ends its count.
        drop(self.connection.user.set(user));
        true
    }

    /// Stops counting the connection for its user, until its next call.
    pub(super) fn stop_counting_for_user(&self) {
        self.connection.user.get().inspect(|user| user.stop_counting());
    }

    /// Returns the number of connections among which this source address divides its work in a round. A standby is not
    /// one of them, and gets `None`.
    pub(super) fn connections_of_source(&self) -> Option<usize> {
        let connection = &self.connection;
        (!connection.purpose.is_standby()).then(|| connection.of_source.connections.load(Ordering::Relaxed))
    }

    pub(super) fn time_of_source(&self) -> Arc<SourceTime> {
        Arc::clone(&self.connection.of_source.time)
    }

    pub(super) fn new_backlog(&self) -> Backlog {
        Backlog::new(Arc::clone(&self.connection.of_source.backlog))
    }

    /// Makes the response to this call ask the client for a new connection, which a balancer can send to another replica.
    /// It does nothing if too many connections were dismissed just now; the client's next call has another chance.
    pub(crate) fn dismiss(&self) {
        let now = self.port.now();
        let take_turn = |until: u64| {
            (until < now + DISMISSAL_BURST * DISMISSAL_INTERVAL_NS).then(|| until.max(now) + DISMISSAL_INTERVAL_NS)
        };
        if !self.is_dismissed()
            && self.port.dismissals_until.try_update(Ordering::Relaxed, Ordering::Relaxed, take_turn).is_ok()
        {
            self.connection.dismissed.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn is_dismissed(&self) -> bool {
        self.connection.dismissed.load(Ordering::Relaxed)
    }

    /// Counts a call under way, until the returned value is dropped. Returns `None` if too many calls of this source
    /// address are under way. A quarter of the room is reserved for priority calls.
    pub(crate) fn begin_call(&self, is_priority: bool) -> Option<CallUnderWay> {
        let limit = if is_priority { self.port.rules.calls } else { self.port.rules.calls / 4 * 3 };
        let (own, all) = (self.share().calls.load(Ordering::Relaxed), self.port.calls.load(Ordering::Relaxed));
        if !may_have(own, all, 1, limit) {
            return None;
        }
        self.share().calls.fetch_add(1, Ordering::Relaxed);
        self.port.calls.fetch_add(1, Ordering::Relaxed);
        if self.connection.calls.fetch_add(1, Ordering::Relaxed) == 0 {
            self.port.update(&mut self.port.table.lock(), &self.connection);
        }
        Some(CallUnderWay(self.clone()))
    }

    /// Notes that the call under way takes or renews a lease, so that the connection will be needed again.
    pub(crate) fn note_holder(&self) {
        self.port.spare(&self.connection, HOLDER_GRACE);
    }
}

/// The counted bytes of one request that has arrived in part. Dropping it ends the count.
#[derive(Debug)]
pub(super) struct UnfinishedBytes {
    caller: Caller,
    /// True if the connection had a user when the first bytes were counted. All others are then counted for it, too.
    has_user: bool,
    bytes: usize,
}

impl UnfinishedBytes {
    pub(super) fn new(caller: Caller) -> Self {
        let has_user = caller.connection.user.get().is_some();
        Self { caller, has_user, bytes: 0 }
    }

    /// Counts more bytes.
    ///
    /// # Errors
    /// Returns the name of the limit that would be exceeded; the new bytes are not counted then.
    pub(super) fn add(&mut self, bytes: usize) -> Result<(), &'static str> {
        for (at, (counter, whose, limit)) in self.counters().enumerate() {
            if counter.fetch_add(bytes, Ordering::Relaxed) + bytes > limit {
                for (counter, ..) in self.counters().take(at + 1) {
                    counter.fetch_sub(bytes, Ordering::Relaxed);
                }
                return Err(whose);
            }
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Returns the counters, each with its owner and its limit.
    fn counters(&self) -> impl Iterator<Item = (&AtomicUsize, &'static str, usize)> {
        let Caller { connection, port, .. } = &self.caller;
        let budget = port.rules.unfinished;
        let user = connection.user.get().filter(|_| self.has_user);
        let of_user = user.map(|user| (&user.totals.unfinished, "user", user.max_unfinished));
        [
            (&connection.unfinished, "connection", budget.connection),
            (&connection.of_source.unfinished, "source address", budget.source),
            (&port.unfinished, "port", budget.port),
        ]
        .into_iter()
        .chain(of_user)
    }
}

impl Drop for UnfinishedBytes {
    fn drop(&mut self) {
        for (counter, ..) in self.counters() {
            counter.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for CallUnderWay {
    fn drop(&mut self) {
        let Caller { port, connection, .. } = &self.0;
        self.0.share().calls.fetch_sub(1, Ordering::Relaxed);
        port.calls.fetch_sub(1, Ordering::Relaxed);
        if connection.calls.fetch_sub(1, Ordering::Relaxed) == 1 {
            port.mark_busy(connection);
        }
    }
}

/// The place of a connection in the table of its port. Dropping it frees the place.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) caller: Caller,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let port = &self.caller.port;
        port.table.lock().remove(self.caller.connection.id);
        port.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The decision about a new connection.
pub(super) enum Admission {
    /// The connection is accepted. `evicted` is the source address of the connection that it replaces, if there is one.
    Accepted { permit: Permit, evicted: Option<Source> },
    /// The port, or the share of the source address, is full of connections that are in use.
    Full { source: Source, of_source: usize, in_all: usize },
    /// The port accepts no more connections.
    Closing,
}

impl Port {
    pub(crate) fn new(rules: Rules) -> Arc<Self> {
        Self::with_clock(rules, None)
    }

    /// Makes a port that does not replace the connections of newcomers and holders.
    pub(crate) fn for_clients(rules: Rules, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with_clock(rules, Some(clock))
    }

    fn with_clock(rules: Rules, clock: Option<Arc<dyn Clock>>) -> Arc<Self> {
        Arc::new(Self {
            rules,
            clock,
            table: Mutex::default(),
            closing: AtomicBool::new(false),
            open: AtomicUsize::new(0),
            events: AtomicU64::new(1),
            unfinished: AtomicUsize::new(0),
            calls: AtomicUsize::new(0),
            memory: AtomicUsize::new(0),
            unsent: AtomicUsize::new(0),
            dismissals_until: AtomicU64::new(0),
            log_throttle: LogThrottle::default(),
        })
    }

    /// Returns the number of open connections.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns the number of open connections that are standbys.
    pub(crate) fn standbys(&self) -> usize {
        self.table.lock().standbys()
    }

    /// Returns the bytes of requests that have arrived in part.
    pub(crate) fn unfinished(&self) -> usize {
        self.unfinished.load(Ordering::Relaxed)
    }

    /// Closes every connection, and refuses all that are still to come.
    pub(crate) fn end_all(&self) {
        let table = self.table.lock();
        self.closing.store(true, Ordering::Relaxed);
        table.all().for_each(ConnectionState::evict);
    }

    fn now(&self) -> u64 {
        self.clock.as_ref().map_or(0, |clock| clock.readings().monotonic_raw_ns)
    }

    fn next_event(&self) -> u64 {
        self.events.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps a connection from being replaced. It counts from the next [`Port::update`].
    pub(super) fn spare(&self, connection: &ConnectionState, time: Duration) {
        if self.clock.is_some() {
            let until = self.now().saturating_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
            connection.spared_until.fetch_max(until, Ordering::Relaxed);
        }
    }

    pub(super) fn mark_busy(&self, connection: &ConnectionState) {
        connection.last_busy.store(self.next_event(), Ordering::Relaxed);
        self.update(&mut self.table.lock(), connection);
    }

    /// Brings the table up to date with a connection.
    pub(super) fn update(&self, table: &mut ConnectionTable, connection: &ConnectionState) {
        let spared_until = connection.spared_until.load(Ordering::Relaxed);
        let standing = if self.rules.busy == Busy::WithCalls && connection.has_calls() {
            Standing::Busy
        } else if connection.purpose.is_standby() {
            Standing::Standby
        } else if spared_until > self.now() {
            Standing::Spared(spared_until)
        } else {
            Standing::Idle(connection.last_busy.load(Ordering::Relaxed))
        };
        table.set_standing(connection.id, standing);
    }

    pub(super) fn decide(self: &Arc<Self>, conn: &Conn) -> Admission {
        let source = Source::of(&conn.peer);
        let mut table = self.table.lock();
        if self.closing.load(Ordering::Relaxed) {
            return Admission::Closing;
        }
        table.advance(self.now());
        let of_source = table.count_of(&source);
        let is_source_full = of_source >= self.rules.per_source;
        let mut evicted = None;
        if is_source_full || table.len() >= self.rules.connections {
            let standby = if is_source_full { table.standby_of(&source) } else { table.standby_of_all() };
            let idlest = if is_source_full { table.idlest_of(&source) } else { table.idlest_of_all() };
            // Those that wait for their handshakes look idle, and the idlest of them would have been served next.
            let spares_all = conn.meets_queue && self.clock.is_some();
            let Some(replaced) = standby.or(idlest.filter(|_| !spares_all)).and_then(|id| table.remove(id)) else {
                return Admission::Full { source, of_source, in_all: table.len() };
            };
            replaced.evict();
            evicted = Some(replaced.source.clone());
        }
        let id = self.next_event();
        let connection = table.insert(&source, |totals| ConnectionState::new(id, conn, source.clone(), totals));
        connection.last_busy.store(id, Ordering::Relaxed);
        self.spare(&connection, NEWCOMER_GRACE);
        self.update(&mut table, &connection);
        self.open.fetch_add(1, Ordering::Relaxed);
        let caller = Caller { port: Arc::clone(self), connection, owner: Arc::default(), share: None };
        Admission::Accepted { permit: Permit { caller }, evicted }
    }

    /// Accepts a connection or closes it.
    pub(crate) async fn admit(self: &Arc<Self>, conn: Conn) -> Option<Admitted> {
        let port = self.rules.port;
        match self.decide(&conn) {
            Admission::Accepted { mut permit, evicted } => {
                permit.caller.owner = Arc::clone(&conn.owner);
                if let Some(source) = evicted {
                    if let Some(times) = self.log_throttle.record() {
                        tracing::info!(port, %source, times, "closed an idle connection to make room for another");
                    }
                    // Evicted connections close when their tasks run. A busy thread would accept only one connection in
                    // each round of all its tasks if this waited every time.
                    if self.open() > self.table.lock().len() + MAX_UNCLOSED {
                        tokio::task::yield_now().await;
                    }
                }
                Some(Admitted::new(conn, permit))
            }
            Admission::Full { source, of_source, in_all } => {
                if let Some(times) = self.log_throttle.record() {
                    let (limit, per_source) = (self.rules.connections, self.rules.per_source);
                    let handshakes_wait = conn.meets_queue;
                    tracing::warn!(port, %source, of_source, per_source, in_all, limit, handshakes_wait, times, "rejected a connection: the limit is reached, and every connection is in use");
                }
                None
            }
            Admission::Closing => None,
        }
    }

    /// Returns the connections of `incoming` that are accepted.
    pub(crate) fn guard(
        self: &Arc<Self>,
        incoming: Incoming,
    ) -> impl Stream<Item = std::io::Result<Admitted>> + Send + Unpin + 'static {
        let port = Arc::clone(self);
        let admitted = incoming.filter_map(move |conn| {
            let port = Arc::clone(&port);
            async move {
                match conn {
                    Ok(conn) => port.admit(conn).await.map(Ok),
                    Err(error) => Some(Err(error)),
                }
            }
        });
        Box::pin(admitted)
    }
}
