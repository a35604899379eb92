//! Reads the log of a replica that does not run, for `tenured recover`.

use std::{collections::BTreeMap, fs, io, path::Path};

use anyhow::Context as _;
use bytes::Bytes;
use openraft::EntryPayload;

use super::{Member, Recovered, leadership::nodes, log_store::entry_at, types::StoredMembership};
use crate::storage::log::{self, Expected, LogPosition};

/// Passes every entry after the snapshot to `each`, also those that are not known to be committed: the raft leader may
/// have acknowledged them. `None` stands for an entry without commands. Returns the members after the last entry.
/// Changes nothing in the data directory. Blocks the thread.
pub(crate) fn replay(
    data_dir: &Path,
    recovered: &Recovered,
    mut each: impl FnMut(LogPosition, Option<&Bytes>) -> io::Result<()>,
) -> anyhow::Result<BTreeMap<u64, Member>> {
    let snapshot_index = recovered.index();
    log::inspect(data_dir, true, snapshot_index)?;
    // Opening a log writes to it, so a copy is opened.
    let copy = tempfile::tempdir().and_then(|copy| copy_log(data_dir, copy.path()).map(|()| copy));
    let copy = copy.context("cannot copy the log to a temporary directory; TMPDIR chooses another one")?;
    let expected = Expected { member: true, snapshot_index, ..Expected::default() };
    let log = log::open(&copy.path().join(log::DIR), expected)?.log;
    let mut membership = recovered.newest().map(|file| file.meta.last_membership.clone()).unwrap_or_default();
    let snapshot_end = recovered.newest().and_then(|file| file.meta.last_log_id);
    log.read(snapshot_index.map_or(0, |index| index + 1), u64::MAX, &mut |at, record| {
        let entry = entry_at(at, record)?;
        // A replica that stopped while it installed a snapshot may still have entries of a deposed raft leader.
        if Some(entry.log_id) < snapshot_end {
            return Ok(false);
        }
        match entry.payload {
            EntryPayload::Normal(blob) => each(at, Some(&blob.0))?,
            EntryPayload::Blank => each(at, None)?,
            EntryPayload::Membership(newer) => {
                membership = StoredMembership::new(Some(entry.log_id), newer);
                each(at, None)?;
            }
        }
        Ok(true)
    })?;
    Ok(nodes(&membership))
}

fn copy_log(data_dir: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (data_dir.join(log::DIR), to.join(log::DIR));
    fs::create_dir(&to)?;
    for file in fs::read_dir(&from)? {
        let file = file?;
        fs::copy(file.path(), to.join(file.file_name()))?;
    }
    let mark = log::mark::path(&from);
    if mark.exists() { fs::copy(mark, log::mark::path(&to)).map(drop) } else { Ok(()) }
}
