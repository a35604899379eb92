//! Keeps the pages of other sites from using this port through the browsers of their visitors. A browser reaches
//! loopback and private networks, and shows its client certificate to whoever asks.
//!
//! A page can call another origin, which the browser admits in its headers. Or its site can point its own host name at
//! this replica (DNS rebinding), and then only that name gives it away. docs/decisions/all-apis-decide-alike.md has the reasons for each rule.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use futures::TryStreamExt as _;
use http::{HeaderMap, Request, Uri, header, uri::Authority};
use tonic::Status;

use crate::{
    api::grpc::status,
    config::{Config, TlsMode},
    ports::{
        admission::{Caller, Source},
        net::Incoming,
    },
};

/// The paths that tell one bit about the replica and change nothing.
const PROBES: [&str; 3] = ["/healthz", "/livez", "/readyz"];
/// The one GET that hands out everything.
const BACKUP: &str = "/v1/cluster/backup";

/// The check of all requests of the port.
#[derive(Debug)]
pub(crate) struct BrowserGuard {
    /// The host names of this replica in lower case. `None`: every caller must authenticate, which a page under another
    /// name cannot.
    names: Option<Vec<String>>,
    /// The advertised port, and the failover port.
    other_ports: [Option<u16>; 2],
    /// The port that is listened on, which the first connection tells.
    port: OnceLock<u16>,
}

impl BrowserGuard {
    pub(crate) fn new(config: &Config, failover_port: Option<u16>) -> Arc<Self> {
        let client = config.security.client.as_ref();
        let authenticates =
            client.is_some_and(|client| client.tls.as_ref().is_none_or(|tls| tls.mode != TlsMode::Accept));
        let own = &config.advertise;
        let members = config.initial_members.iter().map(|(_, peer)| peer);
        let addresses = [&own.kube, &own.client, &own.http, &own.peer, &config.host_name].into_iter().chain(members);
        let host = |address: &String| Some(name(address.parse::<Uri>().ok()?.host()?));
        let names = addresses.chain(&config.operations.console.urls).filter_map(host).collect();
        let advertised_port = own.kube.parse::<Authority>().ok().and_then(|address| address.port_u16());
        let other_ports = [advertised_port, failover_port];
        Arc::new(Self { names: (!authenticates).then_some(names), other_ports, port: OnceLock::new() })
    }

    /// Returns the same connections, from which this learns the port.
    pub(crate) fn watching(self: &Arc<Self>, incoming: Incoming) -> Incoming {
        let guard = Arc::clone(self);
        Box::pin(incoming.inspect_ok(move |conn| {
            if let Some(local) = conn.local {
                guard.port.get_or_init(|| local.port());
            }
        }))
    }

    /// Checks that no page of another site has sent a request.
    pub(super) fn check<B>(&self, request: &Request<B>) -> Result<(), Status> {
        let path = request.uri().path();
        if PROBES.contains(&path) {
            return Ok(());
        }
        if tenure_gateway::is_of_foreign_origin(request) {
            return Err(status::of_gateway(tenure_gateway::Refusal::ForeignOrigin));
        }
        // A GET of the same origin may have no header that only browsers send, so backups do not depend on that.
        let is_local_backup = || path == BACKUP && request.extensions().get::<Caller>().is_some_and(is_on_loopback);
        if (is_of_a_browser(request.headers()) || is_local_backup()) && self.may_be_rebound(request) {
            return Err(status::FOREIGN_ORIGIN.status(
                "this replica does not know the host name in the address, which any web site could have pointed at it: \
                 use an IP address or localhost, or add the name to console.urls",
            ));
        }
        Ok(())
    }

    /// Tells whether a request has come straight to this port under a host name that is not this replica's. One that
    /// names another port has passed a proxy, which decides itself what names it serves.
    fn may_be_rebound<B>(&self, request: &Request<B>) -> bool {
        let Some(names) = &self.names else { return false };
        let host = request.headers().get(header::HOST).map(|host| Authority::try_from(host.as_bytes()));
        let called = match host {
            Some(Ok(called)) => called,
            Some(Err(_)) => return true,
            // Browsers speak HTTP/2 only with TLS, and the certificate then has to fit the name.
            None => return false,
        };
        let (host, port) = (name(called.host()), Some(called.port_u16().unwrap_or(80)));
        let is_ours = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || names.contains(&host);
        !is_ours && (port == self.port.get().copied() || self.other_ports.contains(&port))
    }
}

fn name(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

fn is_on_loopback(caller: &Caller) -> bool {
    // The source of an IPv6 address is its network, and that of ::1 is ::.
    matches!(caller.source(), Some(Source::Ip(ip)) if ip.is_loopback() || ip.is_unspecified())
}

/// Tells whether a request has a header that browsers add, and that a page cannot take away.
fn is_of_a_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).map_or(&b""[..], |agent| agent.as_bytes());
    // The `fetch` of Node.js sends a language too. It is alone in sending a mode without a site.
    let has_language = headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");
    has_language
        || headers.contains_key(header::ORIGIN)
        || headers.contains_key("sec-fetch-site")
        || agent.windows(5).any(|word| word == b"Gecko")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    const BROWSER: (&str, &str) = ("accept-language", "en");

    fn is_served(more_config: &str, host: &str, headers: &[(&str, &str)]) -> bool {
        let text = format!("node_id = 1\ndata_dir = \"d\"\nhost_name = \"Box\"\n{more_config}");
        let guard = BrowserGuard::new(&Settings::parse(&text, "test.toml".as_ref()).expect("valid").config, None);
        guard.port.get_or_init(|| 7403);
        let mut request = Request::get("/v1/leases").header("host", host);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        guard.check(&request.body(()).expect("a request")).is_ok()
    }

    #[test]
    fn browser_is_served_under_addresses_known_names_and_the_names_of_proxies() {
        let named = "[advertise]\nkube = \"leases.test:9\"\n[console]\nurls = [\"http://ui.test:7402\"]";
        for host in ["127.0.0.1:7403", "[::1]:7403", "localhost:7403", "a.localhost:7403", "box.:7403", "app.test"] {
            assert!(is_served("", host, &[BROWSER]), "{host}");
        }
        for host in ["leases.test:7403", "LEASES.test:9", "ui.test:7403", "app.test:8080"] {
            assert!(is_served(named, host, &[BROWSER]), "{host}");
        }
        for host in ["page.test:7403", "page.test:9", "localhost.page.test:7403", "127.0.0.1.page.test:7403", "a b"] {
            assert!(!is_served(named, host, &[BROWSER]), "{host}");
        }
    }

    #[test]
    fn unknown_name_is_served_to_programs_and_to_no_browser() {
        let served = |headers: &[(&str, &str)]| is_served("", "page.test:7403", headers);
        assert!(served(&[("user-agent", "curl/8.5.0")]));
        assert!(served(&[("user-agent", "node"), ("accept-language", "*"), ("sec-fetch-mode", "cors")]));
        assert!(served(&[("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4.1")]));
        assert!(!served(&[("user-agent", "Mozilla/5.0 (X11) AppleWebKit/537.36 (KHTML, like Gecko)")]));
        assert!(!served(&[("user-agent", "curl/8.5.0"), ("accept-language", "*"), ("x-forwarded-for", "10.0.0.1")]));
        assert!(!served(&[("origin", "http://page.test:7403")]));
    }
}
