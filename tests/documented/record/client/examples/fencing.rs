//! A paused holder writes too late. The file rejects the write, because it has seen a larger token.
//! `cargo run --example fencing`

use std::time::Duration;

use tenure_client::{Client, FencedError, FencedWriter};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    let path = std::env::temp_dir().join("tenure-fencing-example");
    let report = FencedWriter::new(&path);

    let first = client.lease("report").duration(Duration::from_secs(2)).acquire().await?;
    report.write(first.token(), b"by the first")?;
    // Dropping the guard stops the renewals, as if its process had been paused.
    let old_token = first.token();
    drop(first);

    let second = client.lease("report").duration(Duration::from_secs(2)).acquire().await?;
    report.write(second.token(), b"by the second")?;
    match report.write(old_token, b"by the first, late") {
        Err(FencedError::Stale { token, seen }) => println!("rejected: token {token} is older than {seen}"),
        other => return Err(format!("the late write was not rejected: {other:?}").into()),
    }
    println!("{} says: {}", path.display(), std::fs::read_to_string(&path)?);
    second.release().await?;
    Ok(())
}
