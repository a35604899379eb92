//! A log that writes a [`Mark`] of how far it is on disk after each sync, before anything is acknowledged.
//!
//! After the first write or sync that failed, it writes nothing, acknowledges nothing and makes no mark any more,
//! because the state that a log reports then need not be the state that it was told to write. A record may have been
//! written and applied although the call failed, for example if only the next file could not be created. The next start
//! reads what is really there.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use tenure_lease::bug;

use super::{Flushed, Log, LogHead, LogPosition, Record, SavedVote};

/// A point in the log, and the state of the log at that point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The amount that was ever written to the log up to that point, including purged entries, in the [`Journal`]'s own
    /// unit.
    pub end: u64,
    /// The last vote that was saved.
    pub vote: Option<SavedVote>,
    /// The newest entry.
    pub last: Option<LogPosition>,
}

impl Mark {
    /// Tells whether the log has the same vote and the same last entry at both points.
    pub(super) fn says_the_same(&self, other: &Self) -> bool {
        (self.vote, self.last) == (other.vote, other.last)
    }
}

/// A Raft log that makes no marks. Its methods are those of [`Log`], and each one that writes returns the end of the
/// log after it.
#[allow(clippy::missing_errors_doc)]
pub trait Journal: Send {
    /// Returns the head as it was last written, even if that call failed.
    fn head(&self) -> LogHead;
    /// See [`Log::read`].
    fn read(&self, from: u64, to: u64, each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>)
    -> io::Result<()>;
    /// See [`Log::append`].
    fn append(&mut self, entries: &mut dyn Iterator<Item = (LogPosition, Record)>) -> io::Result<u64>;
    /// See [`Log::save_vote`].
    fn save_vote(&mut self, vote: SavedVote) -> io::Result<u64>;
    /// See [`Log::save_committed`].
    fn save_committed(&mut self, committed: LogPosition) -> io::Result<u64>;
    /// See [`Log::truncate`].
    fn truncate(&mut self, from: u64) -> io::Result<u64>;
    /// See [`Log::purge`].
    fn purge(&mut self, upto: LogPosition) -> io::Result<u64>;
    /// See [`Log::flush`].
    fn flush(&mut self, done: Flushed) -> io::Result<()>;
    /// See [`Log::writer_failure`]. A journal without a thread of its own has none.
    fn writer_failure(&self) -> Option<io::Error> {
        None
    }
    /// See [`Log::read_may_block`].
    fn read_may_block(&self, _from: u64) -> bool {
        false
    }
    /// See [`Log::write_may_block`].
    fn write_may_block(&mut self, _cost: u64) -> bool {
        false
    }
}

/// A place where marks are kept.
pub trait Marks: Send + Sync + 'static {
    /// Records that the log is on disk up to this mark. Failing to keep a mark is no failure of the log: an older mark
    /// is also true, and only finds less.
    fn reached(&self, mark: &Mark);
}

/// The first failure of the log, after which it accepts nothing.
#[derive(Debug, Default)]
struct FirstFailure(OnceLock<String>);

impl FirstFailure {
    /// Records a failure, and returns the error for the caller. It describes the first failure, from which all later
    /// ones follow.
    fn record(&self, what: &str, error: &io::Error) -> io::Error {
        let why = format!("cannot {what} the Raft log: {error}");
        if bug!("bug_mark_after_failed_write") {
            // Earlier builds did this: when the log could not create its next file, it was marked on shutdown with an
            // entry beyond the mark's own end.
            return io::Error::new(error.kind(), why);
        }
        io::Error::new(error.kind(), self.0.get_or_init(|| why).clone())
    }

    /// Refuses the call if the log has failed. The error contains the reason, because this caller may be the first to
    /// report it.
    fn check(&self) -> io::Result<()> {
        self.0.get().map_or(Ok(()), |why| Err(io::Error::other(format!("the Raft log accepts no more writes: {why}"))))
    }
}

/// A [`Journal`] with marks.
pub struct MarkedLog<J: Journal> {
    journal: J,
    marks: Arc<dyn Marks>,
    failure: Arc<FirstFailure>,
    /// The end of the journal.
    end: u64,
}

impl<J: Journal> MarkedLog<J> {
    /// Adds marks to a journal. `end` is the present end of the journal, which must be marked already.
    pub fn new(journal: J, marks: Arc<dyn Marks>, end: u64) -> Self {
        Self { journal, marks, failure: Arc::default(), end }
    }

    fn write(&mut self, write: impl FnOnce(&mut J) -> io::Result<u64>) -> io::Result<()> {
        self.failure.check()?;
        self.end = write(&mut self.journal).map_err(|error| self.failure.record("write", &error))?;
        Ok(())
    }
}

impl<J: Journal> Drop for MarkedLog<J> {
    /// Marks the data that the journal writes out when it is dropped. Nobody could receive an error any more.
    fn drop(&mut self) {
        let _ = self.flush(Box::new(drop));
    }
}

impl<J: Journal> Log for MarkedLog<J> {
    fn head(&self) -> LogHead {
        self.journal.head()
    }

    fn read(
        &self,
        from: u64,
        to: u64,
        each: &mut dyn FnMut(LogPosition, Record) -> io::Result<bool>,
    ) -> io::Result<()> {
        self.journal.read(from, to, each)
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (LogPosition, Record)>) -> io::Result<()> {
        self.write(|journal| journal.append(entries))
    }

    fn save_vote(&mut self, vote: SavedVote) -> io::Result<()> {
        self.write(|journal| journal.save_vote(vote))
    }

    fn save_committed(&mut self, committed: LogPosition) -> io::Result<()> {
        self.write(|journal| journal.save_committed(committed))
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.write(|journal| journal.truncate(from))
    }

    fn purge(&mut self, upto: LogPosition) -> io::Result<()> {
        self.write(|journal| journal.purge(upto))
    }

    fn writer_failure(&self) -> Option<io::Error> {
        self.journal.writer_failure()
    }

    fn read_may_block(&self, from: u64) -> bool {
        self.journal.read_may_block(from)
    }

    fn write_may_block(&mut self, cost: u64) -> bool {
        self.journal.write_may_block(cost)
    }

    fn flush(&mut self, done: Flushed) -> io::Result<()> {
        self.failure.check()?;
        let head = self.journal.head();
        let mark = Mark { end: self.end, vote: head.vote, last: head.last };
        let (marks, failure) = (Arc::clone(&self.marks), Arc::clone(&self.failure));
        let synced = move |result: io::Result<()>| {
            // Another write may have failed while this sync was under way. Then there is no mark, and nothing may be
            // acknowledged without one.
            let result = result.map_err(|error| failure.record("sync", &error)).and_then(|()| failure.check());
            if result.is_ok() {
                crate::base::failpoint::pass("log_before_mark");
                marks.reached(&mark);
            }
            done(result);
        };
        self.journal.flush(Box::new(synced)).map_err(|error| self.failure.record("sync", &error))
    }
}
