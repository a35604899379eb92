//! `ClusterService`: the cluster as operators see and change it.

use std::{sync::Arc, time::Duration};

use tenure_lease::{LeaseTable, Limits, Totals};
use tenure_proto::{
    peer::v1::{MemberProgress, outcome},
    v1::{self, cluster_service_server::ClusterService},
};
use tonic::{Request, Response, Status};

use super::{ReplicaParts, Service, access::permissions_of, backup, call_timeout, status, submit, validate};
use crate::{
    api::access::{Access, Need, Verb},
    cluster::members::{Init, Survey},
    replica::applied::{AppliedState, Progress},
    storage::{
        disk::{BlockingWorkLost, run_blocking},
        wire::format::{VERSION, WITH_WAITING},
    },
};

/// The progress of the members, if a raft leader has told it.
pub(super) type Reported = Option<Arc<[MemberProgress]>>;

pub(in crate::api) struct Cluster(pub(in crate::api) Arc<Service>);

impl Cluster {
    /// Returns the members, and whether a raft leader told how far they are. With a survey, they have their health.
    async fn members(&self, examined: Option<&(Survey, Reported)>) -> (Vec<v1::Member>, bool) {
        let members = self.0.parts.members.clone();
        // Any replica but the raft leader asks that one, once for all callers.
        let progress = match examined {
            Some((_, progress)) => progress.clone(),
            None => self.0.progress.get(async move { members.progress(false).await }).await.flatten(),
        };
        let known = self.0.headers.leadership.current();
        let own_id = self.0.parts.consensus.node_id();
        let members = known.nodes.iter().map(|(id, member)| {
            let reported = progress.iter().flat_map(|members| members.iter()).find(|member| member.node_id == *id);
            v1::Member {
                node_id: *id,
                role: if member.voter { v1::member::Role::Voter } else { v1::member::Role::Learner }.into(),
                client_address: member.node.client_address.clone(),
                peer_address: member.node.peer_address.clone(),
                http_address: member.node.http_address.clone(),
                replica_id: member.node.replica_id.clone(),
                is_raft_leader: known.raft_leader == Some(*id),
                matched_index: reported.map_or(0, |member| member.matched_index),
                reachable: *id == own_id || reported.is_some_and(|member| member.reachable),
                health: examined.map(|(survey, _)| health(*id, reported, survey, known.voters.change_of(*id))),
            }
        });
        (members.collect(), progress.is_some())
    }

    fn under_way(&self) -> Vec<String> {
        let mut operations = self.0.parts.members.under_way();
        if let Some(in_use) = self.0.parts.applied_state.founded_version().filter(|in_use| *in_use < VERSION) {
            operations.push(format!(
                "the upgrade from cluster version {in_use} to {VERSION}, which `tenure cluster upgrade --finish` \
                 completes"
            ));
        }
        operations
    }
}

/// Combines what the raft leader has reported of a member with what the member itself has answered. `change` is
/// what a joint membership does to it.
fn health(id: u64, reported: Option<&MemberProgress>, survey: &Survey, change: Option<&str>) -> v1::MemberHealth {
    let answer = survey.0.get(&id).cloned().unwrap_or(Err("was added just now"));
    let unfinished = change.map(|change| format!("{change}, and that change is not finished"));
    let (problem, unchanged_ms) = match (reported, &answer) {
        (Some(reported), _) if !reported.problem.is_empty() => (reported.problem.as_str(), reported.unchanged_ms),
        (_, Err(why)) => (*why, 0),
        (None, _) => ("is running, but there is no Raft leader", 0),
        (Some(reported), _) => unfinished.as_deref().map_or(("", reported.unchanged_ms), |problem| (problem, 0)),
    };
    let unchanged_for = Duration::from_millis(unchanged_ms).try_into().ok().filter(|_| unchanged_ms != 0);
    let health = v1::MemberHealth { problem: problem.to_owned(), unchanged_for, ..Default::default() };
    let Ok(answer) = answer else { return health };
    v1::MemberHealth {
        round_trip: answer.round_trip.try_into().ok(),
        version: answer.version,
        supported_version: answer.supported,
        needed_version: answer.needed,
        would_bootstrap: answer.would_bootstrap,
        restart_problem: answer.files.restart_problem,
        rejected_files: answer.files.rejected,
        ..health
    }
}

