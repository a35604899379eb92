//! Requests that break a rule of the fields for sharing, yielding, shards and due times.

use anyhow::ensure;
use tenure_tests::{
    Cluster, Worker,
    api::{self, due, refused_as, shared, whole, worker},
    clock, v1,
};
use tonic::Code;

use super::quiet;
use crate::bad_input::refused;

const NEGATIVE: Option<prost_types::Duration> = Some(prost_types::Duration { seconds: -1, nanos: 0 });
const OVER_A_DAY: Option<prost_types::Duration> = Some(prost_types::Duration { seconds: 86_401, nanos: 0 });

fn names<T: std::fmt::Debug>(field: &str, answer: Result<T, tonic::Status>) -> anyhow::Result<()> {
    refused(field, answer, Code::InvalidArgument, field)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_share_drain_or_successor_is_named_and_changes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start("bad-sharing", quiet()).await?;
    let (api, mut calls) = (cluster.api(), cluster.api().lease);
    let first = || v1::AcquireRequest { request_id: "first".into(), ..shared("gpus", "me", 4, 1) };
    api.grant(first()).await?;
    let token = api.grant(whole("db", "me")).await?.token;
    let revision = async || anyhow::Ok(api.status().await?.header.map(|header| header.revision));
    let before = revision().await?;

    for (field, request) in [
        ("share.weight", shared("new", "me", 2, 3)),
        ("share.weight", shared("gpus", "me", 4, u32::MAX)),
        ("reclaim", v1::AcquireRequest { reclaim: true, ..shared("gpus", "me", 4, 1) }),
        ("drain", v1::AcquireRequest { drain: NEGATIVE, ..whole("new", "me") }),
        ("drain", v1::AcquireRequest { drain: OVER_A_DAY, ..whole("new", "me") }),
        ("preempt_after", v1::AcquireRequest { preempt_after: NEGATIVE, ..whole("new", "me") }),
        ("preempt_after", v1::AcquireRequest { preempt_after: OVER_A_DAY, ..whole("new", "me") }),
        ("name", whole("gpus:1", "me")),
        ("name", shared("gpus:0", "me", 4, 1)),
    ] {
        names(field, api.acquire(request).await)?;
    }
    let good = || v1::YieldRequest { name: "db".into(), ..Default::default() };
    for (field, request) in [
        ("drain", v1::YieldRequest { drain: NEGATIVE, ..good() }),
        ("drain", v1::YieldRequest { drain: OVER_A_DAY, ..good() }),
        ("successor", v1::YieldRequest { successor: "s".repeat(257), ..good() }),
        ("name", v1::YieldRequest::default()),
    ] {
        names(field, calls.r#yield(request).await)?;
    }
    let release = v1::ReleaseRequest { name: "db".into(), successor: "next".into(), ..Default::default() };
    names(
        "successor",
        calls.release(v1::ReleaseRequest { token, successor: "s".repeat(257), ..release.clone() }).await,
    )?;
    let by_request = v1::ReleaseRequest { request_id: "first".into(), holder: "me".into(), ..release };
    names("successor", calls.release(by_request).await)?;
    for name in ["gpus:", ":0", "gpus:00", "gpus:+0", "gpus:-1", "gpus:x", "gpus:0:0", "gpus:4294967296"] {
        names("name", api.get("default", name).await)?;
    }
    for of in ["gpus:0", "Gpus"] {
        names("subleases_of", api.subleases(of).await)?;
        names("subleases_of", calls.watch(v1::WatchRequest { subleases_of: of.into(), ..Default::default() }).await)?;
    }
    let both = v1::WatchRequest { name: "gpus".into(), subleases_of: "gpus".into(), ..Default::default() };
    names("subleases_of", calls.watch(both).await)?;
    names("name", calls.put(v1::PutRequest { name: "gpus:0".into(), ..Default::default() }).await)?;
    names("name", calls.delete(v1::DeleteRequest { name: "gpus:0".into(), force: true, ..Default::default() }).await)?;
    let annotations = [(":yield".to_owned(), "0".to_owned())].into();
    names("annotations", calls.put(v1::PutRequest { name: "db".into(), annotations, ..Default::default() }).await)?;
    for other in [
        v1::AcquireRequest { share: None, ..first() },
        v1::AcquireRequest { share: Some(v1::Share { limit: 4, weight: 2 }), ..first() },
        v1::AcquireRequest { priority: 1, ..first() },
        v1::AcquireRequest { drain: api::seconds(1), ..first() },
    ] {
        refused_as(api.acquire(other).await, Code::InvalidArgument, "REQUEST_ID_REUSED")?;
    }
    ensure!(before.is_some() && revision().await? == before, "a refused request has changed a lease");
    ensure!(api.renewed(token).await?.yield_in.is_none());
    ensure!(api.grant(first()).await?.number == Some(0), "a repeated request got another sublease");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_number_of_shards_or_due_time_is_named_and_creates_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start("bad-shards", quiet()).await?;
    let (api, now) = (cluster.api(), clock::wall_seconds());
    let (share, good) = (Some(v1::Share::default()), || worker("new", "me", 2));
    let with_nanos = |nanos| Some(prost_types::Timestamp { seconds: now, nanos });
    for (field, request) in [
        ("shards", worker("new", "me", 131_073)),
        ("shards", worker("new", "me", u32::MAX)),
        ("name", worker("new:0", "me", 2)),
        ("share", v1::AcquireRequest { share, ..good() }),
        ("priority", v1::AcquireRequest { priority: 1, ..good() }),
        ("preempt_after", v1::AcquireRequest { preempt_after: api::seconds(1), ..good() }),
        ("due_time", v1::AcquireRequest { due_time: api::timestamp(now), ..good() }),
        ("due_time", v1::AcquireRequest { share, ..due("new", "me", now) }),
        ("due_time", v1::AcquireRequest { due_time: with_nanos(1), ..whole("new", "me") }),
        ("due_time", v1::AcquireRequest { due_time: with_nanos(-1), ..whole("new", "me") }),
    ] {
        names(field, api.acquire(request).await)?;
    }
    for due_time in [0, -1, i64::MIN, now + 600, i64::MAX] {
        names("due_time", api.acquire(due("new", "me", due_time)).await)?;
    }
    names("token", api.complete("new", 0).await)?;
    names("name", api.complete("", 1).await)?;
    ensure!(api.list("default", "").await?.is_empty(), "a refused request has created a lease");

    let run = |due_time| v1::AcquireRequest { request_id: "run".into(), ..due("report", "me", due_time) };
    api.grant(run(now + 59)).await?;
    refused_as(api.acquire(run(now)).await, Code::InvalidArgument, "REQUEST_ID_REUSED")?;
    let largest = Worker::join(&api, worker("mail", "me", 131_072)).await?;
    ensure!(largest.group.shards == 131_072);
    cluster.passed()
}
