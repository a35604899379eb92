//! Judges the vitals of the members. Nothing here reads a clock or calls anybody.
//!
//! **Invariant**: the voters without a problem can elect a raft leader among themselves and commit, if they are a
//! majority. The number of failures that the cluster survives is counted by that.

use std::{collections::BTreeMap, time::Duration};

use tenure_proto::peer::v1::{PortUse, TableHash, Vitals};

use crate::cluster::consensus::Voters;

/// The age of a sync from which its member is not healthy.
pub(super) const SLOW_SYNC: Duration = Duration::from_secs(1);
/// The greatest amount of free space that is demanded for the log, beside that for one more snapshot.
pub(super) const LOG_ROOM_BYTES: u64 = 64 << 20;
/// The milliseconds by which a wall clock may differ from the majority's.
const MAX_CLOCK_OFFSET_MS: u64 = 10_000;
/// The milliseconds for which a member may be unable to serve. A probe that passes can take 4 s from the one before.
const MAX_UNSERVED_MS: u64 = 6_000;

/// The vitals of one member, with what the asking replica knows about them.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    pub(super) vitals: Vitals,
    pub(super) is_voter: bool,
    pub(super) peer_address: String,
    /// The milliseconds by which its wall clock is ahead of the majority's.
    pub(super) clock_offset_ms: i64,
    /// The index that it should have reached.
    pub(super) due_index: u64,
}

/// The reports of the members that answer, by node id.
#[derive(Debug)]
pub(super) struct Reports {
    pub(super) members: BTreeMap<u64, Report>,
    pub(super) voters: Voters,
    pub(super) raft_leader: Option<u64>,
}

impl Reports {
    /// Returns what is wrong with a member and what to do, as the rest of a sentence about it.
    pub(super) fn problem_of(&self, id: u64) -> Option<String> {
        let Report { vitals, clock_offset_ms, due_index, .. } = self.members.get(&id)?;
        let reached = vitals.durable_index.min(vitals.applied_index);
        Some(if let Some((other, index)) = self.disputed_by(id) {
            format!(
                "has a different lease table from node {other} after entry {index}: start all members, so that a \
                 quorum can decide"
            )
        } else if self.has_slow_disk(id) {
            format!("has waited {} s for its disk to sync the log", vitals.oldest_sync_ms / 1_000)
        } else if let Some(free) = vitals.free_bytes.filter(|free| *free < vitals.needed_bytes) {
            let (free, needed) = (free >> 20, vitals.needed_bytes.div_ceil(1 << 20));
            format!("has {free} MiB free on its disk, and needs {needed} MiB for its log and its next snapshot")
        } else if vitals.snapshot_fails {
            "cannot write a snapshot, so its log grows: check the free space on its disk".to_owned()
        } else if reached < *due_index {
            format!("is at least {} entries behind", due_index - reached)
        } else if let Some(other) = self.cut_off_from(id) {
            self.broken_link(id, other)?
        } else if let Some(change) = self.voters.change_of(id) {
            // The voters that are in both sets then count alone, and a majority of all is one of each set.
            format!("{change}, and that change is not finished")
        } else if clock_offset_ms.unsigned_abs() > MAX_CLOCK_OFFSET_MS {
            let side = if *clock_offset_ms < 0 { "behind" } else { "ahead of" };
            format!("has a wall clock that is {} s {side} the others", (clock_offset_ms.unsigned_abs() + 500) / 1_000)
        } else if self.raft_leader.is_some() && vitals.unserved_ms >= MAX_UNSERVED_MS {
            format!("has not been ready for clients for {} s: its /readyz says why", vitals.unserved_ms / 1_000)
        } else {
            return None;
        })
    }

    /// Describes the link on which a member cannot call another one, as the rest of a sentence about the first.
    fn broken_link(&self, id: u64, other: u64) -> Option<String> {
        let [own, theirs] = [self.members.get(&id)?, self.members.get(&other)?];
        let need = if self.raft_leader == Some(other) { "to serve clients" } else { "if the Raft leader fails" };
        let mut text = format!(
            "cannot reach node {other}, which it needs {need}: let it open new connections to {}",
            theirs.peer_address
        );
        if theirs.vitals.unreachable.contains(&id) {
            text += &format!(", and node {other} to {}", own.peer_address);
        }
        Some(text)
    }

    /// Returns a member other than `besides` that reaches this one.
    pub(super) fn witness_of(&self, id: u64, besides: u64) -> Option<u64> {
        let mut others = self.members.iter().filter(|(other, _)| ![id, besides].contains(other));
        others.find(|(_, report)| !report.vitals.unreachable.contains(&id)).map(|(other, _)| *other)
    }

    /// Tells whether a member is known to open connections to another one.
    pub(super) fn calls(&self, from: u64, to: u64) -> bool {
        self.members.get(&from).is_some_and(|report| !report.vitals.unreachable.contains(&to))
    }

