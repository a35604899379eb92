//! The cluster version on the write path: no command gets into the log before every member can read it.
//!
//! The applied log tells which version is in use, so most commands cost one comparison. Only for a newer version are
//! the members asked (docs/decisions/mixed-releases.md).

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{Proposer, SubmitError};
use crate::{
    base::batcher::Batcher,
    cluster::{consensus::Consensus, members::Survey, peer::Peers},
    storage::wire::format::{COMMON_VERSION, FIRST_VERSION},
};

/// The time between two surveys of a raft leader whose cluster may have replicas of the first release.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
        Self { consensus, proposer, peers, seen_in_use: AtomicU32::new(FIRST_VERSION), surveys: Batcher::default() }
    }

    /// Tells whether this replica knows without asking that all members read a format.
    pub(super) fn is_open(&self, needed: u32) -> bool {
        if needed > self.seen_in_use.load(Ordering::Relaxed) {
            self.seen_in_use.fetch_max(self.proposer.applied().version_in_use(), Ordering::Relaxed);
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
            Some(obstacle) => Err(SubmitError::TooNew { needed: needed.max(COMMON_VERSION), obstacle }),
            None => result,
        }
    }

    /// Waits until this replica has applied an entry of the present raft leader, or knows that a version is in use.
    /// Before that it knows neither the version nor the members, and a refusal would be final for no reason.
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
            if self.is_open(needed) || (is_current && applied.table.read().is_bootstrapped()) {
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

    /// Takes the surveys that commands wait for, and raises the version of a cluster of the first release. Never
    /// returns.
    pub(super) async fn run(&self) {
        let answer = async {
            let mut reported = false;
            loop {
                let batch = self.surveys.next_batch().await;
                let survey = Survey::of_others(&self.consensus, &self.peers).await;
                // The replica's own commands have no caller who would see the refusal.
                if survey.has_first_release() && !std::mem::replace(&mut reported, true) {
                    let obstacle = survey.obstacle_to(COMMON_VERSION);
                    tracing::warn!(obstacle, "rejecting commands that need cluster version {COMMON_VERSION} or later");
                }
                batch.answer(&survey);
            }
        };
        futures::future::join(answer, self.raise()).await;
    }

    /// Ends the use of the first format as soon as all members support a later one, whenever this replica leads. From
    /// then on no member needs to be asked for [`COMMON_VERSION`], so that one may be down.
    async fn raise(&self) {
        let applied = self.proposer.applied();
        let (mut leadership, mut reported) = (self.consensus.leadership(), None);
        while leadership.wait_for(|now| now.leading.is_some()).await.is_ok() {
            if !applied.table.read().follows_first_rules() {
                if leadership.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let before = leadership.current();
            let obstacle = Survey::of_others(&self.consensus, &self.peers).await.obstacle_to(COMMON_VERSION);
            match (obstacle, before.leading) {
                // A member that was added during the survey was not asked.
                (None, Some(id)) if leadership.current() == before => {
                    tracing::info!(version = COMMON_VERSION, "all members are upgraded: raising the cluster version");
                    self.proposer.leave_first_format(id);
                }
                (Some(obstacle), _) if reported.as_ref() != Some(&obstacle) => {
                    tracing::warn!(obstacle, "the cluster version stays {FIRST_VERSION}");
                    reported = Some(obstacle);
                }
                _ => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
