//! Changes of the members, as the raft leader makes them.
//!
//! **Invariant**: the voters change only after a quorum of the old and of the new voters has stored an entry that was
//! written for this change. Raft cannot take a joint membership back, so one that lacks a quorum stops the cluster.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use tenure_lease::bug;
use tenure_proto::peer::v1::{ChangeMembersRequest, change_members_request::Change};
use tokio::{
    sync::MutexGuard,
    time::{sleep, timeout},
};

use super::{Members, MembershipError, TRANSFER_TIMEOUT, node_of};
use crate::{
    cluster::consensus::{ChangeMembersError, Member},
    storage::wire::format::VERSION,
};

/// The time that a learner has to catch up, which may need a whole snapshot.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// The time that the old and the new voters have to commit a change.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that the members have to store the entry which proves that they work.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two checks of who has stored that entry.
const PROOF_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time between two looks at how far the other members are.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time in which a learner that has caught up gets the entries that the log has.
const CATCH_UP_ROUND: Duration = Duration::from_secs(1);

impl Members {
    /// Makes a change, which only the raft leader can.
    pub(super) async fn change(&self, request: ChangeMembersRequest) -> Result<(), MembershipError> {
        match request.change {
            Some(Change::Add(node)) => self.add_learner(node.id, &node.peer_address, request.becomes_voter).await,
            Some(Change::Promote(id)) => self.promote(id, || true).await,
            Some(Change::Remove(id)) => self.remove_member(id).await,
            Some(Change::TransferTo(to)) => self.hand_over((to != 0).then_some(to)).await,
            None => Err(MembershipError::Refused(
                "the Raft leader does not know this kind of change: upgrade that replica, then retry".to_owned(),
            )),
        }
    }

