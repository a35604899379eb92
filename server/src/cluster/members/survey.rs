//! The versions of the members, and the round trips to them.
//!
//! The members are asked whenever somebody needs to know, so no record can be outdated by a member that went back to an
//! earlier version.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use tenure_proto::peer::v1::FileReport;

use crate::{
    cluster::{
        consensus::Consensus,
        peer::{Node, Peers},
    },
    storage::wire::format::OLDEST_SERVED,
};

/// The time that a member has to answer, where replicas are near each other.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The answer of each member, by node id. An error says why there is none, as the rest of a sentence about the member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey(pub(crate) BTreeMap<u64, Result<Answer, &'static str>>);

/// The answer of one member.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) round_trip: Duration,
    /// The version of its program.
    pub(crate) version: String,
    /// The newest cluster version that it supports.
    pub(crate) supported: u32,
    /// The cluster version that its log needs.
    pub(crate) needed: u32,
    /// True if it was started with `bootstrap = true`.
    pub(crate) would_bootstrap: bool,
    pub(super) checks_files: bool,
    /// The state of its files. Only [`super::Members::survey_with_files`] asks for it.
    pub(crate) files: FileReport,
}

async fn ask(peers: &Peers, id: u64, node: &Node) -> Result<Answer, &'static str> {
    let answer = tokio::time::timeout(peers.patience(ANSWER_TIMEOUT), peers.measure(id, node)).await;
    let (hello, round_trip) = answer.ok().and_then(Result::ok).ok_or("does not respond")?;
    if hello.replica_id != node.replica_id {
        return Err("is running with a different data directory from the one that the cluster knows");
    }
    Ok(Answer {
        round_trip,
        version: hello.version,
        supported: hello.supported_version,
        needed: hello.needed_version,
        would_bootstrap: hello.would_bootstrap,
        checks_files: hello.checks_files,
        files: FileReport::default(),
    })
}

impl Survey {
    /// Asks all members at once, this replica included.
    pub(crate) async fn take(consensus: &Consensus, peers: &Peers) -> Self {
        Self::without(None, consensus, peers).await
    }

    /// Asks all members but this replica.
    pub(crate) async fn of_others(consensus: &Consensus, peers: &Peers) -> Self {
        Self::without(Some(consensus.node_id()), consensus, peers).await
    }

    async fn without(left_out: Option<u64>, consensus: &Consensus, peers: &Peers) -> Self {
        tokio::time::sleep(super::PAUSE_BEFORE_CALLING_ALL).await;
        let nodes = consensus.leadership().current().nodes.clone();
        let asked = nodes.iter().filter(|(id, _)| Some(**id) != left_out);
        let answers = asked.map(|(id, member)| async move { (*id, ask(peers, *id, &member.node).await) });
        Self(join_all(answers).await.into_iter().collect())
    }

    /// Returns the newest cluster version that all members support. `None`: not all have answered.
    pub(crate) fn cluster_version(&self) -> Option<u32> {
        self.0.values().map(|answer| answer.as_ref().ok().map(|answer| answer.supported)).min().flatten()
    }

    /// Returns the cluster version that a new member must support.
    pub(super) fn needed_version(&self) -> u32 {
        self.0.values().flatten().map(|answer| answer.needed).fold(OLDEST_SERVED, u32::max)
    }

    /// Names a member that is not known to support a cluster version, and says what to do. `None`: all support it.
    pub(crate) fn obstacle_to(&self, version: u32) -> Option<String> {
        self.0.iter().find_map(|(id, answer)| match answer {
            Ok(answer) if answer.supported >= version => None,
            Ok(answer) => Some(format!("node {id} supports only {}: upgrade it first", answer.supported)),
            Err(why) => Some(format!("node {id} {why}, so its version is not known: start it, or remove it")),
        })
    }
}
