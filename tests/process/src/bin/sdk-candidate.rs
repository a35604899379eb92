//! The candidate of the Rust SDK in the scenario `sdk-elections`. sdk-tests/README.md says what a candidate does.

use std::time::Duration;

use tenure_client::Client;
use tenure_tests::clock;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoints, namespace, name, holder, seconds] = &arguments[..] else {
        anyhow::bail!("usage: sdk-candidate ENDPOINTS NAMESPACE NAME HOLDER SECONDS");
    };
    let client = Client::builder().endpoints(endpoints.split(',')).build()?;
    let duration = Duration::from_secs(seconds.parse()?);
    let election = client.election(name).namespace(namespace).holder(holder).duration(duration).build()?;
    loop {
        let leadership = election.campaign().await?;
        loop {
            let (at, remaining) = (clock::wall_micros(), leadership.lease().remaining());
            if !leadership.is_leader() {
                break;
            }
            println!("LEADS {at} {} {}", at + clock::nanos(remaining) / 1_000, leadership.token());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
