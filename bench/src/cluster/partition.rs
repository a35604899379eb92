//! Partitions a follower from its peers. Clients can still reach it.
//!
//! The peer proxies silently discard the bytes of every connection to or from the follower.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use tenure_text::errln;
use tokio::time::{sleep, timeout};

use super::{
    Cluster, MEMBERS, Status,
    filter::{Block, Effect, Filter},
};

/// The time that a member has to report its state, and that the follower has to notice the partition.
const TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Partitions a follower for good, and runs `work` from that moment.
    ///
    /// # Errors
    /// Fails unless traffic was blocked in both directions, the follower lost its Raft leader, and its log then stood
    /// still and fell behind. So `work` must write something. Also fails if the others end without a quorum.
    pub(crate) async fn with_partitioned_follower<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let leader = self.raft_leader().await?;
        let follower = (leader + 1) % MEMBERS;
        let filters: Vec<&Filter> =
            self.members.iter().filter_map(|member| Some(&*member.launch.as_ref()?.delay.filter)).collect();
        let pid = self.members[follower].child.as_ref().context("this program did not start the follower")?.id();
        let term = timeout(TIMEOUT, self.status(&self.members[leader])).await??.term;
        for (at, filter) in filters.iter().enumerate() {
            filter.set(Some((if at == follower { Block::All } else { Block::FromProcess(pid) }, Effect::Discard)));
        }

        let noticed = async {
            timeout(TIMEOUT, self.until_leaderless(follower))
                .await
                .context("the follower did not lose its Raft leader")?
        };
        let (result, before) = tokio::try_join!(work, noticed)?;
        let after = timeout(TIMEOUT, self.status(&self.members[follower])).await??;
        let ahead = timeout(TIMEOUT, self.status(&self.members[leader])).await??;
        ensure!(
            ahead.ready,
            "the two connected members lost their quorum: is the CPU overloaded, or sock_diag missing?"
        );
        if ahead.term != term {
            errln!("  the two connected members held a Raft election, which the results include");
        }
        ensure!(
            !after.ready && after.index == before.index && after.index < ahead.index,
            "the partition did not hold: the follower went from {before:?} to {after:?}, and its peer is at {ahead:?}"
        );
        let blocking = filters.iter().filter(|filter| filter.blocked() > 0).count();
        ensure!(filters[follower].blocked() > 0 && blocking > 1, "the partition did not block both directions");
        Ok(result)
    }

    async fn until_leaderless(&self, member: usize) -> anyhow::Result<Status> {
        loop {
            sleep(Duration::from_millis(500)).await;
            let status = self.status(&self.members[member]).await?;
            if !status.ready {
                return Ok(status);
            }
        }
    }
}
