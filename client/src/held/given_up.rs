//! Releases holds that this process has given up, once a replica answers again.
//!
//! The lease clock stands still during an outage. So the cluster keeps a hold that its holder has long given up for up
//! to a whole duration more, and all candidates would wait behind it.

use std::{sync::Arc, time::Duration};

use tenure_proto::v1::ReleaseRequest;
use tokio::runtime::Handle;

use crate::{base::error::Error, held::hold::Hold, raw::client::RawClient};

/// The longest pause between two calls, each of which lasts for the request timeout during an outage.
const PAUSE: Duration = Duration::from_millis(250);
/// The time after which a release is given up. Those that are under way keep a client alive that its program has dropped.
const MAX_TIME: Duration = Duration::from_secs(3_600);

/// Releases a hold in the background after `delay`, and repeats that until it is answered, for an hour at most.
///
/// No hold is granted while no replica answers, so the tasks are bounded by the holds of the client.
pub(crate) fn release_until_answered(raw: &RawClient, request: ReleaseRequest, delay: Duration) {
    let Ok(runtime) = Handle::try_current() else { return };
    let client = Arc::downgrade(raw.transport());
    let turns = Arc::clone(&raw.transport().late_releases);
    let releasing = async move {
        tokio::time::sleep(delay).await;
        let _turn = turns.acquire().await;
        while let Some(raw) = client.upgrade().map(RawClient::new) {
            if !is_unanswered(&raw.release(request.clone()).await) {
                return;
            }
            let pause = raw.transport().random.jitter(PAUSE);
            drop(raw);
            tokio::time::sleep(pause).await;
        }
    };
    runtime.spawn(async move { tokio::time::timeout(delay.saturating_add(MAX_TIME), releasing).await.is_ok() });
}

/// Sends the report of a hold that has ended in the cluster, in a best-effort background release of its token.
pub(crate) fn send_report(raw: &RawClient, hold: &Hold) {
    let Ok(runtime) = Handle::try_current() else { return };
    let Some(report) = hold.report() else { return };
    let request = ReleaseRequest {
        namespace: hold.namespace.clone(),
        name: hold.name.clone(),
        token: hold.token,
        report: Some(report),
        ..ReleaseRequest::default()
    };
    let own = raw.clone();
    let sending = async move {
        let _turn = own.transport().late_releases.acquire().await;
        own.release(request).await.is_ok()
    };
    let limit = raw.transport().request_timeout;
    raw.transport().cleanups.spawn_on(async move { tokio::time::timeout(limit, sending).await.is_ok() }, &runtime);
}

pub(crate) fn is_unanswered<T>(outcome: &Result<T, Error>) -> bool {
    matches!(outcome, Err(Error::NotApplied(_) | Error::OutcomeUnknown(_)))
}