    /// Tells whether a member is known to wait for its disk.
    pub(super) fn has_slow_disk(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|report| Duration::from_millis(report.vitals.oldest_sync_ms) >= SLOW_SYNC)
    }

    /// Tells whether a member calls a quorum, but only with a slow disk in it.
    pub(super) fn needs_slow_disk(&self, id: u64) -> bool {
        self.voters.is_quorum(|other| self.calls(id, other)) && !self.calls_fast_quorum(id)
    }

    /// Returns the voter with most of the log, besides this one, that could lead without a slow disk.
    pub(super) fn successor_of(&self, id: u64) -> Option<u64> {
        let others = self.members.iter().filter(|(other, report)| **other != id && report.is_voter);
        let fit = others.filter(|(other, _)| !self.has_slow_disk(**other) && self.calls_fast_quorum(**other));
        fit.max_by_key(|(_, report)| report.vitals.durable_index).map(|(other, _)| *other)
    }

    fn calls_fast_quorum(&self, id: u64) -> bool {
        self.voters.is_quorum(|other| self.calls(id, other) && !self.has_slow_disk(other))
    }

    /// Returns a warning for each kind of port at which the survivors of one failure have no room for all connections.
    /// A single replica has no survivors, and a member that has not responded yet has told no ports.
    pub(super) fn crowded_ports(&self) -> Vec<String> {
        if self.members.len() < 2 || self.members.values().any(|report| report.vitals.client_ports.is_empty()) {
            return Vec::new();
        }
        let warning = |(name, api): (&str, &str)| {
            let ports = self.members.values().flat_map(|report| &report.vitals.client_ports);
            let ports: Vec<&PortUse> = ports.filter(|port| port.name == name).collect();
            let connections: u64 = ports.iter().map(|port| port.connections).sum();
            let largest = ports.iter().map(|port| port.limit).max()?;
            let room = ports.iter().map(|port| port.limit).sum::<u64>() - largest;
            (connections > room).then(|| {
                format!(
                    "clients of {api} have {connections} connections, but after the failure of one replica there is \
                     room for {room}: raise limits.connections and the limit of open files, or add a learner"
                )
            })
        };
        [("client", "gRPC"), ("kube", "the JSON and Kubernetes APIs")].into_iter().filter_map(warning).collect()
    }

    /// Returns an index after which a majority has another table than this member.
    pub(super) fn outvoted_at(&self, id: u64) -> Option<u64> {
        self.differences(id).find(|(_, _, theirs)| self.has_majority(theirs)).map(|(_, own, _)| own.index)
    }

    /// Returns another member and an index after which that has another table, unless a majority agrees with this one.
    fn disputed_by(&self, id: u64) -> Option<(u64, u64)> {
        self.differences(id).find(|(_, own, _)| !self.has_majority(own)).map(|(other, own, _)| (other, own.index))
    }

    /// Returns the other members that have another hash for the same index, each with this member's hash and its own.
    fn differences(&self, id: u64) -> impl Iterator<Item = (u64, &TableHash, &TableHash)> {
        self.members.get(&id).into_iter().flat_map(|report| &report.vitals.hashes).flat_map(move |own| {
            self.members.iter().filter_map(move |(other, report)| {
                let theirs = report.vitals.hashes.iter().find(|it| it.index == own.index && it.hash != own.hash)?;
                Some((*other, own, theirs))
            })
        })
    }

    fn has_majority(&self, hash: &TableHash) -> bool {
        self.voters.is_quorum(|id| self.members.get(&id).is_some_and(|it| it.vitals.hashes.contains(hash)))
    }

    /// Returns a voter that runs, and that this member cannot reach. A link between two voters that is broken both ways
    /// counts against only one of them, because the cluster can do with the other.
    fn cut_off_from(&self, id: u64) -> Option<u64> {
        let own = self.members.get(&id)?;
        own.vitals.unreachable.iter().copied().find(|other| {
            let counts_there = |report: &Report| own.is_voter && *other > id && report.vitals.unreachable.contains(&id);
            self.members.get(other).is_some_and(|report| report.is_voter && !counts_there(report))
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns the reports of the first ones of three voters.
    pub(in super::super) fn of<const N: usize>(vitals: [Vitals; N]) -> Reports {
        let reports = vitals.map(|vitals| Report { vitals, is_voter: true, ..Report::default() });
        Reports { members: (1..).zip(reports).collect(), voters: Voters::new(&[[1, 2, 3].into()]), raft_leader: None }
    }

    fn unhealthy(reports: &Reports) -> Vec<u64> {
        (1..=3).filter(|id| reports.problem_of(*id).is_some()).collect()
    }

    #[test]
    fn only_a_majority_at_one_index_outvotes_a_table() {
        let table = |index, hash| Vitals { hashes: vec![TableHash { index, hash }], ..Vitals::default() };
        for (reports, ill, outvoted) in [
            (of([table(5, 1), table(5, 1), table(6, 2)]), vec![], vec![]),
            (of([table(5, 2), table(5, 1), table(5, 1)]), vec![1], vec![1]),
            (of([table(5, 1), table(5, 2)]), vec![1, 2], vec![]),
            (of([table(5, 1), table(5, 2), table(5, 3)]), vec![1, 2, 3], vec![]),
        ] {
            assert_eq!(unhealthy(&reports), ill);
            assert_eq!(Vec::from_iter((1..=3).filter(|id| reports.outvoted_at(*id).is_some())), outvoted);
        }
    }

    #[test]
    fn port_is_crowded_if_its_clients_do_not_fit_without_the_largest_replica() {
        let port = |connections, limit| Vitals {
            client_ports: vec![PortUse { name: "client".into(), connections, limit }],
            ..Vitals::default()
        };
        assert_eq!(of([port(100, 100), port(100, 100), port(0, 500)]).crowded_ports(), [""; 0]);
        let warnings = of([port(100, 100), port(100, 100), port(1, 500)]).crowded_ports();
        assert!(matches!(&warnings[..], [only] if only.contains("201 connections") && only.contains("room for 200")));
        assert_eq!(of([port(100, 100), port(100, 100), Vitals::default()]).crowded_ports(), [""; 0]);
        assert_eq!(of([port(100, 100)]).crowded_ports(), [""; 0]);
    }

    #[test]
    fn broken_link_counts_once_and_a_dead_member_counts_against_nobody_else() {
        let misses = |ids: &[u64]| Vitals { unreachable: ids.to_vec(), ..Vitals::default() };
        assert_eq!(unhealthy(&of([misses(&[]), misses(&[3]), misses(&[2])])), [3]);
        assert_eq!(unhealthy(&of([misses(&[]), misses(&[3]), misses(&[])])), [2]);
        assert_eq!(unhealthy(&of([misses(&[3]), misses(&[3])])), [0; 0]);
    }

    #[test]
    fn broken_link_is_named_with_its_direction() {
        let misses = |ids: &[u64]| Vitals { unreachable: ids.to_vec(), ..Vitals::default() };
        let problem = |second: &[u64], raft_leader| {
            let mut reports = Reports { raft_leader, ..of([misses(&[]), misses(second), misses(&[2])]) };
            reports.members.iter_mut().for_each(|(id, report)| report.peer_address = format!("host-{id}:1"));
            reports.problem_of(3).unwrap()
        };
        assert!(problem(&[], Some(1)).ends_with("if the Raft leader fails: let it open new connections to host-2:1"));
        assert!(
            problem(&[3], Some(2))
                .ends_with("clients: let it open new connections to host-2:1, and node 2 to host-3:1")
        );
    }

    #[test]
    fn successor_of_a_slow_raft_leader_need_not_be_in_a_majority_that_this_one_reaches() {
        let slow = |misses: &[u64]| Vitals { oldest_sync_ms: 1_000, unreachable: misses.to_vec(), ..Vitals::default() };
        let without_third = |second: Vitals| of([slow(&[3]), second]);
        assert!(without_third(Vitals::default()).needs_slow_disk(1));
        assert_eq!(without_third(Vitals::default()).successor_of(1), Some(2));
        assert_eq!(without_third(Vitals { oldest_sync_ms: 0, ..slow(&[3]) }).successor_of(1), None);
        assert_eq!(without_third(slow(&[])).successor_of(1), None);
        assert!(!of([Vitals::default(), slow(&[]), Vitals::default()]).needs_slow_disk(1));
    }

    #[test]
    fn voter_that_is_in_one_set_of_a_joint_membership_is_not_healthy() {
        for sets in [[vec![1, 2], vec![1, 2, 3]], [vec![1, 2, 3], vec![1, 2]]] {
            let voters = Voters::new(&sets.map(FromIterator::from_iter));
            assert_eq!(unhealthy(&Reports { voters, ..of::<3>(Default::default()) }), [3]);
        }
    }

    #[test]
    fn member_that_serves_nobody_beside_a_raft_leader_is_not_healthy() {
        let reports = of([0, 4_000, MAX_UNSERVED_MS].map(|unserved_ms| Vitals { unserved_ms, ..Vitals::default() }));
        assert_eq!(unhealthy(&reports), [0; 0]);
        assert_eq!(unhealthy(&Reports { raft_leader: Some(1), ..reports }), [3]);
    }

    #[test]
    fn one_entry_that_is_overdue_on_disk_or_in_the_table_is_a_problem() {
        let at = |durable_index, applied_index| Vitals { durable_index, applied_index, ..Vitals::default() };
        let mut reports = of([at(9, 9), at(8, 9), at(9, 8)]);
        reports.members.values_mut().for_each(|report| report.due_index = 9);
        assert_eq!(unhealthy(&reports), [2, 3]);
    }
}
