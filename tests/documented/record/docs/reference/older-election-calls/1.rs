use tenure_client::{Cancellation, Client, Leader};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    let election = client.election("example").data("10.0.0.1:8080").release_on_panic(false).build()?;
    election.leader().await?; // Checks the address and the credentials.

    let cancel = async { tokio::signal::ctrl_c().await.expect("can wait for Ctrl-C") };
    let on_started = |stop: Cancellation, token: u64| async move {
        println!("leading with token {token}");
        stop.cancelled().await; // Do the leader's work until this fires.
    };
    let on_stopped = || println!("stopped");
    let on_new_leader = |leader: &Leader| println!("{} leads", leader.holder);

    election.run(cancel, on_started, on_stopped, on_new_leader).await?;
    Ok(())
}
