//! The first start of a replica: it founds a cluster together with the other initial members, or waits to be added to
//! one.
//!
//! A cluster is founded once, and only when every initial member is reachable and empty. A replica that is empty beside
//! an existing cluster never founds another one and never votes under its old name; its log says how to add it.
//!
//! A restore is a founding too. A replica that `tenured restore` or `tenured recover` has prepared counts as empty, and
//! the one with the newest state founds the cluster with it. So several prepared replicas never make several clusters.

use std::{cmp::Reverse, collections::BTreeMap};

use futures::future::join_all;
use tenure_proto::peer::v1::{BackupHead, HelloResponse};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{POLL_INTERVAL, POLLS_PER_LOG_LINE, node_of};
use crate::{
    base::{
        backoff::{Backoff, RETRY_DELAY},
        failpoint,
    },
    cluster::{
        consensus::Consensus,
        peer::{Node, PeerError, Peers},
    },
    config::{Addresses, Config},
    storage::{backup_file::Restored, identity::Identity, wire::format::VERSION},
};

/// The number of polls after which an empty replica beside a cluster says how to add it. Before that, the cluster may
/// just have been founded, and be about to call this replica.
const POLLS_BEFORE_ADVICE: u32 = 6;

/// Makes an empty replica a member of a cluster. With `bootstrap` configured, the initial member with the lowest node
/// id founds the cluster once all of them are reachable and empty; any other replica waits to be contacted. Returns at
/// once if this replica is a member already, else when it has become one, or at `stopping`.
pub(crate) async fn found_or_join(
    config: &Config,
    identity: &Identity,
    consensus: &Consensus,
    peers: &Peers,
    restored: Option<&Restored>,
    fresh_cluster_id: Uuid,
    stopping: &CancellationToken,
) -> anyhow::Result<()> {
    // This looks at the log itself: `Consensus::leadership` knows the members only a moment after the start, and by
    // then a lone member would have founded a second cluster.
    if consensus.is_initialized().await? {
        return Ok(());
    }
    let mut membership = consensus.leadership();
    let founded = async {
        let configured = config.bootstrap.then(|| config.initial_members.clone());
        if let Some(members) = restored.and_then(Restored::members).or(configured) {
            Founder { config, identity, consensus, peers, members, restored }.run(fresh_cluster_id).await
        } else if restored.is_some() {
            anyhow::bail!(
                "the data directory has a restored backup, but this replica may not found a cluster: set bootstrap = true, and name every \
                 member of the new cluster in [[members]]"
            )
        } else {
            tracing::info!(node = config.node_id, "empty and not to found a cluster: waiting to be added as a member");
            std::future::pending().await
        }
    };
    tokio::select! {
        result = founded => result,
        _ = membership.wait_for(|now| !now.nodes.is_empty()) => {
            tracing::info!(node = config.node_id, "a member of cluster {}", identity.cluster_id().as_deref().unwrap_or("(unknown)"));
            Ok(())
        }
        () = stopping.cancelled() => Ok(()),
    }
}

/// An initial member that belongs to no cluster yet.
struct Founder<'a> {
    config: &'a Config,
    identity: &'a Identity,
    consensus: &'a Consensus,
    peers: &'a Peers,
    /// The node ids and peer addresses of all initial members.
    members: Vec<(u64, String)>,
    restored: Option<&'a Restored>,
}

/// The other initial members, by what they answered.
#[derive(Debug, Default)]
struct RollCall {
    /// Replicas that belong to no cluster.
    empty: BTreeMap<u64, Node>,
    /// Descriptions of the members that did not answer as expected.
    missing: Vec<String>,
    /// Node ids of replicas that belong to a cluster.
    members: Vec<u64>,
    /// The states with which replicas wait to found the cluster, this one included.
    restored: BTreeMap<u64, BackupHead>,
}

impl RollCall {
    /// Returns the replica that founds the cluster: the one with the newest state, and of equal ones the lowest node id.
    fn founder(&self, ids: impl Iterator<Item = u64>) -> anyhow::Result<Option<u64>> {
        let mut plans = self.restored.values().map(|head| (&head.cluster_id, &head.founding));
        anyhow::ensure!(
            plans.next().is_none_or(|first| plans.all(|other| other == first)),
            "nodes {:?} were restored from different clusters, or with different options: keep one of their data directories, and empty the others",
            self.restored.keys()
        );
        let end = |id: &u64| self.restored.get(id).map(|head| head.last_log_id.map(|at| (at.term, at.node, at.index)));
        Ok(ids.max_by_key(|id| (end(id), Reverse(*id))))
    }
}

