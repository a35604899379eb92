//! The start of a replica whose data is older than the cluster versions that this build serves.
//!
//! The migration itself is one log entry, which the proposer writes. This file keeps a replica from taking part in it
//! while an earlier release still runs the cluster (docs/decisions/mixed-releases.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::Replica;
use crate::{
    cluster::{
        consensus::Member,
        members::{OldCluster, refuse_old_cluster},
        peer::Peers,
    },
    config::Config,
    storage::identity::Identity,
};

/// The time between two checks of a replica that runs with old data.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Asks the other members, at their addresses on record and at those in the configuration.
pub(super) async fn check_members(
    config: &Config,
    identity: &Identity,
    peers: &Peers,
    members: &BTreeMap<u64, Member>,
) -> Result<(), OldCluster> {
    let Some(cluster_id) = identity.cluster_id() else { return Ok(()) };
    let on_record = members.iter().map(|(id, member)| (id, &member.node.peer_address));
    let all = on_record.chain(config.initial_members.iter().map(|(id, address)| (id, address)));
    let others: BTreeSet<&String> = all.filter(|(id, _)| **id != config.node_id).map(|(_, address)| address).collect();
    refuse_old_cluster(peers, &cluster_id, others).await
}

impl Replica {
    /// Keeps asking the members while the table is old, because they may have been unreachable at the start, or may
    /// have added this replica since. Never returns once the table has a version that is served.
    pub(super) async fn watch_for_old_cluster(&self) -> OldCluster {
        while !self.applied.is_served() {
            // An empty table has no version yet, and neither have those of a cluster that is being bootstrapped.
            if self.applied.table.read().is_bootstrapped() {
                let members = self.consensus.leadership().current().nodes.clone();
                let checked = check_members(&self.config, &self.identity, &self.peers, &members).await;
                if let Some(old) = checked.err().filter(|_| !self.applied.is_served()) {
                    return old;
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        std::future::pending().await
    }
}
