//! Has a release write its folder in `tests/data`: `cargo run --bin release-data -- COMMIT`.

use anyhow::Context as _;
use tenure_tests::{releases, stored};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let name = std::env::args().nth(1).context("name a commit of tests/releases")?;
    let release = releases::named(&name)?;
    stored::write(&release).await?;
    println!("{}", stored::folder(&release).display());
    Ok(())
}
