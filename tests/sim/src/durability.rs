//! Checks that nothing counts before it is durable: entries, votes and snapshots.
//!
//! A missing sync does harm only if the power fails at the right moment on the right machines, which few seeds arrange.
//! These rules need no crash. They compare what the replicas do with what their disks have synced at that moment.
//!
//! A wiped disk is a planned fault, so what it once had still counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tenure_server::disk::{LogPosition, Record, SavedVote};

use crate::{clock::now, run_state::RunState};

/// When an entry is first applied, a quorum has it on disk.
pub(crate) const COMMIT: &str = "commit";
/// When another replica hears of a candidate, the candidate has its own vote on disk.
pub(crate) const CANDIDACY: &str = "candidacy";
/// When a candidate becomes raft leader, a quorum has its vote for it on disk.
pub(crate) const ELECTION: &str = "election";
/// When a log is purged, a snapshot of the purged entries is on disk.
pub(crate) const PURGE: &str = "purge";
/// When a received snapshot is installed, which is before it is acknowledged, it is on disk.
pub(crate) const INSTALL: &str = "install";

/// A write to a Raft log.
#[derive(Clone)]
pub(crate) enum Change {
    Append(LogPosition, Record),
    Vote(SavedVote),
    Committed(LogPosition),
    Truncate(u64),
    Purge(LogPosition),
}

/// The node ids of the voters: one set, or two while they change.
type VoterSets = Arc<Vec<Vec<u64>>>;

/// The ledger of all disks of a run.
pub(crate) struct Durability {
    run: Arc<RunState>,
    founders: VoterSets,
    /// The voters in force at each entry that any log ever had.
    voters: Mutex<BTreeMap<LogPosition, VoterSets>>,
    /// What the log of each node has synced.
    synced: Mutex<BTreeMap<u64, Synced>>,
    /// The times at which the first and the newest entry were applied, if all since then had a joint membership.
    joint: Mutex<Option<(u64, u64)>>,
}

#[derive(Default)]
struct Synced {
    /// The entries by index. Purged ones stay, because [`PURGE`] vouches for them.
    entries: BTreeMap<u64, LogPosition>,
    /// The term and the candidate of every vote.
    votes: BTreeSet<(u64, u64)>,
}

impl Durability {
    pub(crate) fn new(run: Arc<RunState>) -> Arc<Self> {
        let founders = Arc::new(vec![(1..=run.plan.replicas).collect()]);
        Arc::new(Self { run, founders, voters: Mutex::default(), synced: Mutex::default(), joint: Mutex::default() })
    }

    /// Takes note of a change that has become durable.
    pub(crate) fn synced(&self, node: u64, change: &Change) {
        let mut synced = self.synced.lock();
        let log = synced.entry(node).or_default();
        match change {
            Change::Append(at, _) => drop(log.entries.insert(at.index, *at)),
            Change::Vote(vote) => drop(log.votes.insert((vote.term, vote.node))),
            Change::Truncate(from) => drop(log.entries.split_off(from)),
            Change::Committed(_) | Change::Purge(_) => {}
        }
    }

    /// Takes note of an entry that a replica appends after `last`.
    pub(crate) fn appends(&self, last: Option<LogPosition>, at: LogPosition, record: &Record) {
        let voters = voter_sets(record).map_or_else(|| self.voters_at(last), Arc::new);
        self.voters.lock().insert(at, voters);
    }

    /// Checks a vote that a replica writes to a log that ends at `last`.
    pub(crate) fn votes(&self, node: u64, last: Option<LogPosition>, vote: SavedVote) {
        let SavedVote { term, node: candidate, committed: has_won } = vote;
        // Term 0 is the founding, which has no election.
        if term == 0 {
            return;
        }
        let voted = self.nodes_with(|log| log.votes.contains(&(term, candidate)));
        if node != candidate && !voted.contains(&candidate) {
            let text = format!("n{node} has heard of n{candidate} in term {term}, whose own vote is not on disk");
            self.run.violation(now(), CANDIDACY, text);
        }
        let voters = self.voters_at(last);
        if node == candidate && has_won && !is_quorum(&voted, &voters) {
            let text = format!("n{node} leads in term {term}, but only {voted:?} of {voters:?} have the vote on disk");
            self.run.violation(now(), ELECTION, text);
        }
    }

    /// Checks an entry that no replica has applied before.
    pub(crate) fn applies(&self, at: LogPosition) {
        let stored = self.nodes_with(|log| log.entries.get(&at.index) == Some(&at));
        // A membership is in force as soon as it is appended. So one that follows the entry may have committed it.
        if !self.voters.lock().range(at..).any(|(_, voters)| is_quorum(&stored, voters)) {
            let voters = self.voters_at(Some(at));
            let text = format!("entry {} is applied, but only {stored:?} of {voters:?} have it on disk", at.index);
            self.run.violation(now(), COMMIT, text);
        }
        let mut joint = self.joint.lock();
        let first = joint.map_or_else(now, |(first, _)| first);
        *joint = (self.voters_at(Some(at)).len() > 1).then(|| (first, now()));
    }

    /// Tells whether the newest entry of any log has a joint membership.
    pub(crate) fn has_appended_joint_membership(&self) -> bool {
        self.voters.lock().last_key_value().is_some_and(|(_, sets)| sets.len() > 1)
    }

    /// Returns the time for which the newest entries have been applied under a joint membership.
    pub(crate) fn joint_membership_for(&self) -> Duration {
        Duration::from_nanos(self.joint.lock().map_or(0, |(first, newest)| newest - first))
    }

    /// Checks that a replica's newest `durable` snapshot reaches up to `index`. `rule` is [`PURGE`] or [`INSTALL`].
    pub(crate) fn relies_on_snapshot(&self, rule: &'static str, node: u64, index: u64, durable: Option<u64>) {
        if durable < Some(index) {
            let text = format!("n{node} relies on a snapshot of entry {index}, but the newest on disk is {durable:?}");
            self.run.violation(now(), rule, text);
        }
    }

    fn voters_at(&self, at: Option<LogPosition>) -> VoterSets {
        let voters = self.voters.lock();
        Arc::clone(at.and_then(|at| voters.get(&at)).unwrap_or(&self.founders))
    }

    fn nodes_with(&self, has: impl Fn(&Synced) -> bool) -> Vec<u64> {
        self.synced.lock().iter().filter(|(_, log)| has(log)).map(|(node, _)| *node).collect()
    }
}

/// Tells whether the nodes include a majority of each voter set.
fn is_quorum(nodes: &[u64], voters: &VoterSets) -> bool {
    voters.iter().all(|set| 2 * set.iter().filter(|voter| nodes.contains(voter)).count() > set.len())
}

#[cfg(tenure_bugs)]
fn voter_sets(record: &Record) -> Option<Vec<Vec<u64>>> {
    record.voter_sets()
}

/// Other builds cannot look into a record, and count the founders alone. That raises no false alarm: their number is
/// odd and only the spare joins them, so every quorum includes a majority of them.
#[cfg(not(tenure_bugs))]
fn voter_sets(_: &Record) -> Option<Vec<Vec<u64>>> {
    None
}
