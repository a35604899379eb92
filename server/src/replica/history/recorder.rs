//! The thread of the history: takes messages from the queue, writes holds in blocks, and answers queries in their
//! order.
//!
//! After the first message it waits a little for more of them. That way it does not wake up for each entry that is
//! applied, and a block of many holds costs little more than one of a single hold. A query wakes it.
//!
//! When the disk refuses a write, the recorder closes sled, which accepts nothing after an error, and tries to open it
//! again from time to time. Holds that end meanwhile may be missing. When a read or a write finds damage, the recorder
//! sets the database aside and begins a new one, because sled would fail at that page for ever.

use std::{
    collections::VecDeque,
    path::PathBuf,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError, TryRecvError},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use tenure_lease::LeaseKey;

use super::{
    ApplyProgress, Message, QUEUE_MESSAGES, Reader, RecordedHold, set_aside,
    store::{KEPT_HOLDS, Marks, Store, catch_panic, is_damage, is_disk_error},
};
use crate::{replica::endings::Ended, storage::wire::remarks::Report};

/// The longest time between two writes of the marks while no hold ends. After a crash in between, an answer claims less
/// than is true.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which messages are collected. The queue has room for more than are applied meanwhile.
const COLLECT_TIME: Duration = Duration::from_millis(100);
/// The greatest number of messages that are taken from the queue at a time.
const MAX_MESSAGES: usize = 1_024;
/// The greatest number of holds in one block.
const MAX_BLOCK_HOLDS: usize = 512;

pub(super) struct Recorder {
    dir: PathBuf,
    /// The open database. `None` while the disk does not let it be opened.
    store: Option<Store>,
    /// Messages that arrived while the database was closed.
    backlog: VecDeque<Message>,
    messages: Receiver<Message>,
    progress: Arc<ApplyProgress>,
    /// True once the present failure of the disk has been logged.
    failure_logged: bool,
    /// The damage of the database in `dir`, until that is set aside.
    damage: Option<String>,
}

impl Recorder {
    pub(super) fn open(dir: PathBuf, messages: Receiver<Message>, progress: Arc<ApplyProgress>) -> Self {
        let mut recorder = Self {
            dir,
            store: None,
            backlog: VecDeque::new(),
            messages,
            progress,
            failure_logged: false,
            damage: None,
        };
        recorder.try_to_open();
        recorder
    }

    fn try_to_open(&mut self) {
        match catch_panic(|| self.open_or_replace()) {
            Ok(store) => {
                self.store = Some(store);
                if std::mem::take(&mut self.failure_logged) {
                    tracing::info!("resumed recording the history");
                }
            }
            Err(error) => self.fail(&error),
        }
    }

    /// Opens the database. A damaged one is set aside and replaced by an empty one.
    ///
    /// # Errors
    /// Fails if the disk does not let it be opened. The database may then be undamaged, so it stays.
    fn open_or_replace(&mut self) -> anyhow::Result<Store> {
        if self.damage.is_none() {
            match Store::open(&self.dir) {
                Err(error) if !is_disk_error(&error) => self.damage = Some(format!("{error:#}")),
                opened => return opened,
            }
        }
        let aside = set_aside(&self.dir)?;
        self.progress.resets.fetch_add(1, Ordering::Relaxed);
        // At a start, the first table tells where the new history begins.
        let complete_since = Some(self.progress.dropped.load(Ordering::Acquire)).filter(|revision| *revision > 0);
        tracing::warn!(
            error = self.damage.take(),
            aside = %aside.display(),
            complete_since,
            "the history is damaged: it was set aside and a new one was started; no lease is affected"
        );
        Store::open(&self.dir).context("cannot create a new history")
    }

    /// Replaces the open database, with the loss of everything in it.
    fn replace_damaged(&mut self, damage: &anyhow::Error) {
        self.note_gap(self.marks().through.max(self.marks().complete_since));
        self.damage = Some(format!("{damage:#}"));
        self.close_store();
        self.try_to_open();
    }

    fn fail(&mut self, error: &anyhow::Error) {
        if !std::mem::replace(&mut self.failure_logged, true) {
            let error = format!("{error:#}");
            tracing::error!(
                error,
                "cannot write the history: ownership periods that end now may be missing from it. The replica will \
                 retry; no lease is affected"
            );
        }
        self.close_store();
    }

    fn close_store(&mut self) {
        // After an error sled accepts nothing any more. It may well panic when it is dropped.
        let _ = catch_panic(|| {
            self.store = None;
            Ok(())
        });
    }

    pub(super) fn run(mut self) {
        loop {
            if self.store.is_none() {
                thread::park_timeout(MARK_INTERVAL);
                if !self.fill_backlog() {
                    return;
                }
                self.try_to_open();
                continue;
            }
            let first = match self.backlog.pop_front().map_or_else(|| self.messages.recv_timeout(MARK_INTERVAL), Ok) {
                Ok(first @ Message::Ended(_)) => {
                    // A spurious wake-up only makes a smaller block.
                    thread::park_timeout(COLLECT_TIME);
                    Some(first)
                }
                Ok(first) => Some(first),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => break,
            };
            if !self.process(first) {
                break;
            }
        }
        if let Some(Err(error)) = self.store.as_ref().map(|store| catch_panic(|| store.flush())) {
            tracing::warn!(error = format!("{error:#}"), "could not flush the history");
        }
    }

