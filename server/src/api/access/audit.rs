//! The audit: one line of JSON for each decision about a caller, and for each change that a caller made.
//!
//! A thread of its own writes the file, so that a slow disk delays nobody. The lines that wait for it are bounded.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::Duration,
};

use anyhow::Context as _;
use serde::Serialize;

use super::audit_file::AuditFile;
use crate::{
    base::{clock::Clock, log_throttle::LogThrottle},
    config::{AuditLevel, AuditOnFull, AuditSettings},
};

/// The greatest number of lines that wait for the disk.
const MAX_WAITING: usize = 16_384;
/// The time without a record after which the file is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the end of a replica waits for the last lines.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The writer of the audit. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Audit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    node_id: u64,
    clock: Arc<dyn Clock>,
    level: AuditLevel,
    on_full: AuditOnFull,
    lines: SyncSender<Message>,
    progress: Arc<Progress>,
    log: LogThrottle,
}

/// The numbers that the replica and the thread share.
#[derive(Debug, Default)]
struct Progress {
    /// The number of lines that wait.
    waiting: AtomicU64,
    /// The number of lines that had no room, or could not be written.
    lost: AtomicU64,
    /// True if the last line could not be written.
    is_failing: AtomicBool,
}

enum Message {
    Line(String),
    /// Reports that everything before it is written.
    Flush(SyncSender<()>),
}

/// A decision, or a change.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Record<'a> {
    /// The caller, for example `user:alice`. Empty if it was not authenticated.
    pub(super) principal: &'a str,
    /// The way in which the caller was authenticated.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) credential: &'a str,
    /// The address of the caller.
    pub(super) source: &'a str,
    pub(super) verb: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<&'a str>,
    pub(super) allowed: bool,
    /// The reason for a refusal. With `allowed`, the replica only reports what it would refuse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) missing: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) request_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    /// The result that came with a release or a completion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<serde_json::Value>,
    /// The number of renewals since the last record of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) renewals: Option<u64>,
    /// The number of refusals since the last such record that came too fast to get records of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) refusals: Option<u64>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    node: u64,
    #[serde(flatten)]
    record: &'a Record<'a>,
}

impl Audit {
    /// Opens the file and starts the thread that writes it.
    pub(super) fn open(settings: &AuditSettings, node_id: u64, clock: Arc<dyn Clock>) -> anyhow::Result<Self> {
        let (path, name) = (settings.file.clone(), settings.file.display());
        let file = AuditFile::open(&path).with_context(|| format!("cannot write the audit log to {name}"))?;
        let (lines, received) = sync_channel(MAX_WAITING);
        let progress = Arc::new(Progress::default());
        let AuditSettings { level, on_full, .. } = *settings;
        thread::Builder::new().name("audit".to_owned()).spawn({
            let progress = Arc::clone(&progress);
            move || write(file, &received, &progress, on_full)
        })?;
        let log = LogThrottle::default();
        Ok(Self(Arc::new(Shared { node_id, clock, level, on_full, lines, progress, log })))
    }

    /// Tells whether reads are recorded.
    pub(super) fn has_reads(&self) -> bool {
        self.0.level == AuditLevel::All
    }

    /// Tells whether changes must be refused, because their records might have no room.
    pub(super) fn must_refuse(&self) -> bool {
        let Progress { waiting, is_failing, .. } = &*self.0.progress;
        let has_no_room = waiting.load(Ordering::Relaxed) > MAX_WAITING as u64 / 4 * 3;
        self.0.on_full == AuditOnFull::Refuse && (has_no_room || is_failing.load(Ordering::Relaxed))
    }

    /// Writes a record, if there is room for it.
    pub(super) fn record(&self, record: &Record<'_>) {
        let ms = self.0.clock.wall_unix_ms();
        let (seconds, nanos) = ((ms / 1_000) as i64, (ms % 1_000 * 1_000_000) as i32);
        let time = prost_types::Timestamp { seconds, nanos }.to_string();
        let line = serde_json::to_string(&Line { time, node: self.0.node_id, record }).expect("texts and numbers");
        let line = tenure_text::escape::in_json(&line).into_owned();
        self.0.progress.waiting.fetch_add(1, Ordering::Relaxed);
        match self.0.lines.try_send(Message::Line(line)) {
            Ok(()) => {}
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {
                self.0.progress.waiting.fetch_sub(1, Ordering::Relaxed);
                self.0.progress.lost.fetch_add(1, Ordering::Relaxed);
                if let Some(times) = self.0.log.record() {
                    tracing::error!(times, "the audit log queue is full: the disk is too slow, or has failed");
                }
            }
        }
    }