/// Returns the need of a call about the cluster. The layer in front of this service has checked it.
pub(super) const fn of_cluster(verb: Verb) -> Need<'static> {
    Need { verb, namespace: None, name: None, holder: None }
}

/// A summary of the lease table at one applied index.
#[derive(Clone, Copy, Debug)]
pub(super) struct TableSummary {
    progress: Progress,
    totals: Totals,
    /// The longest duration that was granted. `None`: finding it needs a visit to every lease, as the hash does.
    longest_ms: Option<u32>,
    /// The hash of the whole table, if the caller has asked for it.
    state_hash: Option<u64>,
}

impl TableSummary {
    /// Summarizes the `table` of `applied_state`. The caller holds the table, so that nothing is applied in between.
    fn now(table: &LeaseTable, applied_state: &AppliedState) -> Self {
        let longest_ms = (table.version() >= WITH_WAITING).then(|| table.longest_granted_ms());
        Self { progress: applied_state.progress(), totals: table.totals(), longest_ms, state_hash: None }
    }

    /// Summarizes the table and hashes every lease in it.
    async fn hashed(parts: Arc<ReplicaParts>) -> Result<Self, BlockingWorkLost> {
        let applied_state = Arc::clone(&parts.applied_state);
        let hashing = move || {
            let (now, frozen) = {
                let table = applied_state.table.read();
                let longest_ms = Some(table.longest_granted_ms());
                (Self { longest_ms, ..Self::now(&table, &applied_state) }, table.freeze())
            };
            Self { state_hash: Some(frozen.state_hash()), ..now }
        };
        run_blocking(&*parts.disk, hashing).await
    }
}

