//! Ports against many connections, silent connections, and clients that read nothing.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::{
    base::clock::{Clock, Readings},
    ports::net::{Conn, Incoming},
};

const TIMEOUT: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(300);

pub(super) fn rules(connections: usize, per_source: usize) -> Rules {
    Rules {
        port: "test",
        connections,
        per_source,
        first_bytes: (4, TIMEOUT),
        write_timeout: TIMEOUT,
        idle: Some(IDLE),
        busy: Busy::WithCalls,
        unfinished: Budget { connection: 9, source: 9, port: 9 },
        calls: 100,
        standby: None,
    }
}

/// Connects. Returns the client's end, and the port's end if the port accepted it.
async fn connect(port: &Arc<Port>, from: &str) -> (DuplexStream, Option<Admitted>) {
    let (near, far) = tokio::io::duplex(64);
    (near, port.admit(Conn::new(far, from)).await)
}

async fn ended(conn: &mut Admitted) -> io::ErrorKind {
    let mut bytes = [0; 8];
    loop {
        match conn.read(&mut bytes).await {
            Ok(0) => return io::ErrorKind::UnexpectedEof,
            Ok(_) => {}
            Err(error) => return error.kind(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_closed_and_one_that_sends_is_not() {
    let port = Port::new(rules(2, 2));
    let (_near, silent) = connect(&port, "a:1").await;
    let (mut near, sending) = connect(&port, "a:2").await;
    near.write_all(b"PRI ").await.unwrap();
    let mut sending = sending.expect("accepted");
    sending.read_exact(&mut [0; 4]).await.unwrap();
    assert_eq!(ended(&mut silent.expect("accepted")).await, io::ErrorKind::TimedOut);
    let quiet = tokio::time::timeout(TIMEOUT * 3, sending.read(&mut [0; 8])).await;
    assert!(quiet.is_err(), "after its first bytes it has more time");
}

#[tokio::test(start_paused = true)]
async fn connection_without_a_call_ends_after_a_while_and_one_with_a_call_does_not() {
    let port = Port::new(rules(2, 2));
    let (mut near, conn) = connect(&port, "a:1").await;
    let mut conn = conn.expect("accepted");
    let call = tonic::transport::server::Connected::connect_info(&conn).begin_call(true);
    near.write_all(b"PRI ").await.unwrap();
    conn.read_exact(&mut [0; 4]).await.unwrap();
    assert!(tokio::time::timeout(IDLE * 5, ended(&mut conn)).await.is_err(), "it has a call");
    drop(call);
    let over = tokio::time::timeout(IDLE * 3, ended(&mut conn)).await;
    assert_eq!(over.expect("idle for long enough"), io::ErrorKind::UnexpectedEof);
}

#[tokio::test(start_paused = true)]
async fn client_that_reads_nothing_is_disconnected() {
    let port = Port::new(rules(1, 1));
    let (_near, conn) = connect(&port, "a:1").await;
    let error = conn.expect("accepted").write_all(&[0; 1 << 10]).await.expect_err("64 bytes fit");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn client_that_sends_nothing_is_disconnected_also_while_something_is_written_to_it() {
    let port = Port::new(Rules { write_timeout: TIMEOUT * 100, ..rules(1, 1) });
    let (_near, conn) = connect(&port, "a:1").await;
    let mut conn = conn.expect("accepted");
    let written = tokio::time::timeout(TIMEOUT * 2, conn.write_all(&[0; 1 << 10])).await;
    assert_eq!(
        written.expect("its time for the first bytes is over").expect_err("late").kind(),
        io::ErrorKind::TimedOut
    );
}

#[tokio::test]
async fn new_connection_replaces_the_idlest_one_of_the_source_with_most() {
    let port = Port::new(rules(4, 4));
    let (mut near, mut crowd) = (Vec::new(), Vec::new());
    for number in 0..3 {
        let (client, conn) = connect(&port, &format!("crowd:{number}")).await;
        near.push(client);
        crowd.push(conn.expect("room"));
    }
    let (_near, alone) = connect(&port, "alone:1").await;
    let mut alone = alone.expect("room");
    // The oldest connection of the crowd has a call, so the second is the one that is replaced.
    let _call = tonic::transport::server::Connected::connect_info(&crowd[0]).begin_call(true);
    let (_near, newcomer) = connect(&port, "new:1").await;
    let mut newcomer = newcomer.expect("an idle one is replaced");
    assert_eq!(ended(&mut crowd[1]).await, io::ErrorKind::ConnectionAborted);
    for conn in [&mut alone, &mut newcomer] {
        let still_open = futures::poll!(std::pin::pin!(conn.read(&mut [0; 1])));
        assert!(still_open.is_pending());
    }
}

#[derive(Debug, Default)]
pub(super) struct ManualClock(pub(super) AtomicU64);

impl Clock for ManualClock {
    fn readings(&self) -> Readings {
        let now = self.0.load(Ordering::Relaxed) * 1_000_000_000;
        Readings { boottime_ns: now, monotonic_raw_ns: now }
    }

    fn wall_unix_ms(&self) -> u64 {
        0
    }
}

#[tokio::test]
async fn port_for_clients_spares_newcomers_for_a_second_and_holders_for_a_minute() {
    let clock = Arc::new(ManualClock::default());
    let port = Port::for_clients(rules(2, 2), clock.clone());
    let mut holder = connect(&port, "a:1").await.1.expect("room");
    let mut silent = connect(&port, "b:1").await.1.expect("room");
    let caller = tonic::transport::server::Connected::connect_info(&holder);
    let renewal = caller.begin_call(true);
    caller.note_holder();
    drop(renewal);
    assert!(connect(&port, "c:1").await.1.is_none(), "the silent one has just come");
    clock.0.store(59, Ordering::Relaxed);
    let newcomer = connect(&port, "c:2").await.1.expect("it replaces the silent one");
    assert_eq!(ended(&mut silent).await, io::ErrorKind::ConnectionAborted);
    let _watch = tonic::transport::server::Connected::connect_info(&newcomer).begin_call(false);
    assert!(connect(&port, "c:3").await.1.is_none(), "the holder stays");
    clock.0.store(60, Ordering::Relaxed);
    assert!(connect(&port, "c:4").await.1.is_some());
    assert_eq!(ended(&mut holder).await, io::ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn port_for_clients_replaces_nobody_while_handshakes_wait() {
    let clock = Arc::new(ManualClock::default());
    let (for_clients, for_probes) = (Port::for_clients(rules(1, 1), clock.clone()), Port::new(rules(1, 1)));
    let _idle = [connect(&for_clients, "a:1").await, connect(&for_probes, "a:1").await];
    clock.0.store(5, Ordering::Relaxed);
    let queued = || {
        let mut conn = Conn::new(tokio::io::duplex(64).0, "b:1");
        conn.meets_queue = true;
        conn
    };
    assert!(for_clients.admit(queued()).await.is_none());
    assert!(for_probes.admit(queued()).await.is_some());
    assert!(connect(&for_clients, "b:2").await.1.is_some());
}

#[tokio::test]
async fn one_source_has_its_limit_and_others_are_accepted() {
    let port = Port::new(rules(10, 2));
    let mut held = Vec::new();
    for number in 0..2 {
        let conn = connect(&port, &format!("10.0.0.2:{number}")).await.1.expect("room");
        held.push((tonic::transport::server::Connected::connect_info(&conn).begin_call(true), conn));
    }
    let (mut near, refused) = connect(&port, "10.0.0.2:9").await;
    assert!(refused.is_none(), "its two are in use");
    assert_eq!(near.read(&mut [0; 1]).await.unwrap(), 0);
    assert!(connect(&port, "10.0.0.3:9").await.1.is_some());
    let (call, _conn) = held.pop().expect("two");
    drop(call);
    assert!(connect(&port, "10.0.0.2:10").await.1.is_some(), "it replaces an idle one of its own");
}

#[tokio::test]
async fn connections_are_counted_until_they_are_dropped() {
    let port = Port::new(rules(2, 2));
    let (near, far): (Vec<_>, Vec<_>) = (0..3).map(|_| tokio::io::duplex(64)).unzip();
    let incoming: Incoming = Box::pin(futures::stream::iter(far.into_iter().map(|io| Ok(Conn::new(io, "test")))));
    let mut guarded = port.guard(incoming);
    let first = guarded.next().await.expect("one").expect("accepted");
    let second = guarded.next().await.expect("two").expect("accepted");
    assert_eq!(port.open(), 2);
    drop(first);
    let third = guarded.next().await.expect("three").expect("accepted");
    assert_eq!(port.open(), 2);
    drop((second, third));
    assert_eq!(port.open(), 0);
    assert!(guarded.next().await.is_none());
    drop(near);
}

#[tokio::test]
async fn port_that_closes_ends_all_connections_and_accepts_none() {
    let port = Port::new(rules(2, 2));
    let (_near, conn) = connect(&port, "a:1").await;
    port.end_all();
    assert_eq!(ended(&mut conn.expect("accepted")).await, io::ErrorKind::ConnectionAborted);
    assert!(connect(&port, "a:2").await.1.is_none());
}

#[tokio::test]
async fn source_with_too_many_calls_is_refused_and_renewals_are_refused_last() {
    let port = Port::new(rules(10, 5));
    let caller =
        async |from| tonic::transport::server::Connected::connect_info(&connect(&port, from).await.1.expect("room"));
    let (one, other) = (caller("10.0.0.2:1").await, caller("10.0.0.3:1").await);
    let begin =
        |caller: &Caller, is_priority| -> Vec<_> { std::iter::from_fn(|| caller.begin_call(is_priority)).collect() };
    let writes = begin(&one, false);
    let renewals = begin(&one, true);
    assert_eq!((writes.len(), renewals.len()), (19, 6), "of 75 and of 100");
    assert!(other.begin_call(false).is_some());
    drop(writes);
    assert!(one.begin_call(false).is_some(), "calls that have ended no longer count");
}

#[tokio::test]
async fn other_tasks_have_a_turn_after_every_32_new_connections() {
    const CROWD: usize = 200;
    let port = Port::new(rules(CROWD, CROWD));
    let (_clients, backlog): (Vec<_>, Vec<_>) = (0..CROWD).map(|_| tokio::io::duplex(64)).unzip();
    let incoming: Incoming = Box::pin(futures::stream::iter(backlog).map(|end| Ok(Conn::new(end, "a:1"))));
    let service = tower::service_fn(|_| std::future::pending());
    let http2 =
        Http2Settings { limits: h2::server::Builder::new(), keepalive_interval: TIMEOUT, keepalive_timeout: TIMEOUT };
    let shutting_down = tokio_util::sync::CancellationToken::new();
    let mut serving = std::pin::pin!(serve(port.guard(incoming), http2, service, None, shutting_down));

    // Each poll is one turn of the task that accepts.
    for accepted in [32, 64, 96, 128, 160, 192, CROWD] {
        assert!(futures::poll!(&mut serving).is_pending());
        assert_eq!(port.open(), accepted);
    }
}

#[tokio::test]
async fn at_most_200_connections_are_dismissed_in_a_second() {
    let clock = Arc::new(ManualClock::default());
    let port = Port::for_clients(rules(1_000, 1_000), clock.clone());
    let mut callers = Vec::new();
    for _ in 0..500 {
        let connection = connect(&port, "a:1").await.1.expect("room");
        callers.push(tonic::transport::server::Connected::connect_info(&connection));
    }
    for (second, dismissed) in [(60, 200), (60, 200), (61, 400), (62, 500)] {
        clock.0.store(second, Ordering::Relaxed);
        callers.iter().for_each(Caller::dismiss);
        assert_eq!(callers.iter().filter(|caller| caller.is_dismissed()).count(), dismissed);
    }
}

#[tokio::test(start_paused = true)]
async fn standby_is_not_pinged_but_ends_when_it_is_idle() {
    let port = Port::new(Rules { standby: Some(StandbyPaths { renew: "/renew", mark: "/mark" }), ..rules(8, 8) });
    let (near, far) = tokio::io::duplex(4_096);
    let far = Conn::new(far, "a:1");
    far.tls_address.set(([10, 0, 0, 1], 7400).into()).expect("it is new");
    let incoming = futures::stream::iter([Ok(far)]).chain(futures::stream::pending());
    let service = tower::service_fn(async |_| Ok(http::Response::default()));
    let http2 =
        Http2Settings { limits: h2::server::Builder::new(), keepalive_interval: TIMEOUT, keepalive_timeout: TIMEOUT };
    let shutting_down = tokio_util::sync::CancellationToken::new();
    tokio::spawn(serve(port.guard(Box::pin(incoming)), http2, service, None, shutting_down));
    let (mut requests, mut connection) = h2::client::handshake(near).await.expect("a connection");
    let mark = http::Request::get("http://a/mark").header("tenure-standby", "keep").body(()).expect("valid");
    tokio::select! {
        response = requests.send_request(mark, true).expect("it is open").0 => drop(response.expect("a response")),
        ended = &mut connection => panic!("{ended:?}"),
    }

    // Nothing drives the connection any more, so a ping would get no response.
    tokio::time::sleep(IDLE / 2).await;
    assert_eq!(port.standbys(), 1);
    tokio::time::sleep(2 * IDLE).await;
    assert_eq!(port.open(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_client_that_answers_no_ping_is_disconnected() {
    let port = Port::new(Rules { idle: None, ..rules(2, 2) });
    let [(live, live_end), (mut silent, silent_end)] = [(); 2].map(|()| tokio::io::duplex(4_096));
    let ends = futures::stream::iter([live_end, silent_end]).map(|end| Ok(Conn::new(end, "a:1")));
    let service = tower::service_fn(|_| std::future::pending());
    let http2 = Http2Settings {
        limits: h2::server::Builder::new(),
        keepalive_interval: 3 * TIMEOUT,
        keepalive_timeout: TIMEOUT,
    };
    tokio::spawn(serve(port.guard(Box::pin(ends)), http2, service, None, tokio_util::sync::CancellationToken::new()));
    let (_requests, connection) = h2::client::handshake(live).await.expect("a connection");
    let live = tokio::spawn(connection);
    silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("it is open");

    tokio::time::sleep(4 * TIMEOUT - Duration::from_secs(1)).await;
    assert_eq!(port.open(), 2);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(port.open(), 1);
    tokio::time::sleep(100 * TIMEOUT).await;
    assert!(port.open() == 1 && !live.is_finished());
}
