//! `tenured health`: asks the HTTP port of a replica whether it is ready, for container health checks in images that
//! have no curl.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use tenure_names::{Names, Patience};
use tenure_server::machine::runtime;
use tokio::{net::TcpStream, time};

/// The longest answer that is read.
const MAX_ANSWER_BYTES: usize = 16 << 10;

/// Returns an error unless `/readyz` answers that the replica is ready.
pub(crate) fn ready(addr: &str, timeout: Duration) -> anyhow::Result<()> {
    runtime()?.block_on(async {
        let names = Names::shared();
        names.resolve(addr, Patience::up_to(timeout)).await.with_context(|| format!("cannot resolve --addr {addr}"))?;
        let connected = time::timeout(timeout, names.connect(addr, Patience::up_to(Duration::ZERO))).await;
        let stream =
            connected.unwrap_or_else(|late| Err(late.into())).with_context(|| format!("cannot connect to {addr}"))?;
        let (status, body) =
            time::timeout(timeout, ask(stream, addr)).await.unwrap_or_else(|late| Err(late.into())).with_context(
                || format!("no response from {addr}; --addr must be the HTTP port, which is 7402 by default"),
            )?;
        let reason = if body.is_empty() { status.to_string().into() } else { String::from_utf8_lossy(&body) };
        ensure!(status == StatusCode::OK, "{addr} is not ready: {}", reason.trim());
        Ok(())
    })
}

async fn ask(stream: TcpStream, addr: &str) -> anyhow::Result<(StatusCode, Bytes)> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let answer =
        sender.send_request(Request::get("/readyz").header(header::HOST, addr).body(Empty::<Bytes>::new())?).await?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await.map_err(anyhow::Error::from_boxed)?;
    Ok((status, body.to_bytes()))
}
