//! The call with which a program hands all its leases over before it ends.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Handle;

use crate::{
    base::error::Error,
    calls::client::Client,
    held::{
        hold::{Callback, Hold},
        keepalive::Keepalive,
        lease::{all_done, release_holds},
        shard_worker::Ending,
    },
    raw::client::RawClient,
};

/// The least time that an election's work gets to stop, if its lease lasts so long.
const MIN_STOP_TIME: Duration = Duration::from_secs(5);
const WORK_CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Client {
    /// Releases everything that this client and its clones hold. It [closes](crate::ShardGroup::close) their shard
    /// groups, releases their leases and heartbeats, and then waits as [`Client::settled`] does. Call it before your
    /// application exits, once the work under the leases has stopped.
    ///
    /// It cancels the work of [`run_until`](crate::LeaderElection::run_until), and releases that lease once the work
    /// has returned. If the work takes longer than its stop time (at least 5 s), the lease is left to expire.
    /// `run_until` campaigns again afterwards, so shut it down first.
    ///
    /// Releases that have started continue if you drop the future. Attempts that are still waiting for a lease are not
    /// cancelled, so drop them first. You can use the client afterwards.
    ///
    /// # Errors
    /// The same errors as [`Lease::release`](crate::Lease::release). Any remaining leases then expire.
    pub async fn release_all(&self) -> Result<(), Error> {
        let runtime = Handle::current();
        let groups = self.workers().all().iter().map(|worker| worker.end_on(Ending::Close, &runtime)).collect();
        // The places end first, so that no shard comes back.
        let closed = all_done(groups).await;
        let keepalive = self.keepalive();
        let holds = keepalive.holds().await;
        holds.iter().for_each(|hold| hold.note_closing());
        let (idle, working): (Vec<_>, Vec<_>) = holds.into_iter().partition(|hold| hold.callback() == Callback::None);
        let stop_work = |hold: Arc<Hold>| {
            hold.announce_release();
            keepalive.forget(hold.token);
            self.transport().cleanups.spawn(release_after_work(self.raw_calls().clone(), Arc::clone(&keepalive), hold))
        };
        let later = working.into_iter().map(stop_work).collect();
        let released = release_holds(self.raw_calls(), &keepalive, &idle).await;
        let released_later = all_done(later).await;
        self.settled().await;
        closed.and(released).and(released_later)
    }
}

async fn release_after_work(raw: RawClient, keepalive: Arc<Keepalive>, hold: Arc<Hold>) -> Result<(), Error> {
    let limit = hold.terms.stop_before.max(MIN_STOP_TIME).min(hold.until_deadline());
    let work_ends = async {
        while hold.callback() == Callback::Running {
            tokio::time::sleep(WORK_CHECK_INTERVAL).await;
        }
    };
    if tokio::time::timeout(limit, work_ends).await.is_ok() && hold.callback() == Callback::None {
        return release_holds(&raw, &keepalive, &[hold]).await;
    }
    let Hold { namespace, name, token, .. } = &*hold;
    tracing::warn!(target: "tenure_client::lease", namespace, name, token, "the work has not returned, so its lease is left to expire");
    Ok(())
}
