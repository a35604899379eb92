//! Builds the `tenured` of the latest release ahead of the tests of upgrades, and prints its path.

use tenure_tests::releases;

fn main() -> anyhow::Result<()> {
    println!("{}", releases::latest()?.tenured()?.display());
    Ok(())
}
