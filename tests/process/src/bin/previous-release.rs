//! Builds the `tenured` of every release ahead of the tests of upgrades, and prints the paths.

fn main() -> anyhow::Result<()> {
    for release in tenure_tests::releases::all()? {
        println!("{}", release.tenured()?.display());
    }
    Ok(())
}
