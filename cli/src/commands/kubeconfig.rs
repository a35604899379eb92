//! The command `kubeconfig`: prints the configuration with which Kubernetes clients find this cluster, from the options
//! of this command line.

use std::{collections::BTreeSet, path::Path, time::Duration};

use serde::Serialize;
use serde_json::{Value, json};
use tenure_client::{
    Client,
    v1::{Lease, ListRequest, lease::State},
};
use tenure_names::{LOOKUP_TIMEOUT, Names, Patience, name_in};

use crate::{
    base::{fail::Failed, note::note},
    commands::global::Global,
    output::print::{Output, Printer},
};

/// The time in which a server must accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The distance from the port for clients to the one for Kubernetes clients, unless a server was configured otherwise.
const PORT_OFFSET: u16 = 3;

#[derive(clap::Args, Debug)]
pub(crate) struct KubeconfigArgs {
    /// Address of Tenure's Kubernetes API port [default: the first advertised address that responds]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) server: Option<String>,
}

/// A kubeconfig with one cluster, one user, and a context of both.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Kubeconfig {
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    kind: &'static str,
    current_context: &'static str,
    clusters: [Value; 1],
    users: [Value; 1],
    contexts: [Value; 1],
}

/// Prints the configuration. It names the files of the credentials, which can then be replaced without a new one.
pub(crate) async fn print(
    client: &Client,
    mut printer: Printer,
    namespace: &str,
    global: &Global,
    args: KubeconfigArgs,
) -> Result<(), Failed> {
    let server = match args.server {
        Some(server) => server,
        None => find(client, &global.endpoints()).await?,
    };
    let config = kubeconfig(&server, namespace, global)?;
    let output = if printer.output == Some(Output::Json) { Output::Json } else { Output::Yaml };
    printer.output = Some(output);
    printer.document(&config)
}

fn kubeconfig(server: &str, namespace: &str, global: &Global) -> Result<Kubeconfig, Failed> {
    let tls = global.tls().map_err(Failed::Usage)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let (mut cluster, mut user) = (json!({ "server": format!("{scheme}://{server}") }), json!({}));
    let files = [("client-certificate", &global.cert), ("client-key", &global.key), ("tokenFile", &global.token_file)];
    for (key, file) in files {
        if let Some(file) = file {
            user[key] = absolute(file)?;
        }
    }
    if let Some(file) = &global.ca {
        cluster["certificate-authority"] = absolute(file)?;
    }
    Ok(Kubeconfig {
        api_version: "v1",
        kind: "Config",
        current_context: "tenure",
        clusters: [json!({ "name": "tenure", "cluster": cluster })],
        users: [json!({ "name": "tenure", "user": user })],
        contexts: [json!({
            "name": "tenure",
            "context": { "cluster": "tenure", "user": "tenure", "namespace": namespace },
        })],
    })
}

/// Returns a path that stays valid wherever the configuration is stored.
fn absolute(file: &Path) -> Result<Value, Failed> {
    Ok(std::path::absolute(file)?.to_string_lossy().into_owned().into())
}

/// Finds a server that accepts Kubernetes clients: by the addresses that the servers advertise, or else beside the
/// endpoints, because advertised addresses may mean nothing here.
async fn find(client: &Client, endpoints: &[String]) -> Result<String, Failed> {
    let identities = ListRequest {
        namespace: "tenure-system".to_owned(),
        label_selector: "tenure.dev/identity=tenured".to_owned(),
        ..ListRequest::default()
    };
    let leases = client.raw().list(identities).await?.leases;
    let advertised: BTreeSet<String> = leases.iter().filter_map(advertised).collect();
    let beside = endpoints.iter().filter_map(|endpoint| beside(endpoint));
    let tried: Vec<String> = advertised.into_iter().chain(beside).collect();
    let (names, patience) = (Names::shared(), Patience::up_to(LOOKUP_TIMEOUT));
    tried.iter().filter_map(|address| name_in(address)).for_each(|host| names.refresh(host));
    for address in &tried {
        if let Err(error) = names.resolve(address, patience).await {
            note(&error.to_string());
            continue;
        }
        let connecting = names.connect(address, patience);
        if let Ok(Ok(_)) = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            return Ok(address.clone());
        }
    }
    Err(Failed::NotDone(format!(
        "no server accepts Kubernetes clients at {}: set listen.kube and advertise.kube in the server configuration, \
         or pass --server",
        tried.join(", ")
    )))
}

/// Returns the address that a live server advertises to Kubernetes clients.
fn advertised(lease: &Lease) -> Option<String> {
    let data: Value = serde_json::from_slice(&lease.holder_data).ok().filter(|_| lease.state() == State::Held)?;
    data.get("kube")?.as_str().map(str::to_owned)
}

/// Returns the address of the port for Kubernetes clients beside an endpoint.
fn beside(endpoint: &str) -> Option<String> {
    let endpoint = endpoint.rsplit("://").next().unwrap_or(endpoint);
    let (host, port) = endpoint.rsplit_once(':')?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(PORT_OFFSET)?))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn configuration_has_the_options_of_the_command_line() {
        let config = |words: &[&str]| {
            let global = Cli::try_parse_from(["tenure", "kubeconfig"].iter().chain(words)).unwrap().global;
            crate::output::print::yaml(&kubeconfig("h:7403", "jobs", &global).unwrap()).replace('"', "")
        };
        let plain = config(&[]);
        assert!(plain.starts_with("apiVersion: v1\nkind: Config\ncurrent-context: tenure\n"), "{plain}");
        assert!(plain.contains("http://h:7403") && plain.contains("namespace: jobs"), "{plain}");
        let secure = config(&["--ca", "/a/ca.pem", "--cert", "/a/me.pem", "--key", "/a/me.key"]);
        for part in ["https://h:7403", "certificate-authority: /a/ca.pem", "client-key: /a/me.key"] {
            assert!(secure.contains(part), "no {part} in {secure}");
        }
        assert!(config(&["--ca", "/a/ca.pem", "--token-file", "/a/token"]).contains("tokenFile: /a/token"));
    }

    #[test]
    fn port_for_kubernetes_clients_is_beside_the_endpoint() {
        let found = ["a:7400", "[::1]:7410", "https://b:7420", "a", "a:65535"].map(beside);
        let expected = [Some("a:7403"), Some("[::1]:7413"), Some("b:7423"), None, None];
        assert_eq!(found.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn only_a_live_server_advertises_its_address() {
        let mut lease = Lease { holder_data: r#"{"client":"a:7400","kube":"a:7403"}"#.into(), ..Lease::default() };
        assert_eq!(advertised(&lease), None);
        lease.set_state(State::Held);
        assert_eq!(advertised(&lease).as_deref(), Some("a:7403"));
        lease.holder_data = r#"{"client":"a:7400"}"#.into();
        assert_eq!(advertised(&lease), None, "a server without that port");
    }
}
