//! The vitals of the members: what each says of its log, its disk, its table, its wall clock and its links.
//!
//! Every replica asks every other one, because each needs the time of the majority, and has to stop by itself if its
//! table differs. `health.rs` judges the answers.
//!
//! The questions often take new connections, because an election and a restart need such ones.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::future::{join, join_all};
use tenure_proto::peer::v1::{PortUse, TableHash, Vitals, VitalsRequest};
use tokio::time::timeout;

use super::{
    Members,
    desertion::STRANDED_AFTER,
    health::{self, Report, Reports, SLOW_SYNC},
};
use crate::{
    base::clock::Readings,
    cluster::{
        consensus::RaftLeadership,
        peer::{Node, PeerClient},
        readiness::WRITES_FIRST,
    },
    ports::admission::Port,
};

/// The time between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of rounds for which a connection is kept, while this replica serves.
const ROUNDS_PER_CONNECTION: u64 = 5;
/// The time that a member has to answer, where replicas are near each other.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after which a member must have stored and applied what this replica has applied.
const MAX_LAG: Duration = Duration::from_secs(2);
/// The number of hashes of its table that a replica keeps for comparison.
const KEPT_HASHES: usize = 8;

/// Everything that this replica has heard from the others, and has to tell them.
#[derive(Default)]
pub(super) struct VitalsRecord {
    others: BTreeMap<u64, Heard>,
    hashes: VecDeque<TableHash>,
    /// The index that every member must have by now.
    due_index: u64,
    /// The index that is due next, and the time at which this replica had applied it.
    next_due: (u64, Readings),
}

#[derive(Default)]
struct Heard {
    replica_id: String,
    connection: Option<PeerClient>,
    /// The number of questions so far.
    questions: u64,
    /// The number of the newest question that has got an answer.
    answered: u64,
    /// The last answer. `None`: there was none yet.
    vitals: Option<Vitals>,
    answered_at: Option<Readings>,
    /// The index that was due when the member was asked for that answer.
    due_index: u64,
    /// True if the last question got no answer.
    is_silent: bool,
    /// The time of its last question to this replica, if that came while it was silent.
    called_at: Option<Readings>,
}

impl Heard {
    fn note(&mut self, question: u64, vitals: Vitals, due_index: u64, now: Readings) {
        self.answered = self.answered.max(question);
        self.vitals = Some(vitals);
        self.answered_at = Some(now);
        self.due_index = due_index;
        self.is_silent = false;
        self.called_at = None;
    }

    /// Returns what the member's wall clock shows by now.
    fn wall_unix_ms(&self, now: Readings) -> Option<u64> {
        Some(self.vitals.as_ref()?.wall_unix_ms.saturating_add(now.elapsed_min(self.answered_at?) / 1_000_000))
    }
}

