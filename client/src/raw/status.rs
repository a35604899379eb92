//! The status of the cluster from a replica that knows it. One that is empty or cut off responds too.

use tenure_proto::v1::{Member, StatusRequest, StatusResponse, member::Role};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    base::error::Error,
    raw::client::RawClient,
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        shared::cluster_service,
    },
};

/// Tells whether a response comes from a Raft leader that a quorum follows. A partitioned one also reports progress,
/// until it steps down.
fn has_quorum(status: &StatusResponse) -> bool {
    let voters = || status.members.iter().filter(|member| member.role() == Role::Voter);
    // A member that did not respond to the health survey has no version.
    let responds =
        |member: &&Member| member.reachable && member.health.as_ref().is_none_or(|it| it.supported_version != 0);
    status.progress_known && voters().filter(responds).count() > voters().count() / 2
}

fn knowledge(status: &StatusResponse) -> (bool, bool, bool) {
    (has_quorum(status), status.progress_known, !status.members.is_empty())
}

impl RawClient {
    /// Returns the status, like [`cluster_status`](Self::cluster_status). If the responding replica has no contact with
    /// a quorum, it queries all other endpoints for up to one attempt timeout, and returns the most complete response.
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors).
    pub async fn best_cluster_status(&self, request: StatusRequest) -> Result<StatusResponse, Error> {
        let mut best = self.cluster_status(request).await?;
        if has_quorum(&best) {
            return Ok(best);
        }
        let transport = self.transport();
        let asked = transport.endpoints.current_address();
        let mut others = JoinSet::new();
        for address in transport.endpoints.addresses().iter().filter(|address| **address != asked) {
            let link = Link::new(address);
            let channel =
                AttemptChannel::new(transport.endpoints.channel(&link), transport.token.clone(), SentFlag::default());
            let call = async move { (cluster_service(channel).status(request).await, link) };
            others.spawn(timeout(transport.attempt_timeout.min(transport.request_timeout), call));
        }
        while !has_quorum(&best)
            && let Some(result) = others.join_next().await
        {
            if let Ok(Ok((Ok(status), link))) = result
                && knowledge(status.get_ref()) > knowledge(&best)
            {
                transport.endpoints.move_to(&link);
                best = status.into_inner();
            }
        }
        Ok(best)
    }
}

#[cfg(test)]
mod tests {
    use tenure_proto::v1::MemberHealth;

    use super::*;

    fn status(progress_known: bool, reachable: [bool; 3]) -> StatusResponse {
        let member = |reachable| Member { role: Role::Voter.into(), reachable, ..Member::default() };
        StatusResponse { progress_known, members: reachable.map(member).into(), ..StatusResponse::default() }
    }

    #[test]
    fn view_of_the_quorum_is_preferred_to_that_of_any_partitioned_replica() {
        let empty = StatusResponse::default();
        let follower = status(false, [false, false, true]);
        let old_leader = status(true, [false, false, true]);
        let quorum = status(true, [true, true, false]);
        assert!([&empty, &follower, &old_leader, &quorum].map(knowledge).is_sorted_by(|less, more| less < more));
        assert!(has_quorum(&quorum) && !has_quorum(&old_leader));
    }

    #[test]
    fn member_that_missed_the_survey_does_not_count() {
        let mut just_partitioned = status(true, [true; 3]);
        just_partitioned.members[1..].iter_mut().for_each(|member| member.health = Some(MemberHealth::default()));
        assert!(!has_quorum(&just_partitioned));
    }
}
