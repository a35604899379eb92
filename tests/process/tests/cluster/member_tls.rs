//! Replicas that show each other certificates.

use std::{
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_client::Client;
use tenure_tests::{Cluster, Settings, api, binaries, wait::HANG_TIMEOUT};
use tokio_util::sync::CancellationToken;

/// Makes an authority with a certificate for each replica, as docs/security.md says.
fn make_certificates(dir: &Path) -> anyhow::Result<()> {
    for args in [&["cert", "init"][..], &["cert", "member", "--cluster", "prod", "1", "2", "3"]] {
        let (command, options) = args.split_at(2);
        let made = Command::new(binaries::tenured()?).args(command).arg("--dir").arg(dir).args(options).output()?;
        ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    Ok(())
}

/// Writes the mode into the configurations of a replica, with the section if it has none.
fn set_mode(config: &Path, dir: &Path, id: u64, mode: &str) -> anyhow::Result<()> {
    let text = fs::read_to_string(config)?;
    let kept = text.split("\n[security]").next().unwrap_or_default();
    let dir = dir.display();
    let section = format!(
        "\n[security]\ncluster = \"prod\"\n\n[security.peer]\nmode = \"{mode}\"\ncert = \"{dir}/member-{id}.pem\"\nkey = \"{dir}/member-{id}.key\"\nca = \"{dir}/ca.pem\"\n"
    );
    Ok(fs::write(config, format!("{kept}{section}"))?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_with_certificates_form_a_cluster_that_lets_nobody_else_in() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("member-tls", Settings::failovers())?;
    let dir = cluster.replicas[0].config.parent().context("is in a folder")?.join("ca");
    make_certificates(&dir)?;
    for replica in &cluster.replicas {
        set_mode(&replica.config, &dir, replica.id, "require")?;
    }
    cluster.start_all().await?;
    cluster.api().grant(api::acquire("default", "lease", "me", 60_000)).await?;

    // Whoever speaks to the peer port without a certificate gets no answer, and whoever does not finish a handshake does
    // not keep a connection.
    let requests: [&[u8]; 3] = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", b"", b"\x16\x03\x01"];
    let mut strangers = Vec::new();
    for request in requests {
        let mut stranger = TcpStream::connect(cluster.replicas[0].peer.addr())?;
        stranger.set_read_timeout(Some(HANG_TIMEOUT))?;
        stranger.write_all(request)?;
        strangers.push(stranger);
    }
    for (stranger, request) in strangers.iter_mut().zip(requests) {
        let mut answer = Vec::new();
        let closed = stranger.read_to_end(&mut answer);
        let is_open = closed.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        // The alert with which a handshake fails is no answer.
        ensure!(
            !is_open && answer.first().is_none_or(|first| *first == 0x15),
            "after {request:?}: open: {is_open}, answered {answer:?}"
        );
    }

    // A replica with the certificate of another member does not start, and says why.
    cluster.replica(3)?.terminate().await?;
    set_mode(&cluster.replicas[2].config, &dir, 2, "require")?;
    cluster.replica(3)?.spawn()?;
    let status = cluster.replica(3)?.exited().await?;
    let log = cluster.replicas[2].log_text()?;
    ensure!(!status.success() && log.contains("is the certificate of member 2; this is member 3"), "{log}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run tools"]
async fn running_cluster_changes_to_tls_and_back_without_a_failed_call() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("tls-rolling").await?;
    let dir = cluster.replicas[0].config.parent().context("is in a folder")?.join("ca");
    make_certificates(&dir)?;
    let client = Client::builder().endpoints(cluster.endpoints().split(',')).build()?;
    let lease = client.lease("kept").duration(Duration::from_secs(5)).acquire().await?;
    let ending = CancellationToken::new();
    let calls = tokio::spawn({
        let (client, ending) = (client.clone(), ending.clone());
        async move {
            let mut calls = 0_u64;
            while !ending.is_cancelled() {
                client.put("edited").labels([("call", calls.to_string())]).await?;
                client.get("edited").await?;
                calls += 1;
            }
            anyhow::Ok(calls)
        }
    });
    for mode in ["accept", "require", "accept", "off"] {
        for id in 1..=3 {
            cluster.replica(id)?.terminate().await?;
            set_mode(&cluster.replicas[usize::try_from(id - 1)?].config, &dir, id, mode)?;
            cluster.replica(id)?.spawn()?;
            cluster.replica(id)?.ready().await?;
        }
    }
    ending.cancel();
    let calls = calls.await??;
    ensure!(calls > 50, "only {calls} calls: this says nothing");
    ensure!(lease.is_held(), "the lease was lost: {:?}", lease.lost_reason());
    lease.release().await?;
    cluster.passed()
}
