//! Detaches the waiters that are still attached to this replica's session although their streams have ended.
//!
//! A stream that ends detaches its waiter, but only if the replica can write at that time. A replica that sheds its
//! clients cannot, and an acquire that has timed out may join the queue later. Such a waiter would be granted the lease
//! for as long as other calls keep the session alive. The lease table lists these waiters, so nothing is queued here.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tenure_lease::{LeaseTable, WaiterId};
use tenure_proto::peer::v1::{Command, Detach, Key, command};

use super::{Turn, Turns, WaiterRegistry};
use crate::replica::{
    applied::AppliedState,
    write::{Router, SubmitError},
};

/// The pause between two searches for abandoned waiters.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a detach waits for a quorum. A retry of the same request waits behind it.
const DETACH_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest number of detaches in flight.
const MAX_DETACHES: usize = 128;

/// A waiter that had no stream at the last search.
pub(super) struct Abandoned {
    pub(super) waiter: WaiterId,
    turns: Arc<Turns>,
}

impl WaiterRegistry {
    /// Never returns. After a failure, the next search finds the remaining waiters again.
    pub(super) async fn detach_abandoned(&self, router: &Router, applied_state: &AppliedState) {
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            let abandoned = self.find_abandoned(&applied_state.table.read());
            for batch in abandoned.chunks(MAX_DETACHES) {
                let results = join_all(batch.iter().map(|abandoned| self.detach(router, abandoned))).await;
                if let Some(error) = results.into_iter().find_map(Result::err) {
                    tracing::debug!(%error, "cannot detach the waiters without a stream yet");
                    break;
                }
            }
        }
    }

    pub(super) fn find_abandoned(&self, table: &LeaseTable) -> Vec<Abandoned> {
        let streams = self.shared.streams.lock();
        let found = table.abandoned_waiters(self.shared.session, |waiter| streams.by_waiter.contains_key(&waiter));
        drop(streams);
        let requests = &self.shared.requests;
        let with_turns = |(waiter, key, digest)| Abandoned { waiter, turns: requests.turns_of_digest(key, digest) };
        found.into_iter().map(with_turns).collect()
    }

    /// Returns the turn of the waiter's request, unless a call of that request is in progress or has resumed the wait.
    pub(super) fn turn_to_detach(&self, abandoned: &Abandoned) -> Option<Turn> {
        abandoned.turns.try_take().filter(|_| !self.has_stream(abandoned.waiter))
    }

    async fn detach(&self, router: &Router, abandoned: &Abandoned) -> Result<(), SubmitError> {
        let Some(_turn) = self.turn_to_detach(abandoned) else { return Ok(()) };
        let key = abandoned.turns.key();
        let key = Key { namespace: key.namespace.to_string(), name: key.name.to_string() };
        let detach = Detach { key: Some(key), session: self.shared.session.0, waiter: abandoned.waiter.0 };
        router.submit(Command::from(command::Kind::Detach(detach)), DETACH_TIMEOUT).await.map(drop)
    }
}
