//! The ports of a replica: how many connections each of them takes, and with which certificates.

use std::{path::Path, sync::Arc};

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _};

use super::{Replica, Until};
use crate::{
    api::{
        access::Access,
        grpc::{self, Service},
        http, kube, peer_port,
    },
    base::{
        clock::{Clock, SystemClock},
        descriptors::Descriptors,
        queue_delay::QueueDelay,
    },
    config::{ClientSecurity, Config, TlsSettings},
    ports::{
        admission::{ConnectionLimits, Port, Rules},
        net::{Incoming, TcpConnector},
        tls::{Handshakes, PortTls, TlsRole},
    },
    storage::{
        disk::{SharedDisk, SystemDisk, run_blocking},
        reload::Reloadable as _,
    },
};

/// The certificates of the ports. `None`: the port speaks no TLS.
pub(super) struct Certificates {
    pub(super) client: Option<PortTls>,
    pub(super) peer: Option<PortTls>,
    pub(super) http: Option<PortTls>,
    /// Those of the client port, for a port whose clients may speak HTTP/1.1.
    pub(super) kube: Option<PortTls>,
}

impl Certificates {
    pub(super) async fn load(
        config: &Config,
        has_kube: bool,
        data_dir: Option<&Path>,
        clock: &Arc<dyn Clock>,
        disk: &SharedDisk,
        handshakes: Handshakes,
    ) -> anyhow::Result<Self> {
        let load = async |settings: Option<&TlsSettings>, role: TlsRole, handshakes: Handshakes| {
            let Some(settings) = settings else { return Ok(None) };
            let front_proxy = config.front_proxy.clone().filter(|_| role == TlsRole::Kube);
            let loading =
                PortTls::load(settings.clone(), front_proxy, role, data_dir, Arc::clone(clock), disk, handshakes);
            loading.await.map(Some).context(role.section())
        };
        let security = &config.security;
        let client = security.client.as_ref().and_then(|client| client.tls.as_ref());
        let certificates = Self {
            client: load(client, TlsRole::Client, handshakes.clone()).await?,
            peer: load(security.peer.as_ref(), TlsRole::Peer(config.node_id), Handshakes::default()).await?,
            http: load(security.http.as_ref(), TlsRole::Http, Handshakes::default()).await?,
            kube: load(client.filter(|_| has_kube), TlsRole::Kube, handshakes).await?,
        };
        if let Some(peer) = &certificates.peer {
            config.initial_members.iter().for_each(|(member, _)| peer.has_met(*member));
        }
        Ok(certificates)
    }

    /// Stores the revocation lists that were loaded, before any port relies on them.
    pub(super) async fn store_lists(&self, disk: &SharedDisk) -> anyhow::Result<()> {
        for tls in self.different() {
            run_blocking(&**disk, move || tls.store_lists()).await??;
        }
        Ok(())
    }

    /// Returns the certificates of each port.
    pub(super) fn all(&self) -> impl Iterator<Item = PortTls> {
        self.different().chain(self.kube.clone())
    }

    /// Returns the certificates of each section of the configuration.
    pub(super) fn different(&self) -> impl Iterator<Item = PortTls> {
        [&self.client, &self.peer, &self.http].into_iter().flatten().cloned()
    }
}

/// Reads the certificates, the policy and the tokens that a configuration names, as a replica does at its start. It
/// logs the warnings that a replica would log about them.
///
/// # Errors
/// The error with which a replica would refuse to start, or to take these files while it runs.
pub async fn check_files(config: &Config) -> anyhow::Result<()> {
    let (clock, disk) = (SystemClock::shared(), SystemDisk::shared());
    let has_kube = config.front_proxy.is_some();
    for tls in Certificates::load(config, has_kube, None, &clock, &disk, Handshakes::default()).await?.different() {
        tls.check_for_peers().and_then(|()| tls.require_trusted_list()).context(tls.section())?;
        tls.warn();
    }
    if let Some(client) = config.security.client.clone() {
        // Opening the audit would create its file.
        let client = ClientSecurity { audit: None, ..client };
        let access = Access::load(client, config.node_id, None, clock, &disk, Arc::new(TcpConnector)).await;
        access.and_then(|access| access.require_tokens_file()).context("security.client")?;
    }
    Ok(())
}

/// Encrypts the connections of a port, if it has certificates.
pub(super) fn secured(incoming: Incoming, tls: &Option<PortTls>) -> Incoming {
    match tls.clone() {
        Some(tls) => incoming.map(move |conn| conn.map(|conn| tls.accept(conn))).boxed(),
        None => incoming,
    }
}

impl Replica {
    /// Leaves the connections of a port for clients waiting until the replica may serve them.
    pub(super) fn held_back(&self, incoming: Incoming) -> Incoming {
        self.may_serve.clone().cancelled_owned().map(|()| incoming).flatten_stream().boxed()
    }

    /// Serves Kubernetes clients on their port, and on the failover port if there is one. Both share their limits.
    pub(super) fn open_kube_ports(&self, incoming: Incoming, port: Arc<Port>, service: Arc<Service>) {
        let browsers = kube::BrowserGuard::new(&self.config, self.failover.map(|address| address.port()));
        let mut incoming = browsers.watching(incoming);
        if let Some(address) = self.failover {
            let (more, task) = kube::failover_port(address, self.reads.clone(), self.peers.clone());
            self.spawn_loop("failover port", &self.clients, Until::Stopping, task);
            incoming = futures::stream::select(incoming, more).boxed();
        }
        let incoming = secured(self.held_back(incoming), &self.certificates.kube);
        self.spawn("kube port", &self.clients, Until::Stopping, |end| {
            kube::serve(incoming, port, service, browsers, end)
        });
    }
}

/// The ports, each with its share of the connections that the process may have.
pub(super) struct Ports {
    pub(super) client: Arc<Port>,
    pub(super) peer: Arc<Port>,
    pub(super) http: Arc<Port>,
    /// `None`: the replica has no port for Kubernetes clients.
    pub(super) kube: Option<Arc<Port>>,
    /// The delay of the thread that serves the ports for clients.
    pub(super) delay: QueueDelay,
}

impl Ports {
    pub(super) fn share_out(
        config: &Config,
        has_kube: bool,
        descriptors: Descriptors,
        clock: &Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let for_clients = |rules: Rules| {
            let standby = rules.standby.filter(|_| config.standby_connections);
            Port::for_clients(Rules { standby, ..rules }, Arc::clone(clock))
        };
        let shares = ConnectionLimits::for_descriptors(descriptors.limit, has_kube, config.limits.connections)?;
        let ports = Self {
            client: for_clients(grpc::rules(shares.clients, config.limits.connections_per_source)),
            peer: Port::new(peer_port::rules(shares.peers)),
            http: Port::new(http::rules(shares.http)),
            kube: has_kube.then(|| for_clients(kube::rules(shares.kube, config.limits.connections_per_source))),
            delay: QueueDelay::default(),
        };
        let (clients, per_source) = (ports.client.rules.connections, ports.client.rules.per_source);
        tracing::info!(
            descriptors = descriptors.limit,
            clients,
            per_source,
            peers = shares.peers,
            http = shares.http,
            kube = shares.kube,
            "concurrent connection limits"
        );
        Ok(ports)
    }

    pub(super) fn for_clients(&self) -> Vec<Arc<Port>> {
        [&self.client].into_iter().chain(&self.kube).cloned().collect()
    }

    /// Returns all ports.
    pub(super) fn all(&self) -> Vec<Arc<Port>> {
        [&self.client, &self.peer, &self.http].into_iter().chain(&self.kube).cloned().collect()
    }
}
