//! `tenure cluster limits`, `tenure cluster log-level` and `tenure cluster upgrade --finish`.

use std::{collections::BTreeMap, time::Duration};

use serde_json::json;
use tenure_client::{
    Client,
    v1::{Member, SetLimitsRequest, SetLogLevelRequest, StatusRequest},
};

use crate::{
    base::{
        fail::Failed,
        note::note,
        text::{json_duration, short, wire},
    },
    output::print::Printer,
};

pub(super) async fn finish_upgrade(client: &Client, printer: Printer) -> Result<(), Failed> {
    let status = client.raw().best_cluster_status(StatusRequest { include_health: true, ..Default::default() }).await?;
    let supported = |member: &Member| member.health.as_ref().map_or_default(|health| health.supported_version);
    let version = status.members.iter().map(supported).max().unwrap_or_default();
    if let Some(old) = status.members.iter().find(|member| (1..version).contains(&supported(member))) {
        let node = old.node_id;
        return Err(Failed::Refused(format!(
            "node {node} does not support cluster version {version}: upgrade it first"
        )));
    }
    client.raw().set_limits(SetLimitsRequest { finish_upgrade: true, ..Default::default() }).await?;
    // Just after a start, the survey may have reached no member.
    let version = (version != 0).then_some(version);
    if printer.is_document() {
        return printer.document(&json!({ "clusterVersion": version }));
    }
    match version {
        Some(version) => printer.line(&format!("the cluster uses version {version}")),
        None => printer.line("the upgrade is finished"),
    }
}

pub(super) async fn limits(
    client: &Client,
    printer: Printer,
    leases: Option<u64>,
    waiters: Option<u32>,
) -> Result<(), Failed> {
    let before = client.raw().best_cluster_status(StatusRequest::default()).await?.limits.unwrap_or_default();
    if leases.is_some() || waiters.is_some() {
        let request = SetLimitsRequest {
            leases_per_namespace: leases.unwrap_or(0),
            waiters_per_lease: waiters.unwrap_or(0),
            finish_upgrade: false,
        };
        client.raw().set_limits(request).await?;
    }
    let (leases, waiters) =
        (leases.unwrap_or(before.leases_per_namespace), waiters.unwrap_or(before.waiters_per_lease));
    if printer.is_document() {
        return printer.document(&json!({ "leasesPerNamespace": leases, "waitersPerLease": waiters }));
    }
    printer.line(&format!("a namespace may have {leases} leases, and a lease {waiters} waiters"))
}

pub(super) async fn log_level(
    client: &Client,
    printer: Printer,
    level: String,
    duration: Duration,
) -> Result<(), Failed> {
    let request = SetLogLevelRequest { level: level.clone(), duration: Some(wire(duration)) };
    let answer = client.raw().set_log_level(request).await?;
    let (changed, failed) = (answer.changed, BTreeMap::from_iter(answer.failed));
    for (node, why) in &failed {
        note(&format!("warning: node {node} has not confirmed the log level: {why}"));
    }
    if changed.is_empty() {
        return Err(Failed::Refused("no replica has changed its log level".into()));
    }
    if printer.is_document() {
        return printer.document(
            &json!({ "level": level, "for": json_duration(duration), "changed": changed, "failed": failed }),
        );
    }
    printer.line(&format!("nodes {changed:?} log at level {level} for {}", short(duration)))
}
