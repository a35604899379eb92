//! The chart's upgrade check recognises every missing file in the error of `tenured check-config`.

use std::fs;

use anyhow::ensure;
use tenure_tests::{Cluster, Settings, binaries};

use super::{security_section, shell};

/// Configuration that follows a valid `[security]` section. Each entry names one file that is missing.
const SETTINGS: [&str; 16] = [
    "crl = MISSING",
    "[security.peer]\nca = MISSING",
    "[security.peer]\ncert = MISSING",
    "[security.peer]\nkey = MISSING",
    "[security.peer]\ncrl = MISSING",
    "[security.http]\nca = MISSING",
    "[security.http]\ncert = MISSING",
    "[security.http]\nkey = MISSING",
    "[security.client]\nca = MISSING",
    "[security.client]\ncert = MISSING",
    "[security.client]\nkey = MISSING",
    "[security.client]\ncrl = MISSING",
    "[security.client]\npolicy = MISSING",
    "[security.client]\ntokens = MISSING",
    "client.policy = 'policy.toml'\n[[security.client.jwt]]\nissuer = 'i'\naudience = 'a'\nprefix = 'i:'\njwks = MISSING",
    "[security.front_proxy]\nca = MISSING",
];

/// Returns the chart's check of the configuration `node-1.toml` in the current directory.
fn upgrade_check(unchecked_paths: &str) -> anyhow::Result<String> {
    let files = binaries::repository().join("packaging/helm/tenure/files");
    let script = fs::read_to_string(files.join("common.sh"))? + &fs::read_to_string(files.join("check-config.sh"))?;
    Ok(format!("NAME=node NODE_IDS=1 UNCHECKED_PATHS={unchecked_paths}\n{}", script.replace("/etc/tenure/config/", "")))
}

#[tokio::test]
async fn any_missing_file_is_a_warning_only_where_it_may_arrive_later() -> anyhow::Result<()> {
    let cluster = Cluster::prepare("missing-files", Settings::one())?;
    let dir = cluster.dir();
    let config = &cluster.replicas[0].config;
    let valid = fs::read_to_string(config)? + &security_section(dir).await?;
    fs::write(dir.join("policy.toml"), "role = [{ name = 'r', allow = [{ cluster = ['status'] }] }]")?;
    let missing = format!("{:?}", dir.join("later/file"));
    for setting in SETTINGS {
        fs::write(config, format!("{valid}{}\n", setting.replace("MISSING", &missing)))?;
        let output = shell(dir, &upgrade_check("/later/")?).await?.exited(0)?;
        ensure!(output.out.starts_with("Warning"), "{setting}: {output:?}");
        shell(dir, &upgrade_check("/elsewhere/")?).await?.exited(1)?;
    }
    cluster.passed()
}
