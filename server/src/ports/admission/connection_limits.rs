//! Divides the file descriptors of the process between the ports, so that connections never take those of the log.

use anyhow::ensure;

use crate::config::MAX_CONNECTIONS;

/// The number of descriptors kept for the log's files, snapshots, history, connections to other replicas and the
/// runtime. A replica in a cluster of five uses some 60 of them; etcd reserves as many.
const RESERVED: u64 = 150;
/// The number of descriptors below which a replica does not start: it and its peers would leave too few for clients.
const MIN_DESCRIPTORS: u64 = 256;
/// The number of connections that each port for clients takes however little memory there is.
const USUAL_CLIENTS: u64 = 10_000;
/// The bytes of memory for which each of the two ports takes a connection. One with TLS, a renewal stream and a watch
/// needs a quarter of that, so half of the memory is left for leases.
const BYTES_PER_CLIENT: u64 = 256 << 10;
/// The greatest number of peer connections. One peer opens about ten.
const MAX_PEERS: u64 = 256;
/// The greatest number of connections of probes, scrapers and consoles. An open console has one or two.
const MAX_HTTP: u64 = 1_024;

/// The greatest number of connections of each port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(crate) clients: usize,
    pub(crate) peers: usize,
    pub(crate) http: usize,
    /// 0 if the replica has no port for Kubernetes clients.
    pub(crate) kube: usize,
}

impl ConnectionLimits {
    /// Returns the default of `limits.connections` for this many bytes of memory.
    pub(crate) fn for_memory(bytes: u64) -> u64 {
        (bytes / BYTES_PER_CLIENT).clamp(USUAL_CLIENTS, MAX_CONNECTIONS)
    }

    /// Divides a limit of open descriptors. The port for Kubernetes clients gets a quarter if the replica `has_kube`.
    /// Neither port for clients gets more than `most`.
    ///
    /// # Errors
    /// The limit is too low for a replica.
    pub(crate) fn for_descriptors(descriptors: u64, has_kube: bool, most: Option<u64>) -> anyhow::Result<Self> {
        ensure!(
            descriptors >= MIN_DESCRIPTORS,
            "{descriptors} file descriptors are too few: a replica needs at least {MIN_DESCRIPTORS}, and keeps {RESERVED} of them for its log, snapshots and \
             peers. Raise the limit of open files to 65536, for example (`ulimit -n`; systemd: LimitNOFILE=; containers: --ulimit nofile=)"
        );
        let (rest, most) = (descriptors - RESERVED, most.unwrap_or(USUAL_CLIENTS));
        let (peers, http) = ((rest / 4).min(MAX_PEERS), (rest / 8).min(MAX_HTTP));
        let kube = if has_kube { (rest / 4).min(most) } else { 0 };
        let clients = (rest - peers - http - kube).min(most);
        let number = |n: u64| usize::try_from(n).expect("it is bounded");
        Ok(Self { clients: number(clients), peers: number(peers), http: number(http), kube: number(kube) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_never_take_what_is_reserved() {
        for descriptors in [MIN_DESCRIPTORS, 300, 1_024, 4_096, 65_536, u64::MAX] {
            for has_kube in [false, true] {
                let ConnectionLimits { clients, peers, http, kube } =
                    ConnectionLimits::for_descriptors(descriptors, has_kube, Some(MAX_CONNECTIONS)).expect("enough");
                assert!((clients + peers + http + kube) as u64 <= descriptors - RESERVED, "{descriptors}");
                assert!(clients >= 40 && peers >= 26 && http >= 13, "{descriptors}: {clients} {peers} {http}");
                assert_eq!(kube >= 26, has_kube, "{descriptors}");
            }
        }
        assert_eq!(
            ConnectionLimits::for_descriptors(65_536, true, None).expect("enough"),
            ConnectionLimits { clients: 10_000, peers: 256, http: 1_024, kube: 10_000 }
        );
    }

    #[test]
    fn clients_are_limited_by_the_scarcer_of_descriptors_and_memory() {
        let clients = |descriptors, gib: u64| {
            let most = Some(ConnectionLimits::for_memory(gib << 30));
            ConnectionLimits::for_descriptors(descriptors, true, most).expect("enough").clients
        };
        assert_eq!([1, 8, 64].map(|gib| clients(1 << 20, gib)), [10_000, 32_768, 60_000]);
        assert_eq!(clients(65_536, 64), 47_760);
    }

    #[test]
    fn too_few_descriptors_are_refused_with_advice() {
        let error =
            ConnectionLimits::for_descriptors(MIN_DESCRIPTORS - 1, true, None).expect_err("too few").to_string();
        assert!(error.contains("255 file descriptors are too few") && error.contains("ulimit -n"), "{error}");
    }
}
