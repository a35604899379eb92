//! Faults of one member that end again: an orderly stop, a freeze, a partition and connection resets.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::{
    Cluster, READY_TIMEOUT,
    filter::{Block, Effect, Filter},
};
use crate::clock;

impl Cluster {
    /// Stops a member with SIGTERM, and waits for its exit.
    pub(crate) async fn stop(&mut self, at: usize) -> anyhow::Result<()> {
        self.signal(at, Signal::TERM)?;
        let begun = clock::now();
        while let Some(child) = &mut self.members[at].child
            && child.try_wait()?.is_none()
        {
            ensure!(begun.passed() < READY_TIMEOUT, "a member did not stop within {READY_TIMEOUT:?}");
            sleep(Duration::from_millis(10)).await;
        }
        self.kill(at)
    }

    /// Stops the process of a member with SIGSTOP for this time.
    pub(crate) async fn freeze(&self, at: usize, time: Duration) -> anyhow::Result<()> {
        self.signal(at, Signal::STOP)?;
        sleep(time).await;
        self.signal(at, Signal::CONT)
    }

    /// Stops the processes of all members for this time.
    pub(crate) async fn freeze_all(&self, time: Duration) -> anyhow::Result<()> {
        futures::future::try_join_all((0..self.members.len()).map(|at| self.freeze(at, time))).await.map(drop)
    }

    /// Discards all bytes between a member and its peers for this time. Clients can still reach it.
    pub(crate) async fn partition(&self, at: usize, time: Duration) -> anyhow::Result<()> {
        let from = Block::FromProcess(self.pid(at)?);
        let blocks = (0..self.members.len()).map(|other| (other, if other == at { Block::All } else { from }));
        self.block(blocks.collect(), Effect::Discard, time).await
    }

    /// Closes the connections between two members for this time, in both directions and including new ones.
    pub(crate) async fn reset_between(&self, a: usize, b: usize, time: Duration) -> anyhow::Result<()> {
        let blocks = vec![(a, Block::FromProcess(self.pid(b)?)), (b, Block::FromProcess(self.pid(a)?))];
        self.block(blocks, Effect::Close, time).await
    }

    /// Returns the number of connections that the peer proxies have blocked.
    pub(crate) fn blocked_connections(&self) -> u64 {
        (0..self.members.len()).filter_map(|at| self.filter(at).ok()).map(Filter::blocked).sum()
    }

    async fn block(&self, blocks: Vec<(usize, Block)>, effect: Effect, time: Duration) -> anyhow::Result<()> {
        for (at, block) in &blocks {
            self.filter(*at)?.set(Some((*block, effect)));
        }
        sleep(time).await;
        for (at, _) in blocks {
            self.filter(at)?.set(None);
        }
        Ok(())
    }

    fn filter(&self, at: usize) -> anyhow::Result<&Filter> {
        Ok(&self.members[at].launch.as_ref().context("this program did not start the member")?.delay.filter)
    }

    fn pid(&self, at: usize) -> anyhow::Result<u32> {
        Ok(self.members[at].child.as_ref().context("the member is not running")?.id())
    }

    fn signal(&self, at: usize, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_raw(self.pid(at)?.try_into()?).context("invalid process id")?, signal)?)
    }
}
