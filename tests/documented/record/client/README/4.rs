use std::time::Duration;
use tenure_client::{Client, Error};

async fn example(client: Client) -> Result<(), Error> {
    // Takes two of eight permits. gpu.number() is below 8 and unique among the current holders.
    let gpu = client.lease("gpus").limit(8).weight(2).acquire().await?;
    // Write-locks b and read-locks a. The leases are returned in this order, and acquired in sorted order.
    let both = Client::acquire_all([client.lease("b"), client.lease("a").shared()]).await?;
    // Queues ahead of lower priorities, and agrees to yield to higher priorities within 20 s.
    let db = client.lease("db").priority(10).drain(Duration::from_secs(20)).acquire().await?;
    tokio::select! { () = db.yield_requested() => finish_work().await, _ = db.lost() => stop_now() }
    db.release().await?;
    client.release_all().await
}

async fn finish_work() {}
fn stop_now() {}
