//! The addresses that go into a Service and into the configuration of a balancer.
//!
//! **Invariant**: a host is a DNS name or an IP address, so it needs no quotes in any file.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

/// The usual port for Kubernetes clients, which stays open at a replica without a majority.
pub(super) const KUBE_PORT: u16 = 7403;
/// The usual failover port, which such a replica closes.
pub(super) const FAILOVER_PORT: u16 = 7404;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    /// Parses an address for a Service of the type `ExternalName`.
    pub(super) fn of_server(text: &str) -> Result<Self, String> {
        let address = Self::parse(text, FAILOVER_PORT)?;
        match address.ip() {
            Some(IpAddr::V6(_)) => {
                Err("the Service cannot use an IPv6 address: specify a host name that resolves to it".into())
            }
            Some(ip) if ip.is_unspecified() => {
                Err(format!("clients cannot connect to {ip}: specify a host name or a reachable address"))
            }
            _ if address.host.ends_with(".svc") || address.host.trim_end_matches('.').ends_with(".cluster.local") => {
                Err("a kube-apiserver does not resolve Service names, and no pod is scheduled without leases: run \
                     Tenure outside the cluster, and specify its external name"
                    .into())
            }
            _ => Ok(address),
        }
    }

    /// Parses the address of a replica behind a balancer.
    pub(super) fn of_replica(text: &str) -> Result<Self, String> {
        Self::parse(text, KUBE_PORT)
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    fn parse(text: &str, usual_port: u16) -> Result<Self, String> {
        let text = text.trim();
        if text.contains('/') {
            return Err("specify HOST or HOST:PORT, without a scheme or a path".into());
        }
        if text.contains(',') {
            return Err("specify one host: a load balancer, or a DNS name that resolves to all replicas".into());
        }
        let ipv6 = |host: &str| host.trim_start_matches('[').trim_end_matches(']').parse::<Ipv6Addr>().ok();
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if ipv6(text).is_none() => {
                let number = port.parse().ok().filter(|port| *port > 0);
                (host, number.ok_or_else(|| format!("{port:?} is not a port from 1 to 65535"))?)
            }
            _ => (text, usual_port),
        };
        let host = match ipv6(host) {
            Some(ip) => ip.to_string(),
            None if is_dns_name(host) => host.to_ascii_lowercase(),
            None => return Err(format!("{host:?} is not a host name: use only letters, digits, dashes and dots")),
        };
        Ok(Self { host, port })
    }
}

fn is_dns_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    host.len() <= 253 && host.split('.').all(is_label)
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(out, "[{host}]:{port}") } else { write!(out, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_replicas_have_their_usual_ports() {
        let servers = ["Tenure.Example.", "lb:8443", "192.0.2.1"].map(|text| Address::of_server(text).unwrap());
        assert_eq!(servers.map(|it| it.to_string()), ["tenure.example.:7404", "lb:8443", "192.0.2.1:7404"]);
        let replicas = [" a", "::1", "[::1]", "[::1]:9"].map(|text| Address::of_replica(text).unwrap());
        assert_eq!(replicas.map(|it| it.to_string()), ["a:7403", "[::1]:7403", "[::1]:7403", "[::1]:9"]);
    }

    #[test]
    fn server_that_cannot_work_is_refused_with_advice() {
        for (text, advice) in [
            ("https://tenure:7404", "without a scheme"),
            ("a,b", "specify one host"),
            ("[2001:db8::1]:7404", "cannot use an IPv6 address"),
            ("0.0.0.0", "clients cannot connect"),
            ("tenure.tenure.svc", "outside the cluster"),
            ("tenure.tenure.svc.cluster.local.", "outside the cluster"),
            ("a:0", "not a port"),
            ("a:65536", "not a port"),
            ("", "not a host name"),
            ("a..b", "not a host name"),
            ("-a", "not a host name"),
            ("a\n  bind", "not a host name"),
        ] {
            let error = Address::of_server(text).unwrap_err();
            assert!(error.contains(advice), "{text:?}: {error}");
        }
    }
}
