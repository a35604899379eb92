//! Cuts the power of a replica at the moment of its vote.
//!
//! The raft leader is cut off, another replica asks for votes, and the replica that votes for it loses power. It comes
//! back beside the old raft leader, and cannot reach the candidate. A replica that answers before its vote is on disk
//! forgets the vote here: then both raft leaders find a majority, and entries that the old one commits are overwritten.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, rngs::StdRng};
use tenure_checker::history::HistoryEvent;
use turmoil::Sim;

use crate::{clock::nanoseconds, observer::CommittedLog, replica::Machine, run_state::RunState};

/// The time after which no election is to be expected any more.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait for other faults to end. No new fault begins meanwhile. An orderly stop takes longer.
const QUIET_TIMEOUT: Duration = Duration::from_secs(4);

/// The trap. It is set again and again in half of the runs of three replicas.
pub(crate) struct VoteLossTrap {
    run: Arc<RunState>,
    committed: Arc<CommittedLog>,
    rng: StdRng,
    machines: Vec<Machine>,
    phase: Phase,
    pub(crate) count: u64,
}

enum Phase {
    Idle {
        until: u64,
    },
    /// The raft leader is cut off.
    Set {
        fault: u64,
        leader: usize,
        until: u64,
    },
    /// The voter is back beside the old raft leader.
    Sprung {
        fault: u64,
        until: u64,
    },
    Over,
}

impl VoteLossTrap {
    pub(crate) fn new(run: &Arc<RunState>, committed: &Arc<CommittedLog>, machines: &[Machine]) -> Self {
        let mut rng = run.plan.rng("trap");
        let phase = if machines.len() == 3 && rng.random_bool(0.5) {
            Phase::Idle { until: rng.random_range(3_000_000_000..6_000_000_000) }
        } else {
            Phase::Over
        };
        Self {
            run: Arc::clone(run),
            committed: Arc::clone(committed),
            rng,
            machines: machines.to_vec(),
            phase,
            count: 0,
        }
    }

    /// Tells whether other faults must wait, because they would keep the trap from working.
    pub(crate) fn wants_quiet(&self, now: u64) -> bool {
        match self.phase {
            Phase::Idle { until } => now >= until,
            Phase::Set { .. } | Phase::Sprung { .. } => true,
            Phase::Over => false,
        }
    }

    /// Takes the next step if it is due. `disturbed`: another fault is under way.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>, now: u64, disturbed: bool) {
        match self.phase {
            Phase::Idle { until } if now >= until + nanoseconds(QUIET_TIMEOUT) => self.rest(now),
            Phase::Idle { until } if now >= until && !disturbed => self.set(sim, now),
            Phase::Set { fault, leader, until } => {
                let other = |candidate: &u64| *candidate != self.machines[leader].id;
                let sprung = (0..self.machines.len())
                    .find_map(|at| Some((at, self.machines[at].disk.voted_for().filter(other)?)));
                if let Some((voter, candidate)) = sprung {
                    self.spring(sim, now, fault, leader, voter, candidate);
                } else if now >= until {
                    self.end(sim, now, fault);
                }
            }
            Phase::Sprung { fault, until } if now >= until => self.end(sim, now, fault),
            _ => {}
        }
    }

    /// Ends the trap for good.
    pub(crate) fn disarm(&mut self, sim: &mut Sim<'_>, now: u64) {
        if let Phase::Set { fault, .. } | Phase::Sprung { fault, .. } = self.phase {
            self.end(sim, now, fault);
        }
        self.phase = Phase::Over;
    }

    fn name(&self, at: usize) -> &str {
        &self.machines[at].name
    }

    fn set(&mut self, sim: &mut Sim<'_>, now: u64) {
        let id = self.committed.leader();
        let Some(leader) = self.machines.iter().position(|machine| machine.id == id) else { return };
        for at in (0..self.machines.len()).filter(|at| *at != leader) {
            sim.partition(self.name(leader), self.name(at));
            self.machines[at].disk.watch_for_vote();
        }
        let fault = self.run.recorder.next_id();
        self.count += 1;
        self.run.record_at(
            now,
            HistoryEvent::Fault { fault, kind: "election".into(), nodes: vec![self.name(leader).to_owned()] },
        );
        self.phase = Phase::Set { fault, leader, until: now + nanoseconds(ELECTION_TIMEOUT) };
    }

    fn spring(&mut self, sim: &mut Sim<'_>, now: u64, fault: u64, leader: usize, voter: usize, candidate: u64) {
        // The voter's answer is on its way, and arrives.
        sim.crash(self.name(voter));
        let loss = self.machines[voter].disk.crash_before_writing();
        self.run.covered("power lost at a vote");
        self.run.trace.line(now, format_args!("disk {} {loss:?} at its vote for {candidate}", self.name(voter)));
        if let Some(candidate) = self.machines.iter().find(|machine| machine.id == candidate) {
            sim.partition_oneway(candidate.name.as_str(), self.name(voter));
        }
        sim.release(self.name(leader), self.name(voter));
        sim.bounce(self.name(voter));
        self.phase = Phase::Sprung { fault, until: now + self.rng.random_range(500_000_000..2_000_000_000) };
    }

    fn end(&mut self, sim: &mut Sim<'_>, now: u64, fault: u64) {
        for one in 0..self.machines.len() {
            self.machines[one].disk.stop_watching();
            for other in 0..one {
                sim.release(self.name(one), self.name(other));
            }
        }
        self.run.record_at(now, HistoryEvent::Healed { fault });
        self.rest(now);
    }

    fn rest(&mut self, now: u64) {
        self.phase = Phase::Idle { until: now + self.rng.random_range(2_000_000_000..6_000_000_000) };
    }
}
