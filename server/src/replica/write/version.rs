//! The cluster version on the write path: no command gets into the log before every member can read it.
//!
//! The applied log tells which version is in use, so most commands cost one comparison. Only for a newer version are
//! the members asked (docs/decisions/mixed-releases.md).

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use tokio::time::timeout;

use super::{Proposer, SubmitError};
use crate::{
    base::batcher::Batcher,
    cluster::{consensus::Consensus, members::Survey, peer::Peers},
};

/// Decides whether the cluster may use a version.
pub(super) struct VersionGate {
    consensus: Consensus,
    proposer: Proposer,
    peers: Peers,
    /// The newest version that was seen in use. It spares commands the wait for the table while an entry is applied.
    seen_in_use: AtomicU32,
    /// The commands that wait for a survey. They share it, so that refused commands cannot flood the peer ports.
    surveys: Batcher<Survey>,
}

impl VersionGate {
    pub(super) fn new(consensus: Consensus, proposer: Proposer, peers: Peers) -> Self {
        Self { consensus, proposer, peers, seen_in_use: AtomicU32::default(), surveys: Batcher::default() }
    }

    /// Tells whether this replica knows without asking that all members read a format.
    pub(super) fn is_open(&self, needed: u32) -> bool {
        if needed > self.seen_in_use.load(Ordering::Relaxed) {
            self.seen_in_use.fetch_max(self.proposer.applied().version(), Ordering::Relaxed);
        }
        needed <= self.seen_in_use.load(Ordering::Relaxed)
    }

    /// Finds out whether all members read a format.
    pub(super) async fn check(&self, needed: u32, patience: Duration) -> Result<(), SubmitError> {
        let mut obstacle = None;
        let asking = async {
            self.caught_up(needed).await?;
            if !self.is_open(needed) {
                obstacle = Some("a member does not respond".to_owned());
                obstacle = self.surveys.wait().await.obstacle_to(needed);
            }
            Ok(())
        };
        let result = timeout(patience, asking).await.unwrap_or(Err(SubmitError::NoLeader(patience)));
        match obstacle {
            // The replica may have learnt meanwhile that the version is in use.
            Some(_) if self.is_open(needed) => Ok(()),
            Some(obstacle) => Err(SubmitError::TooNew { needed, obstacle }),
            None => result,
        }
    }

    /// Waits until this replica has applied an entry of the present raft leader, or knows that a version is in use.
    /// Before that it knows neither the version nor the members, and a refusal would be final for no reason.
    ///
    /// It also waits for a version that this build serves. Below that, the raft leader may be of a release that would
    /// silently drop the fields that it does not know.
    async fn caught_up(&self, needed: u32) -> Result<(), SubmitError> {
        let applied = self.proposer.applied();
        let (mut leadership, mut progress) = (self.consensus.leadership(), applied.watch_progress());
        loop {
            let known = leadership.mark_seen();
            let applied_term = progress.borrow_and_update().leader.term;
            if known.removed {
                return Err(SubmitError::Removed);
            }
            let is_current = known.raft_leader.is_some() && applied_term >= known.term;
            if self.is_open(needed) || (is_current && applied.is_served()) {
                return Ok(());
            }
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = progress.changed() => changed,
            };
            changed.map_err(|_| SubmitError::Stopping)?;
        }
    }

    /// Takes the surveys that commands wait for. Never returns.
    pub(super) async fn run(&self) {
        loop {
            let batch = self.surveys.next_batch().await;
            batch.answer(&Survey::of_others(&self.consensus, &self.peers).await);
        }
    }
}
