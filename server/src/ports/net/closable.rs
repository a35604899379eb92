//! Connections that the replica can close from outside the task that serves them.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::{Conn, Io, write_through};

/// Returns the same connection, whose reads fail from `closing` on.
pub(crate) fn closable(conn: Conn, closing: CancellationToken) -> Conn {
    Conn { io: Box::new(Closable { io: conn.io, closing: Box::pin(closing.cancelled_owned()) }), ..conn }
}

struct Closable {
    io: Box<dyn Io>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl AsyncRead for Closable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.closing.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the port was closed")));
        }
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

write_through!(Closable, io);
