//! A worker that uses the SDK, and releases each shard as soon as it is asked to.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use tenure_client::{Client, Lease, LostReason};
use tokio::{sync::oneshot, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::ledger::Ledger;
use crate::tenure::NAMESPACE;

const NAME: &str = "sharded";

/// The settings with which a worker joins.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) endpoints: Vec<String>,
    pub(super) shards: u32,
    pub(super) duration: Duration,
    pub(super) ledger: Arc<Ledger>,
}

/// A worker that has its place.
#[derive(Debug)]
pub(super) struct Worker {
    pub(super) who: usize,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// A worker with a thread of its own, so that it can fall silent as a machine that is lost does: its connection stays
/// open. The thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Mortal {
    life: CancellationToken,
    _end: mpsc::Sender<()>,
}

impl Group {
    /// Returns a client that has its connection.
    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        let client = Client::builder().endpoints(&self.endpoints).build()?;
        client.who_am_i().await?;
        Ok(client)
    }

    pub(super) async fn join(self, client: Client, who: usize, reclaim: bool) -> anyhow::Result<Worker> {
        let request = client.lease(NAME).namespace(NAMESPACE).holder(format!("worker-{who}")).reclaim(reclaim);
        let mut group = request.duration(self.duration).shard_group(self.shards).await?;
        let (stop, ledger) = (CancellationToken::new(), self.ledger);
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let working = async {
                while let Some(shard) = stopped.run_until_cancelled(group.next()).await.transpose()?.flatten() {
                    let shard = Arc::new(shard);
                    ledger.begin(who, &shard)?;
                    tokio::spawn(work(shard, Arc::clone(&ledger)));
                }
                Ok(group.close_keeping_shards().await?)
            };
            ledger.check(working.await);
        });
        Ok(Worker { who, stop, task })
    }

    pub(super) async fn join_mortal(self, who: usize) -> anyhow::Result<Mortal> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (life, (end, ended), (joined, has_joined)) =
            (CancellationToken::new(), mpsc::channel(), oneshot::channel());
        let death = life.clone();
        std::thread::spawn(move || {
            runtime.block_on(death.run_until_cancelled(async {
                let joining = async { self.clone().join(self.connect().await?, who, false).await };
                joined.send(joining.await).ok();
                std::future::pending::<()>().await;
            }));
            // Nothing drives the runtime any more, and its sockets stay open.
            ended.recv().ok();
        });
        has_joined.await??;
        Ok(Mortal { life, _end: end })
    }
}

async fn work(shard: Arc<Lease>, ledger: Arc<Ledger>) {
    tokio::select! {
        biased;
        reason = shard.lost() => ledger.stop(&shard, !matches!(reason, LostReason::Dropped)),
        () = shard.yield_requested() => {
            ledger.stop(&shard, false);
            // The future is large, and most shards never need it.
            ledger.check(Box::pin(shard.release()).await.map_err(Into::into));
        }
    }
}

impl Worker {
    /// Stops for a restart, and keeps the shards.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        self.stop.cancel();
        Ok(self.task.await?)
    }
}

impl Mortal {
    pub(super) fn die(&self) {
        self.life.cancel();
    }
}

impl Drop for Mortal {
    fn drop(&mut self) {
        self.die();
    }
}
