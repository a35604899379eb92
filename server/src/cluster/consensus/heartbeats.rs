//! Heartbeats that keep their pace at any distance.
//!
//! openraft sends a heartbeat only when the one before has its answer, and counts the contact with a follower from the
//! sending. A raft leader whose followers are far away would thus always seem to have lost them. Here heartbeats overlap,
//! and each returns the answers that have come in since the last one. Safety does not rest on that contact, because reads
//! ask for their own (`read_index.rs`).
//!
//! A follower that gets heartbeats votes for nobody else. So a raft leader without a quorum sends probes instead, which
//! find out whether a follower would still follow it, and leave that follower free to elect another one.

use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tenure_proto::peer::v1 as pb;
use tokio::{task::JoinSet, time::timeout};

use super::{
    types::{LogId, TypeConfig, Vote},
    wire,
};
use crate::cluster::peer::{HEARTBEAT, PeerClient};

/// The largest number of unanswered heartbeats to one follower.
const MAX_UNANSWERED: usize = 64;

type Heartbeat = AppendEntriesRequest<TypeConfig>;
/// The answer of a follower, or the reason for which there is none.
type Answer = Result<AppendResult<TypeConfig>, String>;

/// Sends one heartbeat, and waits for its answer.
pub(super) async fn exchange(mut client: PeerClient, heartbeat: Heartbeat, patience: Duration) -> Answer {
    let mut request = tonic::Request::new(futures::stream::iter([wire::append_to(heartbeat)]));
    request.metadata_mut().insert(HEARTBEAT, 1.into());
    let call = async {
        let mut answers = client.append(request).await?.into_inner();
        let answer = answers.message().await?;
        // A stream that is dropped before its end is reset.
        answers.message().await.map(|_| answer)
    };
    let answer = timeout(patience, call).await.map_err(|_| "no response in time")?;
    let answer = answer.map_err(|status| describe(&status))?.ok_or("the peer ended the stream")?;
    wire::appended_from(answer).map_err(|error| error.to_string())
}

/// Asks a follower for its vote by a pre-vote, which changes nothing there and which every release answers. Returns what
/// a heartbeat would.
pub(super) async fn probe(mut client: PeerClient, request: pb::VoteRequest, own: Vote, patience: Duration) -> Answer {
    let call = client.pre_vote(request);
    let answer =
        timeout(patience, call).await.map_err(|_| "no response in time")?.map_err(|status| describe(&status))?;
    let theirs = wire::vote_response_from(answer.into_inner()).map_err(|error| error.to_string())?.vote;
    Ok(if theirs.leader_id() > own.leader_id() { Err(AppendError::HigherVote(theirs)) } else { Ok(None) })
}

pub(super) fn describe(status: &tonic::Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

/// The unanswered heartbeats to one follower.
#[derive(Default)]
pub(super) struct Heartbeats(JoinSet<Answer>);

impl Heartbeats {
    /// Begins a heartbeat or a probe, and returns the newest answer to it or to an earlier one that comes within `wait`.
    /// `acknowledged` is the entry that the heartbeat names.
    pub(super) async fn send(
        &mut self,
        call: impl Future<Output = Answer> + Send + 'static,
        acknowledged: Option<LogId>,
        wait: Duration,
    ) -> Option<Answer> {
        if self.0.len() < MAX_UNANSWERED {
            self.0.spawn(call);
        }
        let mut newest = None;
        let collect = async {
            while let Some(Ok(answer)) = self.0.join_next().await {
                newest = Some(answer);
            }
        };
        let _ = timeout(wait, collect).await;
        match newest? {
            // openraft would take it for a conflict with this heartbeat.
            Ok(Err(AppendError::Conflict { log_id: lacking, .. })) if Some(lacking) != acknowledged => {
                Some(Ok(Ok(None)))
            }
            answer => Some(answer),
        }
    }
}
