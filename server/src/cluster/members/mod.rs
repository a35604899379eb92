//! The members of the cluster: founding, adding, promoting, removing, replacing.
//!
//! Every replica takes such a change and brings it to the raft leader, which alone can make it (`changes.rs`).
//! `founding.rs` bootstraps a cluster, as `roll_call.rs` decides and `init.rs` requests. `own_membership.rs` and
//! `addresses.rs` keep what the cluster and this replica know of each other true. `vitals.rs` gathers facts about the
//! members, `health.rs` and `progress.rs` judge them, and `autopilot.rs` and `desertion.rs` act on that. `under_way.rs`
//! finishes what was interrupted, `survey.rs` tells their versions, and `file_reports.rs` the state of their files.
//! `successor.rs` stops the members of a cluster that was replaced.

mod addresses;
mod autopilot;
mod changes;
mod desertion;
mod error;
mod file_reports;
mod founding;
mod health;
mod init;
mod old_cluster;
mod own_membership;
mod progress;
mod roll_call;
mod successor;
mod survey;
mod under_way;
mod vitals;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure_proto::peer::v1::{
    ChangeMembersRequest, ChangeMembersResponse, HelloResponse, MemberNode, SetLogLevelRequest,
    change_members_request::Change,
};

pub(crate) use self::{
    error::MembershipError,
    init::Init,
    old_cluster::{OldCluster, refuse_old_cluster},
    survey::Survey,
};
use crate::{
    base::{
        backoff::{Backoff, RETRY_DELAY},
        clock::Clock,
        queue_delay::QueueDelay,
    },
    cluster::{
        consensus::{Consensus, RaftLeadership},
        peer::{Kept, Node, PeerError, Peers},
        readiness::Readiness,
    },
    config::{Addresses, Config},
    ports::admission::Port,
    storage::identity::Identity,
};

/// The time that a change may wait for a raft leader that takes it.
const RAFT_LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that another replica has to become raft leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a replica connects to all members for a client. Clients take turns, so this bounds the rate of
/// connections, which would otherwise use up the ports that Raft needs.
const PAUSE_BEFORE_CALLING_ALL: Duration = Duration::from_millis(50);
/// The time that a replica has to confirm its log level.
const LOG_LEVEL_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest time between two looks at something that does not announce its changes, such as another replica.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of polls between two log lines that say the same.
const POLLS_PER_LOG_LINE: u32 = 10;

/// Changes the members of the cluster, from any replica. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Members {
    identity: Identity,
    consensus: Consensus,
    peers: Peers,
    advertise: Addresses,
    /// The connection for questions that come often.
    raft_leader: Arc<Mutex<Kept>>,
    clock: Arc<dyn Clock>,
    health: Arc<Mutex<progress::HealthRecord>>,
    vitals: Arc<Mutex<vitals::VitalsRecord>>,
    /// The node ids and peer addresses of `[[members]]`.
    configured: Arc<[(u64, String)]>,
    /// True if the configuration has `bootstrap = true`.
    would_bootstrap: bool,
    init: Arc<init::InitState>,
    old_caller: Arc<Mutex<Option<successor::OldCaller>>>,
    snapshot_log_bytes: u64,
    stays_learner: bool,
    client_ports: Arc<[Arc<Port>]>,
    readiness: Readiness,
    pub(crate) queue_delay: QueueDelay,
    /// The lock of a raft leader that checks a change of the members and makes it.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// The reading of the machine's clock at the start, which tells this process from a clone.
    process_id: u64,
}

/// Makes a change for another replica: the answer to `PeerService.ChangeMembers`.
pub(crate) async fn serve(members: &Members, request: ChangeMembersRequest) -> ChangeMembersResponse {
    if let Some(Change::Add(moved)) = request.change.as_ref().filter(|_| request.pass_on) {
        members.follow_move(moved.id, &moved.peer_address).await;
    }
    let result = if request.pass_on && members.consensus.leadership().current().raft_leader.is_some() {
        members.change_at_raft_leader(ChangeMembersRequest { pass_on: false, ..request }).await
    } else {
        members.change(request).await
    };
    ChangeMembersResponse { error: result.err().map(Into::into) }
}

