//! Very many readers that wait behind one writer, and are all granted at its release.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context as _, bail, ensure};
use tenure_proto::v1::{AcquireResponse, Granted, Share, acquire_response::Result as Answer};
use tokio::task::JoinSet;
use tonic::Streaming;

use super::{GRANT_TIMEOUT, Row, ms};
use crate::{
    clock::{self, Moment},
    cluster::Cluster,
    connect,
    report::Goal,
    tenure::{Client, acquire, contend::waiting, pair::release},
};

const NAME: &str = "crowded";
/// The number of connections, each of which carries at most 1,024 calls.
const CONNECTIONS: usize = 16;
/// The number of readers that join the queue at the same time.
const MAX_IN_FLIGHT: usize = 250;

/// Measures the time from the call of the writer's release until the last reader has heard of its grant.
pub(super) async fn waiting_readers(cluster: &Cluster, readers: usize) -> anyhow::Result<Row> {
    let channels = connect::channels(&cluster.endpoints(), CONNECTIONS).await?;
    let mut writer = Client::new(channels[0].clone());
    let token = acquire(&mut writer, NAME, Duration::from_secs(600)).await?;
    let (mut joining, mut grants) = (JoinSet::new(), JoinSet::new());
    for who in 0..readers {
        joining.spawn_local(join(Client::new(channels[who % CONNECTIONS].clone()), who));
        let may_be_in_flight = if who + 1 == readers { 0 } else { MAX_IN_FLIGHT - 1 };
        while joining.len() > may_be_in_flight {
            grants.spawn_local(granted(joining.join_next().await.context("a reader did not join")???));
        }
    }
    let begun = clock::now();
    release(&mut writer, NAME, token).await?;
    let grants = tokio::time::timeout(GRANT_TIMEOUT, grants.join_all()).await.context("a reader was not granted")?;
    let (mut tokens, mut last) = (HashSet::new(), begun);
    for grant in grants {
        let (of_reader, at) = grant?;
        ensure!(at > begun && of_reader > token && tokens.insert(of_reader), "token {of_reader} was granted wrongly");
        last = last.max(at);
    }
    let what = format!("release of a writer to the grant of the last of {readers} waiting readers");
    Ok(Row::new(what, ms(begun.until(last)), "ms", Goal::AtMost(1_000.0)))
}

async fn join(mut client: Client, who: usize) -> anyhow::Result<Streaming<AcquireResponse>> {
    let mut answers = client.acquire(waiting(NAME, who, Some(Share::default()))?).await?.into_inner();
    let first = answers.message().await?.and_then(|answer| answer.result);
    ensure!(matches!(first, Some(Answer::Queued(_))), "a reader was not queued behind the writer: {first:?}");
    Ok(answers)
}

/// Returns the token of a reader, and the time at which it arrived.
async fn granted(mut answers: Streaming<AcquireResponse>) -> anyhow::Result<(u64, Moment)> {
    loop {
        match answers.message().await?.context("the acquire stream ended")?.result {
            Some(Answer::Queued(_)) => {}
            Some(Answer::Granted(Granted { lease: Some(lease), .. })) if lease.number.is_some() => {
                let at = clock::now();
                // Reads the stream to its end, because it would be reset otherwise.
                while answers.message().await?.is_some() {}
                return Ok((lease.token, at));
            }
            other => bail!("a reader got no sublease: {other:?}"),
        }
    }
}
