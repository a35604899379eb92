//! A stand-in for `tenure guard` that records what processes send to it, and ends no request.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::wait::eventually;

/// A mock guard with a socket in a temporary directory.
#[derive(Debug)]
pub struct MockGuard {
    dir: tempfile::TempDir,
    record: Arc<Mutex<Record>>,
}

#[derive(Debug, Default)]
struct Record {
    streams: Vec<UnixStream>,
    lines: Vec<String>,
}

impl MockGuard {
    /// Makes a guard that does not listen yet.
    pub fn absent() -> anyhow::Result<Self> {
        Ok(Self { dir: tempfile::tempdir()?, record: Arc::default() })
    }

    /// Makes a guard that accepts every process.
    pub fn start() -> anyhow::Result<Self> {
        let guard = Self::absent()?;
        guard.listen()?;
        Ok(guard)
    }

    /// Returns the value for `TENURE_GUARD`.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("guard.sock")
    }

    /// Starts to listen, and to accept every process.
    pub fn listen(&self) -> anyhow::Result<()> {
        let listener = UnixListener::bind(self.path())?;
        let record = Arc::clone(&self.record);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let record = Arc::clone(&record);
                thread::spawn(move || serve(stream, &record));
            }
        });
        Ok(())
    }

    /// Removes the socket, ends all connections and forgets their lines, as the death of a guard does.
    pub fn stop(&self) -> anyhow::Result<()> {
        std::fs::remove_file(self.path())?;
        let record = std::mem::take(&mut *lock(&self.record));
        Ok(record.streams.iter().try_for_each(|stream| stream.shutdown(Shutdown::Both))?)
    }

    /// Sends a line on the newest connection.
    pub fn say(&self, line: &str) -> anyhow::Result<()> {
        Ok(writeln!(lock(&self.record).streams.last().context("nobody is connected")?, "{line}")?)
    }

    /// Returns the number of connections so far.
    #[must_use]
    pub fn connections(&self) -> usize {
        lock(&self.record).streams.len()
    }

    /// Waits for at least this many lines, and returns all of them.
    pub async fn lines(&self, count: usize) -> anyhow::Result<Vec<String>> {
        eventually(async || {
            let lines = lock(&self.record).lines.clone();
            ensure!(lines.len() >= count, "the guard has only {lines:?}");
            Ok(lines)
        })
        .await
    }

    /// Waits until the events are exactly these, each written as `add KIND NAMESPACE/NAME` or `drop NAME`.
    pub async fn sees(&self, expected: &[&str]) -> anyhow::Result<()> {
        eventually(async || {
            let events = self.events()?;
            ensure!(events == expected, "the guard has seen {events:?}");
            Ok(())
        })
        .await
    }

    fn events(&self) -> anyhow::Result<Vec<String>> {
        let lines = lock(&self.record).lines.iter().map(|line| line.parse()).collect::<Result<Vec<Value>, _>>()?;
        let mut events = Vec::new();
        for line in &lines {
            if line["add"].is_string() {
                events.push(format!("add {} {}/{}", line["kind"], line["namespace"], line["name"]));
            } else if line["drop"].is_string() {
                let added = lines.iter().find(|added| added["add"] == line["drop"]).context("a drop has no add")?;
                events.push(format!("drop {}", added["name"]));
            }
        }
        Ok(events.iter().map(|event| event.replace('"', "")).collect())
    }
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(mut stream: UnixStream, record: &Mutex<Record>) -> std::io::Result<()> {
    lock(record).streams.push(stream.try_clone()?);
    // A process that has exited already has still sent its lines.
    stream.write_all(b"{\"guarded\":true}\n").ok();
    BufReader::new(stream).lines().try_for_each(|line| line.map(|line| lock(record).lines.push(line)))
}