impl Members {
    pub(crate) fn new(
        config: &Config,
        identity: Identity,
        consensus: Consensus,
        peers: Peers,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            identity,
            consensus,
            peers,
            advertise: config.advertise.clone(),
            raft_leader: Arc::default(),
            process_id: clock.readings().boottime_ns,
            readiness: Readiness::new(),
            queue_delay: QueueDelay::default(),
            clock,
            health: Arc::default(),
            vitals: Arc::default(),
            configured: config.initial_members.clone().into(),
            would_bootstrap: config.bootstrap,
            init: Arc::default(),
            old_caller: Arc::default(),
            snapshot_log_bytes: config.snapshot_log_bytes,
            stays_learner: config.stays_learner,
            client_ports: Arc::default(),
            changing: Arc::default(),
        }
    }

    /// Names the ports for clients, their readiness and their delay, of which this replica tells the others.
    pub(crate) fn serving_at(
        self,
        client_ports: Vec<Arc<Port>>,
        readiness: Readiness,
        queue_delay: QueueDelay,
    ) -> Self {
        Self { client_ports: client_ports.into(), readiness, queue_delay, ..self }
    }

    pub(crate) fn process_id(&self) -> u64 {
        self.process_id
    }

    /// Returns what makes no member unhealthy, but endangers leases.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.old_caller_warning().into_iter().chain(self.reports().crowded_ports()).collect()
    }

    /// Asks all members for their versions.
    pub(crate) async fn survey(&self) -> Survey {
        Survey::take(&self.consensus, &self.peers).await
    }

    /// Changes the log level of all members, this one included. Returns the result of each, with its node id.
    pub(crate) async fn set_log_level(&self, request: &SetLogLevelRequest) -> Vec<(u64, Result<(), String>)> {
        tokio::time::sleep(PAUSE_BEFORE_CALLING_ALL).await;
        let nodes = self.consensus.leadership().current().nodes.clone();
        let results = nodes.iter().map(|(id, member)| async move {
            let mut peer = self.peers.dial(*id, &member.node);
            let answer = peer.set_log_level(request.clone());
            let result = match tokio::time::timeout(self.peers.patience(LOG_LEVEL_TIMEOUT), answer).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(status)) => Err(PeerError::from(status).to_string()),
                Err(_) => Err("it did not respond in time".to_owned()),
            };
            (*id, result)
        });
        futures::future::join_all(results).await
    }

    /// Adds the empty replica at `peer_address` as a learner and waits until it has caught up with the log. Then makes
    /// it a voter, unless `learner_only`.
    pub(crate) async fn add(
        &self,
        node_id: u64,
        peer_address: String,
        learner_only: bool,
    ) -> Result<(), MembershipError> {
        let add = Change::Add(MemberNode { id: node_id, peer_address, ..MemberNode::default() });
        self.change_at_raft_leader(ChangeMembersRequest { becomes_voter: Some(!learner_only), ..request(add) }).await?;
        if learner_only {
            return Ok(());
        }
        self.change_at_raft_leader(request(Change::Promote(node_id))).await
    }

    /// Removes a voter or a learner.
    pub(crate) async fn remove(&self, node_id: u64) -> Result<(), MembershipError> {
        self.change_at_raft_leader(request(Change::Remove(node_id))).await
    }

    /// Hands raft leadership to a voter, and returns the node id of the new raft leader. 0 leaves the choice to the
    /// present one.
    pub(crate) async fn transfer_leader(&self, to: u64) -> Result<u64, MembershipError> {
        let mut leadership = self.consensus.leadership();
        let before = leadership.current().raft_leader;
        self.change_at_raft_leader(request(Change::TransferTo(to))).await?;
        let has_changed = |now: &RaftLeadership| {
            now.raft_leader.is_some_and(|id| if to == 0 { Some(id) != before } else { id == to })
        };
        match tokio::time::timeout(self.peers.patience(TRANSFER_TIMEOUT), leadership.wait_for(has_changed)).await {
            Ok(Ok(now)) => Ok(now.raft_leader.unwrap_or(to)),
            _ => Err(MembershipError::OutcomeUnknown(
                "Raft leadership was handed over, but this replica does not know of a new Raft leader yet: check the \
                 cluster status"
                    .to_owned(),
            )),
        }
    }

    /// Finds the raft leader and has it make a change.
    async fn change_at_raft_leader(&self, change: ChangeMembersRequest) -> Result<(), MembershipError> {
        let mut leadership = self.consensus.leadership();
        let mut backoff = Backoff::new(RETRY_DELAY, POLL_INTERVAL);
        let mut waited = Duration::ZERO;
        loop {
            let found = leadership.wait_for(|now| now.raft_leader.is_some());
            let Ok(Ok(known)) = tokio::time::timeout(RAFT_LEADER_TIMEOUT, found).await else {
                return Err(MembershipError::NoRaftLeader(RAFT_LEADER_TIMEOUT));
            };
            let result = match known.raft_leader.and_then(|id| Some((id, known.nodes.get(&id)?))) {
                Some((id, member)) if id != self.consensus.node_id() => {
                    self.change_at(id, &member.node, change.clone()).await
                }
                _ => self.change(change.clone()).await,
            };
            match result {
                // That replica does not lead any more, or does not lead yet: others know of its election before it has
                // applied the first entry of its term.
                Err(MembershipError::NotLeader) if waited < RAFT_LEADER_TIMEOUT => {
                    let delay = backoff.next_delay();
                    let _ = tokio::time::timeout(delay, leadership.wait_for(|now| *now != *known)).await;
                    waited += delay;
                }
                Err(MembershipError::NotLeader) => return Err(MembershipError::NoRaftLeader(RAFT_LEADER_TIMEOUT)),
                result => return result,
            }
        }
    }

    /// Has another replica make a change, or with `pass_on` bring it to the raft leader.
    async fn change_at(&self, id: u64, node: &Node, request: ChangeMembersRequest) -> Result<(), MembershipError> {
        let answer = self.peers.dial(id, node).change_members(request).await.map_err(PeerError::from)?;
        answer.into_inner().error.map_or(Ok(()), |error| Err(error.into()))
    }
}

fn request(change: Change) -> ChangeMembersRequest {
    ChangeMembersRequest { change: Some(change), ..ChangeMembersRequest::default() }
}

/// Returns the record of a replica that answered at `address`.
fn node_of(hello: &HelloResponse, address: &str) -> Node {
    let peer_address = if hello.peer_address.is_empty() { address.to_owned() } else { hello.peer_address.clone() };
    Node {
        peer_address,
        client_address: hello.client_address.clone(),
        http_address: hello.http_address.clone(),
        replica_id: hello.replica_id.clone(),
    }
}
