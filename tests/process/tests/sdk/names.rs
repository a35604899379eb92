//! Replicas, the SDK and the command line with a name server that is slow or silent, and with names that move.

mod server;

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    time::Duration,
};

use anyhow::ensure;
use tenure_client::Client;
use tenure_tests::{
    Cluster, Settings, Tool, api, binaries, clock,
    ports::Port,
    tool::Output,
    wait::{HANG_TIMEOUT, eventually},
};
use tokio::process::Command;

use self::server::NameServer;

/// The peer port of all replicas. Each has an address of its own in the network of the test.
const PEER_PORT: u16 = 7401;

fn host(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, number)
}

/// Prepares three replicas that know each other as `node-N.test`.
fn named_cluster(test: &str, names: &NameServer) -> anyhow::Result<Cluster> {
    let peers = (1..=3).map(|id| format!("node-{id}.test:{PEER_PORT}")).collect();
    let mut cluster = Cluster::prepare(test, Settings { peers, ..Settings::failovers() })?;
    for id in 1..=3 {
        names.set(&format!("node-{id}.test"), &[host(id)]);
        place(&mut cluster, id.into(), host(id))?;
    }
    Ok(cluster)
}

/// Makes a replica listen for the others at this address from its next start.
fn place(cluster: &mut Cluster, id: u64, address: Ipv4Addr) -> anyhow::Result<()> {
    cluster.replica(id)?.peer = Port::of(address.into(), PEER_PORT);
    let founders: Vec<_> = cluster.replicas.iter().map(|replica| (replica.id, replica.peer_addr())).collect();
    cluster.configure(&cluster.replicas[usize::try_from(id - 1)?], &founders, true)
}

