use tenure_client::{Client, LeaderState};

async fn follow(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    let mut leaders = client.election("example").build()?.observe().await?;
    loop {
        match leaders.next_state().await? {
            LeaderState::Led(leader) => println!("{} leads with token {}", leader.holder, leader.token),
            LeaderState::Vacant => println!("no leader"),
            LeaderState::Unknown(error) => println!("reconnecting: {error}"),
        }
    }
}
