//! The candidate of the Rust SDK in the scenario `sdk-elections`. sdk-tests/README.md says what a candidate does.

use std::{future::pending, time::Duration};

use tenure_client::{Client, Term, WorkResult};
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
    Ok(election.run_until(pending(), work).await?)
}

async fn work(term: Term) -> WorkResult {
    loop {
        let (at, remaining) = (clock::wall_micros(), term.lease().remaining());
        if !term.is_leader() {
            // Returning would release the lease before the deadline that was printed.
            return pending().await;
        }
        println!("LEADS {at} {} {}", at + clock::nanos(remaining) / 1_000, term.token());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