/// Waits until the data directory of each replica has the addresses of all members.
async fn remembered(cluster: &Cluster) -> anyhow::Result<()> {
    for replica in &cluster.replicas {
        let file = replica.data_dir.join("addresses.json");
        eventually(async || {
            let text = fs::read_to_string(&file)?;
            ensure!(text.matches("node-").count() == 3, "{text}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn run(program: std::path::PathBuf, args: &[&str]) -> anyhow::Result<Output> {
    let mut command = Command::new(program);
    command.args(args);
    Tool::spawn(command)?.ended().await
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn cluster_elects_stops_and_starts_while_the_name_server_is_silent() -> anyhow::Result<()> {
    let Some(names) = NameServer::in_own_namespaces()? else { return Ok(()) };
    let mut cluster = named_cluster("names-silent", &names)?;
    // The replicas listen on their names, too.
    for replica in &cluster.replicas {
        let text = fs::read_to_string(&replica.config)?;
        fs::write(&replica.config, text.replace(&replica.peer.addr(), &replica.peer_addr()))?;
    }
    cluster.start_all().await?;
    let first = cluster.raft_leader().await?;
    remembered(&cluster).await?;
    names.fall_silent();
    cluster.replica(first)?.kill()?;
    let second = cluster.raft_leader().await?;
    let replica = cluster.replica(second)?;
    replica.api.grant(api::acquire("default", "job", "me", 60_000)).await?;
    replica.log_with("DNS lookup is slow").await?;
    let threads = fs::read_dir(format!("/proc/{}/task", replica.pid()?.as_raw_nonzero()))?.flatten();
    let lookups = threads.filter(|thread| fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"lookup\n"));
    ensure!((1..=3).contains(&lookups.count()), "there is not one lookup for each name at most");

    for replica in cluster.replicas.iter_mut().filter(|replica| replica.running()) {
        ensure!(replica.terminate().await?.success());
    }
    let data_dir = cluster.replica(second)?.data_dir.clone();
    run(binaries::tenured()?, &["check", "--data-dir", &data_dir.to_string_lossy()]).await?.exited(0)?;
    cluster.start_all().await?;
    let health = ["health", "--addr", "node-1.test:7402", "--timeout", "100ms"];
    let health = run(binaries::tenured()?, &health).await?.exited(1)?;
    ensure!(health.err.contains("the name server did not respond"), "{health:?}");

    // The remembered addresses are only a hint.
    cluster.kill_all()?;
    names.answer_after(Duration::ZERO);
    fs::write(cluster.replica(1)?.data_dir.join("addresses.json"), "{\"node-2.test\": [\"127.")?;
    fs::write(cluster.replica(2)?.data_dir.join("addresses.json"), "{\"node-1.test\": [\"127.0.9.9\"]}")?;
    fs::remove_file(cluster.replica(3)?.data_dir.join("addresses.json"))?;
    cluster.start_all().await?;
    remembered(&cluster).await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn cluster_is_founded_used_and_enlarged_with_a_slow_name_server() -> anyhow::Result<()> {
    let Some(names) = NameServer::in_own_namespaces()? else { return Ok(()) };
    names.answer_after(Duration::from_millis(2_200));
    names.set("any.test", &[Ipv4Addr::LOCALHOST]);
    names.set("new.test", &[Ipv4Addr::LOCALHOST]);
    let mut cluster = named_cluster("names-slow", &names)?;
    cluster.start_all().await?;
    let endpoint = format!("any.test:{}", cluster.replica(1)?.client.number);
    let new = cluster.add_replica(4)?;
    let address = format!("new.test:{}", new.peer.number);
    new.spawn()?;
    run(binaries::tenure()?, &["--endpoints", &endpoint, "cluster", "add-member", "4", &address]).await?.exited(0)?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn names_are_followed_past_dead_addresses_and_to_those_of_other_replicas() -> anyhow::Result<()> {
    let Some(names) = NameServer::in_own_namespaces()? else { return Ok(()) };
    let mut cluster = named_cluster("names-moved", &names)?;
    // The resolver puts the addresses first that are most like 127.0.0.1.
    let (mute, refusing) = (Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3));
    let _accepts_and_never_answers = TcpListener::bind((mute, PEER_PORT))?;
    names.set("node-2.test", &[mute, refusing, host(2)]);
    cluster.start_all().await?;
    remembered(&cluster).await?;
    cluster.kill_all()?;
    // Each replica gets the address of another one, and the name server tells of that late.
    names.answer_after(Duration::from_millis(400));
    for (id, number) in [(1, 2), (2, 3), (3, 1)] {
        place(&mut cluster, id, host(number))?;
        names.set(&format!("node-{id}.test"), &[host(number)]);
    }
    cluster.start_all().await?;
    cluster.passed()
}

#[test]
#[ignore = "needs namespaces: .ci/run tools"]
fn clients_go_on_and_end_while_the_name_server_is_silent() -> anyhow::Result<()> {
    let Some(names) = NameServer::in_own_namespaces()? else { return Ok(()) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut cluster = Cluster::failovers("names-clients").await?;
        let named = |replica: &tenure_tests::replica::Replica| {
            names.set(&format!("node-{}.test", replica.id), &[Ipv4Addr::LOCALHOST]);
            format!("node-{}.test:{}", replica.id, replica.client.number)
        };
        let endpoints: Vec<_> = cluster.replicas.iter().map(named).collect();
        let client = Client::builder().endpoints(&endpoints).request_timeout(HANG_TIMEOUT).build()?;
        client.list().await?;
        for id in 1..=3 {
            names.until_answered(&format!("node-{id}.test")).await?;
        }
        names.fall_silent();
        let in_use = endpoints.iter().position(|endpoint| *endpoint == client.endpoint());
        cluster.replicas[in_use.expect("it is one of them")].kill()?;
        client.list().await?;

        for _ in 0..5 {
            let client = Client::builder().endpoints(["new.test:1"]).request_timeout(Duration::from_millis(50));
            let error = client.build()?.list().await.expect_err("the name is not known");
            ensure!(error.is_retryable() && error.to_string().contains("the name server"), "{error}");
        }
        names.until_unanswered("new.test").await?;
        ensure!(names.unanswered("new.test") == 1, "lookups pile up");

        let alone = run(binaries::tenure()?, &["--endpoints", &endpoints[0], "--timeout", "300ms", "list"]).await?;
        ensure!(alone.err.contains("the name server"), "{alone:?}");
        alone.exited(3)?;
        let mixed = format!("{},{}", endpoints[0], cluster.endpoints());
        run(binaries::tenure()?, &["--endpoints", &mixed, "--timeout", "25s", "list"]).await?.exited(0)?;
        cluster.passed()
    })?;
    let begun = clock::now();
    drop(runtime);
    ensure!(clock::since(begun) < HANG_TIMEOUT, "the runtime has waited for a lookup");
    Ok(())
}

#[tokio::test]
#[ignore = "needs namespaces: .ci/run tools"]
async fn replica_stops_while_the_names_of_its_store_and_collector_get_no_answer() -> anyhow::Result<()> {
    let Some(names) = NameServer::in_own_namespaces()? else { return Ok(()) };
    names.fall_silent();
    let mut cluster = Cluster::prepare("names-store", Settings::one())?;
    let replica = cluster.replica(1)?;
    let more = "\n[backup]\nto = \"s3://bucket/folder\"\nevery = \"1s\"\n\n[tracing]\nendpoint = \"http://traces.test:4318\"\n";
    fs::write(&replica.config, fs::read_to_string(&replica.config)? + more)?;
    let variables = [
        ("AWS_ENDPOINT", "http://store.test:9000"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "test"),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("NO_PROXY", "*"),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
    ];
    replica.env = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    cluster.start_all().await?;
    let mut traced = tonic::Request::new(tenure_tests::v1::ListRequest::default());
    traced.metadata_mut().insert("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse()?);
    traced.get_mut().namespace = "default".into();
    cluster.api().lease.list(traced).await?;
    names.until_unanswered("traces.test").await?;
    names.until_unanswered("store.test").await?;
    ensure!(cluster.replica(1)?.terminate().await?.success());
    cluster.passed()
}
