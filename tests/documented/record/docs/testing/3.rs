use std::time::Duration;
use tenure_client::{Term, testing::TestServer};

#[tokio::test]
async fn leader_stops_after_a_loss_and_leads_again() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let election = server.client().election("scheduler").duration(Duration::from_secs(3)).build()?;
    let (started, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let work = move |term: Term| {
        started.send(term.clone()).unwrap();
        async move { Ok(term.cancelled().await) }
    };
    tokio::spawn(async move { election.run_until(std::future::pending(), work).await });

    let first = terms.recv().await.unwrap();
    server.revoke("scheduler").await?; // Or pause and resume the server, for an outage.
    let second = terms.recv().await.unwrap();
    assert!(!first.is_leader() && second.token() > first.token());
    Ok(())
}
