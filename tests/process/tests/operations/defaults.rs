//! What a secure cluster allows and reveals when only its certificates are configured.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_tests::{Cluster, Settings, Tool, binaries, releases, tool::Output, wait::eventually};
use tokio::process::Command;

use crate::{
    openssl::{DAY, HOUR, secured, shell, sign},
    operator::{logged, metric, says, tenure, tenured},
};

const LEASE: &str = "{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: free}}";

/// Prepares a secure cluster, and certificates for three users.
pub(crate) async fn with_users(test: &str, replicas: u64, more: &str) -> anyhow::Result<Cluster> {
    let cluster = secured(test, replicas, more).await?;
    for user in ["admin", "app", "ops"] {
        sign(cluster.dir(), "ca", user, [-HOUR, DAY], &format!("subjectAltName=URI:tenure://prod/user/{user}")).await?;
    }
    Ok(cluster)
}

/// Repeats a command of a user until it has this exit code.
pub(crate) async fn by(cluster: &Cluster, user: &str, line: &str, code: i32) -> anyhow::Result<Output> {
    let line = format!("{line} --ca ca.pem --cert {user}.pem --key {user}.key");
    eventually(async || tenure(cluster, &line, code).await).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn built_in_policy_reserves_administration_for_admin_and_the_named_certificate() -> anyhow::Result<()> {
    let mut cluster = with_users("built-in-policy", 1, "").await?;
    says(&tenured(&cluster, "check-config --config node-1.toml", 0).await?, "revoke, members, backup and configure")?;
    tenured(&cluster, "check-policy --config node-1.toml --as user:app backup", 1).await?;
    let named = cluster.dir().join("named.pem");
    cluster.replicas[0].env = vec![("TENURE_ADMIN_CERTIFICATE".into(), named.display().to_string())];
    cluster.replicas[0].spawn()?;
    by(&cluster, "admin", "acquire payroll --holder admin --duration 1h", 0).await?;
    fs::write(cluster.dir().join("free.yaml"), LEASE)?;
    for line in ["acquire own", "apply -f free.yaml", "delete free", "list -A", "history payroll", "cluster health"] {
        by(&cluster, "app", line, 0).await?;
    }
    for (line, permission) in [
        ("revoke payroll", "revoke"),
        ("yield payroll", "revoke"),
        ("delete payroll --force", "revoke"),
        ("cluster backup copy", "backup"),
        ("cluster limits --leases-per-namespace 100", "configure"),
        ("cluster remove-member 1", "members"),
    ] {
        let rejection = by(&cluster, "app", line, 1).await?;
        says(&rejection, &format!("allows {permission} for")).and_then(|()| says(&rejection, "built-in policy"))?;
    }
    by(&cluster, "admin", "cluster backup copy", 0).await?;

    by(&cluster, "ops", "can backup", 1).await?;
    fs::copy(cluster.dir().join("ops.pem"), named)?;
    cluster.replicas[0].signal(Signal::HUP)?;
    by(&cluster, "ops", "can backup", 0).await?;
    by(&cluster, "app", "can backup", 1).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_log_that_cannot_be_written_stops_every_change_but_renewals_and_releases() -> anyhow::Result<()> {
    let mut cluster = with_users("audit-fails", 1, "audit.file = 'DIR/logs/audit.json'").await?;
    fs::create_dir(cluster.dir().join("logs"))?;
    cluster.replicas[0].spawn()?;
    let granted = by(&cluster, "app", "acquire held --holder app --duration 1h -o json", 0).await?;
    let token = serde_json::from_str::<serde_json::Value>(&granted.out)?["token"].as_u64().context("a token")?;
    shell(cluster.dir(), "mv logs gone; touch logs").await?;
    logged(&cluster.replicas[0], "cannot write the audit log").await?;
    ensure!(metric(&cluster.replicas[0], "tenure_audit_failing").await? == 1.0);
    for line in ["acquire other", "revoke held", "cluster backup copy", "cluster limits --leases-per-namespace 100"] {
        let flags = "--timeout 2s --ca ca.pem --cert admin.pem --key admin.key";
        says(&tenure(&cluster, &format!("{line} {flags}"), 3).await?, "cannot write its audit log")?;
    }
    by(&cluster, "app", &format!("renew held --token {token}"), 0).await?;
    by(&cluster, "app", &format!("release held --token {token}"), 0).await?;
    shell(cluster.dir(), "rm logs; mkdir logs").await?;
    by(&cluster, "app", "acquire other", 0).await?;
    eventually(async || shell(cluster.dir(), "grep RELEASED logs/audit.json").await).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_name_a_failing_job_only_if_the_console_shows_it() -> anyhow::Result<()> {
    for (top, is_named) in [("", true), ("console.mode = 'off'", false)] {
        let cluster = Cluster::start("metric-names", Settings { top, ..Settings::one() }).await?;
        let _runner = Tool::start(&cluster, &["cron", "payroll", "@every 1s", "--", "false"])?;
        eventually(async || {
            let (_, page) = tenure_tests::page(&cluster.replicas[0].http.addr(), "/metrics").await?;
            ensure!(page.contains("tenure_job_trouble{") && page.contains("payroll") == is_named, "{page}");
            Ok(())
        })
        .await?;
        cluster.passed()?;
    }
    Ok(())
}

/// Returns the policy that the changelog gives to those whose administrator is not called admin.
fn policy_of_changelog(operator: &str) -> anyhow::Result<String> {
    let changelog = fs::read_to_string(binaries::repository().join("CHANGELOG.md"))?;
    let block = changelog.split("```").find(|block| block.contains("user:OPERATOR")).context("no policy")?;
    Ok(block.trim_start_matches("toml").replace("OPERATOR", operator))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_without_a_policy_upgrades_with_the_step_of_the_changelog() -> anyhow::Result<()> {
    let (mut cluster, release) = (with_users("policy-upgrade", 3, "").await?, releases::latest()?);
    for replica in &mut cluster.replicas {
        releases::install(replica, Some(&release))?;
        replica.spawn()?;
    }
    by(&cluster, "ops", "cluster health", 0).await?;
    let mut holder = Command::new(release.tenured()?.with_file_name("tenure"));
    let line = format!("exec job --endpoints {} --ca ca.pem --cert app.pem --key app.key --", cluster.endpoints());
    holder.current_dir(cluster.dir()).args(line.split(' '));
    holder.args(["sh", "-c", "echo began; until [ -e done ]; do sleep 0.2; done"]);
    let holder = Tool::spawn(holder)?;
    holder.line("the command begins", |line| (line == "began").then_some(())).await?;

    // Replica 3 keeps the built-in policy, under which holders need no change either.
    let policy = cluster.dir().join("policy.toml");
    fs::write(&policy, policy_of_changelog("ops")?)?;
    for id in 1..=3 {
        by(&cluster, "ops", "cluster upgrade --check", 0).await?;
        let replica = cluster.replica(id)?;
        ensure!(replica.terminate().await?.success());
        if id != 3 {
            fs::write(&replica.config, fs::read_to_string(&replica.config)? + &format!("client.policy = {policy:?}"))?;
        }
        releases::install(replica, None)?;
        replica.spawn()?;
    }
    by(&cluster, "ops", "cluster health", 0).await?;
    let first = format!("--endpoints {}", cluster.replicas[0].api.addr);
    by(&cluster, "ops", &format!("cluster upgrade --finish {first}"), 0).await?;
    by(&cluster, "app", &format!("can backup {first}"), 1).await?;
    // The holder outlasts its duration of 15 s only if the new replicas renew its lease.
    tokio::time::sleep(Duration::from_secs(16)).await;
    fs::write(cluster.dir().join("done"), "")?;
    holder.ended().await?.exited(0)?;
    cluster.passed()
}
