//! Recognises a running cluster that is too old for this build.
//!
//! As Raft leader, this replica would raise such a cluster to [`OLDEST_SERVED`], and every member that cannot read that
//! format would stop. As a follower, it could serve nobody.

use futures::future::join_all;
use tenure_proto::peer::v1::HelloResponse;

use crate::{cluster::peer::Peers, storage::wire::format::OLDEST_SERVED};

/// The error with which a replica leaves such a cluster alone.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node_id} runs an earlier release, and this release cannot share a cluster with it before cluster version \
     {OLDEST_SERVED}. Either upgrade all replicas to 0.1.6 first and run `tenure cluster upgrade --finish`, or stop all \
     replicas, copy their data directories, and then start this release"
)]
pub(crate) struct OldCluster {
    node_id: u64,
}

/// Judges the responses of the members of one cluster. Members that run this release are migrating themselves.
pub(super) fn judge(responses: &[HelloResponse]) -> Result<(), OldCluster> {
    if responses.iter().any(|hello| hello.needed_version >= OLDEST_SERVED) {
        return Ok(());
    }
    let old = responses.iter().find(|hello| hello.oldest_served_version == 0);
    old.map_or(Ok(()), |hello| Err(OldCluster { node_id: hello.node_id }))
}

/// Asks the replicas at these addresses, and judges those of this cluster. A replica that is silent counts as stopped.
pub(crate) async fn refuse_old_cluster<'a>(
    peers: &Peers,
    cluster_id: &str,
    addresses: impl IntoIterator<Item = &'a String>,
) -> Result<(), OldCluster> {
    let responses = join_all(addresses.into_iter().map(|address| peers.hello(address))).await;
    judge(&Vec::from_iter(responses.into_iter().flatten().filter(|hello| hello.cluster_id == cluster_id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_release_in_a_cluster_below_the_served_versions_is_refused() {
        let earlier = |node_id, needed_version| HelloResponse { node_id, needed_version, ..Default::default() };
        let current = |node_id, needed| HelloResponse { oldest_served_version: 11, ..earlier(node_id, needed) };
        assert_eq!(judge(&[]), Ok(()));
        assert_eq!(judge(&[current(2, 8), current(3, 0)]), Ok(()));
        assert_eq!(judge(&[earlier(2, 10), earlier(3, 11)]), Ok(()));
        assert_eq!(judge(&[earlier(2, 8), current(3, 11)]), Ok(()));
        assert_eq!(judge(&[current(2, 10), earlier(3, 10)]), Err(OldCluster { node_id: 3 }));
        assert_eq!(judge(&[earlier(2, 0)]), Err(OldCluster { node_id: 2 }));
    }
}
