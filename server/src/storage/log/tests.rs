//! Claims about a log whose next file cannot be created: it stops and is whole. No acknowledged entry is missing, and
//! its mark is right.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::mpsc,
};

use super::{
    Expected, Log, LogHead, LogPosition, Mark, OpenedLog, Record, RecordKind, SavedVote, check,
    mark::{self, MarkFile, SavedMark},
};

const TERM: u64 = 3;

fn expected() -> Expected {
    // Files have 16 KiB here, and all purged entries are in a snapshot.
    Expected { member: true, snapshot_index: Some(1_000), snapshot_log_bytes: 64 << 10 }
}

fn open(dir: &Path, expected: Expected) -> anyhow::Result<Box<dyn Log>> {
    super::open(dir, expected).map(|OpenedLog { log, .. }| log)
}

fn at(index: u64) -> LogPosition {
    LogPosition { term: TERM, node: 1, index }
}

fn record() -> Record {
    Record::new(RecordKind::Normal, vec![7; 700].into())
}

fn vote(term: u64) -> SavedVote {
    SavedVote { term, node: 1, committed: true }
}

fn synced(log: &mut dyn Log) -> io::Result<()> {
    let (tx, rx) = mpsc::channel();
    log.flush(Box::new(move |result| tx.send(result).expect("somebody waits")))?;
    rx.recv().expect("the callback runs")
}

/// The operation that finds the log file full.
#[derive(Clone, Copy, Debug)]
enum LastWrite {
    Entry,
    /// Several entries are appended at once, and the file is full after the first.
    Entries,
    Vote,
    Committed,
    Truncate,
    Purge,
}

const LAST_WRITES: [LastWrite; 6] = [
    LastWrite::Entry,
    LastWrite::Entries,
    LastWrite::Vote,
    LastWrite::Committed,
    LastWrite::Truncate,
    LastWrite::Purge,
];

fn write(log: &mut dyn Log, last: LastWrite, next: u64) -> io::Result<()> {
    match last {
        LastWrite::Entry => log.append(&mut std::iter::once((at(next), record()))),
        LastWrite::Entries => log.append(&mut (next..next + 3).map(|index| (at(index), record()))),
        LastWrite::Vote => log.save_vote(vote(log.head().vote.map_or(TERM, |vote| vote.term) + 1)),
        LastWrite::Committed => log.save_committed(at(next - 1)),
        LastWrite::Truncate => log.truncate(next - 1),
        LastWrite::Purge => log.purge(at(next - 2)),
    }
}

/// Writes until the next file is needed and cannot be created, because the directory was moved away. Returns the log,
/// the last entry that was reported as synced, and the new place of the directory.
fn write_until_refused(dir: &Path, last: LastWrite) -> (Box<dyn Log>, u64, PathBuf) {
    let aside = dir.with_extension("aside");
    let mut log = open(dir, Expected { member: false, ..expected() }).expect("a new log");
    log.save_vote(vote(TERM)).expect("written");
    let mut last_synced = 0;
    for index in 1..=15 {
        log.append(&mut std::iter::once((at(index), record()))).expect("written");
        synced(&mut *log).expect("synced");
        last_synced = index;
    }
    fs::rename(dir, &aside).expect("gone");
    let refused = loop {
        let next = last_synced + 1;
        if let Err(error) = write(&mut *log, last, next) {
            break error;
        }
        // Truncating and purging need an entry that they can remove.
        if matches!(last, LastWrite::Truncate | LastWrite::Purge) {
            let index = log.head().last.map_or(1, |last| last.index + 1);
            if let Err(error) = log.append(&mut std::iter::once((at(index), record()))) {
                break error;
            }
        }
        synced(&mut *log).expect("synced");
        last_synced = log.head().last.map_or(last_synced, |last| last.index);
        assert!(last_synced < 1_000, "{last:?}: the file is never full");
    };
    assert_eq!(refused.kind(), io::ErrorKind::NotFound, "{last:?}: {refused}");
    (log, last_synced, aside)
}

