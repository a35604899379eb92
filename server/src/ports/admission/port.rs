//! The connections of one port: which are accepted, and which are closed to make room.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};

use futures::{Stream, StreamExt as _, task::AtomicWaker};
use parking_lot::Mutex;

use super::{
    Admitted, Busy, Rules,
    source::{Source, may_have},
    time_share::SourceTime,
};
use crate::{
    base::log_throttle::LogThrottle,
    ports::{
        certificate_owner::{CertificateOwner, VerifiedOwner},
        net::{Conn, Incoming},
    },
};

/// A port and its connections. The accepting loop, the connections and the metrics share it.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) rules: Rules,
    table: Mutex<ConnectionTable>,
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
    log_throttle: LogThrottle,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    sources: BTreeMap<Source, SourceConnections>,
    taken: usize,
    next_id: u64,
    /// True once the port accepts no more connections.
    closing: bool,
}

/// The connections of one source address.
#[derive(Debug, Default)]
struct SourceConnections {
    connections: BTreeMap<u64, Arc<ConnectionState>>,
    totals: Arc<Totals>,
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
    time: Arc<SourceTime>,
}

/// The user for whom a connection is counted. Dropping it ends the count.
#[derive(Debug)]
struct ConnectionUser {
    totals: Arc<Totals>,
    /// The greatest number of bytes of unfinished requests on all connections of the user.
    max_unfinished: usize,
}

