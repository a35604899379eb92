//! Builds the `tenured` of the previous release ahead of the tests of upgrades, and prints its path.

fn main() -> anyhow::Result<()> {
    match tenure_tests::installed::previous_release()? {
        Some(program) => println!("{}", program.display()),
        None => eprintln!("skipped: git does not have the previous release here"),
    }
    Ok(())
}
