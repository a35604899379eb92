//! Bounds the memory of responses that clients have not read, for each source address and for the port.
//!
//! A chunk counts from the moment in which it is made until the connection has written it, or its stream is reset.
//! A call whose next chunk finds no room ends. It does not wait, because a waiting call would keep that chunk.
//!
//! **Invariant**: a call counts as under way while any of its chunks is unsent, so the limit of calls bounds what is
//! not counted here.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;

use super::{CallUnderWay, Caller, may_have};

/// The unsent bytes that every call may have. They are about what the call itself takes, and are never refused.
const FREE_BYTES: usize = 8 << 10;
/// The memory that HTTP/2 needs to queue a chunk, roughly.
const CHUNK_OVERHEAD: usize = 256;
/// The unsent bytes up to which a connection keeps up. One stream that is read stays below them.
const MAX_OF_READER: usize = 512 << 10;
/// The limits of the port: for connections that are behind, for those that keep up, and for priority calls. A source
/// address may have a quarter of each.
const MAX_BEHIND: usize = 128 << 20;
const MAX_KEEPING_UP: usize = 256 << 20;
const MAX_PRIORITY: usize = 320 << 20;

/// The unsent bytes of everything that a call belongs to.
#[derive(Clone, Copy, Debug)]
struct Usage {
    call: usize,
    connection: usize,
    source: usize,
    port: usize,
}

impl Usage {
    fn has_room(self, bytes: usize, is_priority: bool) -> bool {
        let limit = match (is_priority, self.connection < MAX_OF_READER) {
            (true, _) => MAX_PRIORITY,
            (false, true) => MAX_KEEPING_UP,
            (false, false) => MAX_BEHIND,
        };
        self.call + bytes <= FREE_BYTES || may_have(self.source, self.port, bytes, limit)
    }
}

/// The unsent chunks of one call. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Unsent(Arc<Account>);

#[derive(Debug)]
struct Account {
    caller: Caller,
    bytes: AtomicUsize,
    call: OnceLock<CallUnderWay>,
}

impl Account {
    fn shared_counters(&self) -> [&AtomicUsize; 3] {
        [&self.caller.connection.unsent, &self.caller.share().unsent, &self.caller.port.unsent]
    }
}

impl Unsent {
    pub(crate) fn new(caller: Caller) -> Self {
        Self(Arc::new(Account { caller, bytes: AtomicUsize::new(0), call: OnceLock::new() }))
    }

    /// Keeps the call under way until its response has been sent.
    pub(super) fn keep(&self, call: CallUnderWay) {
        drop(self.0.call.set(call));
    }

    /// Counts the next chunk of the response. Returns `None` if there is no room for it, and the call must end.
    pub(crate) fn admit(&self, chunk: Bytes, is_priority: bool) -> Option<Bytes> {
        let [connection, source, port] = self.0.shared_counters().map(|counter| counter.load(Ordering::Relaxed));
        let usage = Usage { call: self.0.bytes.load(Ordering::Relaxed), connection, source, port };
        usage.has_room(chunk.len() + CHUNK_OVERHEAD, is_priority).then(|| self.count(chunk))
    }

    /// Counts a chunk that was made from an admitted one, until its last byte is dropped.
    pub(crate) fn count(&self, chunk: Bytes) -> Bytes {
        let bytes = chunk.len() + CHUNK_OVERHEAD;
        let is_shared = self.0.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > FREE_BYTES;
        if is_shared {
            for counter in self.0.shared_counters() {
                counter.fetch_add(bytes, Ordering::Relaxed);
            }
        }
        Bytes::from_owner(CountedChunk { chunk, account: Arc::clone(&self.0), is_shared })
    }
}

struct CountedChunk {
    chunk: Bytes,
    account: Arc<Account>,
    /// True if it also counts for the connection, the source address and the port.
    is_shared: bool,
}

impl AsRef<[u8]> for CountedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl Drop for CountedChunk {
    fn drop(&mut self) {
        let bytes = self.chunk.len() + CHUNK_OVERHEAD;
        self.account.bytes.fetch_sub(bytes, Ordering::Relaxed);
        if self.is_shared {
            for counter in self.account.shared_counters() {
                counter.fetch_sub(bytes, Ordering::Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::server::Connected as _;

    use super::{
        super::{Port, tests::rules},
        *,
    };
    use crate::ports::net::Conn;

    async fn connect(port: &Arc<Port>, from: &str) -> Caller {
        port.admit(Conn::new(tokio::io::duplex(64).0, from)).await.expect("room").connect_info()
    }

    /// Returns the chunks of 1 MiB that a call gets before it must end.
    fn fill(caller: &Caller, is_priority: bool) -> Vec<Bytes> {
        let (unsent, chunk) = (Unsent::new(caller.clone()), Bytes::from(vec![0; (1 << 20) - CHUNK_OVERHEAD]));
        std::iter::from_fn(|| unsent.admit(chunk.clone(), is_priority)).take(1_000).collect()
    }

    #[tokio::test]
    async fn connections_that_are_behind_are_refused_first_and_renewals_last() {
        let port = Port::new(rules(100, 100));
        let (mut connections, mut unread) = (Vec::new(), Vec::new());
        // The totals of a source last as long as one of its connections.
        for _ in 0..40 {
            let connection = port.admit(Conn::new(tokio::io::duplex(64).0, "a:1")).await.expect("room");
            unread.push(fill(&connection.connect_info(), false));
            connections.push(connection);
        }
        let mebibytes = Vec::from_iter(unread.iter().map(Vec::len));
        assert_eq!(mebibytes, [&[32][..], &[1; 32], &[0; 7]].concat());
        let caller = connections[0].connect_info();
        assert!(!fill(&connect(&port, "b:1").await, false).is_empty(), "another source has room");
        let renewals = fill(&caller, true);
        assert_eq!(renewals.len(), 16);

        let small = Unsent::new(caller);
        let chunks = Vec::from_iter(std::iter::from_fn(|| small.admit(Bytes::from_static(&[0; 768]), false)).take(99));
        assert_eq!(chunks.len(), 8, "small chunks add up");
        drop((unread, renewals));
        assert_eq!(port.unsent.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn many_sources_do_not_exceed_the_limit_of_the_port() {
        let (port, mut unread) = (Port::new(rules(1_000, 1)), Vec::new());
        for source in 0..400 {
            unread.extend(fill(&connect(&port, &format!("host-{source}:1")).await, false));
        }
        assert_eq!(unread.len(), MAX_KEEPING_UP >> 20);
    }

    #[tokio::test]
    async fn call_is_under_way_until_its_last_chunk_is_sent() {
        let caller = connect(&Port::new(rules(1, 1)), "a:1").await;
        let unsent = Unsent::new(caller.clone());
        unsent.keep(caller.begin_call(false).expect("room"));
        let chunk = unsent.admit(Bytes::from_static(b"small"), false);
        drop(unsent);
        assert!(caller.connection.has_calls());
        drop(chunk);
        assert!(!caller.connection.has_calls());
    }
}
