use tenure_client::{Client, Error, LeaderElection};

fn candidate(client: &Client) -> Result<LeaderElection, Error> {
    let check = || async { Ok(tokio::net::TcpStream::connect("127.0.0.1:5432").await.map(drop)?) };
    client.election("scheduler").health_check(check).health_check_failures(3).build()
}
