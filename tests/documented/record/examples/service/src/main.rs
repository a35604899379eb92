//! A service with several instances, of which only the leader writes a report. See docs/example-service.md.

mod http;
mod report;

use std::{num::NonZeroU16, time::Duration};

use anyhow::Context as _;
use tenure_client::{Client, RunError};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // The SDK retries through outages and wrong TLS settings, and reports them here.
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let shutdown = shutdown_signal()?;
    let file = setting("REPORT_FILE", "report.txt");
    let seconds: NonZeroU16 =
        setting("LEASE_SECONDS", "15").parse().context("LEASE_SECONDS must be from 1 to 65535")?;
    let client = Client::from_env_with_credentials()?;
    let election = client.election("reporter").duration(Duration::from_secs(seconds.get().into())).build()?;

    let address = setting("LISTEN", "127.0.0.1:8080");
    let listener = TcpListener::bind(&address).await;
    let listener = listener.with_context(|| format!("cannot listen on {address}; set LISTEN to a free address"))?;
    println!("listening on {}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, http::routes(election.clone())).into_future());

    let work = |term| report::write_reports(term, file.clone().into(), election.holder().to_owned());
    let result = election.run_until(shutdown, work).await;
    if !matches!(result, Err(RunError::StillRunning)) {
        // A standby leaves the queue in the background. If that takes too long, its position expires.
        let _ = tokio::time::timeout(Duration::from_secs(1), client.settled()).await;
    }
    match &result {
        Ok(()) => tracing::info!("shut down"),
        Err(error) => tracing::error!("{error}"),
    }
    // Returning would make the runtime wait for blocking work that may be stuck.
    std::process::exit(result.is_err().into())
}

fn setting(variable: &str, default: &str) -> String {
    std::env::var(variable).ok().filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned())
}

/// Listens for SIGTERM and SIGINT from now on.
fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    })
}
