use tenure_client::Client;

async fn lead(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    let leadership = client.election("example").data("starting").campaign().await?;
    leadership.proclaim(b"10.0.0.1:8080").await?;
    for step in 0..100 {
        if !leadership.is_leader() {
            break;
        }
        println!("step {step} with token {}", leadership.token());
    }
    leadership.resign().await?;
    Ok(())
}
