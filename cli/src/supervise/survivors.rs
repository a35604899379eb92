//! Deals with processes of the command that go on although they should have ended: names them, and keeps the lease for
//! them after its watchdog has given it up.
//!
//! **Invariant**: no code here blocks the thread that renews the lease.

use std::{collections::HashSet, sync::mpsc, thread, time::Duration};

use nix::sys::signal::{SigSet, Signal as Named};
use rustix::process::Pid;
use tenure_client::{
    Client,
    v1::{RenewItem, renew_result::Result as Renewal},
};
use tokio::time::sleep;

use crate::{base::note::note_with, process::tree::Process};

/// The time that processes have to end, after a signal or an attempt at one, before they are named.
pub(crate) const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// The time after KILL at which processes that are left need the lease. Others are gone by then.
pub(crate) const DYING_TIME: Duration = Duration::from_millis(50);
/// The time that processes which the command left behind have to clean up after TERM, with the lease still held.
pub(crate) const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two looks at a process group that should end. The kernel does not report when a group is empty.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time between two looks once the processes have stayed for long.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time between a renewal that has failed and the next one.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The number of processes that one message names.
const MAX_NAMED: usize = 32;
/// The number of messages that may wait for a reader of stderr.
const MAX_UNWRITTEN: usize = 16;
/// The time that the last messages have to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the time until the next look at processes that should have ended this long ago.
pub(crate) fn poll_interval(waited: Duration) -> Duration {
    if waited < 2 * NOTICE_DELAY { POLL_INTERVAL } else { SLOW_POLL_INTERVAL }
}

/// Renews holds by their tokens. Returns only when the cluster says that all of them have ended.
///
/// A holder gives a lease up before the cluster ends it, so a renewal may still succeed. That does not make the work
/// safe again, but it keeps the next holder waiting.
pub(crate) async fn keep(client: &Client, tokens: Vec<u64>, duration: Duration) {
    let items: Vec<_> = tokens.into_iter().map(|token| RenewItem { token, ..RenewItem::default() }).collect();
    loop {
        let results = client.raw().renew(items.clone()).await.map(|answer| answer.results).unwrap_or_default();
        if results.len() < items.len() {
            sleep(RETRY_DELAY).await;
        } else if results.iter().all(|result| matches!(result.result, Some(Renewal::Lost(_)))) {
            return;
        } else {
            sleep(duration / 3).await;
        }
    }
}

/// Writes the messages about a running command on a thread of its own, because its stderr may be full.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// The queue of the thread, and a channel that disconnects when it has ended. `None`: nothing was said yet.
    writer: Option<(mpsc::SyncSender<Note>, mpsc::Receiver<()>)>,
    /// The heading of the last list of processes.
    heading: String,
    /// The processes in that list.
    named: HashSet<Pid>,
}

impl Notes {
    pub(crate) fn say(&mut self, text: String) {
        self.send((text, Vec::new()));
    }

    fn send(&mut self, note: Note) {
        let (queue, _) = self.writer.get_or_insert_with(|| {
            let ((queue, texts), (end, ended)) = (mpsc::sync_channel::<Note>(MAX_UNWRITTEN), mpsc::channel());
            // Without the thread the messages are lost, but the command stays under control.
            let _ = thread::Builder::new().spawn(move || {
                let _end: mpsc::Sender<()> = end;
                // The command may have the terminal, which would then stop this process for writing (`stty tostop`).
                let _ = SigSet::from(Named::SIGTTOU).thread_block();
                texts.iter().for_each(|(text, details)| note_with(&text, &details));
            });
            (queue, ended)
        });
        let _ = queue.try_send(note);
    }

    /// Lists processes under a heading, unless the last list had this heading and one of them.
    pub(crate) fn name(&mut self, heading: &str, processes: &[Process]) {
        let is_same = processes.is_empty() || processes.iter().any(|process| self.named.contains(&process.pid));
        if self.heading != heading || !is_same {
            heading.clone_into(&mut self.heading);
            self.named = processes.iter().map(|process| process.pid).collect();
            self.send((heading.to_owned(), list(processes)));
        }
    }
}

impl Drop for Notes {
    /// Waits for the last messages. This blocks the thread, since the command has ended.
    fn drop(&mut self) {
        if let Some((queue, ended)) = self.writer.take() {
            drop(queue);
            let _ = ended.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// A line, and the lines below it.
type Note = (String, Vec<String>);

/// Returns a line for each process.
fn list(processes: &[Process]) -> Vec<String> {
    if processes.is_empty() {
        return vec!["a process that /proc does not show".to_owned()];
    }
    let line = |process: &Process| {
        let name = process.name().unwrap_or_else(|| "hidden in /proc".to_owned());
        let why = if process.refuses_signals() { ", which this user may not signal" } else { "" };
        format!("process {} ({name}){why}", process.pid.as_raw_nonzero())
    };
    let more = (processes.len() > MAX_NAMED).then(|| format!("and {} more", processes.len() - MAX_NAMED));
    processes.iter().take(MAX_NAMED).map(line).chain(more).collect()
}
