//! `tenure-bench` starts a cluster of its own and reports what it promises. These tests judge no times.

use std::{fs, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tenure_tests::binaries;

fn run(args: &[&str]) -> anyhow::Result<(String, String)> {
    let output = Command::new(binaries::bench()?).args(args).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "tenure-bench {}: {} {stderr}", args.join(" "), output.status);
    Ok((String::from_utf8(output.stdout)?, stderr))
}

fn measured(args: &[&str]) -> anyhow::Result<Vec<Value>> {
    let (stdout, _) = run(&[&["--start", "--json", "--seconds", "1"], args].concat())?;
    stdout.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

fn times(line: &Value) -> anyhow::Result<(u64, [f64; 3])> {
    let of = |name: &str| line[name].as_f64().with_context(|| format!("{name} is missing: {line}"));
    Ok((
        line["n"].as_u64().with_context(|| format!("n is missing: {line}"))?,
        [of("p50_ms")?, of("p99_ms")?, of("max_ms")?],
    ))
}

#[test]
fn handover_and_takeover_count_every_change_of_hands() -> anyhow::Result<()> {
    let lines = measured(&["handover", "--waiters", "1,3", "--rounds-each", "5"])?;
    ensure!(lines.len() == 2, "{lines:?}");
    for line in &lines {
        let (n, times) = times(line)?;
        ensure!(n == 5 && times[0] > 0.0 && times.is_sorted(), "{line}");
    }
    let lines = measured(&["takeover", "--elections", "2", "--rounds-each", "2"])?;
    let (n, times) = times(&lines[0])?;
    ensure!(lines.len() == 1 && n == 4 && times.is_sorted(), "{lines:?}");
    Ok(())
}

#[test]
fn idle_measures_the_replicas() -> anyhow::Result<()> {
    let lines = measured(&["idle"])?;
    ensure!(lines[0]["memory_mib"].as_f64() > Some(3.0) && lines[0]["percent_of_a_core"].is_number(), "{lines:?}");
    Ok(())
}

#[test]
fn keep_measures_client_and_replicas() -> anyhow::Result<()> {
    let lines = measured(&["keep", "--leases", "50", "--lease-ms", "2000"])?;
    let line = lines.first().context("a line")?;
    let replicas = line["replica_cpu_percent"].as_array().map_or(0, Vec::len);
    ensure!(
        replicas == 3 && line["together_cpu_percent"].is_number() && line["client_cpu_percent"].is_number(),
        "{line}"
    );
    Ok(())
}

#[test]
fn kube_measures_both_formats_beside_grpc_and_watches_and_lists() -> anyhow::Result<()> {
    let mut lines =
        measured(&["--secure", "kube", "--clients", "2", "--watchers", "3", "--leases", "100", "--pairs", "1"])?;
    ensure!(lines.len() == 6 && lines[5]["rss_bytes_per_lease"].is_number(), "{lines:?}");
    let formats = lines.remove(2);
    ensure!(formats["sides"] == json!(["protobuf", "JSON"]) && formats["pairs"] == json!([lines[..2]]), "{formats}");
    ensure!(formats["compared"]["per_second"]["ratio"].as_f64() > Some(0.0), "{formats}");
    for line in &lines {
        ensure!(times(line)?.0 > 0, "{line}");
    }
    Ok(())
}

#[test]
fn against_measures_tls_beside_plain_connections_in_one_run() -> anyhow::Result<()> {
    let other = binaries::bench()?.with_file_name("tenured");
    let other = other.to_str().context("a path in UTF-8")?;
    let lines = measured(&["against", other, "--plain", "--loads", "pair:1", "--pairs", "1"])?;
    let (compared, pair) = (&lines[0]["compared"], &lines[0]["pairs"][0]);
    ensure!(lines.len() == 1 && lines[0]["sides"] == json!(["with TLS", "plain"]), "{lines:?}");
    for name in ["per_second", "p50_ms", "cpu_us", "operations_per_commit", "syncs", "wakeups"] {
        let [this, other, ratio] = [&pair[0][name], &pair[1][name], &compared[name]["ratio"]].map(Value::as_f64);
        let ((this, other), ratio) = this.zip(other).zip(ratio).with_context(|| format!("{name}: {lines:?}"))?;
        ensure!(ratio > 0.0 && (this / other / ratio - 1.0).abs() < 1e-9, "{name}: {lines:?}");
    }
    Ok(())
}

#[test]
fn holders_keep_their_leases_when_the_raft_leader_is_killed() -> anyhow::Result<()> {
    let lines = measured(&["holders", "--clients", "200"])?;
    ensure!(lines[0]["lost"] == 0.0 && lines[0]["servers_kib_per_holder"].as_f64() > Some(0.0), "{lines:?}");
    Ok(())
}

#[test]
fn holders_with_certificates_keep_their_leases() -> anyhow::Result<()> {
    let lines = measured(&["--secure", "holders", "--clients", "50", "--lease-ms", "6000"])?;
    let line = &lines[0];
    ensure!(line["what"].as_str().is_some_and(|what| what.ends_with("leases of 6s")), "{line}");
    ensure!(line["lost_before_kill"] == 0.0 && line["lost"] == 0.0, "{line}");
    ensure!(line["standbys_per_holder"].as_f64() > Some(0.9), "{line}");
    for name in ["servers_cpu_percent", "clients_cpu_percent", "servers_kib_per_holder"] {
        ensure!(line[name].is_number(), "{name}: {line}");
    }
    Ok(())
}

#[test]
fn lease_duration_that_etcd_would_round_is_rejected() -> anyhow::Result<()> {
    for (command, lease_ms) in [("holders", "2500"), ("succession", "1000")] {
        let error = run(&["--target", "etcd", command, "--lease-ms", lease_ms]).err().context("it must fail")?;
        ensure!(error.to_string().contains("whole seconds for etcd"), "{error}");
    }
    Ok(())
}

/// The command itself fails if the partition does not hold, or if two candidates lead at once.
#[test]
fn succession_accounts_for_every_election_with_and_without_a_partition() -> anyhow::Result<()> {
    let lines = measured(&["succession", "--elections", "6", "--lease-ms", "5000"])?;
    let partitioned = lines.iter().map(|line| line["what"].as_str().is_some_and(|what| what.contains("partitioned")));
    ensure!(partitioned.eq([false, true]), "{lines:?}");
    for line in &lines {
        let value = |name: &str| line[name].as_f64().with_context(|| format!("{name} is missing: {line}"));
        // On a busy machine, a leader may lose its lease before its turn.
        ensure!(value("resign_n")? + value("crash_n")? + value("lost_early")? == 12.0, "{line}");
        ensure!(value("no_successor")? == 0.0 && value("overlaps")? == 0.0, "{line}");
        ensure!(value("resign_p50_ms")? > 0.0 && value("crash_p50_ms")? > 0.0, "{line}");
    }
    Ok(())
}

#[test]
fn succession_with_kills_measures_the_guard() -> anyhow::Result<()> {
    let lines = measured(&["succession", "--kills", "3", "--lease-ms", "6000"])?;
    ensure!(lines.len() == 1 && times(&lines[0])?.0 == 3, "{lines:?}");
    for name in ["free_500_max_ms", "pair_time_percent", "guard_rss_mib"] {
        ensure!(lines[0][name].as_f64() > Some(0.0), "{name}: {lines:?}");
    }
    Ok(())
}

#[test]
fn hand_over_with_its_claim_takes_two_entries() -> anyhow::Result<()> {
    let lines = measured(&["contend", "--waiters", "2", "--claim-first"])?;
    // An entry at either end of the measurement may belong to no hand-over that is counted.
    ensure!(lines[0]["log_entries"].as_f64() > Some(1.8), "{lines:?}");
    Ok(())
}

#[test]
fn reconnect_accounts_for_every_client() -> anyhow::Result<()> {
    // CPU time has steps of 10 ms, and so many handshakes take several of them.
    let lines = measured(&["reconnect", "--clients", "100", "--lease-ms", "3000"])?;
    let count = |name: &str| lines[0][name].as_f64().with_context(|| format!("{name} is missing: {lines:?}"));
    // A busy machine may lose a lease, but each client has either renewed or lost.
    ensure!(count("n")? + count("lost_at_clients")? >= 100.0 && count("n")? <= 100.0, "{lines:?}");
    ensure!(count("lost")? >= count("lost_at_servers")? && count("storm_servers_cpu_percent")? > 0.0, "{lines:?}");
    ensure!(count("standbys_per_holder")? > 0.9 && count("servers_kib_per_holder")? > 0.0, "{lines:?}");
    Ok(())
}

#[test]
fn reconnect_runs_with_a_learner_and_without_standbys() -> anyhow::Result<()> {
    let lines = measured(&["reconnect", "--clients", "40", "--lease-ms", "6000", "--no-standby", "--learners", "1"])?;
    let line = &lines[0];
    ensure!(line["standbys_per_holder"] == 0.0 && line["busiest_thread"].is_string(), "{line}");
    for name in ["raft_thread_cpu_percent", "client_thread_us_per_s_per_holder", "handshakes_per_displaced"] {
        ensure!(line[name].is_number(), "{name}: {line}");
    }
    Ok(())
}

#[test]
fn terms_injects_each_fault() -> anyhow::Result<()> {
    let faults = "kill,restart,freeze,partition,reset";
    let lines = measured(&["terms", "--leaders", "3", "--lease-ms", "4000", "--faults", faults, "--times", "1"])?;
    ensure!(lines.len() == 5 && lines.iter().all(|line| line["terms_lost"].is_number()), "{lines:?}");
    // The first fault of each kind hits the Raft leader, which only the resets leave in office.
    ensure!(lines[..4].iter().all(|line| line["raft_elections"].as_f64() > Some(0.0)), "{lines:?}");
    ensure!(lines[4]["blocked_connections"].as_f64() > Some(0.0), "{lines:?}");
    Ok(())
}

#[test]
fn endurance_reports_refusals_and_the_memory_of_each_replica() -> anyhow::Result<()> {
    let lines = measured(&["endurance", "--minutes", "0.02", "--clients", "2"])?;
    let (line, growth) = (&lines[0], lines[0]["member_rss_growth_mib"].as_array().map_or(0, Vec::len));
    ensure!(times(line)?.0 > 0 && line["refusals"].is_number() && growth == 3, "{line}");
    ensure!(line["rss_mib"].as_f64() > Some(1.0), "{line}");
    Ok(())
}

#[test]
fn sharing_reports_each_figure_with_its_goal() -> anyhow::Result<()> {
    let rows = measured(&["sharing", "--quick"])?;
    let with_goal = rows.iter().filter(|row| row["goal"] != "–");
    ensure!(rows.len() == 14 && with_goal.count() == 8, "{rows:?}");
    // The number of readers that overtake a writer depends on no time.
    ensure!(rows[0]["value"] == 0.0, "{}", rows[0]);
    for row in &rows[1..] {
        ensure!(row["value"].as_f64() > Some(0.0) && row["verdict"] == "not judged", "{row}");
    }
    Ok(())
}

#[test]
fn shards_reports_each_stage_at_two_sizes() -> anyhow::Result<()> {
    let rows = measured(&["shards", "--quick"])?;
    ensure!(rows.len() == 32 && rows.iter().filter(|row| row["goal"] != "–").count() == 28, "{rows:?}");
    ensure!(rows.iter().all(|row| row["value"].is_number() && row["verdict"] == "not judged"), "{rows:?}");
    // A busy machine may lose shards, and move more than the part of the third worker.
    for (what, part) in [("6 shards: moves for one join", 2.0), ("60 shards: moves for a silent death", 20.0)] {
        ensure!(rows.iter().any(|row| row["what"] == what && row["value"].as_f64() >= Some(part)), "{what}: {rows:?}");
    }
    Ok(())
}

#[test]
fn jobs_reports_each_figure_at_two_sizes() -> anyhow::Result<()> {
    let rows = measured(&["jobs", "--quick"])?;
    ensure!(rows.len() == 9 && rows.iter().all(|row| row["value"].is_number()), "{rows:?}");
    Ok(())
}

/// Runs every measurement of `compare` at a size that says nothing about speed. The command checks every answer and
/// every count itself. etcd is not available here.
#[test]
fn compare_measures_every_row_of_the_goals() -> anyhow::Result<()> {
    let out = tempfile::tempdir_in(binaries::scratch())?;
    let (stdout, stderr) = run(&["compare", "--quick", "--out", out.path().to_str().context("a path in UTF-8")?])?;
    ensure!(stderr.contains("no --etcd-bin"), "it must say that nothing was compared: {stderr}");
    let report: Value = serde_json::from_str(&fs::read_to_string(out.path().join("compare.json"))?)?;
    let rows = report["rows"].as_array().context("rows")?;
    ensure!(rows.len() > 25, "{report}");
    let (elections, rows_of_goals) = rows.split_last().context("rows")?;
    for row in rows_of_goals {
        // Losses, refusals and the growth of memory may be nothing.
        let may_be_nothing = row["unit"] == "" || row["unit"] == "MiB";
        ensure!(
            row["tenure"].as_f64().is_some_and(|value| value > 0.0 || may_be_nothing)
                && row["etcd"].is_null()
                && row["verdict"] == "not judged",
            "{row}"
        );
    }
    let beside_plain = rows.iter().filter(|row| row["beside"]["system"] == "tenure" && row["ratio"].is_number());
    ensure!(beside_plain.count() == 2, "{report}");
    let with_tls = rows.iter().filter(|row| row["what"].as_str().is_some_and(|what| what.starts_with("mTLS: ")));
    let goals: Vec<_> = with_tls.filter_map(|row| row["goal"].as_str()).filter(|goal| *goal != "–").collect();
    ensure!(goals.starts_with(&["≥ 7.00×", "≤ 0.50×", "≤ 0.50×", "≤ 0"]), "{goals:?}");
    let far = rows.iter().filter(|row| row["what"].as_str().is_some_and(|what| what.contains("round trip of 10 ms")));
    ensure!(far.filter(|row| row["tenure"].as_f64() >= Some(10.0)).count() == 5, "the delay is missing: {report}");
    ensure!(elections["tenure"].is_number(), "{elections}");
    let markdown = fs::read_to_string(out.path().join("compare.md"))?;
    ensure!(
        markdown.lines().count() == rows.len() + 4 && stdout.contains(rows[0]["what"].as_str().context("what")?),
        "{markdown}\n{stdout}"
    );
    Ok(())
}

#[test]
fn closed_pipe_does_not_end_a_measurement() -> anyhow::Result<()> {
    let (_, closed) = std::io::pipe()?;
    let mut bench = Command::new(binaries::bench()?);
    let status =
        bench.args(["--start", "--seconds", "1", "idle"]).stdout(closed.try_clone()?).stderr(closed).status()?;
    ensure!(status.success(), "{status}");
    Ok(())
}