    /// Moves messages from the queue to the backlog, which holds as many as the queue. Returns false when the history
    /// is to be closed.
    fn fill_backlog(&mut self) -> bool {
        loop {
            match self.messages.try_recv() {
                Ok(Message::Close) | Err(TryRecvError::Disconnected) => return false,
                Err(TryRecvError::Empty) => return true,
                Ok(Message::Query(query)) => drop(query(Err(anyhow!("the history cannot be opened")))),
                Ok(message) if self.backlog.len() < QUEUE_MESSAGES => self.backlog.push_back(message),
                Ok(Message::Ended(endings)) => {
                    self.note_gap(endings.ended.last().map_or(0, |last| last.event.revision))
                }
                Ok(Message::Jumped(revision)) => self.note_gap(revision),
            }
        }
    }

    /// Takes messages, records their holds and answers their queries. Returns false when the history is to be closed.
    fn process(&mut self, first: Option<Message>) -> bool {
        // This is read before the queue is emptied, so everything that it covers is in the queue or was dropped.
        let through = self.progress.through.load(Ordering::Acquire);
        let mut marks = self.marks();
        let mut ended = Vec::new();
        let mut late_reports = Vec::new();
        let mut queries = Vec::new();
        let mut open = true;
        let mut taken = 0;
        let mut drained = false;
        let mut next = first;
        while taken < MAX_MESSAGES {
            let message = match next.take() {
                Some(message) => message,
                None => match self.backlog.pop_front().map_or_else(|| self.messages.try_recv(), Ok) {
                    Ok(message) => message,
                    Err(_) => {
                        drained = true;
                        break;
                    }
                },
            };
            taken += 1;
            match message {
                Message::Ended(endings) => {
                    marks.through = marks.through.max(endings.ended.last().map_or(0, |last| last.event.revision));
                    ended.extend(endings.ended);
                    late_reports.extend(endings.late_reports);
                }
                Message::Jumped(revision) => {
                    if revision > marks.through {
                        marks.complete_since = marks.complete_since.max(revision);
                        marks.through = revision;
                    }
                }
                Message::Query(query) => queries.push(query),
                Message::Close => {
                    open = false;
                    drained = true;
                    break;
                }
            }
        }
        if drained {
            marks.through = marks.through.max(through);
        }
        marks.complete_since = marks.complete_since.max(self.progress.dropped.load(Ordering::Acquire));
        self.record(&ended, marks);
        self.add_reports(late_reports);
        for query in queries {
            if let Some(damage) = query(self.reader()) {
                self.replace_damaged(&damage);
            }
        }
        open
    }

    /// Notes that holds which ended up to this revision may be missing.
    fn note_gap(&self, upto: u64) {
        self.progress.dropped.fetch_max(upto, Ordering::AcqRel);
    }

    /// Returns the marks that are on disk.
    fn marks(&self) -> Marks {
        self.store.as_ref().map_or_else(Marks::default, |store| store.marks)
    }

    fn record(&mut self, ended: &[Ended], marks: Marks) {
        let mut recorded = self.write_blocks(ended, marks);
        if let Some(damage) = recorded.as_ref().err().filter(|error| is_damage(error)) {
            self.replace_damaged(damage);
            // The holds that met the damage are the first ones of the new database.
            let complete_since = marks.complete_since.max(self.progress.dropped.load(Ordering::Acquire));
            recorded = self.write_blocks(ended, Marks { complete_since, holds: 0, ..marks });
        }
        if let Err(error) = recorded {
            // This is not retried: the lost holds count as a gap, and no lease depends on them. sled may also have lost
            // records that it had accepted before.
            self.note_gap(marks.through.max(marks.complete_since));
            self.fail(&error);
        }
    }

    fn write_blocks(&mut self, ended: &[Ended], marks: Marks) -> anyhow::Result<()> {
        // A replay of the log repeats holds that are recorded already.
        let known = self.marks().through;
        let ended: Vec<_> = ended.iter().filter(|ended| ended.event.revision > known).collect();
        if ended.is_empty() {
            if marks == self.marks() { Ok(()) } else { self.write(&[], marks) }
        } else {
            let last = ended.len().div_ceil(MAX_BLOCK_HOLDS) - 1;
            ended.chunks(MAX_BLOCK_HOLDS).enumerate().try_for_each(|(at, block)| {
                let through =
                    if at == last { marks.through } else { block.last().map_or(known, |last| last.event.revision) };
                self.write(block, Marks { complete_since: marks.complete_since, through, holds: self.marks().holds })
            })
        }
    }

    fn write(&mut self, ended: &[&Ended], marks: Marks) -> anyhow::Result<()> {
        let holds = ended.iter().filter_map(|Ended { event, facts, ending }| {
            let hold = event.ended.clone()?;
            let note = event.work().note(hold.token).cloned().unwrap_or_default();
            let key = LeaseKey::trusted(event.lease.namespace.clone(), event.lease.name.clone());
            Some((key, RecordedHold { hold, facts: *facts, note, ending: Some(ending.clone()) }))
        });
        let store = self.store.as_mut().context("the history cannot be opened")?;
        catch_panic(|| store.record(holds, marks).and_then(|()| store.prune(KEPT_HOLDS)))
    }

    fn add_reports(&mut self, reports: Vec<Report>) {
        if let Some(store) = self.store.as_ref().filter(|_| !reports.is_empty())
            && let Err(error) = catch_panic(|| store.add_reports(reports))
        {
            if is_damage(&error) {
                return self.replace_damaged(&error);
            }
            // sled may also have lost records that it had accepted before.
            self.note_gap(self.marks().through);
            self.fail(&error);
        }
    }

    fn reader(&self) -> anyhow::Result<Reader<'_>> {
        let store = self.store.as_ref().context("the history cannot be opened")?;
        Ok(Reader::new(store, store.marks.complete_since.max(self.progress.dropped.load(Ordering::Acquire))))
    }
}
