//! Standby connections: idle connections that save holders a TLS handshake when their replica fails.
//!
//! The response to a renewal announces that the port has room for them. Its header is the local address of the
//! connection, from which a client can tell that no proxy is in between. A standby is evicted before any other
//! connection, so it takes no capacity.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    task::{Context, Poll},
};

use futures::{
    FutureExt as _,
    future::{self, Join, Map, Ready},
};
use http::{HeaderName, HeaderValue, Request, Response};
use tower::Service;

use super::{Caller, Rules, port::NEWCOMER_GRACE};

const HEADER: HeaderName = HeaderName::from_static("tenure-standby");
/// The value of the header in a request that marks its connection as a standby.
const KEEP: &str = "keep";
/// The eighths of the connection limits below which a port announces standbys.
const ANNOUNCE_BELOW_EIGHTHS: usize = 6;
/// The eighths below which it accepts them. The margin is for clients that have already seen an announcement.
const ACCEPT_BELOW_EIGHTHS: usize = 7;

/// The earliest time that a connection can record for a renewal.
const LONG_AGO_MS: u64 = 1;

/// The request paths that concern standbys on a port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StandbyPaths {
    /// The path of renewals, whose responses carry the announcement.
    pub(crate) renew: &'static str,
    /// The path of the request that marks a standby. It needs no credentials, so it counts for no user.
    pub(crate) mark: &'static str,
}

/// What a connection is used for. Only the task of the connection changes it.
#[derive(Debug, Default)]
pub(super) struct Purpose {
    is_standby: AtomicBool,
}

impl Purpose {
    pub(super) fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::Relaxed)
    }
}

/// Tells whether a port and a source with these numbers of connections are both below `eighths` of their limits.
const fn is_below(eighths: usize, rules: &Rules, in_all: usize, of_source: usize) -> bool {
    in_all * 8 < rules.connections * eighths && of_source * 8 < rules.per_source * eighths
}

impl Caller {
    /// Notes a request on this connection, and returns the address that its response announces.
    pub(super) fn note_request<B>(&self, request: &Request<B>) -> Option<SocketAddr> {
        let (paths, path) = (self.port.rules.standby?, request.uri().path());
        let address = *self.connection.tls_address.get()?;
        if path == paths.mark && request.headers().get(HEADER).is_some_and(|value| value == KEEP) {
            return self.become_standby().then_some(address);
        }
        self.become_ordinary();
        (path == paths.renew && self.has_room(ANNOUNCE_BELOW_EIGHTHS)).then_some(address)
    }

    pub(super) fn is_standby(&self) -> bool {
        self.connection.purpose.is_standby()
    }

    fn has_room(&self, eighths: usize) -> bool {
        let table = self.port.table.lock();
        is_below(eighths, &self.port.rules, table.len(), table.count_of(&self.connection.source))
    }

    /// Returns false if the port rejects the connection as a standby.
    fn become_standby(&self) -> bool {
        // A connection with calls would escape the quota of its user.
        let is_accepted = self.has_room(ACCEPT_BELOW_EIGHTHS) && !self.connection.has_calls();
        if is_accepted {
            self.connection.purpose.is_standby.store(true, Ordering::Relaxed);
            self.stop_counting_for_user();
        }
        // This updates the table, and restarts the idle timeout.
        self.port.mark_busy(&self.connection);
        is_accepted
    }

    fn become_ordinary(&self) {
        if self.is_standby() {
            self.connection.purpose.is_standby.store(false, Ordering::Relaxed);
            // Its call has not begun yet, so it would look idle.
            self.port.spare(&self.connection, NEWCOMER_GRACE);
            // Its holder renews on a schedule, so even its first renewal may share a log entry with others.
            self.note_renewal(LONG_AGO_MS);
            self.port.update(&mut self.port.table.lock(), &self.connection);
        }
    }
}

/// A service that marks standbys and adds the announcement. Its requests have a [`Caller`] as an extension.
#[derive(Clone, Debug)]
pub(super) struct WithStandbys<S>(pub(super) S);

/// The result of a request, and the address that it announces.
type Announced<B, E> = (Result<Response<B>, E>, Option<SocketAddr>);

impl<S: Service<Request<B>, Response = Response<B>>, B> Service<Request<B>> for WithStandbys<S> {
    type Response = Response<B>;
    type Error = S::Error;
    type Future =
        Map<Join<S::Future, Ready<Option<SocketAddr>>>, fn(Announced<B, S::Error>) -> Result<Response<B>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let address = request.extensions().get::<Caller>().and_then(|caller| caller.note_request(&request));
        future::join(self.0.call(request), future::ready(address)).map(announce)
    }
}

fn announce<B, E>((response, address): Announced<B, E>) -> Result<Response<B>, E> {
    let mut response = response?;
    if let Some(value) = address.and_then(|address| HeaderValue::try_from(header_text(address)).ok()) {
        response.headers_mut().insert(HEADER, value);
    }
    Ok(response)
}

