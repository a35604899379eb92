//! A connection that a port has accepted: it is counted, it has deadlines for reading and writing, and the port can
//! close it.

use std::{
    future::Future as _,
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use tonic::transport::server::Connected;

use super::{
    Busy,
    port::{Caller, Permit},
    scheduler::TurnBudget,
};
use crate::ports::net::Conn;

/// An accepted connection.
pub(crate) struct Admitted {
    conn: Conn,
    permit: Permit,
    read_limit: ReadLimit,
    /// The time by which the other side must read something. Set while nothing can be written.
    write_deadline: Option<Pin<Box<Sleep>>>,
    /// The limit for what is read before other connections have their turn.
    budget: Option<Arc<TurnBudget>>,
}

/// The time limit of a connection on which nothing arrives.
enum ReadLimit {
    /// So many more bytes must arrive before the timer ends.
    FirstBytes(usize, Pin<Box<Sleep>>),
    /// The connection must have a call, or have been busy again, each time the timer ends. The number is the event by
    /// which it was last busy when the timer was started.
    Idle(u64, Duration, Pin<Box<Sleep>>),
    /// There is no limit here; the keep-alive or the protocol has one.
    Unlimited,
}

impl Admitted {
    pub(super) fn new(conn: Conn, permit: Permit) -> Self {
        let rules = permit.caller.port.rules;
        let (bytes, timeout) = rules.first_bytes;
        Self {
            conn,
            permit,
            read_limit: ReadLimit::FirstBytes(bytes, Box::pin(sleep(timeout))),
            write_deadline: None,
            budget: None,
        }
    }

    /// Returns the address of the other side, for messages.
    pub(crate) fn peer(&self) -> &str {
        &self.conn.peer
    }

    /// Makes the connection read no more than its turn allows, from now on.
    pub(super) fn read_in_turns(&mut self, budget: Arc<TurnBudget>) {
        self.budget = Some(budget);
    }

    fn poll_bytes(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Some(budget) = &self.budget else { return Pin::new(&mut self.conn).poll_read(cx, buf) };
        let allowed = budget.bytes_left();
        if allowed == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if allowed >= buf.remaining() {
            let before = buf.filled().len();
            let polled = Pin::new(&mut self.conn).poll_read(cx, buf);
            budget.has_read(buf.filled().len() - before);
            return polled;
        }
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(allowed));
        let polled = Pin::new(&mut self.conn).poll_read(cx, &mut part);
        let read = part.filled().len();
        buf.advance(read);
        budget.has_read(read);
        polled
    }

    fn after_read(&mut self, bytes: usize) {
        let Caller { port, connection, .. } = &self.permit.caller;
        if bytes > 0 && port.rules.busy == Busy::WithBytes {
            port.mark_busy(connection);
        }
        if let ReadLimit::FirstBytes(missing, _) = &mut self.read_limit {
            *missing = missing.saturating_sub(bytes);
            if *missing == 0 {
                let idle = port.rules.idle.map(|idle| ReadLimit::Idle(0, idle, Box::pin(sleep(idle))));
                self.read_limit = idle.unwrap_or(ReadLimit::Unlimited);
            }
        }
    }

    /// Tells whether a time limit has passed. `Ok` ends the connection as if the other side had closed it.
    fn read_limit_reached(&mut self, cx: &mut Context<'_>) -> Option<io::Result<()>> {
        match &mut self.read_limit {
            ReadLimit::FirstBytes(_, deadline) => {
                let late = deadline.as_mut().poll(cx).is_ready();
                late.then(|| Err(io::Error::new(io::ErrorKind::TimedOut, "the first bytes did not arrive in time")))
            }
            ReadLimit::Idle(seen, idle, timer) => {
                while timer.as_mut().poll(cx).is_ready() {
                    let connection = &self.permit.caller.connection;
                    let last = connection.last_busy.load(Ordering::Relaxed);
                    if !connection.has_calls() && last == *seen {
                        return Some(Ok(()));
                    }
                    *seen = last;
                    *timer = Box::pin(sleep(*idle));
                }
                None
            }
            ReadLimit::Unlimited => None,
        }
    }

    fn check_evicted(&self) -> io::Result<()> {
        if self.permit.caller.connection.is_evicted() {
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, "closed to make room for another connection"))
        } else {
            Ok(())
        }
    }

    /// Limits the time in which the other side reads nothing.
    fn after_write(&mut self, polled: Poll<io::Result<usize>>, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if polled.is_ready() {
            self.write_deadline = None;
            if matches!(polled, Poll::Ready(Ok(written)) if written > 0) {
                let Caller { port, connection, .. } = &self.permit.caller;
                if port.rules.busy == Busy::WithBytes {
                    port.mark_busy(connection);
                }
            }
            return polled;
        }
        let timeout = self.permit.caller.port.rules.write_timeout;
        let deadline = self.write_deadline.get_or_insert_with(|| Box::pin(sleep(timeout)));
        if deadline.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the other side does not read")));
        }
        // With TLS, the first write waits until the other side has finished its handshake.
        if matches!(self.read_limit, ReadLimit::FirstBytes(..))
            && let Some(ended) = self.read_limit_reached(cx)
        {
            return Poll::Ready(ended.map(|()| 0));
        }
        if self.permit.caller.connection.is_evicted_or_wakes(cx.waker()) {
            Poll::Ready(self.check_evicted().map(|()| 0))
        } else {
            Poll::Pending
        }
    }
}

impl Connected for Admitted {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.permit.caller.clone()
    }
}

impl AsyncRead for Admitted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_evicted()?;
        let before = buf.filled().len();
        let polled = self.poll_bytes(cx, buf);
        self.after_read(buf.filled().len() - before);
        if polled.is_pending() {
            if let Some(ended) = self.read_limit_reached(cx) {
                return Poll::Ready(ended);
            }
            if self.permit.caller.connection.is_evicted_or_wakes(cx.waker()) {
                return Poll::Ready(self.check_evicted());
            }
        }
        polled
    }
}

impl AsyncWrite for Admitted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_evicted()?;
        let polled = Pin::new(&mut self.conn).poll_write(cx, buf);
        self.after_write(polled, cx)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.conn).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.conn).poll_shutdown(cx)
    }
    /// The connection could do vectored writes, but then h2 would send each answer of 256 bytes or more in a write of
    /// its own, and what follows it, even if only the trailers, in another. Without them it copies pieces below 1 KiB
    /// and sends everything that is ready in one write.
    fn is_write_vectored(&self) -> bool {
        false
    }
}
