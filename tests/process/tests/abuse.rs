//! A few short attacks of `abuse`, on clusters with and without certificates: no lease may be lost, no process may end,
//! memory stays bounded, and service comes back. The slowest renewal is not judged here, because it depends more on the
//! load of the machine than on the cluster. All attacks with the whole yardstick:
//! `cargo run --release --bin abuse -- all`.
//!
//! This is a test binary of its own, because other tests would disturb its measurements.

use std::process::Command;

use anyhow::{Context as _, ensure};

/// Runs attacks of 4 s. Returns their rows.
fn attack(scenarios: &[&str], options: &[&str]) -> anyhow::Result<Vec<serde_json::Value>> {
    let json = tempfile::NamedTempFile::new()?;
    let output = Command::new(env!("CARGO_BIN_EXE_abuse"))
        .args(scenarios)
        .args(options)
        .args(["--seconds", "4", "--json"])
        .arg(json.path())
        .output()?;
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{text}");
    let rows: Vec<serde_json::Value> =
        serde_json::from_slice(&std::fs::read(json.path())?).context("the table as JSON")?;
    ensure!(rows.iter().map(|row| &row["name"]).eq(scenarios), "{rows:?}");
    Ok(rows)
}

#[test]
fn careless_clients_cost_the_bystander_no_lease_and_the_cluster_no_replica() -> anyhow::Result<()> {
    let mut rows = attack(&["forbidden-frames", "cancelled-calls", "http-unread", "kube-costly-bodies"], &[])?;
    rows.extend(attack(&["half-handshakes", "short-deadlines"], &["--secure"])?);
    for row in rows {
        let name = &row["name"];
        let number = |figure: &str| row["figures"][figure].as_f64().with_context(|| format!("{name}: no {figure}"));
        ensure!(number("calls")? > 0.0, "{row}");
        let wrong = row["wrong"].as_array().context("what is wrong")?;
        ensure!(!wrong.iter().any(|line| line.as_str().is_some_and(|line| line.contains("never received"))), "{row}");
        ensure!(number("lost")? == 0.0, "{name}: leases lost: {row}");
        ensure!(number("ended")? == 0.0, "{name}: processes ended: {row}");
        ensure!(number("above_mib")? <= 512.0, "{name}: memory: {row}");
        ensure!(number("back_s").is_ok_and(|seconds| seconds <= 10.0), "{name}: service did not come back: {row}");
        // A busy machine may keep a few waiting. An attack that succeeds keeps everybody out.
        let served = number("newcomers")? - number("newcomers_failed")?;
        ensure!(name != "half-handshakes" || served > number("newcomers")? / 2.0, "{name}: nobody comes in: {row}");
    }
    Ok(())
}

#[test]
fn attack_on_tls_says_that_it_needs_a_secured_cluster() -> anyhow::Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_abuse")).arg("half-handshakes").output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && said.contains("--secure"), "{output:?}");
    Ok(())
}

#[test]
fn page_about_abuse_has_every_scenario_as_it_is() -> anyhow::Result<()> {
    let page = std::fs::read_to_string(tenure_tests::binaries::repository().join("docs/contributing/abuse.md"))?;
    let table = tenure_tests::abuse::markdown();
    ensure!(page.contains(&table), "`abuse list --markdown` prints what belongs there:\n{table}");
    Ok(())
}
