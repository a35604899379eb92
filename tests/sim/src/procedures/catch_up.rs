//! Interrupts a new replica while it replays old memberships.
//!
//! The calls to its peer port arrive slowly, and stop for longer than an election timeout after a membership entry. Its
//! own calls still reach the others, and it may restart meanwhile.

use std::time::Duration;

use rand::RngExt as _;

use super::operator::Operator;
use crate::{
    links::{ANY_PEER, LinkState},
    liveness::calls::name_of,
    world::Stop,
};

/// The number of interruptions in one catch-up.
const MAX_INTERRUPTIONS: u32 = 2;

pub(super) struct CatchUpTrap {
    id: u64,
    /// The index of the last membership that the replica was seen to have.
    seen: Option<u64>,
    interruptions: u32,
    /// The end of the current interruption.
    until: Option<u64>,
}

impl Operator {
    pub(super) fn set_trap(&mut self, id: u64) {
        if self.rng.random_bool(0.7) {
            self.trap = Some(CatchUpTrap { id, seen: None, interruptions: 0, until: None });
            self.set_incoming(id, LinkState::Slow);
        }
    }

    /// Lets the current interruption run to its end, and opens the link.
    pub(super) fn remove_trap(&mut self) -> Result<(), Stop> {
        let Some(trap) = self.trap.take() else { return Ok(()) };
        self.wait(Duration::from_nanos(trap.until.unwrap_or(0).saturating_sub(self.world.now())))?;
        self.set_incoming(trap.id, LinkState::Open);
        Ok(())
    }

    pub(super) fn step_trap(&mut self) {
        let Some(mut trap) = self.trap.take() else { return };
        let now = self.world.now();
        if trap.until.take_if(|until| *until <= now).is_some() {
            let is_spent = trap.interruptions == MAX_INTERRUPTIONS;
            self.set_incoming(trap.id, if is_spent { LinkState::Open } else { LinkState::Slow });
        }
        if trap.until.is_none() && trap.interruptions < MAX_INTERRUPTIONS && self.should_interrupt(&mut trap) {
            trap.interruptions += 1;
            trap.until = Some(now + self.rng.random_range(1_000_000_000..2_000_000_000));
            self.set_incoming(trap.id, LinkState::Cut);
            if self.rng.random_bool(0.3) {
                self.start(trap.id);
            }
        }
        self.trap = Some(trap);
    }

    /// Decides once for each membership that the replica appends. Those in which its node id votes are the dangerous
    /// ones.
    fn should_interrupt(&mut self, trap: &mut CatchUpTrap) -> bool {
        let disk = self.machine(trap.id).disk;
        let Some((index, membership)) = disk.last_membership() else { return false };
        if trap.seen.replace(index) == Some(index) {
            return false;
        }
        let own = disk.owner().map(|owner| owner.replica);
        let is_former = membership.nodes.iter().any(|it| it.id == trap.id && Some(&*it.replica_id) != own.as_deref());
        let was_voter = is_former && membership.configs.iter().all(|set| set.ids.contains(&trap.id));
        let was_sole_voter = was_voter && membership.configs.iter().all(|set| set.ids.len() == 1);
        let chance = match (was_sole_voter, was_voter) {
            (true, _) => 0.8,
            (false, true) => 0.2,
            (false, false) => 0.05,
        };
        if !self.rng.random_bool(chance) {
            return false;
        }
        self.note(&format!("n{} is cut off after the membership at {index}", trap.id));
        self.covered(if was_voter { "catch-up interrupted as a former voter" } else { "catch-up interrupted" });
        true
    }

    fn set_incoming(&self, id: u64, state: LinkState) {
        self.world.run.links.set(ANY_PEER, &name_of(id), state);
    }
}
