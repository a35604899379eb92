//! Shows which nodes are alive, and each change, until Ctrl-C. The `heartbeat` example adds nodes.
//! `cargo run --example nodes -- zone=a`

use tenure_client::{Client, NodeCondition};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    let selector = std::env::args().nth(1).unwrap_or_default();
    let mut nodes = client.nodes().selector(selector).watch().await?;
    let mut view = nodes.view();
    // Creating this future inside the loop would miss a signal between iterations.
    let mut ctrl_c = Box::pin(tokio::signal::ctrl_c());
    loop {
        println!("revision {}", view.revision);
        if let Some(error) = &view.error {
            println!("  this view may be stale: {error}");
        }
        for node in &view.nodes {
            match node.condition {
                NodeCondition::Ready => println!("  {} is ready", node.name()),
                NodeCondition::Unknown { .. } => println!("  {} is unknown: its heartbeats have stopped", node.name()),
                NodeCondition::Left => println!("  {} has left", node.name()),
                other => println!("  {} is {other:?}", node.name()),
            }
        }
        tokio::select! {
            changed = nodes.changed() => view = changed,
            _ = &mut ctrl_c => return Ok(()),
        }
    }
}
