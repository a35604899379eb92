//! Runs real instances of the service against a real server.

use std::{fs::File, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tenure_client::{EndReason, FencedWriter, testing::TestServer};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::TcpStream,
    process::{Child, ChildStderr, Command},
    time::{sleep, timeout},
};

const PATIENCE: Duration = Duration::from_secs(30);

struct Instance {
    process: Child,
    address: String,
    log: Lines<BufReader<ChildStderr>>,
}

impl Instance {
    async fn start(server: &TestServer, dir: &Path) -> Result<Self> {
        let mut process = Command::new(env!("CARGO_BIN_EXE_example-service"))
            .env_clear()
            .envs([("TENURE_ENDPOINTS", server.endpoint()), ("LISTEN", "127.0.0.1:0"), ("LEASE_SECONDS", "5")])
            .env("REPORT_FILE", dir.join("report"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut output = BufReader::new(process.stdout.take().context("no stdout")?).lines();
        let line = timeout(PATIENCE, output.next_line()).await??.context("the service did not start")?;
        let log = BufReader::new(process.stderr.take().context("no stderr")?).lines();
        Ok(Self { process, address: line.replace("listening on ", ""), log })
    }

    /// Waits for the next log line with this text.
    async fn logs(&mut self, text: &str) -> Result<()> {
        let search = async {
            while !self.log.next_line().await?.context("the service exited")?.contains(text) {}
            Ok(())
        };
        timeout(PATIENCE, search).await.with_context(|| format!("no log line says {text:?}"))?
    }

    /// Waits until the response for a path contains this text.
    async fn responds(&self, path: &str, text: &str) -> Result<()> {
        for _ in 0..300 {
            let mut connection = TcpStream::connect(&self.address).await?;
            connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
            let mut response = String::new();
            timeout(PATIENCE, connection.read_to_string(&mut response)).await??;
            if response.contains(text) {
                return Ok(());
            }
            sleep(PATIENCE / 300).await;
        }
        bail!("{path} never said {text:?}")
    }

    async fn terminate(mut self) -> Result<()> {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it has exited")?;
        kill_process(pid, Signal::TERM)?;
        ensure!(timeout(PATIENCE, self.process.wait()).await??.success());
        Ok(())
    }
}

#[tokio::test]
async fn standby_takes_over_after_a_graceful_shutdown() -> Result<()> {
    let server = TestServer::start()?;
    let dir = tempfile::tempdir()?;
    let mut first = Instance::start(&server, dir.path()).await?;
    first.logs("leading").await?;
    let mut second = Instance::start(&server, dir.path()).await?;
    second.responds("/metrics", "reporter_is_leader 0").await?;
    first.terminate().await?;
    second.logs("leading").await?;
    second.responds("/metrics", "reporter_is_leader 1").await?;

    let holds = server.client().history("reporter").await?.holds;
    ensure!(holds[1].end_reason == Some(EndReason::Released), "{holds:?}");
    second.responds("/leader", &holds[0].holder).await?;
    second.terminate().await?;
    ensure!(std::fs::read_to_string(dir.path().join("report"))?.contains(&holds[0].holder));
    Ok(())
}

#[tokio::test]
async fn leader_stops_in_an_outage_stays_healthy_and_leads_again() -> Result<()> {
    let server = TestServer::start()?;
    let dir = tempfile::tempdir()?;
    let mut instance = Instance::start(&server, dir.path()).await?;
    instance.logs("leading").await?;
    server.pause()?;
    instance.logs("stopped working").await?;
    instance.responds("/healthz", "200 OK").await?;
    server.resume()?;
    instance.responds("/metrics", "reporter_terms_total 2").await
}

#[tokio::test]
async fn write_with_an_old_token_is_rejected() -> Result<()> {
    let server = TestServer::start()?;
    let dir = tempfile::tempdir()?;
    FencedWriter::new(dir.path().join("report")).write(u64::MAX, b"newer")?;
    Instance::start(&server, dir.path()).await?.logs("a newer leader has written").await?;
    ensure!(std::fs::read(dir.path().join("report"))? == b"newer");
    Ok(())
}

#[tokio::test]
async fn write_that_hangs_beyond_the_lease_fails_the_health_check() -> Result<()> {
    let server = TestServer::start()?;
    let dir = tempfile::tempdir()?;
    let token_file = File::create(dir.path().join("report.token"))?;
    token_file.lock()?;
    let mut instance = Instance::start(&server, dir.path()).await?;
    instance.logs("leading").await?;
    server.pause()?;
    instance.responds("/healthz", "restart this process").await
}

#[tokio::test]
async fn failed_write_ends_the_service_and_frees_the_lease() -> Result<()> {
    let server = TestServer::start()?;
    let dir = tempfile::tempdir()?;
    let mut instance = Instance::start(&server, &dir.path().join("missing")).await?;
    instance.logs("check REPORT_FILE").await?;
    ensure!(timeout(PATIENCE, instance.process.wait()).await??.code() == Some(1));
    ensure!(server.client().election("reporter").build()?.leader().await?.is_none());
    Ok(())
}
