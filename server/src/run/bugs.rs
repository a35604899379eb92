//! bug_expiry_without_term: the raft leader looks for expired leases by its own clock, and revokes each with a command
//! of its own, which is sent to whichever replica leads by then. This is the mistake of etcd#15247 and #12528: a
//! deposed raft leader that was suspended ends leases that its successor has renewed.
//!
//! Only builds with `--cfg tenure_bugs` contain it; see `tenure_lease::bugs`.

use std::{collections::HashSet, sync::Arc, time::Duration};

use tenure_lease::{Scope, Selector, SessionId};
use tenure_proto::peer::v1::{Command, Detach, Key, command::Kind};
use tokio_util::sync::CancellationToken;

use crate::{
    base::clock::Clock,
    cluster::consensus::Consensus,
    replica::{applied::AppliedState, write::Router},
};

/// The time between two looks at the table, the same as of etcd's lessor.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The session whose detach the lease table treats as a revocation.
const REVOKE: SessionId = SessionId(u64::MAX);

pub(crate) async fn revoke_expired_leases(
    router: Router,
    consensus: Consensus,
    applied_state: Arc<AppliedState>,
    clock: Arc<dyn Clock>,
    closing: CancellationToken,
) {
    let leadership = consensus.leadership();
    let mut applied = (applied_state.progress().clock, clock.readings());
    let (mut leads, mut revoked) = (false, HashSet::new());
    while closing.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some()
        && tenure_lease::bug!("bug_expiry_without_term")
    {
        // A replica that has heard of no other raft leader goes on as one.
        leads = leadership.current().raft_leader.map_or(leads, |id| id == consensus.node_id());
        let progress = applied_state.progress();
        if progress.clock != applied.0 {
            applied = (progress.clock, clock.readings());
        }
        let now = applied.0.after(clock.readings().elapsed_min(applied.1) / 1_000_000);
        let expired = applied_state
            .table
            .read()
            .list(&Scope::All, &Selector::default())
            .into_iter()
            .filter(|lease| lease.deadline.is_some_and(|at| at < now));
        for lease in expired.filter(|_| leads).filter(|lease| revoked.insert(lease.token)).collect::<Vec<_>>() {
            let key = Key { namespace: lease.namespace.to_string(), name: lease.name.to_string() };
            let command =
                Command::from(Kind::Detach(Detach { key: Some(key), session: REVOKE.0, waiter: lease.token }));
            let router = router.clone();
            tokio::spawn(async move { router.submit(command, SUBMIT_TIMEOUT).await.is_ok() });
        }
    }
}
