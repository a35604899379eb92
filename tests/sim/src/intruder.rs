//! A user who finds the tokens of others, which are public, and tries to use them. The cluster must treat each of them as
//! unknown, through every change of raft leader, restart and snapshot.

use std::{sync::Arc, time::Duration};

use rand::RngExt as _;
use tenure_client::v1::{self, release_response::Outcome, renew_result::Result as Renewed};
use tokio::time::sleep;

use crate::{
    clock::now,
    users::{NAMESPACE, UserMachine},
};

/// Tries to renew and to release the holds of others until the run winds down.
pub(crate) async fn intrude(user: UserMachine) -> turmoil::Result {
    let run = Arc::clone(user.run_state());
    let client = user.client(run.plan.derived("intruder"))?;
    let mut rng = run.plan.rng("intruder");
    while !run.is_winding_down() {
        sleep(Duration::from_millis(rng.random_range(20..400))).await;
        let request = v1::ListRequest { namespace: NAMESPACE.into(), ..v1::ListRequest::default() };
        let Ok(found) = client.raw().list(request).await else { continue };
        let held: Vec<_> = found.leases.into_iter().filter(|lease| !lease.holder.is_empty()).collect();
        let Some(lease) = held.get(rng.random_range(0..held.len().max(1))) else { continue };
        let used = if rng.random_bool(0.5) {
            let item = v1::RenewItem { token: lease.token, ..v1::RenewItem::default() };
            let answer = client.raw().renew(vec![item]).await;
            answer.is_ok_and(|answer| matches!(answer.results[0].result, Some(Renewed::Renewed(_))))
        } else {
            let request = v1::ReleaseRequest {
                namespace: NAMESPACE.into(),
                name: lease.name.clone(),
                token: lease.token,
                ..v1::ReleaseRequest::default()
            };
            let answer = client.raw().release(request).await;
            answer.is_ok_and(|answer| answer.outcome() == Outcome::Released)
        };
        run.covered("token of another principal tried");
        if used {
            let text = format!(
                "the hold of {} on {}, token {}, was used by another principal",
                lease.holder, lease.name, lease.token
            );
            run.violation(now(), "principals", text);
        }
    }
    Ok(())
}
