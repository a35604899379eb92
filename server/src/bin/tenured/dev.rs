//! `tenured dev`: runs three replicas in one process, each on threads of its own, on loopback. It is for development:
//! however many replicas it runs, one machine is one point of failure.

use std::{
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use futures::future::{join_all, try_join_all};
use tenure_server::{
    Embedded, Supervision,
    config::{
        Addresses, ClientSecurity, Config, ConsoleMode, ConsoleSettings, DEFAULT_MAX_CONNECTION_AGE, LogFormat,
        Operations, Security, TlsMode, TlsSettings,
    },
    descriptors::Descriptors,
    machine::{Sockets, runtime},
};
use tenure_text::outln;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{
    args::{Dev, Signing, Token},
    cert, file_modes,
    kubeconfig::{self, Credentials},
    serve::stop_signal,
    token,
};

/// The interval of the check for `--exit-with-parent`. Linux can send a signal instead, but does so as soon as the
/// parent's *thread* exits.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Log directives that hide reports of missing peers and slow elections while all replicas stop together.
const SHUTDOWN_DIRECTIVES: [&str; 6] = [
    "tenure_server::cluster::consensus=error",
    "tenure_server::cluster::members=error",
    "tenure_server::cluster::readiness=error",
    "tenure_server::cluster::shedding=error",
    "tenure_server::replica::waiting=error",
    "openraft::core::heartbeat=off",
];

pub(crate) fn run(args: &Dev) -> anyhow::Result<()> {
    let parent = parent_id();
    // The start of three replicas would push the banner off the screen.
    let log_level = args.logging.start(LogFormat::Text, Some("warn"))?;
    // All ports are bound first, so that a port in use stops everything before any replica starts.
    let sockets = (0..args.replicas).map(|k| bind(args.base_port, k)).collect::<Result<Vec<_>, _>>()?;
    let members = sockets.iter().map(Sockets::local_addresses).collect::<Result<Vec<_>, _>>()?;
    let temporary = args.temporary.then(|| tempfile::TempDir::with_prefix("tenure-dev-")).transpose();
    let temporary = temporary.context("cannot create a temporary directory; set TMPDIR to a writable one")?;
    let data_dir = temporary.as_ref().map_or(args.data_dir.as_path(), tempfile::TempDir::path);
    // The data directories of the replicas are in this one.
    file_modes::warn_if_accessible_to_others(data_dir);
    let certificates = data_dir.join("certificates");
    let credentials = args.secure.then(|| make_certificates(&certificates, args)).transpose()?;
    let kubeconfig = kubeconfig::write(data_dir, &members[0].kube, credentials.as_ref())?;
    let descriptors = Descriptors::raised().shared_by(args.replicas.into());
    let running = runtime()?.block_on(async {
        let hangup = args.exit_with_parent.then(|| signal(SignalKind::hangup())).transpose()?;
        let (signal, mut replicas) = (stop_signal()?, Vec::new());
        for (k, sockets) in (0..).zip(sockets) {
            let mut config = config(data_dir, &members, k);
            if args.secure {
                config.security = security(&certificates, config.node_id);
            }
            let supervision = Supervision { log_level: Some(log_level.clone()), ..Supervision::default() };
            replicas.push(Embedded::start_on(sockets, config, descriptors, supervision)?);
        }
        let serving = async {
            try_join_all(replicas.iter().map(Embedded::ready)).await?;
            if args.json {
                outln!("{}", describe(&members, data_dir, &kubeconfig, credentials.as_ref()));
            } else {
                announce(args, &members, data_dir, &kubeconfig);
            }
            log_level.configure(args.logging.filter(None)?);
            try_join_all(replicas.iter().map(Embedded::ended)).await.map(drop)
        };
        let served = tokio::select! {
            () = signal => Ok(()),
            () = parent_exit(parent, hangup) => Ok(()),
            failed = serving => failed,
        };
        let mut filter = args.logging.filter(None)?;
        for directive in SHUTDOWN_DIRECTIVES {
            filter = filter.add_directive(directive.parse()?);
        }
        if served.is_ok() {
            log_level.configure(filter);
        }
        served.and(join_all(replicas.iter().map(Embedded::stop)).await.into_iter().collect::<anyhow::Result<()>>())
    });
    running.context("the cluster has stopped")
}

/// Waits until the parent has exited, or for ever without `hangup`. The kernel sends SIGHUP if this process is stopped
/// at that moment, and the default action would leave a temporary directory behind.
async fn parent_exit(parent: u32, hangup: Option<Signal>) {
    let Some(mut hangup) = hangup else { return std::future::pending().await };
    while parent_id() == parent && tokio::time::timeout(PARENT_CHECK_INTERVAL, hangup.recv()).await.is_err() {}
}

fn bind(base_port: u16, k: u16) -> anyhow::Result<Sockets> {
    let at = |offset| format!("127.0.0.1:{}", if base_port == 0 { 0 } else { base_port + 10 * k + offset });
    let addresses = Addresses { client: at(0), peer: at(1), http: at(2), kube: at(3) };
    Sockets::bind(&addresses, |_| format!("from --base-port {base_port}; another `tenured dev` may be running"))
}

fn config(data_dir: &Path, members: &[Addresses], k: u16) -> Config {
    Config {
        initial_members: (1..).zip(members.iter().map(|member| member.peer.clone())).collect(),
        bootstrap: true,
        operations: Operations {
            console: ConsoleSettings { mode: ConsoleMode::Write, ..ConsoleSettings::default() },
            ..Operations::default()
        },
        ..Config::new(u64::from(k) + 1, data_dir.join(format!("node-{}", k + 1)), members[usize::from(k)].clone())
    }
}

/// The name of the cluster in its certificates.
const CLUSTER: &str = "dev";
/// The user whose certificate is made.
const USER: &str = "dev";

/// Makes the certificates of the replicas and of one user. The authority stays the same from start to start.
fn make_certificates(dir: &Path, args: &Dev) -> anyhow::Result<Credentials> {
    if !dir.join("ca.pem").exists() {
        cert::init(dir)?;
    }
    let signing = Signing { dir: dir.to_owned(), days: 90 };
    for k in 0..args.replicas {
        cert::member(&signing, CLUSTER, &[], u64::from(k) + 1)?;
    }
    let (token, section) =
        token::new_token(&Token { user: USER.to_owned(), groups: Vec::new(), out: None, days: signing.days })?;
    for (file, text) in [(format!("user-{USER}.token"), token), ("tokens.toml".to_owned(), section)] {
        cert::write(&dir.join(file), &(text + "\n"), cert::PRIVATE)?;
    }
    cert::user(&signing, CLUSTER, USER)?;
    Ok(Credentials {
        authority: dir.join("ca.pem"),
        certificate: dir.join(format!("user-{USER}.pem")),
        key: dir.join(format!("user-{USER}.key")),
    })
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
        admin_certificate: Some(dir.join(format!("user-{USER}.pem"))),
        tokens: Some(dir.join("tokens.toml")),
        jwt: Vec::new(),
        max_connection_age: DEFAULT_MAX_CONNECTION_AGE,
        audit: None,
    };
    Security { peer: Some(tls), client: Some(client), http: None }
}

