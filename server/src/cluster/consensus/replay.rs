//! Reads the log of a replica that does not run, without changing it.

use std::{collections::BTreeMap, io, path::Path};

use bytes::Bytes;
use openraft::EntryPayload;

use super::{Member, Recovered, leadership::nodes, log_store::entry_at, types::StoredMembership};
use crate::storage::{
    disk::Disk,
    log::{Expected, LogPosition},
};

/// Passes every entry after the snapshot to `each`, also those that are not known to be committed: the raft leader may
/// have acknowledged them. `None` stands for an entry without commands. Returns the members after the last entry.
/// Changes nothing in the data directory. Blocks the thread.
pub(crate) fn replay(
    disk: &dyn Disk,
    data_dir: &Path,
    recovered: &Recovered,
    mut each: impl FnMut(LogPosition, Option<&Bytes>) -> io::Result<()>,
) -> anyhow::Result<BTreeMap<u64, Member>> {
    let snapshot_index = recovered.index();
    let expected = Expected { member: true, snapshot_index, ..Expected::default() };
    let mut membership = recovered.newest().map(|file| file.meta.last_membership.clone()).unwrap_or_default();
    let snapshot_end = recovered.newest().and_then(|file| file.meta.last_log_id);
    disk.read_log(data_dir, expected, &mut |at, record| {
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

/// Returns the members after the last entry, or `None` as soon as `is_old` rejects an entry. It verifies nothing, so it
/// is quick enough for every start. Blocks the thread.
pub(crate) fn members_of_old_log(
    disk: &dyn Disk,
    data_dir: &Path,
    recovered: &Recovered,
    is_old: impl Fn(&Bytes) -> bool,
) -> anyhow::Result<Option<BTreeMap<u64, Member>>> {
    let mut members = Some(recovered.newest().map_or_default(|file| nodes(&file.meta.last_membership)));
    disk.skim_log(data_dir, recovered.index(), &mut |at, record| {
        let entry = entry_at(at, record)?;
        match entry.payload {
            EntryPayload::Normal(blob) if !is_old(&blob.0) => members = None,
            EntryPayload::Membership(newer) => members = Some(nodes(&StoredMembership::new(Some(entry.log_id), newer))),
            EntryPayload::Normal(_) | EntryPayload::Blank => {}
        }
        Ok(members.is_some())
    })?;
    Ok(members)
}
