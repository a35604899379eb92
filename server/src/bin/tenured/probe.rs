//! `tenured health`: asks the HTTP port of a replica whether it is ready, for container health checks in images that
//! have no curl.

use std::{
    io::{Read as _, Write as _},
    time::Duration,
};

use anyhow::{Context as _, bail};
use tenure_names::{Names, Patience};
use tenure_server::machine::runtime;

/// Returns an error unless `/readyz` answers that the replica is ready.
pub(crate) fn ready(addr: &str, timeout: Duration) -> anyhow::Result<()> {
    let connecting = async {
        let names = Names::shared();
        names.resolve(addr, Patience::up_to(timeout)).await.with_context(|| format!("cannot resolve --addr {addr}"))?;
        let connected = tokio::time::timeout(timeout, names.connect(addr, Patience::up_to(Duration::ZERO))).await;
        connected.unwrap_or_else(|late| Err(late.into())).with_context(|| format!("cannot connect to {addr}"))
    };
    let mut stream = runtime()?.block_on(async { anyhow::Ok(connecting.await?.into_std()?) })?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(format!("GET /readyz HTTP/1.1\r\nHost: {addr}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut answer = Vec::new();
    stream
        .take(16 << 10)
        .read_to_end(&mut answer)
        .with_context(|| format!("no answer from {addr}; --addr must be the HTTP port, which is 7402 by default"))?;
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if !head.starts_with("HTTP/1.1 200 ") {
        bail!("{addr} is not ready: {}", if body.is_empty() { head } else { body }.trim());
    }
    Ok(())
}