impl Founder<'_> {
    /// Returns when this replica has founded the cluster. If another one shall do that, this never returns.
    async fn run(&self, fresh_cluster_id: Uuid) -> anyhow::Result<()> {
        let own_id = self.config.node_id;
        let ids = self.members.iter().map(|(id, _)| *id);
        anyhow::ensure!(
            ids.clone().any(|id| id == own_id),
            "bootstrap is on, but this replica (node {own_id}) is not among the initial members"
        );
        // Members that are started together find each other at once. One that is late is asked less and less often.
        let mut backoff = Backoff::new(RETRY_DELAY, POLL_INTERVAL);
        for polls in 0_u32.. {
            let others = self.call_others().await;
            if !others.members.is_empty() {
                // The founder contacts every member within moments. A cluster that knows this node id with another data
                // directory calls too, and the peer port reports that as an error.
                if polls % POLLS_PER_LOG_LINE == POLLS_BEFORE_ADVICE {
                    tracing::info!(
                        node = own_id,
                        members = ?others.members,
                        "waiting to be added: this data directory is empty, and other initial members belong to a \
                         cluster already. Run `tenure cluster add-member {own_id} {}`; if `tenure cluster status` \
                         still lists node {own_id}, remove that member first",
                        tenure_text::shell::quote(&self.config.advertise.peer)
                    );
                }
            } else if !others.missing.is_empty() {
                if polls % POLLS_PER_LOG_LINE == 0 {
                    tracing::info!(
                        node = own_id,
                        missing = others.missing.join("; "),
                        "waiting for every initial member before the cluster is founded"
                    );
                }
            } else if others.founder(ids.clone())? == Some(own_id) {
                return self.found(others.empty, fresh_cluster_id).await;
            } else if polls % POLLS_PER_LOG_LINE == POLLS_PER_LOG_LINE - 1 {
                tracing::info!(
                    node = own_id,
                    "every initial member answers: waiting for another one to found the cluster"
                );
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    /// Asks an initial member who it is. The survivors of a recovery may have moved to the addresses of `[[members]]`.
    async fn call(&self, id: u64, address: &str) -> Result<HelloResponse, PeerError> {
        let answer = self.peers.hello(address).await;
        match self.config.initial_members.iter().find(|(member, configured)| *member == id && configured != address) {
            Some((_, configured)) if !answer.as_ref().is_ok_and(|hello| hello.node_id == id) => {
                self.peers.hello(configured).await.or(answer)
            }
            _ => answer,
        }
    }

    /// Asks every other initial member who it is.
    async fn call_others(&self) -> RollCall {
        let others = self.members.iter().filter(|(id, _)| *id != self.config.node_id);
        let answers =
            join_all(others.map(|(id, address)| async move { (*id, address, self.call(*id, address).await) })).await;
        let mut roll_call = RollCall::default();
        roll_call.restored.extend(self.restored.map(|restored| (self.config.node_id, restored.head.clone())));
        for (id, address, answer) in answers {
            match answer {
                Err(error) => roll_call.missing.push(format!("node {id} at {address} ({error})")),
                Ok(hello) if hello.node_id != id => {
                    roll_call.missing.push(format!("node {id} at {address} (node {} answers there)", hello.node_id))
                }
                // A new cluster begins with the newest cluster version.
                Ok(hello) if hello.cluster_id.is_empty() && hello.supported_version < VERSION => {
                    roll_call.missing.push(format!("node {id} at {address} (it runs an older tenured: upgrade it)"))
                }
                Ok(hello) if hello.cluster_id.is_empty() => {
                    roll_call.empty.insert(id, node_of(&hello, address));
                    roll_call.restored.extend(hello.restored.map(|head| (id, head)));
                }
                Ok(hello) if self.restored.is_some() => roll_call.missing.push(format!(
                    "node {id} at {address} (it belongs to cluster {}: unless that is the new one, stop it, and recover or empty its data directory)",
                    hello.cluster_id
                )),
                Ok(_) => roll_call.members.push(id),
            }
        }
        roll_call
    }

    /// Founds the cluster with these other members.
    async fn found(&self, mut nodes: BTreeMap<u64, Node>, fresh_cluster_id: Uuid) -> anyhow::Result<()> {
        let Addresses { client, peer, http, .. } = self.config.advertise.clone();
        let replica_id = self.identity.replica_id().to_owned();
        nodes.insert(
            self.config.node_id,
            Node { peer_address: peer, client_address: client, http_address: http, replica_id },
        );
        let table = match self.restored {
            Some(restored) => Some(restored.first_table().await?),
            None => None,
        };
        failpoint::pass("found_before_join");
        // A founder that was interrupted between joining and initializing keeps its cluster id: no other replica has
        // heard of that one yet.
        if self.identity.cluster_id().is_none() {
            self.identity.join(&fresh_cluster_id.to_string()).await?;
        }
        tracing::info!(node = self.config.node_id, members = ?nodes.keys(), cluster = self.identity.cluster_id().as_deref(), "founding the cluster");
        failpoint::pass("found_before_initialize");
        match table {
            Some(table) => self.consensus.initialize_with(nodes, Box::new(move |out| table.write_to(out))).await?,
            None => self.consensus.initialize(nodes).await?,
        }
        failpoint::pass("found_after_initialize");
        Ok(())
    }
}
