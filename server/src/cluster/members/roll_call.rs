//! Decides from the responses of the initial members whether this replica bootstraps the cluster. Nothing here does I/O.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use tenure_lease::bug;
use tenure_proto::peer::v1::{BackupHead, HelloResponse};

use super::node_of;
use crate::{
    cluster::peer::{Node, PeerError},
    storage::{backup_file::date, wire::format::VERSION},
};

/// The initial members, sorted by their responses.
#[derive(Debug)]
pub(super) struct RollCall {
    own_id: u64,
    /// The other replicas that belong to no cluster.
    pub(super) empty: BTreeMap<u64, Node>,
    /// Descriptions of the members that did not respond as expected.
    missing: Vec<String>,
    /// The node ids of the replicas that belong to a cluster.
    in_cluster: Vec<u64>,
    /// The states that a restore or recovery has prepared, including this replica's.
    restored: BTreeMap<u64, BackupHead>,
    /// True if an operator or the configuration has requested the bootstrap.
    is_requested: bool,
}

/// The next step of an initial member that belongs to no cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// These initial members belong to a cluster, to which this replica has to be added.
    WaitToBeAdded(Vec<u64>),
    /// The text says which initial members are missing, and why.
    WaitForMembers(String),
    WaitForInit,
    WaitForFounder,
    Bootstrap,
}

impl RollCall {
    pub(super) fn new(own_id: u64, restored: Option<BackupHead>, is_requested: bool) -> Self {
        Self {
            own_id,
            empty: BTreeMap::new(),
            missing: Vec::new(),
            in_cluster: Vec::new(),
            restored: restored.map(|head| (own_id, head)).into_iter().collect(),
            is_requested,
        }
    }

    /// Records the response of another initial member.
    pub(super) fn record(&mut self, id: u64, address: &str, response: Result<HelloResponse, PeerError>) {
        let problem = match response {
            Err(error) => error.to_string(),
            Ok(hello) if hello.node_id != id => format!("node {} answers there", hello.node_id),
            // A new cluster begins with the newest cluster version.
            Ok(hello) if hello.cluster_id.is_empty() && hello.supported_version < VERSION => {
                "it runs an older tenured: upgrade it".to_owned()
            }
            Ok(hello) if hello.cluster_id.is_empty() => {
                self.is_requested |= hello.is_init_requested;
                self.empty.insert(id, node_of(&hello, address));
                self.restored.extend(hello.restored.map(|head| (id, head)));
                return;
            }
            Ok(hello) if self.restored.contains_key(&self.own_id) => format!(
                "it belongs to cluster {}: unless that is the new one, stop it, and recover or empty its data directory",
                hello.cluster_id
            ),
            Ok(_) => return self.in_cluster.push(id),
        };
        self.missing.push(format!("node {id} at {address} ({problem})"));
    }

    /// Returns the next step. Every initial member chooses the same founder, so only one cluster is bootstrapped.
    ///
    /// # Errors
    /// The members were prepared for different clusters.
    pub(super) fn next_step(&self) -> anyhow::Result<Step> {
        if !self.in_cluster.is_empty() {
            return Ok(Step::WaitToBeAdded(self.in_cluster.clone()));
        }
        if !self.missing.is_empty() {
            return Ok(Step::WaitForMembers(self.missing.join("; ")));
        }
        if !self.is_requested && !bug!("bug_bootstraps_without_init") {
            return Ok(Step::WaitForInit);
        }
        self.check_plans()?;
        // The founder has the newest state. Among equal ones, it has the lowest node id.
        let ids = self.empty.keys().chain([&self.own_id]);
        let founder = ids.max_by_key(|id| (self.restored.get(id).map(log_end), Reverse(**id)));
        Ok(if founder == Some(&self.own_id) { Step::Bootstrap } else { Step::WaitForFounder })
    }

    fn check_plans(&self) -> anyhow::Result<()> {
        let plans: BTreeSet<Plan<'_>> = self.restored.values().map(Plan::of).collect();
        if plans.len() < 2 {
            return Ok(());
        }
        // Only the logs of one cluster can be compared.
        let is_one_cluster = plans.first().map(|plan| plan.cluster_id) == plans.last().map(|plan| plan.cluster_id);
        let recency = |head: &BackupHead| (is_one_cluster.then(|| log_end(head)), head.wall_unix_ms);
        let newest = self.restored.iter().max_by_key(|(id, head)| (recency(head), Reverse(**id)));
        let described: Vec<String> = self.restored.iter().map(|(id, head)| describe(*id, head)).collect();
        anyhow::bail!(
            "the initial members were restored from different clusters, or with different options: {}. Node {} has the \
             newest state. To use it, keep that data directory, and move the others away",
            described.join("; "),
            newest.map_or(self.own_id, |(id, _)| *id)
        )
    }
}

