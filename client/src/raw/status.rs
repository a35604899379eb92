//! The status of the cluster from a replica that knows it. One that is empty or cut off responds too.

use tenure_proto::v1::{StatusRequest, StatusResponse};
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

fn knowledge(status: &StatusResponse) -> (bool, bool) {
    (status.progress_known, !status.members.is_empty())
}

impl RawClient {
    /// Returns the status as [`cluster_status`](Self::cluster_status) does. If that replica has no contact with a raft
    /// leader, it asks all other endpoints for one attempt timeout, and returns the best informed response.
    ///
    /// # Errors
    /// The errors of every read.
    pub async fn best_cluster_status(&self, request: StatusRequest) -> Result<StatusResponse, Error> {
        let mut best = self.cluster_status(request).await?;
        if best.progress_known {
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
        while !best.progress_known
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
