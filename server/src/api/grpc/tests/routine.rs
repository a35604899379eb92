//! Renewals of holders that each have a connection of their own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use tenure_lease::{Applied, LeaseTable, RaftLeaderId};
use tenure_proto::v1::{self, lease_service_client::LeaseServiceClient};
use tokio::time::sleep;
use tonic::transport::Channel;

use super::{Renewed, Replica};
use crate::base::clock::{Clock as _, SystemClock};

#[derive(Default)]
struct LastIndex(AtomicU64);

impl crate::ApplyObserver for LastIndex {
    fn applied(&self, index: u64, _: RaftLeaderId, _: &LeaseTable, _: &Applied) {
        self.0.store(index, Ordering::Relaxed);
    }

    fn replaced(&self, _: u64, _: &LeaseTable) {}
}

async fn renew(client: &mut LeaseServiceClient<Channel>, token: u64) {
    let request = v1::RenewRequest { items: vec![v1::RenewItem { token, ..Default::default() }] };
    let mut answers = client.renew(tokio_stream::once(request)).await.unwrap().into_inner();
    let answer = answers.message().await.unwrap().unwrap();
    assert!(matches!(answer.results[0].result, Some(Renewed::Renewed(_))), "{answer:?}");
}

#[tokio::test]
async fn scattered_renewals_share_entries() {
    let last = Arc::new(LastIndex::default());
    let mut replica = Replica::observed_by(Some(last.clone())).await;
    let mut holders = Vec::new();
    for number in 0..40 {
        let token = replica.hold(&format!("node-{number}"), "holder").await.token;
        let channel = Channel::from_shared(format!("http://{}", replica.addr)).unwrap().connect().await.unwrap();
        let mut client = LeaseServiceClient::new(channel);
        renew(&mut client, token).await;
        holders.push((client, token));
    }
    sleep(Duration::from_millis(1_100)).await;
    let (before, begun) = (last.0.load(Ordering::Relaxed), SystemClock.readings());
    let renewals = (0..).zip(&mut holders).map(async |(number, (client, token))| {
        sleep(number * Duration::from_millis(10)).await;
        renew(client, *token).await;
    });
    join_all(renewals).await;
    let entries = last.0.load(Ordering::Relaxed) - before;
    let took_ms = SystemClock.readings().elapsed_min(begun) / 1_000_000;
    // One entry for each pause, and the ticks.
    assert!(entries <= took_ms / 50 + took_ms / 500 + 3, "{entries} entries in {took_ms} ms");
    drop(holders);
    replica.stop().await;
}
