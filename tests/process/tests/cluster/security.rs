//! Clusters that authenticate their clients: real certificates, the SDK and the command line.

use std::{
    fs,
    io::Write as _,
    net::TcpStream,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_client::{Client, Tls};
use tenure_tests::{Cluster, Settings, Tool, binaries, tool::Output, wait::HANG_TIMEOUT};
use tokio::{process::Command, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// A folder of certificates, as `tenured cert` makes it.
pub(crate) struct Certificates(pub(crate) PathBuf);

pub(crate) async fn tenured(args: &[&str]) -> anyhow::Result<String> {
    let made = Command::new(binaries::tenured()?).args(args).output().await?;
    ensure!(made.status.success(), "{args:?}: {}", String::from_utf8_lossy(&made.stderr));
    Ok(String::from_utf8(made.stdout)?)
}

impl Certificates {
    pub(crate) async fn new(dir: PathBuf) -> anyhow::Result<Self> {
        let certificates = Self(dir);
        tenured(&["cert", "init", "--dir", certificates.dir()]).await?;
        certificates.renew().await?;
        Ok(certificates)
    }

    fn dir(&self) -> &str {
        self.0.to_str().expect("is UTF-8")
    }

    /// Makes new certificates with new keys for all members and one user.
    async fn renew(&self) -> anyhow::Result<()> {
        tenured(&["cert", "member", "--dir", self.dir(), "--cluster", "prod", "1", "2", "3"]).await?;
        tenured(&["cert", "user", "--dir", self.dir(), "--cluster", "prod", "alice"]).await.map(drop)
    }

    /// Adds the section for all ports to the configuration of a replica, or replaces it.
    pub(crate) fn configure(&self, config: &Path, id: u64, mode: &str, more: &str) -> anyhow::Result<()> {
        let text = fs::read_to_string(config)?;
        let kept = text.split("\n[security]").next().unwrap_or_default();
        let dir = self.dir();
        let section = format!(
            "\n[security]\ncluster = \"prod\"\nmode = \"{mode}\"\ncert = \"{dir}/member-{id}.pem\"\nkey = \"{dir}/member-{id}.key\"\nca = \"{dir}/ca.pem\"\n{more}"
        );
        Ok(fs::write(config, format!("{kept}{section}"))?)
    }

    pub(crate) fn tls(&self) -> Tls {
        Tls::new(self.0.join("ca.pem")).certificate(self.0.join("user-alice.pem"), self.0.join("user-alice.key"))
    }

    fn flags(&self) -> [String; 6] {
        let file = |name: &str| self.0.join(name).display().to_string();
        let flags = ["--ca".into(), file("ca.pem"), "--cert".into(), file("user-alice.pem")];
        let [ca, ca_file, cert, cert_file] = flags;
        [ca, ca_file, cert, cert_file, "--key".into(), file("user-alice.key")]
    }
}

async fn secured(test: &str, more: &str) -> anyhow::Result<(Cluster, Certificates)> {
    let mut cluster = Cluster::prepare(test, Settings::calm())?;
    let certificates = Certificates::new(cluster.dir().join("ca")).await?;
    for replica in &cluster.replicas {
        certificates.configure(&replica.config, replica.id, "require", more)?;
        // Nothing is open that needs an excuse.
        let text = fs::read_to_string(&replica.config)?;
        fs::write(&replica.config, text.replace("insecure = true\n", ""))?;
    }
    for replica in &mut cluster.replicas {
        replica.env.push(("RUST_LOG".into(), "info,tenure_server=trace".into()));
        replica.spawn()?;
    }
    let client = Client::builder().endpoints(cluster.endpoints().split(',')).tls(certificates.tls());
    client.request_timeout(HANG_TIMEOUT).build()?.put("edited").labels([("begun", "yes")]).await?;
    Ok((cluster, certificates))
}

async fn run(cluster: &Cluster, args: &[&str]) -> anyhow::Result<Output> {
    Tool::start(cluster, args)?.ended().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_line_says_what_a_secured_cluster_wants_and_works_with_it() -> anyhow::Result<()> {
    let audit = tempfile::tempdir()?;
    let more = format!("\n[security.audit]\nfile = \"{}/audit.json\"\n", audit.path().display());
    let (cluster, certificates) = secured("secured-cli", &more).await?;
    let flags = certificates.flags();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let with = |args: &[&'static str]| [args, &flags].concat();

    let plain = run(&cluster, &["list", "--timeout", "3s"]).await?;
    ensure!(!plain.status.success() && plain.err.contains("--ca"), "{plain:?}");
    let anonymous = run(&cluster, &["list", "--timeout", "3s", flags[0], flags[1]]).await?;
    ensure!(!anonymous.status.success() && anonymous.err.contains("--cert"), "{anonymous:?}");

    run(&cluster, &with(&["acquire", "nightly", "--holder", "web", "--duration", "60s"])).await?.exited(0)?;
    let me = run(&cluster, &with(&["whoami"])).await?.exited(0)?;
    ensure!(me.out.contains("user:alice"), "{me:?}");
    run(&cluster, &with(&["can", "acquire", "nightly"])).await?.exited(0)?;
    let history = run(&cluster, &with(&["history", "nightly", "-o", "wide"])).await?.exited(0)?;
    ensure!(history.out.contains("user:alice"), "{history:?}");
    let granted = fs::read_to_string(audit.path().join("audit.json"))?;
    ensure!(granted.lines().any(|line| line.contains("\"GRANTED\"") && line.contains("\"nightly\"")), "{granted}");

    // A context has the flags for the commands that follow.
    let home = tempfile::tempdir()?;
    let home = home.path().to_str().context("is UTF-8")?;
    let tool = async |args: &[&str]| {
        let mut command = Command::new(binaries::tenure()?);
        command.env("XDG_CONFIG_HOME", home).args(args);
        anyhow::Ok(command.output().await?)
    };
    let endpoints = cluster.endpoints();
    let added = tool(&[&["context", "add", "prod", "--endpoints", &endpoints], &flags[..]].concat()).await?;
    ensure!(added.status.success(), "{added:?}");
    let got = tool(&["get", "nightly"]).await?;
    ensure!(got.status.success() && String::from_utf8_lossy(&got.stdout).contains("web"), "{got:?}");
    cluster.passed()
}

/// etcd had passwords in its write-ahead log (GHSA-528j-9r78-wffx) and in its debug log (CVE-2021-28235).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_secret_gets_into_logs_data_audit_answers_or_metrics() -> anyhow::Result<()> {
    let (secrets, outputs) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let [tokens, policy, sent] = ["tokens.toml", "policy.toml", "token"].map(|name| secrets.path().join(name));
    let made = Command::new(binaries::tenured()?).args(["token", "robot"]).output().await?;
    let (known, advice) = (String::from_utf8(made.stdout)?, String::from_utf8(made.stderr)?);
    fs::write(&tokens, &advice[advice.find("[[token]]").context("a section")?..])?;
    let role = "{ name = 'all', allow = [{ namespaces = ['*'], verbs = ['*'] }, { cluster = ['*'] }] }";
    fs::write(&policy, format!("role = [{role}]\ngrant = [{{ role = 'all', to = ['*'] }}]"))?;
    let audit = outputs.path().join("audit.json");
    let more = format!(
        "client = {{ tokens = {tokens:?}, policy = {policy:?} }}\naudit = {{ file = {audit:?}, level = 'all' }}"
    );
    let (mut cluster, certificates) = secured("secrets", &more).await?;

    let ([ca, ca_file, ..], mut said) = (certificates.flags(), String::new());
    let planted = [known.trim(), "tnr_planted", "eyJhbGciOiJFUzI1NiJ9.cGxhbnRlZA.cGxhbnRlZA"];
    for token in planted {
        fs::write(&sent, token)?;
        let flags = [&ca, &ca_file, "--token-file", sent.to_str().context("is UTF-8")?];
        for command in [["acquire", "job"], ["history", "job"], ["cluster", "status"]] {
            let output = run(&cluster, &[&command[..], &flags].concat()).await?;
            ensure!(output.status.success() == (token == planted[0]), "{output:?}");
            said += &(output.out + &output.err);
        }
    }
    let digest = said.split_once(", policy ").and_then(|(_, rest)| rest.get(..16)).context("no digest")?.to_owned();
    for replica in &mut cluster.replicas {
        let mut metrics = TcpStream::connect(replica.http.addr())?;
        metrics.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        let metrics = std::io::read_to_string(metrics)?;
        ensure!(metrics.contains(&digest), "status and metrics name different policies: {digest}, {metrics}");
        said += &metrics;
        replica.terminate().await?;
    }
    fs::write(outputs.path().join("said"), said)?;
    let key = fs::read_to_string(certificates.0.join("member-1.key"))?;
    for secret in planted.into_iter().chain(key.lines().nth(2)) {
        let mut grep = Command::new("grep");
        let found =
            grep.args(["-rlF", "--exclude-dir=ca", secret]).args([cluster.dir(), outputs.path()]).output().await?;
        ensure!(found.status.code() == Some(1), "{secret} is in a file: {found:?}");
    }
    cluster.passed()
}

/// A client that writes and reads without a pause, and that keeps a lease. One failed call ends it with an error.
struct Load {
    ending: CancellationToken,
    calls: JoinHandle<anyhow::Result<u64>>,
}

impl Load {
    async fn start(client: Client, name: &'static str) -> anyhow::Result<Self> {
        let lease = client.lease(name).duration(Duration::from_secs(10)).acquire().await?;
        let ending = CancellationToken::new();
        let ended = ending.clone();
        let calls = tokio::spawn(async move {
            let mut calls = 0;
            while !ended.is_cancelled() {
                client.put("edited").labels([("call", calls.to_string())]).await?;
                client.get("edited").await?;
                calls += 1;
            }
            ensure!(lease.is_held(), "the lease was lost: {:?}", lease.lost_reason());
            lease.release().await?;
            Ok(calls)
        });
        Ok(Self { ending, calls })
    }

    async fn end(self) -> anyhow::Result<()> {
        self.ending.cancel();
        let calls = self.calls.await??;
        ensure!(calls > 20, "only {calls} calls: this says nothing");
        Ok(())
    }
}

async fn restart_with(cluster: &mut Cluster, certificates: &Certificates, mode: &str) -> anyhow::Result<()> {
    let client = Client::builder().endpoints(cluster.endpoints().split(','));
    let client = if mode == "off" { client } else { client.tls(certificates.tls()) }.build()?;
    for id in 1..=3 {
        cluster.replica(id)?.terminate().await?;
        certificates.configure(&cluster.replicas[usize::try_from(id - 1)?].config, id, mode, "")?;
        cluster.replica(id)?.spawn()?;
        let address = cluster.replicas[usize::try_from(id - 1)?].client.addr();
        let one = Client::builder().endpoints([address]).request_timeout(HANG_TIMEOUT);
        let one = if mode == "off" { one } else { one.tls(certificates.tls()) }.build()?;
        one.get("edited").await?;
    }
    client.get("edited").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run tools"]
async fn running_cluster_changes_to_certificates_renews_them_and_goes_back_without_a_failed_call() -> anyhow::Result<()>
{
    let mut cluster = Cluster::failovers("secured-rolling").await?;
    let certificates = Certificates::new(cluster.dir().join("ca")).await?;
    let endpoints: Vec<String> = cluster.endpoints().split(',').map(str::to_owned).collect();
    let plain = || Client::builder().endpoints(endpoints.clone()).build();
    let encrypted = || Client::builder().endpoints(endpoints.clone()).tls(certificates.tls()).build();

    let before = Load::start(plain()?, "before").await?;
    restart_with(&mut cluster, &certificates, "accept").await?;
    let during = Load::start(encrypted()?, "during").await?;
    before.end().await?;
    restart_with(&mut cluster, &certificates, "require").await?;
    ensure!(plain()?.get("edited").await.is_err(), "a client without TLS was served");

    // New keys twenty times, and ten times a new authority, which is trusted beside the old one first.
    for round in 0..20 {
        if round % 2 == 0 {
            let next = Certificates::new(cluster.dir().join(format!("ca-{round}"))).await?;
            let ca = fs::read_to_string(certificates.0.join("ca.pem"))? + &fs::read_to_string(next.0.join("ca.pem"))?;
            fs::write(certificates.0.join("ca.pem"), ca)?;
            take_files(&cluster, &certificates).await?;
            fs::copy(next.0.join("ca.key"), certificates.0.join("ca.key"))?;
            certificates.renew().await?;
            take_files(&cluster, &certificates).await?;
            fs::copy(next.0.join("ca.pem"), certificates.0.join("ca.pem"))?;
        } else {
            certificates.renew().await?;
        }
        take_files(&cluster, &certificates).await?;
    }

    restart_with(&mut cluster, &certificates, "accept").await?;
    let after = Load::start(plain()?, "after").await?;
    during.end().await?;
    restart_with(&mut cluster, &certificates, "off").await?;
    after.end().await?;
    cluster.passed()
}

/// Makes every replica read its files, and waits until each of them serves a new connection.
async fn take_files(cluster: &Cluster, certificates: &Certificates) -> anyhow::Result<()> {
    for replica in &cluster.replicas {
        replica.signal(Signal::HUP)?;
        let client = Client::builder().endpoints([replica.client.addr()]).tls(certificates.tls()).build()?;
        client.get("edited").await?;
    }
    Ok(())
}
