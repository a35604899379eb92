//! Has a release store what came with cluster version 11: holders' reports, and abandoned requests.

use anyhow::ensure;

use super::{HOLD_SECONDS, write::request};
use crate::{
    Api, seconds,
    v1::{self, holder_report::Cause, release_response::Outcome},
};

/// The first cluster version with these.
pub(super) const VERSION: u32 = 11;
/// The holders whose requests for the lease `abandoned` were abandoned: while holding it, while waiting for it, and
/// before they had arrived.
pub(super) const DEAD_HOLDERS: [&str; 3] = ["dead-holder", "dead-waiter", "dead-latecomer"];

/// Stores each of them. The lease `expired` must have expired.
pub(super) async fn store(api: &Api, namespace: &str) -> anyhow::Result<()> {
    reports(api, namespace).await?;
    abandoned_requests(api, namespace).await
}

/// Stores a report that comes with a release, and one that comes after an expiry.
async fn reports(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let report = |cause: Cause| v1::HolderReport {
        cause: cause.into(),
        message: "Grüße,\n\"world\"".into(),
        duration: seconds(9),
        stop_time: None,
    };
    let token = api.grant(request(namespace, "reported", "failing")).await?.token;
    let release = v1::ReleaseRequest {
        namespace: namespace.into(),
        name: "reported".into(),
        token,
        report: Some(report(Cause::Failed)),
        ..Default::default()
    };
    api.lease.clone().release(release).await?;
    let late = v1::ReportRequest {
        namespace: namespace.into(),
        name: "expired".into(),
        token: api.get(namespace, "expired").await?.token,
        report: Some(report(Cause::Paused)),
        result: None,
    };
    api.lease.clone().report(late).await?;
    Ok(())
}

async fn abandoned_requests(api: &Api, namespace: &str) -> anyhow::Result<()> {
    let [holder, waiter, latecomer] = DEAD_HOLDERS.map(|holder| request(namespace, "abandoned", holder));
    api.grant(holder.clone()).await?;
    let _stream =
        super::write::wait(api, v1::AcquireRequest { wait_for: seconds(HOLD_SECONDS), ..waiter.clone() }).await?;
    let item = |v1::AcquireRequest { namespace, name, holder, request_id, .. }| v1::AbandonItem {
        namespace,
        name,
        holder,
        request_id,
    };
    let items = [waiter, holder, latecomer].map(item).into();
    let response = api.lease.clone().abandon(v1::AbandonRequest { items }).await?.into_inner();
    ensure!(response.outcomes().eq([Outcome::Released, Outcome::Released, Outcome::Barred]), "{response:?}");
    Ok(())
}