#[test]
fn log_whose_next_file_cannot_be_made_is_whole_at_the_next_start() {
    for last in LAST_WRITES {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let dir = temporary.path().join("raft-log");
        let (log, last_synced, aside) = write_until_refused(&dir, last);
        drop(log);
        fs::rename(&aside, &dir).expect("back");
        let mut log = open(&dir, expected()).unwrap_or_else(|error| panic!("{last:?}: {error:#}"));
        let there = log.head().last.map_or(0, |last| last.index);
        let kept = if matches!(last, LastWrite::Truncate) { last_synced - 1 } else { last_synced };
        assert!(there >= kept, "{last:?}: entry {last_synced} was synced, and it ends with {there}");
        log.append(&mut std::iter::once((at(there + 1), record()))).expect("it goes on");
        synced(&mut *log).expect("synced");
        drop(log);
        open(&dir, expected()).expect("whole");
    }
}

/// Such a mark would contradict the log, and the next start would refuse it.
#[test]
fn nothing_is_written_reported_or_marked_after_a_failed_write() {
    for last in LAST_WRITES {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let dir = temporary.path().join("raft-log");
        let mark = mark::path(&dir);
        let (mut log, _, aside) = write_until_refused(&dir, last);
        let before = fs::read(&mark).expect("readable");
        fs::rename(&aside, &dir).expect("back");
        synced(&mut *log).expect_err("nothing is reported as synced any more");
        log.save_vote(vote(TERM + 5_000)).expect_err("nothing is written any more");
        drop(log);
        assert_eq!(fs::read(&mark).expect("readable"), before, "{last:?}: it was marked");
    }
}

fn mark_of(dir: &Path) -> Mark {
    match mark::read(&mark::path(dir)) {
        Ok(SavedMark::Synced(mark)) => mark,
        other => panic!("{other:?}"),
    }
}

fn bytes(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let files = fs::read_dir(dir).expect("there").map(|entry| entry.expect("readable").path());
    let mut all: Vec<_> = files
        .filter(|path| path.extension().is_some())
        .map(|path| (path.clone(), fs::read(&path).expect("readable")))
        .collect();
    all.sort();
    all
}

/// Leaves the mark of earlier versions behind: it ends before the write that failed, and has the vote and the entry of
/// the log behind that write. Returns the correct mark, and the head of the log.
fn contradiction(dir: &Path, last: LastWrite) -> (Mark, LogHead) {
    let (log, _, aside) = write_until_refused(dir, last);
    let head = log.head();
    drop(log);
    fs::rename(aside, dir).expect("back");
    let before = mark_of(dir);
    MarkFile::begin(&mark::path(dir), &Mark { end: before.end, vote: head.vote, last: head.last }).expect("written");
    (before, head)
}

#[test]
fn log_with_a_contradictory_mark_is_accepted_if_it_is_whole() {
    for last in LAST_WRITES {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let dir = temporary.path().join("raft-log");
        let (before, head) = contradiction(&dir, last);
        let found = check::inspect(&dir, expected()).unwrap_or_else(|error| panic!("{last:?}: {error}"));
        let differs = (before.vote, before.last) != (head.vote, head.last);
        let said = found.contradiction();
        assert_eq!(said.is_some(), differs, "{last:?}");
        assert!(
            said.is_none_or(|said| said.contains("contradicts itself") && said.contains("The log is intact")),
            "{said:?}"
        );
        let mut log = open(&dir, expected()).unwrap_or_else(|error| panic!("{last:?}: {error:#}"));
        assert_eq!((log.head().vote, log.head().last), (head.vote, head.last), "{last:?}");
        synced(&mut *log).expect("synced");
        drop(log);
        let found = check::inspect(&dir, expected()).expect("whole");
        assert_eq!(found.contradiction(), None, "{last:?}: it is made anew");
    }
}