/// What the prepared members must agree on. It has no addresses, because a survivor may have missed a move.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Plan<'a> {
    cluster_id: &'a str,
    survivors: Vec<u64>,
    no_quarantine: bool,
    /// Empty, except for a deliberate bug.
    addresses: Vec<&'a str>,
}

impl<'a> Plan<'a> {
    fn of(head: &'a BackupHead) -> Self {
        let members = || head.founding.iter().flat_map(|founding| &founding.members);
        let compared = members().filter(|_| bug!("bug_survivors_compare_addresses"));
        Self {
            cluster_id: &head.cluster_id,
            survivors: members().map(|member| member.id).collect(),
            no_quarantine: head.founding.as_ref().is_some_and(|founding| founding.no_quarantine),
            addresses: compared.map(|member| member.peer_address.as_str()).collect(),
        }
    }
}

fn log_end(head: &BackupHead) -> Option<(u64, u64, u64)> {
    head.last_log_id.map(|at| (at.term, at.node, at.index))
}

fn describe(id: u64, head: &BackupHead) -> String {
    let plan = Plan::of(head);
    let mut text = format!("node {id} has cluster {} as of {}", plan.cluster_id, date(head.wall_unix_ms));
    if !plan.survivors.is_empty() {
        text += &format!(", for the survivors {:?}", plan.survivors);
    }
    if plan.no_quarantine {
        text += ", with --no-quarantine";
    }
    text
}

#[cfg(test)]
mod tests {
    use tenure_proto::peer::v1::{Founding, LogId, MemberNode};

    use super::*;

    fn empty(node_id: u64) -> HelloResponse {
        HelloResponse { node_id, supported_version: VERSION, ..HelloResponse::default() }
    }

    fn recovered(index: u64, survivors: &[(u64, &str)]) -> Option<BackupHead> {
        let member = |(id, address): &(u64, &str)| MemberNode {
            id: *id,
            peer_address: (*address).to_owned(),
            ..MemberNode::default()
        };
        Some(BackupHead {
            last_log_id: Some(LogId { term: 1, node: 1, index }),
            founding: Some(Founding { members: survivors.iter().map(member).collect(), no_quarantine: false }),
            ..BackupHead::default()
        })
    }

    fn step(mut roll_call: RollCall, other: HelloResponse) -> anyhow::Result<Step> {
        roll_call.record(other.node_id, "address", Ok(other));
        roll_call.next_step()
    }

    #[test]
    fn empty_members_bootstrap_only_on_request_and_at_the_lowest_node_id() {
        let requested = |id| HelloResponse { is_init_requested: true, ..empty(id) };
        assert_eq!(step(RollCall::new(1, None, false), empty(2)).unwrap(), Step::WaitForInit);
        assert_eq!(step(RollCall::new(1, None, true), empty(2)).unwrap(), Step::Bootstrap);
        assert_eq!(step(RollCall::new(1, None, false), requested(2)).unwrap(), Step::Bootstrap);
        assert_eq!(step(RollCall::new(2, None, true), requested(1)).unwrap(), Step::WaitForFounder);
        let member = HelloResponse { cluster_id: "old".into(), ..empty(2) };
        assert_eq!(step(RollCall::new(1, None, true), member).unwrap(), Step::WaitToBeAdded(vec![2]));
    }

    #[test]
    fn survivors_that_know_different_addresses_choose_the_newest_state() {
        let older = recovered(10, &[(4, "a"), (5, "old")]);
        let newer = recovered(11, &[(4, "a"), (5, "new")]);
        let fifth = HelloResponse { restored: newer.clone(), ..empty(5) };
        assert_eq!(step(RollCall::new(4, older.clone(), true), fifth).unwrap(), Step::WaitForFounder);
        let fourth = HelloResponse { restored: older, ..empty(4) };
        assert_eq!(step(RollCall::new(5, newer, true), fourth).unwrap(), Step::Bootstrap);
    }

    #[test]
    fn different_survivor_lists_are_rejected_with_the_name_of_the_newest_state() {
        let fifth = HelloResponse { restored: recovered(11, &[(3, "c"), (4, "a"), (5, "b")]), ..empty(5) };
        let error = step(RollCall::new(4, recovered(10, &[(4, "a"), (5, "b")]), true), fifth).unwrap_err().to_string();
        assert!(error.contains("survivors [3, 4, 5]") && error.contains("Node 5 has the newest state"), "{error}");
    }
}
