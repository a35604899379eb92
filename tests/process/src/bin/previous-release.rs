//! Builds the `tenured` of the latest release ahead of the tests of upgrades, and prints its path. With `--all`, it does
//! so for every release.

use tenure_tests::releases;

fn main() -> anyhow::Result<()> {
    let chosen = match std::env::args().nth(1).as_deref() {
        None => vec![releases::latest()?],
        Some("--all") => releases::all()?,
        Some(other) => anyhow::bail!("the only option is --all, and not {other}"),
    };
    for release in chosen {
        println!("{}", release.tenured()?.display());
    }
    Ok(())
}
