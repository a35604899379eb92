//! Several processes campaign, and one of them leads. Start three, then stop the leader with `kill -9`, SIGTERM
//! or Ctrl-C: the next candidate takes over.
//! `cargo run --example leader_election -- LEASE_SECONDS`

use std::time::Duration;

use tenure_client::{Cancellation, Client, Leader};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A candidate retries indefinitely, and logs why: wrong credentials, for example.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let client = Client::from_env_with_credentials()?;
    let seconds = std::env::args().nth(1).map_or(Ok(15), |seconds| seconds.parse())?;
    // A real application would publish the leader's address.
    let data = format!("pid {}", std::process::id());
    let election = client.election("example").duration(Duration::from_secs(seconds)).data(data);
    // After a panic the lease expires, which gives the work's threads time to stop.
    let election = election.release_on_panic(false).build()?;
    println!("{} campaigns", election.holder());

    let mut terminate = signal(SignalKind::terminate())?;
    let cancel = async move {
        tokio::select! { _ = tokio::signal::ctrl_c() => {}, _ = terminate.recv() => {} }
    };
    let work = |stop: Cancellation, token: u64| async move {
        println!("leading with token {token}: send it with every write");
        stop.cancelled().await;
        println!("stopping");
    };
    let on_new_leader =
        |leader: &Leader| println!("{} leads ({})", leader.holder, String::from_utf8_lossy(&leader.data));
    let outcome = election.run(cancel, work, || println!("stopped"), on_new_leader).await?;
    println!("{} is done: {outcome:?}", election.holder());
    Ok(())
}
