use std::time::Duration;

use tenure_client::{Client, Term, WorkResult};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let election = Client::from_env_with_credentials()?.election("scheduler").build()?;
    election.leader().await?; // Optional: fails on a wrong address or CA, or during an outage.
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! { _ = terminate.recv() => {}, _ = tokio::signal::ctrl_c() => {} }
    };
    Ok(election.run_until(shutdown, work).await?)
}

async fn work(term: Term) -> WorkResult {
    while !term.is_cancelled() {
        println!("working with token {}", term.token());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}
