//! Sends a node's heartbeats until Ctrl-C, and then reports that the node has left. The `nodes` example shows them.
//! `cargo run --example heartbeat -- NODE`

use tenure_client::{Client, HeartbeatStatus};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    // Without an argument, the node name is the host name.
    let node = std::env::args().nth(1).unwrap_or_default();
    let mut heartbeat = client.heartbeat(node).label("zone", "a").data("10.0.0.1:9000").start()?;
    // Creating this future inside the loop would miss a signal between iterations.
    let mut ctrl_c = Box::pin(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            status = heartbeat.changed() => match status {
                HeartbeatStatus::Waiting { error: Some(error), .. } => println!("no response: {error}"),
                HeartbeatStatus::Waiting { holder, .. } => println!("waiting: {holder} holds the lease of this node"),
                HeartbeatStatus::Beating { token } => println!("beating with token {token}"),
                HeartbeatStatus::Lost(reason) => println!("lost: {reason}"),
                HeartbeatStatus::Stopped(error) => return error.map_or(Ok(()), |error| Err(error.into())),
            },
            _ = &mut ctrl_c => break,
        }
    }
    heartbeat.stop().await?;
    Ok(())
}
