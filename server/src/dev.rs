//! `tenured dev`: runs three replicas in one process, each on threads of its own, on loopback. It is for development:
//! however many replicas it runs, one machine is one point of failure.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use tenure_server::{
    config::{
        Addresses, ClientSecurity, Config, DEFAULT_MAX_CONNECTION_AGE, DEFAULT_SERVER_IDENTITY,
        DEFAULT_SNAPSHOT_LOG_BYTES, LogFormat, RaftTiming, Security, ServiceLimits, TlsMode, TlsSettings,
    },
    descriptors::Descriptors,
};
use tokio::sync::{mpsc, watch};

use super::{
    args::{Dev, Signing},
    cert,
    kubeconfig::{self, Credentials},
    permissions, probe,
    serve::{ClientThread, Sockets, kernel_host_name, runtime, seed, stop_signal},
};

const REPLICAS: u16 = 3;

pub(crate) fn run(args: &Dev) -> anyhow::Result<()> {
    args.logging.start(LogFormat::Text)?;
    // All ports are bound first, so that a port in use stops everything before any replica starts.
    let mut sockets = Vec::new();
    for k in 0..REPLICAS {
        let addresses = addresses(args.base_port, k);
        sockets.push((
            k,
            Sockets::bind(&addresses, |_| {
                format!("from --base-port {}; another `tenured dev` may be running", args.base_port)
            })?,
        ));
    }
    // The data directories of the replicas are in this one.
    permissions::warn_if_accessible_to_others(&args.data_dir);
    let certificates = args.data_dir.join("certificates");
    if args.secure {
        make_certificates(&certificates)?;
    }
    let kubeconfig = write_kubeconfig(args, &certificates)?;
    let handshakes = ClientThread::start("handshakes", tracing::Span::none())?;
    let descriptors = Descriptors::raised().shared_by(REPLICAS.into());
    let (stop, stopping) = watch::channel(false);
    let (ended, mut endings) = mpsc::unbounded_channel();
    let mut replicas = Vec::new();
    for (k, sockets) in sockets {
        let (mut config, handshakes) = (config(&args.data_dir, args.base_port, k), handshakes.handle());
        if args.secure {
            config.security = security(&certificates, config.node_id);
        }
        let (mut stopping, ended, seed) = (stopping.clone(), ended.clone(), seed()?);
        let replica = thread::Builder::new().name(format!("replica-{}", config.node_id)).spawn(move || {
            // All work of a replica happens on its threads, so one span marks all of its log lines.
            let span = tracing::info_span!("replica", node = config.node_id);
            let node_id = config.node_id;
            let clients = ClientThread::start(format!("clients-{node_id}"), span.clone());
            let _span = span.entered();
            let result = clients.and_then(|clients| {
                runtime()?.block_on(async {
                    let stop = async move {
                        // An error means that the main thread is gone, and then the replica stops as well.
                        let _ = stopping.wait_for(|stop| *stop).await;
                    };
                    tenure_server::run(
                        config,
                        sockets.environment(seed, descriptors, clients.handle(), handshakes, Arc::default())?,
                        stop,
                    )
                    .await
                })
            });
            let _ = ended.send((node_id, result));
        })?;
        replicas.push(replica);
    }
    drop(ended);
    let outcome = runtime()?.block_on(async {
        let signal = stop_signal()?;
        let announcing = async {
            all_ready(args.base_port).await;
            announce(args, &kubeconfig);
            std::future::pending::<()>().await;
        };
        let early = tokio::select! {
            () = signal => None,
            () = announcing => None,
            ending = endings.recv() => ending,
        };
        stop.send_replace(true);
        let mut failure = early.map(|(node_id, result)| match result {
            Ok(()) => anyhow!("replica {node_id} stopped by itself"),
            Err(error) => error.context(format!("replica {node_id}")),
        });
        while let Some((node_id, result)) = endings.recv().await {
            if let Err(error) = result {
                failure.get_or_insert(error.context(format!("replica {node_id}")));
            }
        }
        failure.map_or(Ok(()), Err)
    });
    for replica in replicas {
        replica.join().map_err(|_| anyhow!("a replica's thread panicked"))?;
    }
    outcome.context("the cluster has stopped")
}

fn addresses(base_port: u16, k: u16) -> Addresses {
    let at = |offset| format!("127.0.0.1:{}", base_port + 10 * k + offset);
    Addresses { client: at(0), peer: at(1), http: at(2), kube: at(3) }
}

