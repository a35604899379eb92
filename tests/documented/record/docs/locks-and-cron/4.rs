use tenure_client::{Client, HoldResult};

async fn back_up(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    let lease = client.lease("backup").acquire().await?;
    let result = match std::fs::copy("orders.db", "orders.db.backup") {
        Ok(_) => HoldResult::success(),
        Err(error) => HoldResult::failure(1, error.to_string()),
    };
    lease.set_result(result);
    lease.release().await?;
    Ok(())
}
