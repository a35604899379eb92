//! The health of a cluster with replicas of the first release. Those tell no versions, and as raft leader they tell only
//! their own clients how far the members are. So every replica is asked, and the answers are put together.

use std::{collections::BTreeSet, time::Duration};

use tenure_client::{
    Client,
    v1::{Member, StatusRequest, StatusResponse},
};
use tokio::task::JoinSet;

/// The cluster version that the first release supports.
const FIRST_VERSION: u32 = 1;
/// The version that the second release reports for a member that tells none.
const ASSUMED_VERSION: u32 = 4;
/// The number of entries that a healthy member may lack.
const MAX_LAG: u64 = 200;
/// The time that a replica has to answer. The first release hashes all leases for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Tells whether the first release has made this answer. Every later one tells the limits.
const fn is_of_first_release(status: &StatusResponse) -> bool {
    status.limits.is_none()
}

fn served_by(status: &StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.served_by)
}

fn supported_by(member: &Member) -> Option<u32> {
    member.health.as_ref().map(|health| health.supported_version).filter(|version| *version != 0)
}

/// Returns the status with what the other replicas know, if one of them may run the first release.
pub(super) async fn complete(client: &Client, status: StatusResponse) -> StatusResponse {
    let has_old_member = status.members.iter().filter_map(supported_by).any(|version| version <= ASSUMED_VERSION);
    if !is_of_first_release(&status) && !has_old_member {
        return status;
    }
    // Such a cluster has neither TLS nor users. Its advertised addresses may be out of reach from here.
    let advertised = status.members.iter().map(|member| member.client_address.clone());
    let addresses: BTreeSet<String> = client.endpoints().into_iter().chain(advertised).collect();
    let ask = |address: String| async move {
        let client = Client::builder().endpoints([address]).request_timeout(ANSWER_TIMEOUT).build().ok()?;
        client.raw().cluster_status(StatusRequest { include_health: true, ..StatusRequest::default() }).await.ok()
    };
    let cluster_id = |status: &StatusResponse| status.header.as_ref().map(|header| header.cluster_id.clone());
    let asking: JoinSet<_> = addresses.into_iter().map(ask).collect();
    let mut answers: Vec<_> = asking.join_all().await.into_iter().flatten().collect();
    answers.retain(|answer| cluster_id(answer) == cluster_id(&status));
    answers.push(status.clone());
    let best = answers.iter().max_by_key(|answer| (answer.progress_known, !is_of_first_release(answer)));
    combine(best.cloned().unwrap_or(status), &answers)
}

fn combine(mut status: StatusResponse, answers: &[StatusResponse]) -> StatusResponse {
    let old = || answers.iter().filter(|answer| is_of_first_release(answer));
    let leads = |answer: &&StatusResponse| {
        answer.members.iter().any(|member| member.node_id == served_by(answer) && member.is_raft_leader)
    };
    let raft_leader = old().filter(leads).max_by_key(|answer| answer.term).filter(|_| !status.progress_known);
    let progress_known = status.progress_known;
    for member in &mut status.members {
        let (id, is_silent) = (member.node_id, member.health.is_some() && supported_by(member).is_none());
        let health = member.health.get_or_insert_default();
        if let Some(own) = old().find(|answer| served_by(answer) == id) {
            health.version.clone_from(&own.version);
            (health.supported_version, health.needed_version) = (FIRST_VERSION, FIRST_VERSION);
        }
        match raft_leader {
            _ if is_silent || progress_known => {}
            Some(raft_leader) => health.problem = problem_of(id, raft_leader),
            None => {
                "is not known to follow a Raft leader: list all replicas in --endpoints".clone_into(&mut health.problem)
            }
        }
    }
    if old().next().is_some() {
        status.cluster_version = FIRST_VERSION;
    }
    status
}

/// Returns the problem of a member as a raft leader of the first release sees it, or nothing if it is healthy.
fn problem_of(id: u64, raft_leader: &StatusResponse) -> String {
    match raft_leader.members.iter().find(|member| member.node_id == id).filter(|member| member.reachable) {
        None => "does not respond to the Raft leader".to_owned(),
        Some(member) => match raft_leader.last_log_index.saturating_sub(member.matched_index) {
            lag if lag > MAX_LAG || member.matched_index == 0 => format!("is {lag} entries behind"),
            _ => String::new(),
        },
    }
}
