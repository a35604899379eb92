use tenure_client::{Client, Tls};

fn main() -> Result<(), tenure_client::Error> {
    let client = Client::builder()
        .endpoints(["a.example:7400", "b.example:7400"])
        .tls(Tls::new("certs/ca.pem").certificate("certs/me.pem", "certs/me.key"))
        .token_file("/run/secrets/tenure-token")
        .build()?;
    println!("{}", client.endpoint());
    Ok(())
}