#[test]
fn check_reports_a_contradictory_mark_and_what_to_do() {
    let temporary = tempfile::tempdir().expect("a temporary folder");
    fs::write(
        temporary.path().join("identity.json"),
        r#"{"format":1,"node_id":1,"replica_id":"67e55044-10b1-426f-9247-bb680e5fe0c8"}"#,
    )
    .expect("written");
    contradiction(&temporary.path().join("raft-log"), LastWrite::Entry);
    let report = crate::recovery::check::data_dir(temporary.path());
    assert_eq!(report.verdict(), crate::recovery::check::Verdict::Sound, "{report}");
    let said = report.to_string();
    for words in [
        "contradicts itself",
        "The log is intact",
        "nothing that was acknowledged is missing",
        "Start a replica of this version",
    ] {
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn log_with_a_contradictory_mark_is_refused_if_anything_is_missing() {
    for last in [LastWrite::Entry, LastWrite::Entries, LastWrite::Vote] {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let dir = temporary.path().join("raft-log");
        let (before, _) = contradiction(&dir, last);
        let (file, whole) = bytes(&dir).pop().expect("a file");
        // The log is cut where the mark ends, where records end, and at many other places. Everything that was reported
        // as synced may then be there, but it differs from the mark.
        let ends = usize::try_from(before.end).expect("small");
        for length in (0..whole.len())
            .filter(|length| length % 331 == 0 || whole.len() - length < 40 || length.abs_diff(ends) < 4)
        {
            fs::write(&file, &whole[..length]).expect("written");
            let why = check::inspect(&dir, expected()).expect_err("damage").to_string();
            assert!(
                why.contains("is damaged") || why.contains("is gone"),
                "{last:?}, {length} of {}: {why}",
                whole.len()
            );
        }
        let mut torn = whole.clone();
        torn.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0]);
        fs::write(&file, &torn).expect("written");
        let why = check::inspect(&dir, expected()).expect_err("damage").to_string();
        assert!(why.contains("more than was synced"), "{why}");
        fs::write(&file, &whole).expect("written");
        open(&dir, expected()).expect("whole");
    }
}

#[test]
fn another_log_of_the_same_length_is_refused() {
    let temporary = tempfile::tempdir().expect("a temporary folder");
    let logs = [0, 1].map(|which| {
        let dir = temporary.path().join(format!("{which}")).join("raft-log");
        let mut log = open(&dir, Expected { member: false, ..expected() }).expect("a new log");
        log.save_vote(vote(TERM + which)).expect("written");
        for index in 1..=5 {
            log.append(&mut std::iter::once((LogPosition { term: TERM + which, ..at(index) }, record())))
                .expect("written");
        }
        synced(&mut *log).expect("synced");
        drop(log);
        dir
    });
    assert_eq!(mark_of(&logs[0]).end, mark_of(&logs[1]).end);
    fs::copy(mark::path(&logs[0]), mark::path(&logs[1])).expect("copied");
    let why = check::inspect(&logs[1], expected()).expect_err("damage").to_string();
    assert!(why.contains("it is a different log"), "{why}");
}

#[test]
fn failure_for_which_nobody_waited_keeps_its_cause() {
    let data = tempfile::tempdir().expect("a directory");
    let dir = data.path().join("raft-log");
    let mut log = open(&dir, Expected { member: false, snapshot_index: None, ..expected() }).expect("a new log");
    log.append(&mut (0..100).map(|index| (at(index), record()))).expect("appended");
    synced(&mut *log).expect("synced");
    assert!(log.writer_failure().is_none());

    // The writer removes purged files in the background, and cannot remove a directory.
    let files = fs::read_dir(&dir).expect("it exists").map(|file| file.expect("a file").path());
    let oldest = files.filter(|file| file.extension().is_some_and(|it| it == "wal")).min().expect("there are several");
    fs::remove_file(&oldest).and_then(|()| fs::create_dir(&oldest)).expect("replaced");
    log.purge(at(90)).expect("purged");
    assert!((0..3).any(|_| synced(&mut *log).is_err()));
    let cause = log.writer_failure().expect("the writer has failed").to_string();
    assert!(cause.contains("(os error "), "{cause}");
}