impl Members {
    /// Returns the vitals of this replica, as far as they are known without asking its disk.
    pub(crate) fn own_vitals(&self) -> Vitals {
        let ((syncs, room), applied_index) = (self.consensus.disk(), self.consensus.progress().applied_index);
        let record = self.vitals.lock();
        let use_of = |port: &Arc<Port>| PortUse {
            name: port.rules.port.to_owned(),
            connections: port.open().saturating_sub(port.standbys()) as u64,
            limit: port.rules.connections as u64,
        };
        Vitals {
            durable_index: syncs.durable_index,
            applied_index,
            oldest_sync_ms: u64::try_from(syncs.recent.as_millis()).unwrap_or(u64::MAX),
            free_bytes: room.free_bytes,
            needed_bytes: room.snapshot_bytes.saturating_add(self.snapshot_log_bytes.min(health::LOG_ROOM_BYTES)),
            snapshot_fails: room.snapshot_fails,
            wall_unix_ms: self.clock.wall_unix_ms(),
            hashes: record.hashes.iter().copied().collect(),
            unreachable: record.others.iter().filter(|(_, heard)| heard.is_silent).map(|(id, _)| *id).collect(),
            address_of_caller: String::new(),
            stays_learner: self.stays_learner,
            client_ports: self.client_ports.iter().map(use_of).collect(),
            unserved_ms: u64::try_from(self.readiness.unserved_for().as_millis()).unwrap_or(u64::MAX),
            becomes_voter: self.identity.becomes_voter(),
            queue_delay_ms: u64::try_from(self.queue_delay.recent().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Answers `PeerService.GetVitals`. `None`: this replica is shutting down or removed, and nobody must count on it.
    pub(crate) async fn tell_vitals(&self, request: VitalsRequest) -> Option<Vitals> {
        if let Some(heard) = self.vitals.lock().others.get_mut(&request.caller).filter(|heard| heard.is_silent) {
            heard.called_at = Some(self.clock.readings());
        }
        if request.examine {
            self.forget_connections();
            join(self.try_disk(), self.ask_others(|_| false)).await;
        }
        let known = self.consensus.leadership().current();
        let caller = known.nodes.get(&request.caller).filter(|_| known.leading.is_some());
        let address_of_caller = caller.map(|member| member.node.peer_address.clone()).unwrap_or_default();
        (!self.readiness.has_ended()).then(|| Vitals { address_of_caller, ..self.own_vitals() })
    }

    /// Syncs the log, and waits until that has ended or counts as slow.
    pub(super) async fn try_disk(&self) {
        if self.consensus.disk().0.oldest < SLOW_SYNC {
            // A sync that fails ends the replica, and one that hangs shows in the vitals.
            let _ = timeout(SLOW_SYNC + Duration::from_millis(10), self.consensus.try_disk()).await;
        }
    }

    /// Keeps the hash of this replica's table after an entry, for comparison with the other members.
    pub(crate) fn note_hash(&self, index: u64, hash: u64) {
        let hashes = &mut self.vitals.lock().hashes;
        hashes.push_front(TableHash { index, hash });
        hashes.truncate(KEPT_HASHES);
    }

    /// Returns the time that the wall clocks of at least half of the voters that answer have reached.
    pub(crate) fn majority_unix_ms(&self) -> u64 {
        let now = self.clock.readings();
        let nodes = self.consensus.leadership().current().nodes.clone();
        let record = self.vitals.lock();
        let clock_of = |id: &u64| match record.others.get(id) {
            Some(heard) => heard.wall_unix_ms(now).filter(|_| !heard.is_silent),
            None => (*id == self.consensus.node_id()).then(|| self.clock.wall_unix_ms()),
        };
        let mut clocks: Vec<u64> = nodes.iter().filter(|(_, it)| it.voter).filter_map(|(id, _)| clock_of(id)).collect();
        clocks.sort_unstable();
        clocks.get(clocks.len() / 2).copied().unwrap_or_else(|| self.clock.wall_unix_ms())
    }

    /// Returns the milliseconds by which this replica's wall clock is ahead of the majority's.
    pub(crate) fn clock_offset_ms(&self) -> i64 {
        self.clock.wall_unix_ms().wrapping_sub(self.majority_unix_ms()).cast_signed()
    }

    /// Returns the peer address that the raft leader has on record for this replica, if a raft leader has answered.
    pub(super) fn address_at_raft_leader(&self) -> Option<String> {
        let record = self.vitals.lock();
        let answers = record.others.values().filter(|heard| !heard.is_silent).filter_map(|heard| heard.vitals.as_ref());
        answers.map(|vitals| &vitals.address_of_caller).find(|address| !address.is_empty()).cloned()
    }

    fn queue_delays_of_others(&self) -> Vec<Duration> {
        let record = self.vitals.lock();
        let answers = record.others.values().filter(|heard| !heard.is_silent).filter_map(|heard| heard.vitals.as_ref());
        answers.map(|vitals| Duration::from_millis(vitals.queue_delay_ms)).collect()
    }

    /// Tells whether a member has said that it must not be promoted. `None`: it has not answered.
    pub(super) fn stays_learner(&self, id: u64) -> Option<bool> {
        let record = self.vitals.lock();
        let heard = record.others.get(&id).filter(|heard| heard.answered_at.is_some())?;
        Some(heard.vitals.as_ref().is_some_and(|vitals| vitals.stays_learner))
    }

    /// Tells whether a member has last said that it was added to become a voter, and may become one.
    pub(super) fn was_added_to_vote(&self, id: u64) -> bool {
        if id == self.consensus.node_id() {
            return self.identity.becomes_voter() && !self.stays_learner;
        }
        let record = self.vitals.lock();
        let vitals = record.others.get(&id).and_then(|heard| heard.vitals.as_ref());
        vitals.is_some_and(|vitals| vitals.becomes_voter && !vitals.stays_learner)
    }

    /// Tells whether the last question to a member got no answer.
    pub(super) fn is_silent(&self, id: u64) -> bool {
        self.vitals.lock().others.get(&id).is_some_and(|heard| heard.is_silent)
    }

    /// Tells whether a member that does not answer this replica still calls it.
    pub(super) fn calls_one_way(&self, id: u64) -> bool {
        let called_at = self.vitals.lock().others.get(&id).and_then(|heard| heard.called_at);
        let longest_round = ASK_INTERVAL + 2 * self.peers.patience(ANSWER_TIMEOUT);
        called_at.is_some_and(|at| Duration::from_nanos(self.clock.readings().elapsed_min(at)) <= longest_round)
    }

    /// Returns the index that every member must have by now.
    pub(super) fn due_index(&self) -> u64 {
        self.vitals.lock().due_index
    }

    /// Makes the next question to each member open a new connection.
    pub(super) fn forget_connections(&self) {
        // bug_health_over_old_connections: nobody notices a fault that breaks only new connections.
        if !tenure_lease::bug!("bug_health_over_old_connections") {
            self.vitals.lock().others.values_mut().for_each(|heard| heard.connection = None);
        }
    }

    /// Returns the reports of all members that answer, this one included.
    pub(super) fn reports(&self) -> Reports {
        let RaftLeadership { nodes, voters, raft_leader, .. } = &*self.consensus.leadership().current();
        let (own, majority_ms, now) = (self.own_vitals(), self.majority_unix_ms(), self.clock.readings());
        let record = self.vitals.lock();
        let reports = nodes.iter().filter_map(|(&id, member)| {
            let (vitals, wall_ms, due_index) = if id == self.consensus.node_id() {
                (&own, own.wall_unix_ms, record.due_index)
            } else {
                let heard = record.others.get(&id).filter(|heard| !heard.is_silent)?;
                (heard.vitals.as_ref()?, heard.wall_unix_ms(now)?, heard.due_index)
            };
            let clock_offset_ms = wall_ms.wrapping_sub(majority_ms).cast_signed();
            let peer_address = member.node.peer_address.clone();
            Some((
                id,
                Report { vitals: vitals.clone(), is_voter: member.voter, peer_address, clock_offset_ms, due_index },
            ))
        });
        Reports { members: reports.collect(), voters: voters.clone(), raft_leader: *raft_leader }
    }

    /// Asks the other members every second, and stops this replica if a majority has another table. Never returns.
    pub(crate) async fn follow_vitals(self) {
        let mut leadership = self.consensus.leadership();
        for round in 1_u64.. {
            let changes = leadership.current().changes;
            if round.is_multiple_of(ROUNDS_PER_CONNECTION) || self.readiness.unserved_for() >= STRANDED_AFTER {
                self.forget_connections();
            }
            self.ask_others(|_| false).await;
            self.queue_delay.compare_with(self.queue_delays_of_others());
            if let Some(index) = self.reports().outvoted_at(self.consensus.node_id()) {
                self.consensus.stop_as_diverged(&format!(
                    "after entry {index}, this replica has a different lease table from the quorum. Its data or its \
                     memory is damaged, or a member was restored from an older copy"
                ));
            }
            // A replica that has just found a raft leader begins to serve, and needs the time of the others soon.
            tokio::select! {
                biased;
                () = tokio::time::sleep(ASK_INTERVAL) => {}
                Ok(_) = leadership.wait_for(|now| now.changes != changes) => {}
            }
            if leadership.current().changes != changes {
                tokio::time::sleep(WRITES_FIRST).await;
            }
        }
    }

    /// Looks at the free space, and asks the other members. `examine` says for each whether it shall try its disk and its
    /// links first.
    pub(super) async fn ask_others(&self, examine: impl Fn(u64) -> bool) {
        let (nodes, now) = (self.consensus.leadership().current().nodes.clone(), self.clock.readings());
        {
            let mut record = self.vitals.lock();
            record.others.retain(|id, heard| nodes.get(id).is_some_and(|it| it.node.replica_id == heard.replica_id));
            if Duration::from_nanos(now.elapsed_min(record.next_due.1)) >= MAX_LAG {
                record.due_index = record.next_due.0;
                record.next_due = (self.consensus.progress().applied_index, now);
            }
        }
        let mut questions = Vec::new();
        for (&id, member) in nodes.iter().filter(|(id, _)| **id != self.consensus.node_id()) {
            questions.push(self.ask(id, &member.node, examine(id)));
        }
        let _ = join(timeout(SLOW_SYNC, self.consensus.measure_room()), join_all(questions)).await;
    }

    /// Asks one member, and acts on the result at once, because another member may take long.
    pub(super) async fn ask(&self, id: u64, node: &Node, examine: bool) {
        let (mut peer, due_index, question) = {
            let record = &mut *self.vitals.lock();
            let unheard = || Heard { replica_id: node.replica_id.clone(), ..Heard::default() };
            let heard = record.others.entry(id).or_insert_with(unheard);
            heard.questions += 1;
            let peer = heard.connection.get_or_insert_with(|| self.peers.dial_patiently(id, node));
            (peer.clone(), record.due_index, heard.questions)
        };
        let mut patience = self.peers.timing().patience_with(id, ANSWER_TIMEOUT);
        if examine {
            patience += self.peers.patience(ANSWER_TIMEOUT);
        }
        let answer =
            timeout(patience, peer.get_vitals(VitalsRequest { caller: self.consensus.node_id(), examine })).await;
        if let Some(heard) = self.vitals.lock().others.get_mut(&id).filter(|it| it.replica_id == node.replica_id) {
            match answer {
                Ok(Ok(vitals)) => heard.note(question, vitals.into_inner(), due_index, self.clock.readings()),
                // A later question was answered in the meantime.
                _ if heard.answered > question => {}
                _ => (heard.is_silent, heard.connection) = (true, None),
            }
        }
        self.desert_unfit_leaders();
    }
}
