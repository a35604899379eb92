use tenure_client::Client;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Reads the TENURE_* variables, and defaults to `tenured dev`. See Client::builder() for all settings.
    let client = Client::from_env_with_credentials()?;
    let lease = client.lease("nightly-report").acquire().await?;
    println!("holding it; send token {} along with every write", lease.token());
    tokio::select! {
        () = work() => println!("done"),
        // Resolves before the lease expires. After a revocation, forced deletion or reclaim, another client
        // may already hold it, and only the token protects your resources.
        reason = lease.lost() => println!("stop working: {reason}"),
    }
    lease.release().await?;
    Ok(())
}

async fn work() {}
