//! Kills the raft leader under more connected holders than one process may have connections. They use the SDK without
//! TLS, each with a connection and a lease of its own, in copies of this program.

use std::{process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_client::{Client, ClientBuilder};
use tenure_text::{errln, outln};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use crate::{
    cluster::{Binaries, Cluster},
    report::Figure,
    storm::in_flight,
    tenure::NAMESPACE,
    usage,
};

pub(crate) const DURATION: Duration = Duration::from_secs(15);
const HOLDERS_PER_PROCESS: usize = 10_000;
/// The number of holders that connect at the same time.
const MAX_IN_FLIGHT: usize = 16;

/// Returns what the cluster needs: all descriptors for the client port, and no limit for the one source address.
pub(super) fn prepare(binaries: &Binaries, holders: usize) -> anyhow::Result<Binaries> {
    ensure!(binaries.certificates.is_none(), "this command measures without TLS; `reconnect` measures with it");
    usage::allow_connections(holders / 2)?;
    let settings = "[limits]\nconnections_per_source = 1000000\n".to_owned();
    Ok(Binaries { settings, listen: "kube = \"off\"\n", ..binaries.clone() })
}

pub(super) async fn run(what: String, cluster: &mut Cluster, holders: usize) -> anyhow::Result<Figure> {
    let (replicas, endpoints) = (cluster.pids(), Vec::from_iter(cluster.endpoints().into_iter().map(|it| it.at)));
    let memory = || replicas.iter().map(|pid| usage::rss(*pid)).sum::<anyhow::Result<u64>>();
    let (empty, mut copies) = (memory()?, Vec::new());
    for first in (0..holders).step_by(HOLDERS_PER_PROCESS) {
        let end = holders.min(first + HOLDERS_PER_PROCESS);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--endpoints", &endpoints.join(","), "hold", &first.to_string(), &end.to_string()]);
        command
            .env_remove("TENURE_CA")
            .env_remove("TENURE_CERT")
            .env_remove("TENURE_KEY")
            .env_remove("TENURE_TOKEN_FILE");
        let mut copy = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(copy.stdout.take().context("it is piped")?).lines();
        lines.next_line().await?.context("the holders have not got their leases")?;
        errln!("  {end} clients hold their leases");
        copies.push((copy, lines));
    }
    let clients = Vec::from_iter(copies.iter().filter_map(|(copy, _)| copy.id()));
    let before = (usage::cpu_of_all(&replicas)?, usage::cpu_of_all(&clients)?);
    tokio::time::sleep(DURATION).await;
    let percent =
        |pids, before| anyhow::Ok(usage::cpu_of_all(pids)?.saturating_sub(before).div_duration_f64(DURATION) * 100.0);
    let mut figure = Figure::new(what, cluster.target);
    figure.values.extend([
        ("servers_cpu_percent", percent(&replicas, before.0)?),
        ("clients_cpu_percent", percent(&clients, before.1)?),
        ("servers_kib_per_holder", memory()?.saturating_sub(empty) as f64 / 1024.0 / holders as f64),
    ]);

    let leader = cluster.raft_leader().await?;
    cluster.kill(leader)?;
    tokio::time::sleep(2 * DURATION).await;
    let mut lost = 0.0;
    for (copy, _) in &mut copies {
        copy.stdin = None;
    }
    for (_, lines) in &mut copies {
        lost += lines.next_line().await?.context("the holders have ended")?.parse::<f64>()?;
    }
    figure.values.push(("lost", lost));
    Ok(figure)
}

/// Holds the leases with these numbers until standard input ends, and prints how many are lost by then.
pub(crate) async fn hold(endpoints: &[String], numbers: std::ops::Range<usize>) -> anyhow::Result<()> {
    usage::allow_connections(numbers.len())?;
    let acquire = |number: usize| {
        let client =
            Client::builder().endpoints(endpoints.to_vec()).credentials_from_env().and_then(ClientBuilder::build);
        async move { Ok(client?.lease(format!("node-{number}")).namespace(NAMESPACE).duration(DURATION).acquire().await?) }
    };
    let leases = in_flight(MAX_IN_FLIGHT, numbers.map(acquire)).await?;
    outln!("held");
    tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await??;
    outln!("{}", leases.iter().filter(|lease| !lease.is_held()).count());
    Ok(())
}
