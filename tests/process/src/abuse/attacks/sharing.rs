//! Attacks with shares, priorities, yields, successors, shards and runs.

use std::time::Duration;

use anyhow::bail;

use super::{
    AttackReport, Orders,
    call_flood::CallFlood,
    calls::{ACQUIRE, RELEASE, flood},
    raw_connection::{RawConnection, framed},
};
use crate::{
    api,
    v1::{self, acquire_response::Result as Answer},
};

const RENEW: &str = "/tenure.v1.LeaseService/Renew";
const WATCH: &str = "/tenure.v1.LeaseService/Watch";
const YIELD: &str = "/tenure.v1.LeaseService/Yield";
const UPDATE_JOB: &str = "/tenure.v1.LeaseService/UpdateJob";
const COMPLETE: &str = "/tenure.v1.LeaseService/Complete";

async fn token_for(connection: &RawConnection, request: v1::AcquireRequest) -> anyhow::Result<u64> {
    match connection.ask::<v1::AcquireResponse>(ACQUIRE, &request).await?.result {
        Some(Answer::Granted(v1::Granted { lease: Some(lease), .. })) => Ok(lease.token),
        other => bail!("the lease was not granted: {other:?}"),
    }
}

/// Renews a hold with a priority and 4,000 annotations 10,000 times in each message, while renewals are watched.
pub(crate) async fn annotated_renewals(orders: Orders) -> anyhow::Result<AttackReport> {
    let connection = RawConnection::open(orders.leader_client()).await?;
    let watch = v1::WatchRequest { namespace: "elsewhere".into(), include_renewals: true, ..Default::default() };
    let _watch = connection.call(WATCH, &[], framed(&watch)).await?;
    let annotations = (0..4_000).map(|number| (format!("{number:x}"), String::new())).collect();
    let request = v1::AcquireRequest { priority: 1, annotations, ..api::whole("annotated", "careless") };
    let message =
        framed(&v1::RenewRequest { items: vec![api::renewal(token_for(&connection, request).await?); 10_000] });
    let counts = flood(&[orders.leader_client().to_owned()], RENEW, 1, 1).run(&orders, move |_| message.clone()).await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Returns one of all actions on one of many jobs, with the longest texts that are allowed.
fn update_job(number: u64) -> bytes::Bytes {
    let action = (number % 6) as i32 + 1;
    let schedules = if number.is_multiple_of(12) { vec![format!("{number:512}"); 8] } else { Vec::new() };
    let (name, runner) = (format!("job-{}", number / 120), format!("{number:256}"));
    framed(&v1::UpdateJobRequest { name, action, runner, schedules, ..Default::default() })
}

/// Floods a few leases with every command that has terms or options. No waiter stays, and no worker claims a shard.
pub(crate) async fn every_command(orders: Orders) -> anyhow::Result<AttackReport> {
    let connection = RawConnection::open(orders.leader_client()).await?;
    let token = token_for(&connection, api::due("job", "careless", 1_000)).await?;
    let holder = |number: u64| format!("holder-{}", number % 64);
    let acquire = move |number: u64| {
        let request = match number % 4 {
            0 => v1::AcquireRequest { reclaim: true, ..api::worker("group", &holder(number), 131_072) },
            1 => api::shared("pool", &holder(number), 1_000, 1),
            2 => api::due("job", &holder(number), 1_000 + number.cast_signed()),
            _ => v1::AcquireRequest {
                priority: (number % 100).cast_signed(),
                preempt_after: api::seconds(0),
                ..api::whole("job", &holder(number))
            },
        };
        framed(&v1::AcquireRequest { wait_for: api::seconds(60), ..request })
    };
    let ask = move |number| {
        framed(&v1::YieldRequest { name: "job".into(), token, successor: holder(number), ..Default::default() })
    };
    let complete = move |_| framed(&v1::CompleteRequest { name: "job".into(), token, ..Default::default() });
    // Tokens are consecutive, so some of these hold a sublease.
    let release = move |number| {
        framed(&v1::ReleaseRequest {
            name: "pool".into(),
            token: token + number,
            result: Some(v1::HoldResult { failed: true, code: 1, message: "x".repeat(1_000) }),
            successor: holder(number),
            ..Default::default()
        })
    };
    let leaving = CallFlood { cancel_after: Some(Duration::from_millis(100)), ..flood(&orders.client, ACQUIRE, 3, 64) };
    let (acquires, yields, completions, releases, jobs) = tokio::join!(
        leaving.run(&orders, acquire),
        flood(&orders.client, YIELD, 3, 16).run(&orders, ask),
        flood(&orders.client, COMPLETE, 3, 16).run(&orders, complete),
        flood(&orders.client, RELEASE, 3, 16).run(&orders, release),
        flood(&orders.client, UPDATE_JOB, 3, 8).run(&orders, update_job),
    );
    Ok(AttackReport::of(format!(
        "acquires: {acquires}; yields: {yields}; completions: {completions}; releases: {releases}; jobs: {jobs}"
    )))
}
