//! Attacks with many ordinary calls: acquires, puts, lists and releases.

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use anyhow::Context as _;

use super::{
    AttackReport, Orders,
    call_flood::CallFlood,
    raw_connection::{RawConnection, framed},
};
use crate::{api, clock, v1};

pub(super) const ACQUIRE: &str = "/tenure.v1.LeaseService/Acquire";
pub(super) const RELEASE: &str = "/tenure.v1.LeaseService/Release";
const PUT: &str = "/tenure.v1.LeaseService/Put";
const LIST: &str = "/tenure.v1.LeaseService/List";
const BACKUP: &str = "/tenure.v1.ClusterService/Backup";
const STATUS: &str = "/tenure.v1.ClusterService/Status";

pub(super) fn flood(addrs: &[String], path: &'static str, connections: usize, in_flight: usize) -> CallFlood {
    CallFlood {
        addrs: addrs.to_vec(),
        connections,
        in_flight,
        most: u64::MAX,
        path,
        metadata: Vec::new(),
        cancel_after: None,
    }
}

/// Sends whole Acquires on four connections, and cancels each a millisecond later.
pub(crate) async fn cancelled_acquires(orders: Orders) -> anyhow::Result<AttackReport> {
    let flood = CallFlood {
        cancel_after: Some(Duration::from_millis(1)),
        ..flood(&[orders.leader_client().to_owned()], ACQUIRE, 4, 64)
    };
    let counts = flood
        .run(&orders, |number| framed(&api::acquire("cancelled", &format!("lease-{number}"), "careless", 60_000)))
        .await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Creates 100,000 leases, each in a namespace of its own, that are kept for ever.
pub(crate) async fn namespaces(orders: Orders) -> anyhow::Result<AttackReport> {
    let flood = CallFlood { most: 100_000, ..flood(&orders.client, PUT, 6, 64) };
    let make = |number: u64| {
        framed(&v1::PutRequest { namespace: format!("namespace-{number}"), name: "lease".into(), ..Default::default() })
    };
    let counts = flood.run(&orders, make).await;
    orders.end().await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Lists leases with one lease a page, 200 calls at once on one connection.
pub(crate) async fn lists_of_one(orders: Orders) -> anyhow::Result<AttackReport> {
    let message = framed(&v1::ListRequest { namespace: orders.filled.clone(), page_size: 1, ..Default::default() });
    let counts = flood(&[orders.leader_client().to_owned()], LIST, 1, 200).run(&orders, move |_| message.clone()).await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Asks for the status with the hash of all leases, 200 calls at once on one connection.
pub(crate) async fn statuses(orders: Orders) -> anyhow::Result<AttackReport> {
    let message = framed(&v1::StatusRequest { include_state_hash: true, include_health: false });
    let counts =
        flood(&[orders.leader_client().to_owned()], STATUS, 1, 200).run(&orders, move |_| message.clone()).await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Asks for backups, reads some and cancels others, and asks for the health of the members.
pub(crate) async fn backups_and_health(orders: Orders) -> anyhow::Result<AttackReport> {
    let backup = |_| framed(&v1::BackupRequest { stale: true });
    let cancelling =
        CallFlood { cancel_after: Some(Duration::from_millis(120)), ..flood(&orders.client, BACKUP, 3, 8) };
    let (read, cancelled, health) = tokio::join!(
        flood(&orders.client, BACKUP, 3, 8).run(&orders, backup),
        cancelling.run(&orders, backup),
        flood(&orders.client, STATUS, 3, 200)
            .run(&orders, |_| framed(&v1::StatusRequest { include_health: true, ..Default::default() })),
    );
    Ok(AttackReport::of(format!("backups: {read}; backups to cancel: {cancelled}; health: {health}")))
}

/// Returns labels whose values all contain the number, so that each edit changes all of them.
fn labels(count: usize, key_bytes: usize, number: u64) -> HashMap<String, String> {
    let value = format!("{number:0>63}");
    (0..count).map(|at| (format!("k{at:0>width$}", width = key_bytes - 1), value.clone())).collect()
}

/// Changes the labels of one lease all the time, one call after the other: 900 KB of labels, or as many as are
/// accepted.
pub(crate) async fn labels_edited(orders: Orders) -> anyhow::Result<AttackReport> {
    let put = |count, key_bytes, number, annotation: usize| {
        let annotations = [("weight".to_owned(), "w".repeat(annotation))].into();
        framed(&v1::PutRequest {
            name: "labelled".into(),
            labels: labels(count, key_bytes, number),
            annotations,
            ..Default::default()
        })
    };
    // The first choice is 7,000 labels of 126 bytes. Where those are refused, it is 64 labels and as many annotations
    // as a lease may have.
    let connection = RawConnection::open(orders.leader_client()).await?;
    let large = connection.call(PUT, &[], put(7_000, 63, 0, 0)).await?.code().await? == 0;
    let (count, annotation) = if large { (7_000, 0) } else { (64, 15 << 10) };
    let flood = CallFlood { most: 1_500, ..flood(&[orders.leader_client().to_owned()], PUT, 1, 1) };
    let flood = if large { flood } else { CallFlood { most: u64::MAX, ..flood } };
    let counts = flood.run(&orders, move |number| put(count, 63, number + 1, annotation)).await;
    orders.end().await;
    Ok(AttackReport::of(format!("{count} labels and {annotation} bytes of annotations at a time: {counts}")))
}

/// Releases requests that nobody has ever sent, two million at most.
pub(crate) async fn bars(orders: Orders) -> anyhow::Result<AttackReport> {
    let flood = CallFlood { most: 2_000_000, ..flood(&orders.client, RELEASE, 12, 256) };
    let make = |number: u64| {
        framed(&v1::ReleaseRequest {
            name: "barred".into(),
            holder: "nobody".into(),
            request_id: format!("request-{number}"),
            ..Default::default()
        })
    };
    let counts = flood.run(&orders, make).await;
    Ok(AttackReport::of(counts.to_string()))
}

/// Keeps 1,000 Puts in flight on each of 64 connections to the raft leader.
pub(crate) async fn puts_in_flight(orders: Orders) -> anyhow::Result<AttackReport> {
    let flood = flood(&[orders.leader_client().to_owned()], PUT, 64, 1_000);
    let make = |number: u64| {
        let labels = [("number".to_owned(), number.to_string())].into();
        framed(&v1::PutRequest {
            namespace: "flood".into(),
            name: format!("lease-{}", number % 10_000),
            labels,
            ..Default::default()
        })
    };
    let counts = flood.run(&orders, make).await;
    Ok(AttackReport::of(counts.to_string()))
}

/// The share of leases, in percent, that may be held although their caller received no grant. Calls of the last moment
/// may still be on their way.
const MAX_UNKNOWN_HOLDS_PERCENT: u64 = 1;
/// The time that the cluster has to release the grants that never reached a client.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// Acquires free leases with a deadline of a millisecond. Counts afterwards the leases that are held although their
/// caller received no grant.
pub(crate) async fn short_deadlines(orders: Orders) -> anyhow::Result<AttackReport> {
    let settles = SETTLE_TIME.min(orders.left() / 2);
    let flooding = Orders { until: orders.until.saturating_sub(clock::nanos(settles)), ..orders.clone() };
    let flood = CallFlood {
        most: 40_000,
        metadata: vec![("grpc-timeout", "1m".to_owned())],
        ..flood(&orders.client, ACQUIRE, 6, 64)
    };
    let counts = flood
        .run(&flooding, |number| framed(&api::acquire("short", &format!("lease-{number}"), "hasty", 600_000)))
        .await;
    let granted = counts.times(0);
    tokio::time::sleep(settles.min(orders.left())).await;
    let connection = RawConnection::open(orders.leader_client()).await.context("to count what is held")?;
    let (mut held, mut request) =
        (0, v1::ListRequest { namespace: "short".into(), page_size: 10_000, ..Default::default() });
    loop {
        let page: v1::ListResponse = connection.ask(LIST, &request).await?;
        held += page.leases.iter().filter(|lease| lease.state() == v1::lease::State::Held).count() as u64;
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let asked = counts.sent.load(Ordering::Relaxed);
    // The server cannot know that a caller has left which the end of the flood cut off while its answer was on the way.
    let unknown = held.saturating_sub(granted + counts.cut_off());
    let mut report =
        AttackReport::of(format!("{counts}; {held} leases held, {granted} of them by callers who received the grant"));
    if unknown * 100 > asked * MAX_UNKNOWN_HOLDS_PERCENT {
        report.complaints.push(format!("{unknown} of {asked} leases are held by callers who never received a grant"));
    }
    Ok(report)
}
