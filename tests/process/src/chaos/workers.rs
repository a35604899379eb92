//! Processes that work under shared leases, and write down every moment at which they do. The judge of their work asks
//! no replica: it knows only these moments, on the clock that all processes of a machine share.

mod judge;
mod worker;

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use anyhow::{Context as _, bail};

pub use self::{
    judge::{Work, heaviest, violations},
    worker::{Habit, Orders, Role, work},
};
use crate::netns::Place;

/// One worker, over all starts of its process. Dropping it kills the process.
#[derive(Debug)]
pub struct Worker {
    /// The configuration.
    pub orders: Orders,
    /// The work that was read so far, one for each hold and in order.
    pub works: Vec<Work>,
    program: PathBuf,
    place: Place,
    journal: File,
    unread: String,
    child: Option<Child>,
}

impl Worker {
    /// Starts `chaos worker` on a host. `program` is the path of `chaos`.
    pub fn start(program: &Path, place: Place, orders: Orders) -> anyhow::Result<Self> {
        File::create(&orders.journal)?;
        let (program, journal) = (program.to_owned(), File::open(&orders.journal)?);
        let mut worker =
            Self { orders, works: Vec::new(), program, place, journal, unread: String::new(), child: None };
        worker.restart().map(|()| worker)
    }

    /// Starts the process unless it runs.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        if self.child.is_none() {
            let log = File::options().create(true).append(true).open(self.log())?;
            let mut command = self.place.command(&self.program);
            command.args(["worker", &serde_json::to_string(&self.orders)?]);
            command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
            self.child = Some(command.spawn().context("cannot start a worker")?);
        }
        Ok(())
    }

    /// Kills the process with SIGKILL, if it runs.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().ok();
            child.wait().ok();
        }
    }

    /// Reads the new part of the journal. Fails if the process has ended by itself.
    pub fn read(&mut self) -> anyhow::Result<()> {
        if let Some(status) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() {
            bail!("{} ended by itself: {status}\n{}", self.orders.name, tenure_launch::tail(&self.log(), 20));
        }
        self.journal.read_to_string(&mut self.unread)?;
        let whole = self.unread.rfind('\n').map_or(0, |at| at + 1);
        for line in self.unread[..whole].lines() {
            let (token, number, at): (u64, Option<u32>, u64) = serde_json::from_str(line)?;
            match self.works.last_mut() {
                Some(work) if work.token == token => work.until = at,
                _ => {
                    let (worker, role) = (self.orders.name.clone(), self.orders.role);
                    self.works.push(Work { worker, role, token, number, from: at, until: at });
                }
            }
        }
        self.unread.drain(..whole);
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.orders.journal.with_extension("log")
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns all work that was read of one lease, in the order in which it began.
#[must_use]
pub fn works_of(workers: &[Worker], lease: &str) -> Vec<Work> {
    let of_lease = workers.iter().filter(|worker| worker.orders.lease == lease);
    let mut works: Vec<Work> = of_lease.flat_map(|worker| worker.works.iter().cloned()).collect();
    works.sort_by_key(|work| work.from);
    works
}
