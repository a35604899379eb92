//! Lets many leases expire at the same time while other holders renew theirs.
//!
//! In Tenure, each lease is requested with the duration that is left until that time. The result is the time until a
//! watch has reported the last end, which is slightly longer than the time until it was committed. Every lease must
//! expire once, and none may expire too early.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context as _, bail, ensure};
use tenure_proto::v1::{AcquireRequest, event::Type};
use tokio::task::JoinHandle;

use super::{LONG, node_leases, steady};
use crate::{
    clock::{self, Moment},
    cluster::{Cluster, Target},
    connect,
    etcd::{self, pb::event::EventType},
    load::Running,
    report::Figure,
    tenure::{self, watch::Watch},
};

const NAMESPACE: &str = "tenure-bench-mass";
/// The prefix of the keys in etcd. There a lease cannot end at a given time, so all get one keep-alive as fast as
/// possible.
const PREFIX: &str = "tenure-bench-mass/";
const TTL: Duration = Duration::from_secs(20);
const OTHERS: usize = 64;
const OTHERS_CONNECTIONS: usize = 8;
/// The renewals per second of all other holders together.
const OTHERS_RATE: f64 = 1_000.0;
/// The number of leases that are acquired first, to measure how fast leases are granted.
const TRIAL: usize = 2_000;
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(300);
/// The greatest error of rounding. Tenure counts whole milliseconds, which begin at other times than those here.
const ROUNDING: Duration = Duration::from_millis(2);

pub(super) async fn run(what: String, cluster: &Cluster, leases: usize) -> anyhow::Result<Figure> {
    let endpoints = cluster.endpoints();
    let channels = connect::channels(&endpoints, OTHERS_CONNECTIONS).await?;
    let watching = connect::channel(&endpoints[endpoints.len() - 1]).await?;
    let others = steady::renewals(cluster.target, &channels, OTHERS, 1, Some(OTHERS_RATE));
    match cluster.target {
        Target::Tenure => {
            let trial = tenure::acquire_all(&endpoints, TRIAL.min(leases), move |n| request(leases + n, LONG)).await?;
            let each = trial.time.div_f64(trial.tokens.len() as f64);
            let ends = tokio::task::spawn_local(ends_in_tenure(Watch::open(watching, Some(NAMESPACE)).await?, leases));
            let all = async move {
                let (begun, until) = (clock::now(), each.mul_f64(leases as f64 * 1.5) + Duration::from_secs(5));
                let storm = tenure::acquire_all(&endpoints, leases, move |n| {
                    let left = until.checked_sub(begun.passed()).filter(|left| *left >= Duration::from_secs(1));
                    request(n, left.context("the leases were granted too slowly to expire at the same time")?)
                });
                let storm = storm.await?;
                let acquired_per_second = leases as f64 / storm.time.as_secs_f64();
                Ok(Due {
                    counted: begun,
                    at: until,
                    within: Duration::from_nanos(storm.latency.max()),
                    acquired_per_second,
                })
            };
            measure(what, cluster, leases, others.await?, all, ends).await
        }
        Target::Etcd => {
            let ends =
                tokio::task::spawn_local(ends_in_etcd(etcd::watch::Watch::open(watching, PREFIX).await?, leases));
            let all = async move {
                let storm =
                    etcd::storm::put_all(&endpoints, leases, Some(TTL), |n| format!("{PREFIX}node-{n:07}")).await?;
                let acquired_per_second = leases as f64 / storm.time.as_secs_f64();
                // The keep-alives restart the duration of all leases.
                let (first, last) = etcd::storm::keep_all(&endpoints, &storm.tokens).await?;
                Ok(Due { counted: first, at: TTL, within: first.until(last), acquired_per_second })
            };
            measure(what, cluster, leases, others.await?, all, ends).await
        }
    }
}

fn request(n: usize, length: Duration) -> anyhow::Result<AcquireRequest> {
    let (namespace, duration) = (NAMESPACE.to_owned(), tenure::duration(length)?);
    Ok(AcquireRequest { namespace, duration, ..node_leases::request(n)? })
}

/// The time at which all leases should expire.
struct Due {
    counted: Moment,
    /// The time from `counted` until the leases should expire.
    at: Duration,
    /// The greatest delay of a deadline, because the requests took some time.
    within: Duration,
    acquired_per_second: f64,
}

type Ends = JoinHandle<anyhow::Result<(Moment, Moment)>>;

async fn measure(
    what: String,
    cluster: &Cluster,
    leases: usize,
    mut others: Running,
    all: impl Future<Output = anyhow::Result<Due>>,
    ends: Ends,
) -> anyhow::Result<Figure> {
    let due = others.on_until(all).await??;
    others.on_for(due.at.saturating_sub(due.counted.passed()).saturating_sub(Duration::from_millis(100))).await?;
    let before = cluster.counters().await?;
    others.begin();
    let (first, last) =
        others.on_until(tokio::time::timeout(EXPIRY_TIMEOUT, ends)).await?.context("not all leases ended")???;
    let (first, last) = (due.counted.until(first), due.counted.until(last));
    let latency = others.take()?;
    let usage = cluster.used_since(before).await?;
    others.end().await?;
    ensure!(first + ROUNDING >= due.at, "a lease ended {:?} too early", due.at.saturating_sub(first));
    let (ms, late) = (|length: Duration| length.as_secs_f64() * 1000.0, last.saturating_sub(due.at));
    // The latency of this result is that of the other holders, from just before the first expiry to the last one.
    let mut figure = Figure::of_times(what, cluster.target, latency);
    figure.values.extend([
        ("all_ended_ms", ms(late)),
        ("ended_per_second", leases as f64 / late.as_secs_f64()),
        ("deadlines_within_ms", ms(due.within)),
        ("acquired_per_second", due.acquired_per_second),
    ]);
    figure.values.extend(usage.map(|usage| ("cpu_us_per_end", usage.cpu().as_secs_f64() * 1e6 / leases as f64)));
    Ok(figure)
}

/// Waits until all leases have expired. Returns the times of the first and the last end.
async fn ends_in_tenure(mut watch: Watch, leases: usize) -> anyhow::Result<(Moment, Moment)> {
    let (mut ended, mut first) = (HashSet::with_capacity(leases), None);
    loop {
        for event in watch.next().await? {
            match event.r#type() {
                Type::Created | Type::Acquired => {}
                Type::Expired => {
                    first.get_or_insert_with(clock::now);
                    let name = event.lease.context("the event has no lease")?.name;
                    ensure!(ended.insert(name), "a lease ended twice");
                }
                other => bail!("unexpected event {other:?}"),
            }
        }
        if let Some(first) = first.filter(|_| ended.len() == leases) {
            return Ok((first, clock::now()));
        }
    }
}

/// Waits until all leases have expired. Returns the times of the first and the last end.
async fn ends_in_etcd(mut watch: etcd::watch::Watch, leases: usize) -> anyhow::Result<(Moment, Moment)> {
    let (mut ended, mut first) = (HashSet::with_capacity(leases), None);
    loop {
        for event in watch.next().await? {
            if event.r#type() == EventType::Delete {
                first.get_or_insert_with(clock::now);
                ensure!(ended.insert(event.kv.context("the event has no key")?.key), "a lease ended twice");
            }
        }
        if let Some(first) = first.filter(|_| ended.len() == leases) {
            return Ok((first, clock::now()));
        }
    }
}
