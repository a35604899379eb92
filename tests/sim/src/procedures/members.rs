//! The procedures of docs/operations/members.md: add, remove, replace and move a member.

use std::time::Duration;

use rand::RngExt as _;
use tenure_proto::v1::{AddMemberRequest, RemoveMemberRequest, cluster_service_client::ClusterServiceClient};
use tonic::{Code, Status};

use super::{
    MAX_VOTERS, REMOVED,
    operator::{Member, Operator},
};
use crate::world::Stop;

impl Operator {
    pub(super) fn can_grow(&self) -> bool {
        self.voters().len() < MAX_VOTERS
    }

    /// Returns the present members whose removal leaves a quorum of present voters, oldest first.
    pub(super) fn removable(&self) -> Vec<u64> {
        let voters = self.voters();
        let others = voters.len() - 1;
        let can_remove_voter = 2 * (others - usize::from(self.absent.is_some())) > others;
        self.present().into_iter().filter(|id| can_remove_voter || !voters.contains(id)).collect()
    }

    /// Tells whether a quorum remains while this present member is down.
    pub(super) fn can_lose(&self, id: u64) -> bool {
        let voters = self.voters();
        let running = voters.iter().filter(|voter| **voter != id && Some(**voter) != self.absent);
        2 * running.count() > voters.len()
    }

    /// Promotes a learner, or adds a member.
    pub(super) fn grow(&mut self) -> Result<(), Stop> {
        let learners: Vec<u64> = self.members.iter().filter(|it| !it.is_voter).map(|it| it.id).collect();
        let is_full = self.members.len() >= MAX_VOTERS;
        if !learners.is_empty() && (is_full || self.rng.random_bool(0.7)) {
            let id = self.pick(&learners);
            return self.add(Member { id, is_voter: true });
        }
        let id = self.pick(&self.unused_ids());
        self.start_new_machine(id);
        let is_voter = self.rng.random_bool(0.7);
        self.add(Member { id, is_voter })
    }

    pub(super) fn shrink(&mut self) -> Result<(), Stop> {
        let id = self.pick(&self.removable());
        self.retire(id)?;
        if self.voters().len() == 1 {
            self.covered("shrunk to one voter");
        }
        Ok(())
    }

    pub(super) fn replace_with_same_id(&mut self) -> Result<(), Stop> {
        let id = self.pick(&self.removable());
        let is_voter = self.voters().contains(&id);
        self.retire(id)?;
        // The machine keeps its configuration, including an old [[members]] list.
        self.keep_volume(id);
        self.start(id);
        self.add(Member { id, is_voter })?;
        self.covered("replaced with the same id");
        Ok(())
    }

    pub(super) fn replace_with_new_id(&mut self) -> Result<(), Stop> {
        let old = self.pick(&self.present());
        let new = Member { id: self.pick(&self.unused_ids()), is_voter: self.voters().contains(&old) };
        self.start_new_machine(new.id);
        // A failed member is removed first, and a healthy one last.
        if self.can_lose(old) && self.rng.random_bool(0.5) {
            self.stop(old);
            self.retire(old)?;
            self.add(new)?;
        } else {
            self.add(new)?;
            self.retire(old)?;
        }
        self.covered("replaced with a new id");
        Ok(())
    }

    pub(super) fn move_member(&mut self) {
        let id = self.pick(&self.present());
        self.stop(id);
        let machine = self.machine(id);
        machine.move_peer_port();
        for (_, address) in machine.setup.borrow_mut().members.iter_mut().filter(|(member, _)| *member == id) {
            *address = machine.peer_address();
        }
        self.start(id);
        self.covered("member moved");
    }

    /// Starts an empty replica that has no `[[members]]`.
    fn start_new_machine(&mut self, id: u64) {
        self.keep_volume(id);
        self.machine(id).setup.take();
        self.start(id);
    }

    /// Empties the machine of a replica that is not a member, and keeps its volume so that it can return.
    pub(super) fn keep_volume(&mut self, id: u64) {
        let has_data = self.machine(id).disk.owner().is_some();
        let disk = self.empty(id);
        if has_data {
            self.removed.push(disk);
        }
    }

    /// Removes a member, which may have failed before, and which the operator may forget to stop.
    pub(super) fn retire(&mut self, id: u64) -> Result<(), Stop> {
        if self.can_lose(id) && self.rng.random_bool(0.5) {
            self.stop(id);
        }
        if self.world.run.plan.faults && self.rng.random_bool(0.2) {
            self.remove_impatiently(id)?;
        }
        self.insist(&format!("remove n{id}"), |operator| {
            let patience = operator.patience();
            Ok(operator.request_removal(id, patience)?.map_err(|status| status.to_string()))
        })?;
        self.members.retain(|member| member.id != id);
        self.covered("member removed");
        if self.rng.random_bool(0.7) {
            self.keep_volume(id);
        }
        Ok(())
    }

    /// Interrupts and repeats a removal in quick succession while the disks are slow, so that it meets each of its
    /// steps.
    fn remove_impatiently(&mut self, id: u64) -> Result<(), Stop> {
        self.world.machines.iter().for_each(|machine| machine.disk.delay_syncs(Duration::from_millis(200)));
        for _ in 0..20 {
            if self.request_removal(id, Duration::from_millis(100))?.is_ok() {
                break;
            }
        }
        Ok(())
    }

    /// Runs `tenure cluster remove-member` once. An earlier attempt may have succeeded.
    pub(super) fn request_removal(&mut self, node_id: u64, patience: Duration) -> Result<Result<(), Status>, Stop> {
        let response = self.call(&self.running(), patience, async move |channel| {
            match ClusterServiceClient::new(channel).remove_member(RemoveMemberRequest { node_id }).await {
                Err(status) if status.code() != Code::NotFound => Err(status),
                _ => Ok(()),
            }
        })?;
        if response.is_ok() && self.world.committed.durability.is_durable_voter(node_id) {
            return Err(
                self.violated(REMOVED, format!("n{node_id} is reported as removed, but a crash could undo that"))
            );
        }
        Ok(response)
    }

    /// Adds a running replica, or promotes a learner.
    pub(super) fn add(&mut self, member: Member) -> Result<(), Stop> {
        let request = AddMemberRequest {
            node_id: member.id,
            peer_address: self.machine(member.id).peer_address(),
            learner_only: !member.is_voter,
        };
        if self.unused_ids().contains(&member.id) {
            self.set_trap(member.id);
        }
        self.insist(&format!("add {member:?}"), |operator| {
            let request = request.clone();
            let patience = operator.patience();
            let response = operator.call(&operator.running(), patience, async |channel| {
                ClusterServiceClient::new(channel).add_member(request).await
            })?;
            Ok(response.map(drop).map_err(|status| status.to_string()))
        })?;
        self.members.retain(|other| other.id != member.id);
        self.members.push(member);
        self.covered(if member.is_voter { "voter added" } else { "learner added" });
        self.remove_trap()
    }

    /// Returns the members that the operator has not stopped.
    fn running(&self) -> Vec<u64> {
        self.present().into_iter().filter(|id| !self.machine(*id).is_kept_down()).collect()
    }

    /// Returns the time after which the operator interrupts a command. Half of them are interrupted at some step.
    fn patience(&mut self) -> Duration {
        let longest_ms = if self.rng.random_bool(0.5) { 300 } else { 6_000 };
        Duration::from_millis(self.rng.random_range(10..longest_ms))
    }
}
