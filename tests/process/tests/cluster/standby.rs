//! Standby connections between the Rust SDK and replicas with TLS, and their headers on the JSON port.

use std::{collections::BTreeSet, fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tenure_client::{Client, ClientBuilder, Lease};
use tenure_tests::{
    Cluster, Settings,
    proxy::Proxy,
    replica::Replica,
    wait::{HANG_TIMEOUT, eventually, eventually_within, soon},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::Command,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::security::Certificates;

const DURATION: Duration = Duration::from_secs(60);
/// A time within which a client that wants a standby has opened it.
const LONGEST_DELAY: Duration = Duration::from_secs(12);

/// Starts replicas that accept both TLS and plaintext. `top` comes first in their configurations.
async fn start(test: &str, settings: Settings, top: &str) -> anyhow::Result<(Cluster, Certificates)> {
    let mut cluster = Cluster::prepare(test, settings)?;
    let certificates = Certificates::new(cluster.dir().join("ca")).await?;
    for replica in &cluster.replicas {
        certificates.configure(&replica.config, replica.id, "accept", "")?;
        fs::write(&replica.config, format!("{top}\n{}", fs::read_to_string(&replica.config)?))?;
    }
    cluster.start_all().await?;
    Ok((cluster, certificates))
}

fn client_of(endpoints: &str) -> ClientBuilder {
    Client::builder().endpoints(endpoints.split(',')).request_timeout(HANG_TIMEOUT)
}

async fn hold(client: &Client, name: &str) -> anyhow::Result<Lease> {
    let lease = client.lease(name).duration(DURATION).renew_every(Duration::from_millis(250)).acquire().await?;
    renewed(&lease).await?;
    Ok(lease)
}

/// Waits until a renewal has extended the lease.
async fn renewed(lease: &Lease) -> anyhow::Result<()> {
    let mut least = lease.remaining();
    eventually(async || {
        least = least.min(lease.remaining());
        ensure!(lease.remaining() > least, "it was not renewed");
        Ok(())
    })
    .await
}

async fn standbys_at(replica: &Replica, port: &str) -> anyhow::Result<usize> {
    let (_, page) = tenure_tests::page(&replica.http.addr(), "/metrics").await?;
    let name = format!("tenure_connections_standby{{port=\"{port}\"}} ");
    Ok(page.lines().find_map(|line| line.strip_prefix(&name)).context("the gauge is missing")?.parse()?)
}

/// Waits until the running replicas have so many standbys, and returns the client addresses of those that have any.
async fn await_standbys(cluster: &Cluster, expected: usize) -> anyhow::Result<Vec<String>> {
    // A client that moves to the replica of its standby opens the next one up to a minute later.
    eventually_within(3 * HANG_TIMEOUT, async || {
        let mut places = Vec::new();
        for replica in cluster.replicas.iter().filter(|replica| replica.running()) {
            places.extend(vec![replica.client.addr(); standbys_at(replica, "client").await?]);
        }
        ensure!(places.len() == expected, "there are standbys at {places:?}");
        Ok(places)
    })
    .await
}

/// Returns the local addresses of the established connections to a port on the loopback address.
fn connections_to(address: &str) -> anyhow::Result<Vec<String>> {
    let port: u16 = address.rsplit_once(':').context("a port")?.1.parse()?;
    let table = fs::read_to_string("/proc/net/tcp")?;
    let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let established = rows.filter(|row| row[2].ends_with(&format!(":{port:04X}")) && row[3] == "01");
    Ok(established.map(|row| row[1].to_owned()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_renews_on_its_standby_after_its_replica_is_killed() -> anyhow::Result<()> {
    let (mut cluster, certificates) = start("standby-failover", Settings::calm(), "").await?;
    // An election could make the second replica reject a renewal, so the client must start at a follower.
    let leader = cluster.raft_leader().await?;
    let followers = cluster.replicas.iter().filter(|replica| replica.id != leader);
    let endpoints = Vec::from_iter(followers.map(|replica| replica.client.addr())).join(",");
    let before_client =
        Vec::from_iter(cluster.replicas.iter().flat_map(|it| connections_to(&it.client.addr()))).concat();
    let of_client = |address: &str| {
        anyhow::Ok(Vec::from_iter(connections_to(address)?.into_iter().filter(|its| !before_client.contains(its))))
    };
    let client = client_of(&endpoints).tls(certificates.tls()).build()?;
    let lease = hold(&client, "held").await?;
    // By then the client has also looked for its nearest replica.
    tokio::time::sleep(LONGEST_DELAY).await;
    let standby = await_standbys(&cluster, 1).await?.remove(0);
    let before = of_client(&standby)?;
    let in_use = client.endpoint();
    ensure!(in_use != standby && !before.is_empty(), "{standby}: {before:?}");

    // No renewal is due when the connection breaks, so the client has to notice that by itself.
    let _seldom_renewed = client.lease("seldom").duration(10 * DURATION).acquire().await?;
    lease.release().await?;
    cluster.replicas.iter_mut().find(|replica| replica.client.addr() == in_use).context("a replica")?.kill()?;
    eventually(async || {
        ensure!(client.endpoint() == standby, "it uses {}", client.endpoint());
        Ok(())
    })
    .await?;
    let _lease = hold(&client, "held").await?;
    await_standbys(&cluster, 0).await?;
    let after = of_client(&standby)?;
    ensure!(client.endpoint() == standby, "it uses {}", client.endpoint());
    ensure!(!after.is_empty() && after.iter().all(|its| before.contains(its)), "{before:?} became {after:?}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "measures time: .ci/run timed"]
async fn timed_hedges_during_stalls_open_no_connection_and_keep_the_standby() -> anyhow::Result<()> {
    let (cluster, certificates) = start("standby-stalls", Settings::calm(), "").await?;
    let client = client_of(&cluster.endpoints()).tls(certificates.tls()).build()?;
    // It is hedged after 4.9 s, and again after 7.3 s.
    let lease = client.lease("held").renew_every(Duration::from_millis(250)).acquire().await?;
    tokio::time::sleep(LONGEST_DELAY).await;
    await_standbys(&cluster, 1).await?;
    let connections = || {
        let each = cluster.replicas.iter().map(|replica| connections_to(&replica.client.addr()));
        anyhow::Ok(BTreeSet::from_iter(each.collect::<anyhow::Result<Vec<_>>>()?.concat()))
    };
    let before = connections()?;
    for _ in 0..2 {
        cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::STOP))?;
        tokio::time::sleep(Duration::from_millis(5_800)).await;
        cluster.replicas.iter().try_for_each(|replica| replica.signal(Signal::CONT))?;
        renewed(&lease).await?;
        tokio::time::sleep(Duration::from_secs(4)).await;
        soon(await_standbys(&cluster, 1)).await??;
        ensure!(connections()?.is_subset(&before), "{before:?} became {:?}", connections()?);
    }
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_holder_with_direct_tls_keeps_a_standby_and_closes_it_at_its_end() -> anyhow::Result<()> {
    let (cluster, certificates) = start("standby-conditions", Settings::calm(), "").await?;
    let mut proxies = Vec::new();
    for replica in &cluster.replicas {
        proxies.push(Proxy::start(&replica.client.addr()).await?);
    }
    let proxied = Vec::from_iter(proxies.iter().map(|proxy| proxy.addr.as_str())).join(",");
    let encrypted = |endpoints: &str| client_of(endpoints).tls(certificates.tls());
    let mut others = Vec::new();
    for (name, builder) in [
        ("proxied", encrypted(&proxied)),
        ("plaintext", client_of(&cluster.endpoints())),
        ("off", encrypted(&cluster.endpoints()).standby_connection(false)),
        ("one-endpoint", encrypted(&cluster.replicas[0].client.addr())),
    ] {
        others.push(hold(&builder.build()?, name).await?);
    }
    let finished = encrypted(&cluster.endpoints()).build()?;
    hold(&finished, "released").await?.release().await?;
    let direct = encrypted(&cluster.endpoints()).build()?;
    let lease = hold(&direct, "direct").await?;
    tokio::time::sleep(LONGEST_DELAY).await;
    await_standbys(&cluster, 1).await?;

    lease.release().await?;
    drop((lease, direct));
    await_standbys(&cluster, 0).await?;
    ensure!(others.iter().all(Lease::is_held));
    cluster.passed()
}

/// The test runs itself in a second process, because the cap and the descriptor limit belong to a whole process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_keeps_standbys_for_an_eighth_of_its_descriptors() -> anyhow::Result<()> {
    const NAME: &str = "standby::process_keeps_standbys_for_an_eighth_of_its_descriptors";
    const CAP: usize = 12;
    if let (Ok(endpoints), Ok(dir)) = (std::env::var("STANDBY_ENDPOINTS"), std::env::var("STANDBY_CERTIFICATES")) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(8 * CAP as u64), ..getrlimit(Resource::Nofile) })?;
        let (tls, mut leases) = (Certificates(dir.clone().into()).tls(), Vec::new());
        for number in 0..CAP + 4 {
            leases.push(hold(&client_of(&endpoints).tls(tls.clone()).build()?, &format!("held-{number}")).await?);
        }
        tokio::time::sleep(LONGEST_DELAY).await;
        fs::write(Path::new(&dir).join("waited"), "")?;
        // The first process kills this one long before.
        tokio::time::sleep(8 * HANG_TIMEOUT).await;
        return Ok(());
    }
    let (cluster, certificates) = start("standby-cap", Settings::calm(), "").await?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--exact", NAME]).env("STANDBY_ENDPOINTS", cluster.endpoints());
    command.env("STANDBY_CERTIFICATES", &certificates.0).stdout(std::process::Stdio::null());
    let _holders = command.kill_on_drop(true).spawn()?;
    await_standbys(&cluster, CAP).await?;
    eventually(async || Ok(fs::metadata(certificates.0.join("waited"))?)).await?;
    await_standbys(&cluster, CAP).await?;
    cluster.passed()
}

async fn connect_as_alice(certificates: &Certificates, address: &str) -> anyhow::Result<TlsStream<TcpStream>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificates.0.join("ca.pem"))?)?;
    let chain = CertificateDer::pem_file_iter(certificates.0.join("user-alice.pem"))?.collect::<Result<_, _>>()?;
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(certificates.0.join("user-alice.key"))?)?;
    let stream = TcpStream::connect(address).await?;
    Ok(TlsConnector::from(Arc::new(config)).connect(stream.peer_addr()?.ip().into(), stream).await?)
}

