//! The command that `tenure shards` and `tenure cron` run, and the journal in which it writes down when it works.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read as _, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

use crate::clock;

/// The time between two lines of the journal.
const NOTE_INTERVAL: Duration = Duration::from_millis(10);

/// The time for which one process of the command has worked. Each line of a journal is one, up to that moment.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Shift {
    /// The name of the runner that has started it.
    pub runner: String,
    /// The number of its shard, or its due time in seconds since 1970.
    pub subject: i64,
    /// The fencing token.
    pub token: u64,
    /// The first moment, in nanoseconds of [`clock::now`].
    pub from: u64,
    /// The last moment.
    pub until: u64,
    /// Tells whether it has come to its end, and was not killed.
    pub is_finished: bool,
}

/// The arguments of the command.
#[derive(Clone, Debug, clap::Args)]
pub struct Job {
    /// The file to which it appends.
    pub journal: PathBuf,
    /// The name of the runner.
    pub runner: String,
    /// The time for which a run works, or for which the consumer of a shard works after TERM.
    pub length_ms: u64,
}

fn variable(name: &str) -> anyhow::Result<String> {
    std::env::var(name).with_context(|| format!("{name} is not set"))
}

impl Job {
    /// Works. It asks nobody whether it may, so only its runner can stop it in time.
    pub async fn work(self) -> anyhow::Result<()> {
        // A run also takes TERM, and does its work all the same.
        let mut terminated = signal(SignalKind::terminate())?;
        let due = variable("TENURE_DUE_TIME").ok();
        let subject = match &due {
            Some(due) => due.parse::<prost_types::Timestamp>().with_context(|| format!("{due} is no time"))?.seconds,
            None => variable("TENURE_NUMBER")?.parse()?,
        };
        let (token, from) = (variable("TENURE_TOKEN")?.parse()?, clock::now());
        let mut shift = Shift { runner: self.runner, subject, token, from, ..Shift::default() };
        let mut journal = File::options().append(true).open(&self.journal)?;
        let length = clock::nanos(Duration::from_millis(self.length_ms));
        let mut end = if due.is_some() { from + length } else { u64::MAX };
        loop {
            shift.until = clock::now();
            shift.is_finished = shift.until >= end;
            // Each line is one write, so the lines of several processes do not mix.
            journal.write_all((serde_json::to_string(&shift)? + "\n").as_bytes())?;
            if shift.is_finished {
                return Ok(());
            }
            if tokio::time::timeout(NOTE_INTERVAL, terminated.recv()).await.is_ok() {
                end = end.min(clock::now() + length);
            }
        }
    }
}

/// The reading end of the journal of all commands under one lease.
#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    unread: String,
    shifts: BTreeMap<(u64, u64), Shift>,
}

impl Journal {
    pub(super) fn create(path: &Path) -> anyhow::Result<Self> {
        File::create(path)?;
        Ok(Self { file: File::open(path)?, unread: String::new(), shifts: BTreeMap::new() })
    }

    /// Reads the new lines. Returns all shifts in the order in which they began.
    pub(super) fn read(&mut self) -> anyhow::Result<Vec<Shift>> {
        self.file.read_to_string(&mut self.unread)?;
        let whole = self.unread.rfind('\n').map_or(0, |at| at + 1);
        for line in self.unread[..whole].lines() {
            let shift: Shift = serde_json::from_str(line)?;
            self.shifts.insert((shift.from, shift.token), shift);
        }
        self.unread.drain(..whole);
        Ok(self.shifts.values().cloned().collect())
    }
}
