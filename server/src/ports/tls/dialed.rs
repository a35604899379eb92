//! A connection to another replica, which ends when that replica's certificate is revoked.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::client::TlsStream;

use super::{PortTls, UNCHECKED};
use crate::ports::net::Conn;

/// An encrypted connection that this replica has opened.
pub(super) struct DialedStream {
    stream: TlsStream<Conn>,
    tls: PortTls,
    /// The address of the other side.
    addr: String,
    /// The number of new files when the certificate was last checked.
    checked: u64,
}

impl DialedStream {
    pub(super) fn new(stream: TlsStream<Conn>, tls: PortTls, addr: String) -> Self {
        Self { stream, tls, addr, checked: UNCHECKED }
    }

    /// Returns the stream, unless its certificate was revoked.
    fn open(&mut self) -> io::Result<Pin<&mut TlsStream<Conn>>> {
        let chain = self.stream.get_ref().1.peer_certificates();
        self.tls.check_open(&mut self.checked, chain, &self.addr)?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for DialedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for DialedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
