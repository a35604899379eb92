//! What goes wrong around the procedures: a long absence, a mistaken removal, and the wrong volume.

use std::time::Duration;

use rand::{
    RngExt as _,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tonic::Code;

use super::{CHANGE, operator::Operator};
use crate::{disk::Volume, liveness::judge::L3, world::Stop};

impl Operator {
    pub(super) fn begin_absence(&mut self) {
        let id = *self.voters().choose(&mut self.rng).expect("there are voters");
        self.stop(id);
        self.absent = Some(id);
    }

    /// Brings the absent voter back in a quorum that needs it, and requires that this quorum serves.
    pub(super) fn end_absence(&mut self) -> Result<(), Stop> {
        let Some(absent) = self.absent else { return Ok(()) };
        let mut core = self.voters();
        let quorum = core.len() / 2 + 1;
        core.retain(|id| *id != absent);
        // The absent voter knows the newest members least.
        core.reverse();
        if self.rng.random_bool(0.2) {
            core.shuffle(&mut self.rng);
        }
        core.truncate(quorum - 1);
        core.push(absent);
        self.note(&format!("n{absent} returns to the quorum {core:?}"));
        let others: Vec<u64> = self.present().into_iter().filter(|id| !core.contains(id)).collect();
        others.iter().for_each(|id| self.stop(*id));
        // A Raft leader in the core would bring the absent voter up to date without an election.
        let leader = self.world.committed.leader();
        if core.contains(&leader) && self.rng.random_bool(0.8) {
            self.start(leader);
        }
        self.start(absent);
        self.absent = None;
        self.require_service(L3, &format!("use the quorum {core:?}"), &core)?;
        self.covered("absent voter needed");
        others.iter().for_each(|id| self.start(*id));
        self.settle()
    }

    /// Removes a voter just after another one has failed. That must be rejected, or leave a serving cluster.
    pub(super) fn remove_after_failure(&mut self) -> Result<(), Stop> {
        let mut voters = self.voters();
        voters.shuffle(&mut self.rng);
        let failed = voters[0];
        let removed = voters[1];
        self.stop(failed);
        self.wait_up_to(Duration::from_millis(1_500))?;
        let response = self.request_removal(removed, Duration::from_secs(15))?;
        let code = response.map_or_else(|status| status.code(), |()| Code::Ok);
        self.note(&format!("n{failed} has failed, and the removal of n{removed} ends with {code:?}"));
        self.require_service(CHANGE, &format!("use the cluster after removing n{removed}"), &voters[2..])?;
        self.start(failed);
        if code == Code::FailedPrecondition {
            self.covered("removal after a failure rejected");
            return Ok(());
        }
        // The outcome may be unknown, so the operator completes the removal.
        self.settle_without(removed)
    }

    fn settle_without(&mut self, id: u64) -> Result<(), Stop> {
        self.insist(&format!("remove n{id}"), |operator| {
            Ok(operator.request_removal(id, Duration::from_secs(6))?.map_err(|status| status.to_string()))
        })?;
        self.members.retain(|member| member.id != id);
        self.keep_volume(id);
        Ok(())
    }

    /// Starts a replica from the volume of a removed member, at the address that clients and replicas list.
    pub(super) fn return_removed_disk(&mut self) -> Result<(), Stop> {
        let at = self.rng.random_range(0..self.removed.len());
        let id = self.removed[at].id;
        if self.absent == Some(id) {
            return Ok(());
        }
        let old = self.removed.swap_remove(at);
        let is_reused = self.present().contains(&id);
        if !is_reused {
            self.keep_volume(id);
        }
        self.stop(id);
        let machine = self.machine(id);
        let volume = machine.disk.mount(old.volume);
        let setup = machine.setup.replace(old.setup);
        self.start(id);
        self.covered("removed disk returned");
        self.wait_up_to(Duration::from_secs(3))?;
        // On an unused machine, the replica keeps running during the next procedures.
        if is_reused {
            self.keep_volume(id);
            machine.disk.mount(volume);
            machine.setup.replace(setup);
            self.start(id);
        }
        Ok(())
    }

    /// Reboots some or all machines without their volumes, and then again with them.
    pub(super) fn start_without_volumes(&mut self) -> Result<(), Stop> {
        let share = if self.rng.random_bool(0.7) { 1.0 } else { 0.5 };
        let mut volumes = Vec::new();
        for id in self.present() {
            // With bootstrap = true, a second cluster is the documented result.
            if !self.machine(id).setup.borrow().bootstrap && self.rng.random_bool(share) {
                self.stop(id);
                volumes.push((id, self.machine(id).disk.mount(Volume::default())));
                self.start(id);
                self.covered("started without volumes");
            }
        }
        self.wait(Duration::from_secs(2))?;
        for (id, volume) in volumes {
            self.stop(id);
            self.machine(id).disk.mount(volume);
            self.start(id);
        }
        Ok(())
    }
}