/// Formats an address as a client would have resolved it: IPv4 as such, and IPv6 without a zone.
fn header_text(address: SocketAddr) -> String {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tonic::transport::server::Connected as _;

    use super::*;
    use crate::ports::{
        admission::{
            Admitted, Port,
            tests::{ManualClock, rules},
        },
        net::Conn,
    };

    const PATHS: StandbyPaths = StandbyPaths { renew: "/renew", mark: "/mark" };

    fn port(connections: usize, per_source: usize) -> (Arc<Port>, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::default());
        (Port::for_clients(Rules { standby: Some(PATHS), ..rules(connections, per_source) }, clock.clone()), clock)
    }

    fn encrypted(from: &str) -> Conn {
        let conn = Conn::new(tokio::io::duplex(1).0, from);
        conn.tls_address.set(([10, 0, 0, 1], 7400).into()).expect("it is new");
        conn
    }

    async fn connect(port: &Arc<Port>, from: &str, count: usize) -> Vec<Admitted> {
        let mut all = Vec::new();
        for _ in 0..count {
            all.push(port.admit(encrypted(from)).await.expect("room"));
        }
        all
    }

    /// Sends a request with the marking header, and tells whether the response has an announcement.
    fn send(conn: &Admitted, path: &str) -> bool {
        let request = Request::get(path).header(HEADER, KEEP).body(()).expect("valid");
        conn.connect_info().note_request(&request).is_some()
    }

    fn evicted(all: &[Admitted]) -> Vec<usize> {
        (0..all.len()).filter(|at| all[*at].connect_info().connection.is_evicted()).collect()
    }

    #[tokio::test]
    async fn full_port_evicts_a_standby_before_older_idle_connections_of_a_larger_source() {
        let (port, clock) = port(8, 8);
        let mut all = connect(&port, "crowd:1", 3).await;
        all.extend(connect(&port, "alone:1", 1).await);
        assert!(send(&all[3], "/mark"));
        all.extend(connect(&port, "crowd:1", 4).await);
        clock.0.store(5, Ordering::Relaxed);
        assert_eq!(port.standbys(), 1);
        all.extend(connect(&port, "new:1", 1).await);
        assert_eq!((evicted(&all), port.standbys()), (vec![3], 0));
    }

    #[tokio::test]
    async fn full_source_loses_its_own_standby_without_grace_and_while_handshakes_wait() {
        let (port, _clock) = port(100, 4);
        let mut all = connect(&port, "other:1", 1).await;
        all.extend(connect(&port, "a:1", 2).await);
        assert!(send(&all[0], "/mark") && send(&all[2], "/mark"));
        all.extend(connect(&port, "a:1", 2).await);
        let sharing = [1, 2].map(|at| all[at].connect_info().connections_of_source());
        assert_eq!(sharing, [Some(3), None], "a standby has no share of a round");
        let mut queued = encrypted("a:1");
        queued.meets_queue = true;
        all.push(port.admit(queued).await.expect("it replaces the standby"));
        assert_eq!(evicted(&all), [2]);
        assert!(port.admit(encrypted("a:1")).await.is_none(), "the standby of another source makes no room");
    }

    #[tokio::test]
    async fn used_standby_is_an_ordinary_connection() {
        let (port, clock) = port(4, 4);
        let mut all = connect(&port, "a:1", 1).await;
        assert!(send(&all[0], "/mark") && send(&all[0], "/mark"));
        clock.0.store(5, Ordering::Relaxed);
        assert!(!send(&all[0], "/get"));
        assert_eq!(port.standbys(), 0);
        all.extend(connect(&port, "a:1", 3).await);
        assert!(port.admit(encrypted("b:1")).await.is_none());
    }

    #[tokio::test]
    async fn connection_without_calls_becomes_a_standby_again_and_stops_counting_for_its_user() {
        let (port, user) = (port(8, 8).0, Arc::default());
        let all = connect(&port, "a:1", 2).await;
        let is_counted = |at: usize| all[at].connect_info().count_connection_for(&user, 1, 0);
        let call = all[0].connect_info().begin_call(true);
        assert!(is_counted(0) && !send(&all[0], "/mark") && !is_counted(1));
        drop(call);
        assert!(send(&all[0], "/mark") && is_counted(1));
        assert_eq!(port.standbys(), 1);
        assert!(send(&all[0], "/renew") && !is_counted(0));
    }

    #[tokio::test]
    async fn only_a_standby_has_a_silence_before_its_first_renewal() {
        let all = connect(&port(8, 8).0, "a:1", 2).await;
        assert!(send(&all[0], "/mark") && send(&all[0], "/renew") && send(&all[1], "/renew"));
        assert_eq!([0, 1].map(|at| all[at].connect_info().note_renewal(5_001)), [Some(5_000), None]);
    }

    #[tokio::test]
    async fn nearly_full_port_or_source_stops_announcing_and_then_accepting() {
        for (port, _clock) in [port(16, 100), port(100, 16)] {
            let mut all = connect(&port, "a:1", 10).await;
            for expected in [(true, true), (false, true), (false, true), (false, false)] {
                all.extend(connect(&port, "a:1", 1).await);
                assert_eq!((send(&all[0], "/renew"), send(&all[all.len() - 1], "/mark")), expected, "{}", all.len());
            }
            assert_eq!(port.standbys(), 3);
            drop(all);
            assert_eq!(port.standbys(), 0);
        }
    }

    #[tokio::test]
    async fn nothing_is_announced_or_accepted_in_plaintext_or_when_switched_off() {
        let (on, off) = (port(8, 8).0, Port::new(rules(8, 8)));
        let plaintext = on.admit(Conn::new(tokio::io::duplex(1).0, "a:1")).await;
        for conn in [plaintext, off.admit(encrypted("a:1")).await] {
            let conn = conn.expect("room");
            assert!(!send(&conn, "/mark") && !send(&conn, "/renew"));
        }
        assert_eq!(on.standbys() + off.standbys(), 0);
    }

    #[test]
    fn announced_address_is_canonical() {
        let text = |address: &str| header_text(address.parse().expect("valid"));
        assert_eq!(text("[::ffff:10.0.0.1]:7400"), "10.0.0.1:7400");
        assert_eq!(text("[fe80::1%2]:7400"), "[fe80::1]:7400");
    }
}
