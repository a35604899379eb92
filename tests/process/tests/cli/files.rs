//! Files as people save them, and manifests of any size.

use std::{fs, path::Path};

use anyhow::ensure;
use tenure_tests::{Cluster, Tool, binaries, tool::Output};
use tokio::process::Command;

use crate::commands::{fed, run};

/// The address space of a command that reads a manifest.
const MAX_MEMORY_KIB: usize = 512 << 10;
const LEASE: &str = "apiVersion: tenure.dev/v1\nkind: Lease\nmetadata: {name: a}\n";

/// Runs a script in a folder. It finds `tenure` and `tenured`, and has no context.
async fn shell(dir: &Path, script: &str) -> anyhow::Result<Output> {
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!(r#"PATH="$0:$PATH"; {script}"#)]).arg(binaries::bin_dir()?);
    shell.current_dir(dir).env("XDG_CONFIG_HOME", dir);
    Tool::spawn(shell)?.ended().await
}

#[tokio::test]
async fn manifest_past_a_limit_is_refused_under_a_cap_on_memory() -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(binaries::scratch())?;
    let keys = |pair: fn(usize) -> String| (0..1_000_000).map(pair).collect::<String>();
    let long = format!("{LEASE}status:\n  a: &a {}\n  b: [{}]\n", "x".repeat(200_000), "*a,".repeat(20_000));
    let nested = format!("---\n{LEASE}status: [&a [{}], [{}]]\n", "0,".repeat(100), "*a,".repeat(100));
    for (text, limit) in [
        (long, "aliases of this file"),
        (nested.repeat(10_000), "aliases of this file"),
        (keys(|n| format!("k{n}: 0\n")), "2 MB"),
        (format!("{{{}\"k\": 0}}", keys(|n| format!("\"k{n}\": 0,"))), "2 MB"),
        (format!("[{}]", "0,".repeat(10_000_000)), "2 MB"),
        (format!("{{\"status\": [{}0]}}", "0,".repeat(3_000_000)), "2 MB"),
    ] {
        fs::write(dir.path().join("file"), text)?;
        let refused = shell(dir.path(), &format!("ulimit -v {MAX_MEMORY_KIB}; tenure apply -f file")).await?;
        ensure!(refused.clone().exited(2)?.err.contains(limit), "{refused:?}");
    }
    let endless = shell(dir.path(), &format!("ulimit -v {MAX_MEMORY_KIB}; yes | tenure apply -f -")).await?;
    ensure!(endless.exited(2)?.err.contains("2 MB"));
    Ok(())
}

#[tokio::test]
async fn export_of_nothing_and_of_everything_is_applied_again() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-export-all").await?;
    for scope in [&["-n", "default"][..], &["-A"]] {
        for format in ["yaml", "json"] {
            let export = run(&cluster, &[&["list", "-o", format], scope].concat()).await?.exited(0)?.out;
            let again = fed(&cluster, &["apply", "-f", "-"], &export).await?.exited(0)?;
            ensure!(again.out.lines().all(|line| line.ends_with("unchanged")), "{again:?}");
        }
    }
    cluster.passed()
}

#[tokio::test]
async fn files_of_security_work_after_windows_has_saved_them() -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(binaries::scratch())?;
    let make = "tenured cert init --dir .; tenured cert member --dir . --cluster c 1; \
                tenured cert user --dir . --cluster c a; tenured cert revoke --dir . user-a.pem; \
                tenured token a 2>> tokens.toml; tenured token b 2>> tokens.toml";
    shell(dir.path(), make).await?.exited(0)?;
    let config = "node_id = 1\ndata_dir = 'data'\n[security]\ncluster = 'c'\nca = 'ca.pem'\ncert = 'member-1.pem'\n\
                  key = 'member-1.key'\n[security.client]\ntokens = 'tokens.toml'\npolicy = 'policy.toml'\n";
    fs::write(dir.path().join("node.toml"), config)?;
    let policy = "[[role]]\nname = 'r'\nallow = [{ cluster = ['status'] }]\n[[grant]]\nrole = 'r'\nto = ['user:a']\n";
    fs::write(dir.path().join("policy.toml"), policy)?;
    for entry in fs::read_dir(dir.path())? {
        let file = entry?.path();
        let saved = format!("\u{feff}{}", fs::read_to_string(&file)?.replace('\n', "\r\n"));
        fs::write(&file, saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    }
    let uses = "tenured check-config --config node.toml; tenured cert revoke --dir . member-1.pem; \
                tenure context add a --ca ca.pem --cert user-a.pem --key user-a.key";
    let used = shell(dir.path(), uses).await?.exited(0)?;
    ensure!(used.out.contains("revokes 2 certificates") && !used.err.contains("warning"), "{used:?}");
    let missing = shell(dir.path(), "tenure context add b --ca other.pem").await?.exited(0)?;
    ensure!(missing.err.contains("other.pem cannot be read"), "{missing:?}");
    Ok(())
}
