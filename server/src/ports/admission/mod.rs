//! Decides which connections and requests a port accepts. All ports use the same mechanism.
//!
//! A [`Port`] counts connections, in all and by source address. When it is full, a new connection replaces an idle one:
//! of the source address with the most connections, the one that has been idle longest. Only when none is idle is the
//! new connection refused. So neither many silent connections nor one host with many connections keeps others out, and
//! a call under way is never disturbed. On the ports for clients, the connections of newcomers and holders are not idle.
//! Standby connections are replaced before all others.
//!
//! [`CallsLayer`] limits requests: the length of a message, the time it may take to arrive, and the memory for
//! unfinished messages of a connection, a source address and the port. [`Unsent`] limits the memory for
//! responses that are not read.
//!
//! On the ports for clients, connections take turns, however many calls one of them has ([`serve`]).
//!
//! An [`Admitted`] connection closes itself when its first bytes do not arrive in time, when the other side does not
//! read what is written, or when it has been idle for long.

mod backlog;
mod body;
mod calls;
mod connection;
mod connection_limits;
mod http2;
mod port;
mod request_body;
mod scheduler;
mod source;
mod standby;
mod table;
#[cfg(test)]
mod tests;
mod time_share;
mod unsent;
mod wakeup;

use std::time::Duration;

pub(crate) use body::{BodyRule, limited};
pub(crate) use calls::{CallsLayer, NoRoom, grpc_timeout};
pub(crate) use connection::Admitted;
pub(crate) use connection_limits::ConnectionLimits;
pub(crate) use http2::Http2Settings;
pub(crate) use port::{CallUnderWay, Caller, CountedMemory, Port, Totals};
pub(crate) use scheduler::{NewCalls, serve, serve_both_versions};
pub(crate) use source::{Source, SourceKey, may_have};
pub(crate) use standby::StandbyPaths;
pub(crate) use unsent::Unsent;

/// The limits of the connections and requests of one port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The name of the port in log messages and metrics.
    pub(crate) port: &'static str,
    /// The greatest number of connections.
    pub(crate) connections: usize,
    /// The greatest number of connections from one source address.
    pub(crate) per_source: usize,
    /// The number of bytes that must arrive within this time after a connection was accepted.
    pub(crate) first_bytes: (usize, Duration),
    /// The time in which the other side must read some of what is written to it.
    pub(crate) write_timeout: Duration,
    /// The time after which a connection without a call is closed. It may take up to twice as long. `None`: never.
    pub(crate) idle: Option<Duration>,
    /// The activity that keeps a connection from being idle.
    pub(crate) busy: Busy,
    /// The memory for requests that have arrived in part.
    pub(crate) unfinished: Budget,
    /// The greatest number of calls under way. One source address may have a third as many as there is room for, which
    /// is a quarter of all if it is alone.
    pub(crate) calls: usize,
    /// The paths that announce and mark standby connections. `None`: the port has no standbys.
    pub(crate) standby: Option<StandbyPaths>,
}

/// Limits for the bytes of request messages that have arrived in part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The limit of one connection.
    pub(crate) connection: usize,
    /// The limit of one source address.
    pub(crate) source: usize,
    /// The limit of the port.
    pub(crate) port: usize,
}

/// The activity that keeps a connection from being idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Busy {
    /// A connection with calls under way is not idle ([`Caller::begin_call`] counts them). Keep-alives do not count.
    WithCalls,
    /// Every connection may be replaced, the one whose last byte was moved longest ago first. This is for a port where
    /// no answer takes long.
    WithBytes,
}

/// The number of bytes with which every HTTP/2 connection begins.
pub(crate) const HTTP2_PREFACE_BYTES: usize = 24;