const MARK: &str = "GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\ntenure-standby: keep\r\n\r\n";
const RENEW: &str = "POST /v1/renew HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
                     Content-Length: 28\r\n\r\n{\"items\": [{\"token\": 9999}]}";

fn is_complete(response: &str) -> bool {
    let Some((head, body)) = response.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    length.map_or(body.ends_with("0\r\n\r\n"), |length: usize| body.len() >= length)
}

/// Sends a request over HTTP/1.1, and returns the status line and the announcement of its response.
async fn exchange(stream: &mut TlsStream<TcpStream>, request: &str) -> anyhow::Result<(String, Option<String>)> {
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    while !is_complete(&String::from_utf8_lossy(&response)) {
        ensure!(soon(stream.read_buf(&mut response)).await?? > 0, "the connection is closed");
    }
    let response = String::from_utf8(response)?;
    let announced = response.lines().find_map(|line| line.strip_prefix("tenure-standby: "));
    Ok((response.lines().next().unwrap_or_default().to_owned(), announced.map(str::to_owned)))
}

#[tokio::test]
async fn json_port_announces_and_accepts_standbys_unless_they_are_switched_off() -> anyhow::Result<()> {
    for is_on in [true, false] {
        let top = if is_on { "" } else { "standby_connections = false" };
        let (cluster, certificates) = start(&format!("standby-json-{is_on}"), Settings::one(), top).await?;
        let replica = &cluster.replicas[0];
        let expected = ("HTTP/1.1 200 OK".to_owned(), is_on.then(|| replica.kube.addr()));
        let mut stream = connect_as_alice(&certificates, &replica.kube.addr()).await?;
        for (request, standbys) in [(MARK, usize::from(is_on)), (MARK, usize::from(is_on)), (RENEW, 0)] {
            assert_eq!(exchange(&mut stream, request).await?, expected, "{request}");
            assert_eq!(standbys_at(replica, "kube").await?, standbys, "{request}");
        }
        cluster.passed()?;
    }
    Ok(())
}

#[tokio::test]
async fn standbys_do_not_use_the_connection_quota_of_their_user() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("standby-quota", Settings::one())?;
    let certificates = Certificates::new(cluster.dir().join("ca")).await?;
    let policy = cluster.dir().join("policy.toml");
    let role = "{ name = 'all', allow = [{ namespaces = ['*'], verbs = ['*'] }] }";
    let quota = "quota.'user:alice'.connections = 1";
    fs::write(&policy, format!("role = [{role}]\ngrant = [{{ role = 'all', to = ['user:alice'] }}]\n{quota}"))?;
    certificates.configure(&cluster.replicas[0].config, 1, "accept", &format!("client.policy = {policy:?}\n"))?;
    cluster.start_all().await?;
    let address = cluster.replicas[0].kube.addr();
    let mut standby = connect_as_alice(&certificates, &address).await?;
    let mut ordinary = connect_as_alice(&certificates, &address).await?;
    ensure!(exchange(&mut standby, MARK).await?.1.is_some());
    assert_eq!(exchange(&mut ordinary, RENEW).await?.0, "HTTP/1.1 200 OK");
    ensure!(exchange(&mut standby, MARK).await?.1.is_some(), "a user at its quota may keep a standby");
    assert_eq!(exchange(&mut standby, RENEW).await?.0, "HTTP/1.1 429 Too Many Requests");
    cluster.passed()
}
