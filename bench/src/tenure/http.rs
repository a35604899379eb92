//! Renews a lease by POSTs of JSON, on an HTTP/1.1 connection of its own. The request is written once, so that the
//! generator leaves the processors to the replicas.

use std::time::Duration;

use anyhow::ensure;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::load::Op;

/// A connection with one renewal in flight.
#[derive(Debug)]
pub(crate) struct Renewals {
    connection: TcpStream,
    request: String,
    answer: Vec<u8>,
}

impl Renewals {
    pub(crate) async fn open(address: &str, token: u64) -> anyhow::Result<Self> {
        let connection = TcpStream::connect(address).await?;
        connection.set_nodelay(true)?;
        let body = format!(r#"{{"items":[{{"token":"{token}"}}]}}"#);
        let request =
            format!("POST /v1/renew HTTP/1.1\r\nhost: tenure\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        Ok(Self { connection, request, answer: Vec::with_capacity(1_024) })
    }
}

impl Op for Renewals {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        self.connection.write_all(self.request.as_bytes()).await?;
        self.answer.clear();
        while !self.answer.ends_with(b"}\n") {
            let read = self.connection.read_buf(&mut self.answer).await?;
            ensure!(read > 0, "the replica has closed the connection (this measurement does not work with --secure)");
        }
        let answer = std::str::from_utf8(&self.answer)?;
        ensure!(answer.contains("\"renewed\""), "not renewed: {answer}");
        Ok(None)
    }
}
