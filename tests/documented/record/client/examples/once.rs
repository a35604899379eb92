//! Creates today's report, unless another machine already has. Run it twice.
//! `cargo run --example once`

use std::time::{Duration, UNIX_EPOCH};

use tenure_client::{Client, HoldResult};

const DAY: u64 = 24 * 3600;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    // All machines must use the same scheduled time, which usually comes from your scheduler.
    let due = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed()?.as_secs() / DAY * DAY);
    let Some(run) = client.lease("daily-report").once(due).await? else {
        println!("the report is done already");
        return Ok(());
    };
    // The job becomes overdue if that run does not happen.
    run.set_next_due(due + Duration::from_secs(DAY));
    tokio::select! {
        rows = report(run.token()) => {
            let mut result = HoldResult::success();
            result.message = format!("{rows} rows");
            run.set_result(result);
            run.complete().await?;
        }
        // A standby retries the run.
        reason = run.lost() => println!("stop: {reason}"),
    }
    run.release().await?;
    Ok(())
}

/// Does the work, and returns the number of rows in the report.
async fn report(token: u64) -> u32 {
    println!("reporting with token {token}");
    tokio::time::sleep(Duration::from_millis(100)).await;
    42
}
