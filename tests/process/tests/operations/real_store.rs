//! Backups in MinIO, with a private CA, Object Lock and exactly the permissions of the manual.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};
use tenure_tests::{Cluster, Settings, Tool, binaries, installed, ports, tool::Output, v1, wait::eventually};
use tokio::process::Command;

use crate::{
    openssl::{AUTHORITY, DAY, HOUR, shell, sign},
    operator::{configure, says, tenure, times_logged},
};

/// Starts MinIO with TLS. It serves nothing but this address, and calls nobody.
async fn start_store(dir: &Path, address: &str) -> anyhow::Result<Tool> {
    sign(dir, "store-ca", "store-ca", [-HOUR, DAY], AUTHORITY).await?;
    sign(dir, "store-ca", "store", [-HOUR, DAY], "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth").await?;
    shell(dir, "mkdir certs store; openssl x509 -in store.pem -out certs/public.crt; cp store.key certs/private.key")
        .await?;
    let mut minio = Command::new(installed::from_conda_forge("minio-server")?.join("minio"));
    minio.current_dir(dir).args(["server", "store", "--quiet", "--certs-dir", "certs", "--address", address]);
    minio.envs([("MINIO_ROOT_USER", "root"), ("MINIO_ROOT_PASSWORD", "root-secret"), ("MINIO_UPDATE", "off")]);
    minio.envs([("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]).env("HOME", dir);
    Tool::spawn(minio)
}

/// Runs commands in which `mc` administers the store.
async fn administer(dir: &Path, address: &str, commands: &str) -> anyhow::Result<String> {
    let program = installed::from_conda_forge("minio-client")?.join("mc");
    let script = format!(
        "export MC_HOST_store=https://root:root-secret@{address} SSL_CERT_FILE=store-ca.pem NO_PROXY=127.0.0.1
         mc() {{ {program:?} --config-dir mc \"$@\"; }}
         {commands}"
    );
    shell(dir, &script).await
}

fn permissions_of_manual() -> anyhow::Result<String> {
    let page = fs::read_to_string(binaries::repository().join("docs/operations/disaster-recovery.md"))?;
    let block = page.split("```").find_map(|block| block.strip_prefix("json")).context("no permissions")?;
    Ok(block.replace("BUCKET", "bucket").replace("FOLDER", "prod"))
}

/// Runs `tenured` with the variables of the replica.
async fn tenured(cluster: &Cluster, line: &str, code: i32) -> anyhow::Result<Output> {
    let mut command = Command::new(binaries::tenured()?);
    command.current_dir(cluster.dir()).args(line.split(' ')).envs(cluster.replicas[0].env.clone());
    Tool::spawn(command)?.ended().await?.exited(code)
}

async fn health_says(cluster: &Cluster, words: &str, is_said: bool) -> anyhow::Result<()> {
    eventually(async || {
        let health = tenure(cluster, "cluster health", 0).await?;
        ensure!(health.out.contains(words) == is_said, "{health:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newest_backup_of_a_locked_bucket_restores_with_the_permissions_of_the_manual() -> anyhow::Result<()> {
    let (mut cluster, port) = (Cluster::prepare("real-store", Settings::one())?, ports::find()?);
    let (dir, address) = (cluster.dir().to_owned(), port.addr());
    let _store = start_store(&dir, &address).await?;
    fs::write(dir.join("permissions.json"), permissions_of_manual()?)?;
    eventually(async || administer(&dir, &address, "mc mb --ignore-existing --with-lock store/bucket").await).await?;
    let prepare = "mc retention set --default compliance 1d store/bucket
        mc admin user add store replica replica-secret
        mc admin policy create store manual permissions.json";
    administer(&dir, &address, prepare).await?;
    configure(&cluster, "[backup]\nevery = '2s'\nkeep = 2\nto = 's3://bucket/prod'\n")?;
    let (endpoint, ca) = (format!("https://{address}"), dir.join("store-ca.pem").display().to_string());
    let variables = [
        ("AWS_ENDPOINT", &*endpoint),
        ("AWS_CA_BUNDLE", &*ca),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "replica"),
        ("AWS_SECRET_ACCESS_KEY", "replica-secret"),
        ("NO_PROXY", "127.0.0.1"),
    ];
    cluster.replicas[0].env = variables.map(|(name, value)| (name.into(), value.into())).into();
    cluster.start_all().await?;
    health_says(&cluster, "AccessDenied", true).await?;
    administer(&dir, &address, "mc admin policy attach store manual --user replica").await?;
    health_says(&cluster, "The last good backup is", true).await?;

    // A file above 10 MiB is sent in parts.
    for n in 0..400 {
        let annotations = [("text".to_owned(), "x".repeat(15_000))].into();
        let put = v1::PutRequest { name: format!("large-{n}"), annotations, ..Default::default() };
        cluster.api().lease.put(put).await?;
    }
    let before = times_logged(&cluster, "backup written")?;
    eventually(async || {
        ensure!(times_logged(&cluster, "backup written")? >= before + 3, "too few backups");
        let listed = administer(&dir, &address, "mc find store/bucket --larger 10MiB; mc find store/bucket").await?;
        ensure!(listed.matches(".backup").count() == 4, "{listed}");
        Ok(())
    })
    .await?;
    health_says(&cluster, "failed", false).await?;

    cluster.kill_all()?;
    cluster.replicas[0].wipe()?;
    says(&tenured(&cluster, "check --backup s3://bucket/prod/", 0).await?, "the newest backup is s3://bucket/prod/")?;
    says(&tenured(&cluster, "check --backup s3://bucket/prod/missing", 2).await?, "not found")?;
    says(&tenured(&cluster, "check --backup s3://bucket/other/", 2).await?, "has no scheduled backup")?;
    tenured(&cluster, "restore s3://bucket/prod --config node-1.toml", 0).await?;
    cluster.start_all().await?;
    cluster.api().get("default", "large-399").await?;
    let check = "check --backup s3://bucket/prod";
    eventually(async || says(&tenured(&cluster, check, 0).await?, "has backups of 2 clusters")).await?;
    cluster.passed()
}
