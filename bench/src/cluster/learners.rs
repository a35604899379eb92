//! Adds learners that serve clients to a new cluster of Tenure.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_proto::v1::{AddMemberRequest, cluster_service_client::ClusterServiceClient};

use super::{Cluster, READY_TIMEOUT, tenure};
use crate::{clock, connect};

impl Cluster {
    /// Starts and adds so many learners, and waits until they are ready.
    pub(crate) async fn add_learners(&mut self, count: usize) -> anyhow::Result<()> {
        for _ in 0..count {
            let ours = self.binaries.as_ref().zip(self.dir.as_ref());
            let (binaries, dir) = ours.context("this program did not start the cluster")?;
            let id = self.members.len() + 1;
            binaries.certificates.iter().try_for_each(|all| all.add_member(id))?;
            let ports = (0..tenure::PORTS).map(|_| tenure_launch::ports::find()).collect::<anyhow::Result<_>>()?;
            let member = tenure::member(binaries, dir.path(), id, ports, &[])?;
            let peer_address = member.launch.as_ref().context("the learner was not started")?.delay.front.clone();
            self.members.push(member);
            self.restart(id - 1)?;
            let request = AddMemberRequest { node_id: id as u64, peer_address, learner_only: true };
            let mut voter = ClusterServiceClient::new(connect::channel(&self.members[0].client).await?);
            let begun = clock::now();
            // The cluster rejects a replica that does not listen yet.
            while let Err(status) = voter.add_member(request.clone()).await {
                self.all_live()?;
                ensure!(begun.passed() < READY_TIMEOUT, "learner {id} was not added: {status}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        self.ready().await
    }
}