/// Returns what `--json` prints (docs/testing.md).
fn describe(
    members: &[Addresses],
    data_dir: &Path,
    kubeconfig: &Path,
    credentials: Option<&Credentials>,
) -> serde_json::Value {
    let absolute =
        |path: &Path| std::path::absolute(path).unwrap_or_else(|_| PathBuf::from(path)).display().to_string();
    let scheme = if credentials.is_some() { "https" } else { "http" };
    serde_json::json!({
        "endpoints": Vec::from_iter(members.iter().map(|member| &member.client)),
        "urls": Vec::from_iter(members.iter().map(|member| format!("{scheme}://{}", member.kube))),
        "console": format!("http://{}/ui", members[0].http),
        "dataDir": absolute(data_dir),
        "kubeconfig": absolute(kubeconfig),
        "pid": std::process::id(),
        "ca": credentials.map(|files| absolute(&files.authority)),
        "cert": credentials.map(|files| absolute(&files.certificate)),
        "key": credentials.map(|files| absolute(&files.key)),
    })
}

/// Quotes a path for a shell.
fn word(path: &Path) -> String {
    tenure_text::shell::quote(&path.to_string_lossy()).into_owned()
}

fn announce(args: &Dev, members: &[Addresses], data_dir: &Path, kubeconfig: &Path) {
    let replicas = ["one replica", "two replicas", "three replicas"][members.len() - 1];
    let clients: Vec<&str> = members.iter().map(|member| member.client.as_str()).collect();
    let https: Vec<&str> = members.iter().map(|member| member.http.as_str()).collect();
    let kubes: Vec<&str> = members.iter().map(|member| member.kube.as_str()).collect();
    // With the standard ports, `tenure` finds the cluster by itself.
    let mut flags = if args.base_port == 7400 { String::new() } else { format!(" --endpoints {}", clients.join(",")) };
    if args.secure {
        let dir = data_dir.join("certificates");
        let token = dir.join(format!("user-{USER}.token"));
        let [ca, cert, key] =
            ["ca.pem", &format!("user-{USER}.pem"), &format!("user-{USER}.key")].map(|file| word(&dir.join(file)));
        outln!(
            "\nClients need a certificate. Store the certificate of user {USER} for the command line:\n  tenure \
             context add dev{flags} --ca {ca} --cert {cert} --key {key}"
        );
        outln!("The console asks for the token in {}.", token.display());
        flags = " --context dev".to_owned();
    }
    outln!(
        "\nTenure is ready: {replicas} in this process, data in {}\n\
         \n  gRPC   {}\n  HTTP   {}   (/healthz /readyz /metrics)\n  kube   {}   (the Kubernetes API for leases, and JSON under /v1)\n\
         \nConsole: http://{}/ui\n\
         \nTry:\n  tenure{flags} acquire my-lease --holder me --duration 60s\n  tenure{flags} get lease my-lease\n  tenure{flags} cluster status\n  \
         kubectl --kubeconfig {} get leases -A\n\
         \nPress Ctrl-C to stop it.",
        data_dir.display(),
        clients.join("  "),
        https.join("  "),
        kubes.join("  "),
        https[0],
        word(kubeconfig),
    );
}