#[tonic::async_trait]
impl ClusterService for Cluster {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        let TableSummary { progress, totals, longest_ms, state_hash } = if request.get_ref().include_state_hash {
            let hashed = self.0.hashes.get(TableSummary::hashed(Arc::clone(&self.0.parts))).await;
            hashed.and_then(Result::ok).ok_or_else(status::shutting_down)?
        } else {
            TableSummary::now(&self.0.parts.applied_state.table.read(), &self.0.parts.applied_state)
        };
        let asking = self.0.parts.members.clone();
        let survey = match request.get_ref().include_health {
            true => {
                self.0.surveys.get(async move { tokio::join!(asking.survey_with_files(), asking.progress(true)) }).await
            }
            false => None,
        };
        let (members, progress_known) = self.members(survey.as_ref()).await;
        let Limits { leases_per_namespace, waiters_per_lease } = self.0.parts.applied_state.table.read().limits();
        let raft = self.0.parts.consensus.progress();
        let warnings =
            survey.as_ref().map(|(survey, _)| [survey.file_warnings(), self.0.parts.members.warnings()].concat());
        Ok(Response::new(v1::StatusResponse {
            header: self.0.headers.at(progress.revision),
            members,
            term: self.0.headers.leadership.current().term,
            last_log_index: raft.last_log_index,
            applied_index: progress.index,
            snapshot_index: raft.snapshot_index,
            lease_clock_ms: progress.clock.0,
            leases: totals.leases,
            held: totals.held,
            waiters: totals.waiters,
            watches: self.0.parts.watches.open_watches() as u64,
            // Some clients compare this field without asking for it. A constant would make any replicas look equal.
            state_hash: state_hash.unwrap_or_else(|| self.0.parts.consensus.node_id()),
            version: tenure_text::version::reported(),
            progress_known,
            policy_digest: self.0.parts.access.as_ref().map(Access::policy_digest).unwrap_or_default(),
            backup_age: survey.as_ref().and_then(|(survey, _)| survey.backup_age()?.try_into().ok()),
            cluster_version: survey.and_then(|(survey, _)| survey.cluster_version()).unwrap_or(0),
            limits: Some(v1::ClusterLimits { leases_per_namespace, waiters_per_lease }),
            max_round_trip: self.0.parts.config.raft.max_round_trip().try_into().ok(),
            warnings: warnings.unwrap_or_default(),
            under_way: self.under_way(),
            longest_duration: longest_ms.and_then(|ms| Duration::from_millis(ms.into()).try_into().ok()),
        }))
    }

    type BackupStream = backup::Responses;
    async fn backup(&self, request: Request<v1::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        backup::backup(Arc::clone(&self.0), request).await.map(Response::new)
    }

    async fn set_limits(
        &self,
        request: Request<v1::SetLimitsRequest>,
    ) -> Result<Response<v1::SetLimitsResponse>, Status> {
        let (command, permissions) = (validate::set_limits(request.get_ref())?, permissions_of(&request));
        let (router, _) = self.0.router_for(&permissions, request.extensions().get());
        let (timeout, _turn) = (call_timeout(request.metadata()), self.0.configuring.lock().await);
        if let Some(outcome::Kind::Refused(refusal)) = submit(&router, command, timeout).await?.kind {
            return Err(status::refused(refusal, ""));
        }
        let v1::SetLimitsRequest { leases_per_namespace, waiters_per_lease, finish_upgrade } = *request.get_ref();
        if leases_per_namespace != 0 || waiters_per_lease != 0 {
            permissions.record_change(&of_cluster(Verb::Configure), "LIMITS_CHANGED", |_| {});
        }
        if finish_upgrade {
            permissions.record_change(&of_cluster(Verb::Configure), "UPGRADE_FINISHED", |_| {});
        }
        // The next status of this replica shall show the limits. They are in force even if this fails.
        let _ = self.0.parts.reads.barrier(timeout).await;
        Ok(Response::new(v1::SetLimitsResponse { header: self.0.header() }))
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        let (wanted, _turn) = (validate::set_log_level(request.get_ref())?, self.0.configuring.lock().await);
        permissions_of(&request).record_change(&of_cluster(Verb::Configure), "LOG_LEVEL_CHANGED", |_| {});
        let mut answer = v1::SetLogLevelResponse { header: self.0.header(), ..Default::default() };
        for (id, result) in self.0.parts.members.set_log_level(&wanted).await {
            match result {
                Ok(()) => answer.changed.push(id),
                Err(why) => drop(answer.failed.insert(id, why)),
            }
        }
        Ok(Response::new(answer))
    }

    async fn init(&self, request: Request<v1::InitRequest>) -> Result<Response<v1::InitResponse>, Status> {
        let outcome = self.0.parts.members.init(call_timeout(request.metadata())).await;
        let outcome = outcome.map_err(|error| status::membership(&error))?;
        let members = self.members(None).await.0;
        let mut response = v1::InitResponse { header: self.0.header(), members, ..Default::default() };
        if let Init::Created { restored_from } = outcome {
            permissions_of(&request).record_change(&of_cluster(Verb::Members), "CLUSTER_BOOTSTRAPPED", |_| {});
            response.created = true;
            response.restored_from = restored_from;
        }
        Ok(Response::new(response))
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        let permissions = permissions_of(&request);
        let request = validate::add_member(request.into_inner())?;
        self.0
            .parts
            .members
            .add(request.node_id, request.peer_address, request.learner_only)
            .await
            .map_err(|error| status::membership(&error))?;
        permissions.record_change(&of_cluster(Verb::Members), "MEMBER_ADDED", |_| {});
        Ok(Response::new(v1::AddMemberResponse { header: self.0.header(), members: self.members(None).await.0 }))
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        let node_id = validate::remove_member(request.get_ref())?;
        self.0.parts.members.remove(node_id).await.map_err(|error| status::membership(&error))?;
        permissions_of(&request).record_change(&of_cluster(Verb::Members), "MEMBER_REMOVED", |_| {});
        // This replica may not have applied the change yet. If it is the removed one, it never does.
        let members = self.members(None).await.0.into_iter().filter(|member| member.node_id != node_id).collect();
        Ok(Response::new(v1::RemoveMemberResponse { header: self.0.header(), members }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let raft_leader_id = self
            .0
            .parts
            .members
            .transfer_leader(request.get_ref().node_id)
            .await
            .map_err(|error| status::membership(&error))?;
        permissions_of(&request).record_change(&of_cluster(Verb::Members), "RAFT_LEADER_CHANGED", |_| {});
        Ok(Response::new(v1::TransferLeaderResponse { header: self.0.header(), raft_leader_id }))
    }
}