    /// Returns the number of records that had no room, or could not be written.
    pub(super) fn lost(&self) -> u64 {
        self.0.progress.lost.load(Ordering::Relaxed)
    }

    /// Waits until everything so far is written, for a second at most.
    pub(super) fn flush(&self) {
        let (done, written) = sync_channel(1);
        if self.0.lines.try_send(Message::Flush(done)).is_ok() {
            let _ = written.recv_timeout(CLOSE_TIMEOUT);
        }
        let records = self.0.progress.waiting.load(Ordering::Relaxed);
        if records > 0 {
            tracing::error!(records, "the replica is stopping with records that the audit log has not taken");
        }
    }
}

/// Writes lines until every sender is gone. The thread must not end at an error, which may pass.
fn write(mut file: AuditFile, lines: &Receiver<Message>, progress: &Arc<Progress>, on_full: AuditOnFull) {
    let mut attempt = |line: Option<&str>| {
        let result = match line {
            Some(line) => file.append(line),
            None => file.prepare(),
        };
        let was_failing = progress.is_failing.swap(result.is_err(), Ordering::Relaxed);
        if let Some(error) = result.as_ref().err().filter(|_| !was_failing) {
            let effect = if on_full == AuditOnFull::Refuse { "changes are rejected" } else { "records are lost" };
            tracing::error!(file = %file.path().display(), %error, "cannot write the audit log: {effect}");
        }
        result.is_ok()
    };
    loop {
        match lines.recv_timeout(CHECK_INTERVAL) {
            Ok(Message::Line(line)) => {
                // The change of this line has been made, so the line waits for the disk while the replica runs.
                while !attempt(Some(&line)) {
                    if on_full == AuditOnFull::Drop || Arc::strong_count(progress) == 1 {
                        progress.lost.fetch_add(1, Ordering::Relaxed);
                        break;
                    }
                    thread::park_timeout(CHECK_INTERVAL);
                }
                progress.waiting.fetch_sub(1, Ordering::Relaxed);
            }
            Ok(Message::Flush(done)) => drop(done.send(())),
            // This finds a failure before a change needs the file, and ends the rejections when the failure has passed.
            Err(RecvTimeoutError::Timeout) => drop(attempt(None)),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;
    use crate::base::clock::SystemClock;

    #[tokio::test]
    async fn file_that_stalls_loses_lines_and_holds_up_no_caller() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&file).status().expect("it runs").success());
        let _never_read = File::options().read(true).write(true).open(&file).expect("a pipe");
        let settings = AuditSettings { file, level: AuditLevel::Changes, on_full: AuditOnFull::Refuse };
        let audit = Audit::open(&settings, 2, SystemClock::shared()).expect("a file");
        assert!(!audit.must_refuse());
        (0..2 * MAX_WAITING).for_each(|_| audit.record(&Record::default()));
        audit.flush();
        assert!(audit.lost() > 0 && audit.must_refuse());
    }

    #[test]
    fn lines_are_json() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("audit.json");
        let settings =
            AuditSettings { file: path.clone(), level: AuditLevel::Changes, on_full: AuditOnFull::default() };
        let audit = Audit::open(&settings, 2, SystemClock::shared()).expect("a file");
        let record = Record { principal: "user:a\"b", verb: "acquire".into(), token: Some(7), ..Record::default() };
        audit.record(&record);
        audit.flush();
        let text = std::fs::read_to_string(&path).expect("written");
        let line: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!((&line["principal"], &line["node"], &line["token"]), (&"user:a\"b".into(), &2.into(), &7.into()));
        assert!(line["time"].as_str().is_some_and(|time| time.ends_with('Z')) && text.ends_with("}\n"), "{text}");
    }

    #[test]
    fn path_that_cannot_be_opened_rejects_changes_and_keeps_records_until_it_can() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (logs, moved) = (dir.path().join("logs"), dir.path().join("moved"));
        std::fs::create_dir(&logs).expect("a directory");
        let settings = AuditSettings {
            file: logs.join("audit.json"),
            level: AuditLevel::Changes,
            on_full: AuditOnFull::default(),
        };
        let audit = Audit::open(&settings, 2, SystemClock::shared()).expect("a file");
        let becomes = |refusing| {
            (0..3_000).any(|_| {
                thread::park_timeout(Duration::from_millis(10));
                audit.must_refuse() == refusing
            })
        };
        std::fs::rename(&logs, moved).expect("renamed");
        assert!(becomes(true) && audit.lost() == 0, "it is noticed without a record");
        audit.record(&Record::default());
        audit.flush();
        std::fs::create_dir(&logs).expect("a directory");
        assert!(becomes(false) && audit.lost() == 0);
        assert_eq!(std::fs::read_to_string(&settings.file).expect("written").lines().count(), 1);
    }
}