    /// Waits until all earlier changes are complete, and finishes one that was interrupted. No other change begins
    /// until the guard is dropped.
    pub(super) async fn turn_to_change(&self) -> Result<MutexGuard<'_, ()>, MembershipError> {
        let waiting = async {
            let turn = self.changing.lock().await;
            self.consensus.finish_change().await.map(|()| turn)
        };
        let turn = timeout(COMMIT_TIMEOUT, waiting).await.map_err(|_| {
            MembershipError::OutcomeUnknown(format!(
                "an earlier membership change was not committed within {COMMIT_TIMEOUT:?}: `tenure cluster health` \
                 shows which voter it is waiting for"
            ))
        })?;
        Ok(turn?)
    }

    /// Returns the members as the raft leader knows them.
    fn current(&self) -> Result<BTreeMap<u64, Member>, MembershipError> {
        let now = self.consensus.leadership().current();
        match now.leading {
            Some(_) => Ok(BTreeMap::clone(&now.nodes)),
            None => Err(MembershipError::NotLeader),
        }
    }

    /// Adds the replica at `address` and waits until it has caught up. A member that has new addresses only has them
    /// put on record.
    async fn add_learner(&self, id: u64, address: &str, becomes_voter: Option<bool>) -> Result<(), MembershipError> {
        let advice = match self.current()?.contains_key(&id) {
            true => format!("node {id} is a member, so start it there with its data directory, or remove it"),
            false => format!("start tenured there, with node_id = {id} and an empty data directory"),
        };
        let hello = self.peers.hello(address).await.map_err(|error| {
            MembershipError::NewReplicaUnreachable(format!("cannot reach a replica at {address} ({error}): {advice}"))
        })?;
        if hello.node_id != id {
            return Err(MembershipError::Refused(format!(
                "the replica at {address} is configured as node {}, not {id}",
                hello.node_id
            )));
        }
        let node = node_of(&hello, address);
        let is_ours = self.identity.cluster_id().as_deref() == Some(hello.cluster_id.as_str());
        let turn = self.turn_to_change().await?;
        match self.current()?.get(&id) {
            Some(member) if member.node == node => {
                if let Some(becomes_voter) = becomes_voter.filter(|_| !member.voter) {
                    self.set_role(id, &node, becomes_voter).await?;
                }
                drop(turn);
                return self.catch_up(id).await;
            }
            Some(member) if member.node.replica_id == node.replica_id => {
                let checked = self.refuse_clone(id, &member.node.peer_address, &node).await;
                checked.inspect_err(|refusal| tracing::error!("{refusal}"))?;
                tracing::info!(node = id, address, "a member's addresses have changed");
                // Links to it look the address up (cluster/consensus/network.rs), so nothing else is to be done.
                return committed(self.consensus.update_node(id, node)).await;
            }
            Some(_) => {
                return Err(MembershipError::Refused(format!(
                    "node {id} is a member with another data directory than the one at {address}. If its volume is not \
                     mounted there, mount it. Otherwise, remove the member first, then add it again"
                )));
            }
            None if hello.cluster_id.is_empty() => {}
            // An earlier raft leader has called it, and was deposed before the entry that added it was committed.
            None if is_ours && hello.is_unconfirmed => {}
            None => {
                let owner = if is_ours { "a removed member" } else { "another cluster" };
                return Err(MembershipError::Refused(format!(
                    "the data directory of the replica at {address} is that of {owner}: stop it, move the directory away, start it empty, and try again"
                )));
            }
        }
        let supported = hello.supported_version;
        if supported < VERSION && supported < self.survey().await.needed_version() {
            return Err(MembershipError::Refused(format!(
                "the replica at {address} runs an earlier release, and could not read the log: upgrade it first"
            )));
        }
        tracing::info!(node = id, address, replica = node.replica_id, "adding a member");
        // The role is stored first, so that no interruption leaves a learner that was meant to vote.
        self.set_role(id, &node, becomes_voter.unwrap_or(false)).await?;
        committed(self.consensus.add_learner(id, node)).await?;
        drop(turn);
        self.catch_up(id).await
    }

    /// Waits until a member has nearly the whole log, or gets its end within one round.
    async fn catch_up(&self, id: u64) -> Result<(), MembershipError> {
        if id == self.consensus.node_id() {
            return Ok(());
        }
        let reaches = |due: u64| async move {
            while self.current().is_ok() && !self.consensus.progress().is_caught_up(id, due) {
                sleep(PROGRESS_POLL_INTERVAL).await;
            }
        };
        let caught_up = async {
            loop {
                let round = self.peers.timing().patience_with(id, CATCH_UP_ROUND);
                if timeout(round, reaches(self.consensus.progress().last_log_index)).await.is_ok() {
                    return self.current().map(drop);
                }
                let progress = self.consensus.progress();
                let matched = progress.peers.get(&id).map_or(0, |peer| peer.matched_index);
                tracing::info!(node = id, matched, of = progress.last_log_index, "a learner is catching up");
            }
        };
        timeout(CATCH_UP_TIMEOUT, caught_up).await.unwrap_or_else(|_| {
            Err(MembershipError::OutcomeUnknown(format!(
                "node {id} is a learner and still catching up after {CATCH_UP_TIMEOUT:?}: retry to continue"
            )))
        })
    }

    /// Makes a learner a voter, if that `is_wanted` still when the learner has been asked.
    pub(super) async fn promote(&self, id: u64, is_wanted: impl Fn() -> bool) -> Result<(), MembershipError> {
        let member = self.current()?.remove(&id).ok_or(MembershipError::NotAMember(id))?;
        if member.voter {
            // It is one from the first step of the change on.
            return self.turn_to_change().await.map(drop);
        }
        self.catch_up(id).await?;
        let _turn = self.turn_to_change().await?;
        self.ask(id, &member.node, false).await;
        let unreachable = || {
            MembershipError::NewReplicaUnreachable(format!(
                "node {id} is a learner and does not respond: retry when it is running"
            ))
        };
        match self.stays_learner(id) {
            _ if !is_wanted() => return Ok(()),
            Some(false) => {}
            Some(true) => {
                return Err(MembershipError::Refused(format!(
                    "node {id} stays a learner, because its configuration has learner = true: to make it a voter, \
                     restart it without that setting, and retry"
                )));
            }
            None => return Err(unreachable()),
        }
        // A quorum of the old voters and the learner are a quorum of the new voters.
        if !self.missing_for_quorum(&[id]).await?.is_empty() {
            return Err(unreachable());
        }
        if !is_wanted() {
            return Ok(());
        }
        committed(self.consensus.promote(id)).await
    }

    /// Removes a member, unless the voters that are left could not elect a raft leader. A raft leader that shall be
    /// removed hands over first, and its successor removes it.
    async fn remove_member(&self, id: u64) -> Result<(), MembershipError> {
        let was_member = self.current()?.contains_key(&id);
        if !was_member && bug!("bug_removal_reported_early") {
            return Err(MembershipError::NotAMember(id));
        }
        // Even "not a member" has to wait. The operator then deletes the replica's data, and an earlier attempt to
        // remove it may not be committed yet.
        let _turn = self.turn_to_change().await?;
        let members = self.current()?;
        let Some(member) = members.get(&id) else {
            return if was_member { Ok(()) } else { Err(MembershipError::NotAMember(id)) };
        };
        if member.voter {
            let voters: Vec<u64> = members
                .iter()
                .filter(|(other, member)| **other != id && member.voter)
                .map(|(other, _)| *other)
                .collect();
            if voters.is_empty() {
                return Err(MembershipError::Refused(format!("node {id} is the only voter: add another member first")));
            }
            let silent = self.missing_for_quorum(&voters).await?;
            if !silent.is_empty() {
                return Err(MembershipError::Refused(format!(
                    "without node {id} the voters would be {voters:?}, and {silent:?} do not respond: the cluster \
                     would stop. Start them, or remove them first"
                )));
            }
            if id == self.consensus.node_id() {
                tracing::info!(node = id, "handing over Raft leadership before being removed");
                self.transfer(None).await?;
                return Err(MembershipError::NotLeader);
            }
        }
        tracing::info!(node = id, "removing a member");
        committed(self.consensus.remove(id)).await?;
        // The removed replica gets no more of the log, so it would learn of its removal only when it misses a raft
        // leader. One that does not run now asks the others when it is started.
        let (this, node) = (self.clone(), member.node.clone());
        tokio::spawn(async move { this.compare_members(id, &node).await });
        Ok(())
    }

    /// Commits a fresh entry, and waits until a majority of `members` has stored it. If that does not happen in time,
    /// returns those that lack it. A recent contact would prove less: a member may have failed since then.
    async fn missing_for_quorum(&self, members: &[u64]) -> Result<Vec<u64>, MembershipError> {
        let patience = self.peers.patience(PROOF_TIMEOUT);
        let mut deadline = pin!(sleep(patience));
        let index = tokio::select! {
            biased;
            index = self.consensus.commit_blank() => index?,
            () = &mut deadline => {
                return Err(MembershipError::Refused(format!(
                    "nothing was changed, because the voters did not commit a write within {patience:?}: \
                     `tenure cluster health` shows which of them to repair"
                )));
            }
        };
        loop {
            self.current()?;
            let missing: Vec<u64> = members.iter().copied().filter(|id| !self.has_stored(*id, index)).collect();
            if 2 * missing.len() < members.len() {
                return Ok(Vec::new());
            }
            if timeout(PROOF_POLL_INTERVAL, &mut deadline).await.is_ok() {
                return Ok(missing);
            }
        }
    }

    fn has_stored(&self, id: u64, index: u64) -> bool {
        if id == self.consensus.node_id() {
            return self.consensus.disk().0.durable_index >= index;
        }
        let peer = self.consensus.progress().peers.get(&id).copied().unwrap_or_default();
        if bug!("bug_trusts_recent_contact") {
            return peer.last_contact_ms.is_some_and(|ms| ms <= 2_000);
        }
        peer.matched_index >= index
    }

    /// Hands raft leadership to a voter. `None` chooses the one that has most of the log.
    async fn hand_over(&self, to: Option<u64>) -> Result<(), MembershipError> {
        let members = self.current()?;
        if let Some(id) = to {
            let member = members.get(&id).ok_or(MembershipError::NotAMember(id))?;
            if id == self.consensus.node_id() {
                return Ok(());
            }
            if !member.voter {
                return Err(MembershipError::Refused(format!("node {id} is a learner: only a voter can lead")));
            }
        } else if members.values().filter(|member| member.voter).count() < 2 {
            return Err(MembershipError::Refused("there is no other voter to lead: add a member first".to_owned()));
        }
        self.transfer(to).await
    }

    async fn transfer(&self, to: Option<u64>) -> Result<(), MembershipError> {
        let within = self.peers.patience(TRANSFER_TIMEOUT);
        committed(async { self.consensus.transfer_leader(to, within).await.map(|_| ()) }).await
    }
}

/// Waits until a change is committed.
async fn committed(change: impl Future<Output = Result<(), ChangeMembersError>>) -> Result<(), MembershipError> {
    match timeout(COMMIT_TIMEOUT, change).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(MembershipError::OutcomeUnknown(format!(
            "the change was not committed within {COMMIT_TIMEOUT:?}, and may still be: check the cluster status"
        ))),
    }
}
