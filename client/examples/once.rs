//! Makes the report of today, unless another machine has made it. Run it twice.
//! `cargo run -p tenure-client --example once`

use std::time::{Duration, UNIX_EPOCH};

use tenure_client::Client;

const DAY: u64 = 24 * 3600;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    // All machines name the same due time, which usually comes from your scheduler.
    let due = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed()?.as_secs() / DAY * DAY);
    let Some(run) = client.lease("daily-report").once(due).await? else {
        println!("the report is done already");
        return Ok(());
    };
    println!("reporting with token {}", run.token());
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(100)) => run.complete().await?,
        // A standby makes the run again.
        reason = run.lost() => println!("stop: {reason}"),
    }
    run.release().await?;
    Ok(())
}
