//! A replica that runs on old files says so, and no restart is approved that would fail.

use std::fs;

use anyhow::ensure;
use rustix::process::Signal;
use tenure_tests::{Cluster, tool::Output, wait::eventually};

use crate::{
    openssl::{DAY, HOUR, secured, shell, sign},
    operator::{metric, run, says, tenure},
};

pub(crate) const POLICY: &str =
    "role = [{ name = 'all', allow = [{ namespaces = ['*'], verbs = ['*'] }, { cluster = ['*'] }] }]
grant = [{ role = 'all', to = ['*'] }]";
const CHECK: &str = "cluster upgrade --check";

async fn start(test: &str) -> anyhow::Result<Cluster> {
    let more = "crl = 'DIR/ca.crl'
        client = { policy = 'DIR/policy.toml', tokens = 'DIR/tokens.toml' }
        audit = { file = 'DIR/logs/audit.json' }";
    let mut cluster = secured(test, 3, more).await?;
    sign(cluster.dir(), "ca", "admin", [-HOUR, DAY], "subjectAltName=URI:tenure://prod/user/admin").await?;
    shell(cluster.dir(), "openssl ca -config ca.cnf -gencrl -out ca.crl; touch tokens.toml; mkdir logs").await?;
    fs::write(cluster.dir().join("policy.toml"), POLICY)?;
    for replica in &mut cluster.replicas {
        replica.spawn()?;
    }
    admin(&cluster, CHECK, 0, "One member can be restarted now").await?;
    Ok(cluster)
}

/// Repeats a command until it has this exit code and prints these words.
async fn admin(cluster: &Cluster, line: &str, code: i32, words: &str) -> anyhow::Result<Output> {
    let line = format!("{line} --ca ca.pem --cert admin.pem --key admin.key");
    eventually(async || {
        let output = tenure(cluster, &line, code).await?;
        says(&output, words).map(|()| output)
    })
    .await
}

fn reload(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::HUP))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_rejected_file_is_reported_until_it_is_repaired() -> anyhow::Result<()> {
    let cluster = start("rejected-files").await?;
    let replica = &cluster.replicas[1];
    // The command line keeps the good CA file.
    fs::copy(cluster.dir().join("ca.pem"), cluster.dir().join("trusted.pem"))?;
    let other_key = fs::read_to_string(cluster.dir().join("admin.key"))?;
    for (name, text, reason) in [
        ("member-2.pem", Some("half a certif"), "invalid"),
        ("member-2.key", Some(&*other_key), "key_mismatch"),
        ("ca.crl", Some(""), "invalid"),
        ("policy.toml", Some("[[rule]]"), "invalid"),
        ("tokens.toml", Some("[[tokens]]"), "invalid"),
        ("ca.pem", None, "missing"),
    ] {
        let path = cluster.dir().join(name);
        let good = fs::read(&path)?;
        text.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text))?;
        reload(&cluster)?;
        let series = format!("tenure_file_rejected_info{{file=\"{}\",reason=\"{reason}\"}}", path.display());
        eventually(async || metric(replica, &series).await).await?;
        ensure!(metric(replica, "tenure_files_rejected").await? == 1.0);
        let flags = "--ca trusted.pem --cert admin.pem --key admin.key";
        eventually(async || {
            let health = tenure(&cluster, &format!("cluster health {flags}"), 1).await?;
            let warning = health.out.lines().find(|line| line.starts_with("Warning: node 2 rejected a changed file"));
            ensure!(warning.is_some_and(|line| line.contains(name)), "{health:?}");
            says(&health, "survives the failure of 1 of its healthy voters")?;
            ensure!(metric(replica, "tenure_ready").await? == 1.0);
            let check = tenure(&cluster, &format!("{CHECK} {flags}"), 1).await?;
            says(&check, "is not safe to restart").and_then(|()| says(&check, name))
        })
        .await?;

        fs::write(&path, good)?;
        reload(&cluster)?;
        admin(&cluster, CHECK, 0, "One member can be restarted now").await?;
        eventually(async || {
            ensure!(metric(replica, "tenure_files_rejected").await? == 0.0);
            Ok(())
        })
        .await?;
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_is_not_approved_with_a_bad_configuration_or_audit_path_or_a_revoked_member() -> anyhow::Result<()> {
    let cluster = start("restart-check").await?;
    let config = &cluster.replicas[2].config;
    let good = fs::read_to_string(config)?;
    for (text, words) in [
        (format!("no_such_key = 1\n{good}"), "`no_such_key`: unknown key"),
        (good.replace("policy.toml", "absent.toml"), "absent.toml: No such file"),
        (good.replace("data-3", "data-4"), "which contains no replica data"),
        (good.replace("logs/audit", "absent/audit"), "cannot write the audit"),
    ] {
        fs::write(config, text)?;
        says(&admin(&cluster, CHECK, 1, words).await?, "Wait: node 3 is not safe to restart")?;
        admin(&cluster, "cluster health", 0, "Warning: node 3 is not safe to restart").await?;
    }
    fs::write(config, &good)?;
    admin(&cluster, CHECK, 0, "One member can be restarted now").await?;

    // A rejected file does not matter if the next start does without it.
    fs::write(cluster.dir().join("tokens.toml"), "[[tokens]]")?;
    reload(&cluster)?;
    admin(&cluster, CHECK, 1, "tokens.toml").await?;
    for replica in &cluster.replicas {
        fs::write(
            &replica.config,
            fs::read_to_string(&replica.config)?.replace("tokens = ", "tokens = '/dev/null' } #"),
        )?;
    }
    admin(&cluster, "cluster health", 1, "node 3 rejected a changed file").await?;
    admin(&cluster, CHECK, 0, "One member can be restarted now").await?;
    let good = fs::read_to_string(config)?;

    let revoke = "openssl ca -config ca.cnf -revoke member-3.pem; openssl ca -config ca.cnf -gencrl -out next.crl";
    shell(cluster.dir(), revoke).await?;
    fs::write(config, good.replace("ca.crl", "next.crl"))?;
    admin(&cluster, CHECK, 1, "the certificate of this replica is revoked").await?;
    cluster.passed()
}

#[tokio::test]
async fn log_lines_have_priorities_only_when_they_go_to_the_journal() -> anyhow::Result<()> {
    let cluster = Cluster::prepare("journal", tenure_tests::Settings::one())?;
    // The open data directory causes a warning, and its unusable lock an error.
    let script = format!(
        "mkdir -p open/LOCK; chmod 777 open; : > log
         serve() {{ {:?} serve --config node-1.toml --data-dir open; }}
         export JOURNAL_STREAM=$(stat -c %d:%i log)
         serve 2>>log; cat log; serve",
        tenure_tests::binaries::tenured()?
    );
    fs::write(cluster.dir().join("script"), script)?;
    let output = run("sh", cluster.dir(), "script").await?.exited(1)?;
    let has_line = |start, words| output.out.lines().any(|line| line.starts_with(start) && line.contains(words));
    ensure!(has_line("<4>", "WARN") && has_line("<3>", "tenured: ") && has_line("2", "INFO"), "{output:?}");
    ensure!(output.err.contains("WARN") && !output.err.lines().any(|line| line.starts_with('<')), "{output:?}");
    cluster.passed()
}
