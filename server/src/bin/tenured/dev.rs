//! `tenured dev`: runs three replicas in one process, each on threads of its own, on loopback. It is for development:
//! however many replicas it runs, one machine is one point of failure.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures::future::{join_all, try_join_all};
use tenure_server::{
    Embedded, Supervision,
    config::{
        Addresses, ClientSecurity, Config, ConsoleMode, ConsoleSettings, DEFAULT_MAX_CONNECTION_AGE,
        DEFAULT_SERVER_IDENTITY, DEFAULT_SNAPSHOT_LOG_BYTES, LogFormat, Operations, RaftTiming, Security,
        ServiceLimits, TlsMode, TlsSettings,
    },
    descriptors::Descriptors,
    machine::{Sockets, runtime},
};
use tenure_text::outln;

use super::{
    args::{Dev, Signing, Token},
    cert, file_modes,
    kubeconfig::{self, Credentials},
    serve::stop_signal,
};

const REPLICAS: u16 = 3;

pub(crate) fn run(args: &Dev) -> anyhow::Result<()> {
    // The start of three replicas would push the banner off the screen.
    let log_level = args.logging.start(LogFormat::Text, Some("warn"))?;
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
    file_modes::warn_if_accessible_to_others(&args.data_dir);
    let certificates = args.data_dir.join("certificates");
    if args.secure {
        make_certificates(&certificates)?;
    }
    let kubeconfig = write_kubeconfig(args, &certificates)?;
    let descriptors = Descriptors::raised().shared_by(REPLICAS.into());
    let running = runtime()?.block_on(async {
        let (signal, mut replicas) = (stop_signal()?, Vec::new());
        for (k, sockets) in sockets {
            let mut config = config(&args.data_dir, args.base_port, k);
            if args.secure {
                config.security = security(&certificates, config.node_id);
            }
            let supervision = Supervision { log_level: Some(log_level.clone()), ..Supervision::default() };
            replicas.push(Embedded::start_on(sockets, config, descriptors, supervision)?);
        }
        let serving = async {
            try_join_all(replicas.iter().map(Embedded::ready)).await?;
            announce(args, &kubeconfig);
            log_level.configure(args.logging.filter(None)?);
            try_join_all(replicas.iter().map(Embedded::ended)).await.map(drop)
        };
        let served = tokio::select! {
            () = signal => Ok(()),
            failed = serving => failed,
        };
        served.and(join_all(replicas.iter().map(Embedded::stop)).await.into_iter().collect::<anyhow::Result<()>>())
    });
    running.context("the cluster has stopped")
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
        host_name: String::new(),
        expired_holder: Default::default(),
        operations: Operations {
            console: ConsoleSettings { mode: ConsoleMode::Write, urls: Vec::new() },
            ..Operations::default()
        },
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
    let (token, section) = cert::new_token(&Token { user: USER.to_owned(), groups: Vec::new(), days: signing.days })?;
    for (file, text) in [(format!("user-{USER}.token"), token), ("tokens.toml".to_owned(), section)] {
        std::fs::write(dir.join(&file), text + "\n").with_context(|| format!("cannot write {file}"))?;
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
        tokens: Some(dir.join("tokens.toml")),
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

/// Quotes a path for a shell.
fn word(path: &Path) -> String {
    tenure_text::shell::quote(&path.to_string_lossy()).into_owned()
}

fn announce(args: &Dev, kubeconfig: &Path) {
    let clients: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).client).collect();
    let https: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).http).collect();
    let kubes: Vec<String> = (0..REPLICAS).map(|k| addresses(args.base_port, k).kube).collect();
    // With the standard ports, `tenure` finds the cluster by itself.
    let mut flags = if args.base_port == 7400 { String::new() } else { format!(" --endpoints {}", clients.join(",")) };
    if args.secure {
        let dir = args.data_dir.join("certificates");
        let token = dir.join(format!("user-{USER}.token"));
        let [ca, cert, key] =
            ["ca.pem", &format!("user-{USER}.pem"), &format!("user-{USER}.key")].map(|file| word(&dir.join(file)));
        outln!(
            "\nClients need a certificate. Store that of user {USER} for the command line:\n  \
             tenure context add dev{flags} --ca {ca} --cert {cert} --key {key}"
        );
        outln!("The console asks for the token in {}.", token.display());
        flags = " --context dev".to_owned();
    }
    outln!(
        "\nTenure is ready: three replicas in this process, data in {}\n\
         \n  gRPC   {}\n  HTTP   {}   (/healthz /readyz /metrics)\n  kube   {}   (the Kubernetes API for leases, and JSON under /v1)\n\
         \nConsole: http://{}/ui\n\
         \nTry:\n  tenure{flags} acquire my-lease --holder me --duration 60s\n  tenure{flags} get lease my-lease\n  tenure{flags} cluster status\n  \
         kubectl --kubeconfig {} get leases -A\n\
         \nPress Ctrl-C to stop it.",
        args.data_dir.display(),
        clients.join("  "),
        https.join("  "),
        kubes.join("  "),
        https[0],
        word(kubeconfig),
    );
}