impl Drop for ConnectionUser {
    fn drop(&mut self) {
        self.totals.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionState {
    source: Option<Source>,
    calls: AtomicUsize,
    /// The event by which the connection was last busy.
    pub(super) last_busy: AtomicU64,
    evicted: AtomicBool,
    waker: AtomicWaker,
    unfinished: AtomicUsize,
    of_source: Arc<Totals>,
    /// The user that was authenticated first on this connection.
    user: OnceLock<ConnectionUser>,
}

impl ConnectionState {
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

    fn share(&self) -> &Totals {
        self.share.as_ref().unwrap_or(&self.connection.of_source)
    }

    /// Returns the source address of the connection.
    pub(crate) fn source(&self) -> Option<Source> {
        self.connection.source.clone()
    }

    /// Counts the connection for a user, until it is closed, unless it is counted for one already. Returns false if the
    /// user has `max_connections`.
    pub(crate) fn count_connection_for(
        &self,
        totals: &Arc<Totals>,
        max_connections: usize,
        max_unfinished: usize,
    ) -> bool {
        if self.connection.user.get().is_some() {
            return true;
        }
        let user = ConnectionUser { totals: Arc::clone(totals), max_unfinished };
        if totals.connections.fetch_add(1, Ordering::Relaxed) >= max_connections {
            return false;
        }
        // If another call was faster, dropping this user ends its count.
        drop(self.connection.user.set(user));
        true
    }

    /// Returns the number of connections from this source address, this one included.
    pub(super) fn connections_of_source(&self) -> usize {
        self.connection.of_source.connections.load(Ordering::Relaxed)
    }

    pub(super) fn time_of_source(&self) -> Arc<SourceTime> {
        Arc::clone(&self.connection.of_source.time)
    }

    /// Counts a call under way, until the returned value is dropped. Returns `None` if too many calls of this source
    /// address are under way. A quarter of the room is reserved for priority calls.
    pub(crate) fn begin_call(&self, is_priority: bool) -> Option<CallUnderWay> {
        let limit = if is_priority { self.port.rules.calls } else { self.port.rules.calls / 4 * 3 };
        let (own, all) = (self.share().calls.load(Ordering::Relaxed), self.port.calls.load(Ordering::Relaxed));
        if !may_have(own, all, 1, limit) {
            return None;
        }
        for counter in self.call_counters() {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        Some(CallUnderWay(self.clone()))
    }

    fn call_counters(&self) -> [&AtomicUsize; 3] {
        [&self.connection.calls, &self.share().calls, &self.port.calls]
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
        self.0.port.mark_busy(&self.0.connection);
        for counter in self.0.call_counters() {
            counter.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The place of a connection in the table of its port. Dropping it frees the place.
#[derive(Debug)]
pub(super) struct Permit {
    pub(super) caller: Caller,
    source: Source,
    id: u64,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let port = &self.caller.port;
        port.table.lock().remove(&self.source, self.id);
        port.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConnectionTable {
    fn remove(&mut self, source: &Source, id: u64) {
        let Some(of_source) = self.sources.get_mut(source) else { return };
        if of_source.connections.remove(&id).is_some() {
            of_source.totals.connections.fetch_sub(1, Ordering::Relaxed);
            self.taken -= 1;
        }
        if of_source.connections.is_empty() {
            self.sources.remove(source);
        }
    }

    /// Returns the connection of this source address that has been idle longest.
    fn idlest_of(&self, source: &Source, busy: Busy) -> Option<u64> {
        let idle = self
            .sources
            .get(source)?
            .connections
            .iter()
            .filter(|(_, connection)| busy == Busy::WithBytes || !connection.has_calls());
        idle.min_by_key(|(id, connection)| (connection.last_busy.load(Ordering::Relaxed), **id)).map(|(id, _)| *id)
    }

    /// Returns the connection that a new one replaces. Of the source addresses that have an idle connection, the one
    /// with the most connections loses its idlest.
    fn idlest_of_all(&self, busy: Busy) -> Option<(Source, u64)> {
        let mut sources: Vec<(&Source, usize)> =
            self.sources.iter().map(|(source, its)| (source, its.connections.len())).collect();
        sources.sort_by_key(|(_, number)| std::cmp::Reverse(*number));
        sources.into_iter().find_map(|(source, _)| self.idlest_of(source, busy).map(|id| (source.clone(), id)))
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
        Arc::new(Self {
            rules,
            table: Mutex::default(),
            open: AtomicUsize::new(0),
            events: AtomicU64::new(1),
            unfinished: AtomicUsize::new(0),
            calls: AtomicUsize::new(0),
            memory: AtomicUsize::new(0),
            log_throttle: LogThrottle::default(),
        })
    }

    /// Returns the number of open connections.
    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns the bytes of requests that have arrived in part.
    pub(crate) fn unfinished(&self) -> usize {
        self.unfinished.load(Ordering::Relaxed)
    }

    /// Closes every connection, and refuses all that are still to come.
    pub(crate) fn end_all(&self) {
        let mut table = self.table.lock();
        table.closing = true;
        table.sources.values().flat_map(|its| its.connections.values()).for_each(|connection| connection.evict());
    }

    pub(super) fn mark_busy(&self, connection: &ConnectionState) {
        connection.last_busy.store(self.events.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }

    pub(super) fn decide(self: &Arc<Self>, peer: &str) -> Admission {
        let source = Source::of(peer);
        let mut table = self.table.lock();
        if table.closing {
            return Admission::Closing;
        }
        let of_source = table.sources.get(&source).map_or(0, |its| its.connections.len());
        let evicted = if of_source >= self.rules.per_source {
            table.idlest_of(&source, self.rules.busy).map(|id| (source.clone(), id))
        } else if table.taken >= self.rules.connections {
            table.idlest_of_all(self.rules.busy)
        } else {
            None
        };
        if let Some((source, id)) = &evicted {
            if let Some(connection) = table.sources.get(source).and_then(|its| its.connections.get(id)) {
                connection.evict();
            }
            table.remove(source, *id);
        } else if of_source >= self.rules.per_source || table.taken >= self.rules.connections {
            return Admission::Full { source, of_source, in_all: table.taken };
        }
        let id = table.next_id;
        table.next_id += 1;
        table.taken += 1;
        let its = table.sources.entry(source.clone()).or_default();
        let connection = Arc::new(ConnectionState {
            source: Some(source.clone()),
            of_source: Arc::clone(&its.totals),
            ..ConnectionState::default()
        });
        self.mark_busy(&connection);
        its.connections.insert(id, Arc::clone(&connection));
        its.totals.connections.fetch_add(1, Ordering::Relaxed);
        self.open.fetch_add(1, Ordering::Relaxed);
        Admission::Accepted {
            permit: Permit {
                caller: Caller { port: Arc::clone(self), connection, owner: Arc::default(), share: None },
                source,
                id,
            },
            evicted: evicted.map(|(source, _)| source),
        }
    }

    /// Accepts a connection or closes it. If the runtime has one thread, a connection that was evicted for it is closed
    /// when this returns.
    pub(crate) async fn admit(self: &Arc<Self>, conn: Conn) -> Option<Admitted> {
        let port = self.rules.port;
        match self.decide(&conn.peer) {
            Admission::Accepted { mut permit, evicted } => {
                permit.caller.owner = Arc::clone(&conn.owner);
                if let Some(source) = evicted {
                    if let Some(times) = self.log_throttle.record() {
                        tracing::info!(port, %source, times, "closed an idle connection to make room for another");
                    }
                    // This frees the descriptor before another connection is accepted.
                    tokio::task::yield_now().await;
                }
                Some(Admitted::new(conn, permit))
            }
            Admission::Full { source, of_source, in_all } => {
                if let Some(times) = self.log_throttle.record() {
                    let (limit, per_source) = (self.rules.connections, self.rules.per_source);
                    tracing::warn!(port, %source, of_source, per_source, in_all, limit, times, "refused a connection: the limit is reached and no connection is idle");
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