fn config(data_dir: &Path, base_port: u16, k: u16) -> Config {
    Config {
        node_id: u64::from(k) + 1,
        data_dir: data_dir.join(format!("node-{}", k + 1)),
        advertise: addresses(base_port, k),
        initial_members: (0..REPLICAS).map(|k| (u64::from(k) + 1, addresses(base_port, k).peer)).collect(),
        bootstrap: true,
        raft: RaftTiming::default(),
        limits: ServiceLimits::default(),
        snapshot_log_bytes: DEFAULT_SNAPSHOT_LOG_BYTES,
        history: true,
        server_identity: Some(DEFAULT_SERVER_IDENTITY),
        host_name: kernel_host_name(),
        expired_holder: Default::default(),
        security: Security::default(),
    }
}

/// The name of the cluster in its certificates.
const CLUSTER: &str = "dev";
/// The user whose certificate is made.
const USER: &str = "dev";

/// Makes the certificates of the replicas and of one user. The authority stays the same from start to start.
fn make_certificates(dir: &Path) -> anyhow::Result<()> {
    if !dir.join("ca.pem").exists() {
        cert::init(dir)?;
    }
    let signing = Signing { dir: dir.to_owned(), days: 90 };
    for k in 0..REPLICAS {
        cert::member(&signing, CLUSTER, &[], u64::from(k) + 1)?;
    }
    cert::user(&signing, CLUSTER, USER).map(drop)
}

fn security(dir: &Path, node_id: u64) -> Security {
    let tls = TlsSettings {
        cluster: CLUSTER.into(),
        mode: TlsMode::Require,
        cert: dir.join(format!("member-{node_id}.pem")),
        key: dir.join(format!("member-{node_id}.key")),
        ca: dir.join("ca.pem"),
        crl: None,
    };
    let client = ClientSecurity {
        tls: Some(tls.clone()),
        policy: None,
        tokens: None,
        jwt: Vec::new(),
        max_connection_age: DEFAULT_MAX_CONNECTION_AGE,
        audit: None,
    };
    Security { peer: Some(tls), client: Some(client), http: None }
}

fn write_kubeconfig(args: &Dev, certificates: &Path) -> anyhow::Result<PathBuf> {
    let file = |name: &str| certificates.join(name);
    let credentials = args.secure.then(|| Credentials {
        authority: file("ca.pem"),
        certificate: file(&format!("user-{USER}.pem")),
        key: file(&format!("user-{USER}.key")),
    });
    kubeconfig::write(&args.data_dir, &addresses(args.base_port, 0).kube, credentials.as_ref())
}

/// Waits until every replica reports on its HTTP port that it is ready.
async fn all_ready(base_port: u16) {
    for k in 0..REPLICAS {
        let http = addresses(base_port, k).http;
        loop {
            let addr = http.clone();
            let asked = tokio::task::spawn_blocking(move || probe::ready(&addr, Duration::from_secs(1))).await;
            if matches!(asked, Ok(Ok(()))) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

fn announce(args: &Dev, kubeconfig: &Path) {
    let clients: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).client).collect();
    let https: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).http).collect();
    let kubes: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).kube).collect();
    // With the standard ports, `tenure` finds the cluster by itself.
    let mut flags = if args.base_port == 7400 { String::new() } else { format!(" --endpoints {}", clients.join(",")) };
    if args.secure {
        let dir = args.data_dir.join("certificates");
        let dir = dir.display();
        println!(
            "\nClients need a certificate. Store that of user {USER} for the command line:\n  \
             tenure context add dev{flags} --ca {dir}/ca.pem --cert {dir}/user-{USER}.pem --key {dir}/user-{USER}.key"
        );
        flags = " --context dev".to_owned();
    }
    println!(
        "\nTenure is ready: three replicas in this process, data in {}\n\
         \n  gRPC   {}\n  HTTP   {}   (/healthz /readyz /metrics)\n  kube   {}   (the Kubernetes API for leases)\n\
         \nTry:\n  tenure{flags} acquire my-lease --holder me --duration 60s\n  tenure{flags} get lease my-lease\n  tenure{flags} cluster status\n  \
         kubectl --kubeconfig {} get leases -A\n\
         \nPress Ctrl-C to stop it.",
        args.data_dir.display(),
        clients.join("  "),
        https.join("  "),
        kubes.join("  "),
        kubeconfig.display(),
    );
}
