//! Snapshot files with a lease table in them.
//!
//! A mutated file almost always fails its checksums. So most inputs are only the parts of a file, and the target builds
//! a file with correct checksums around them. server/src/cluster/consensus/snapshot.rs describes the format.

use std::{
    any::Any,
    io::{self, Cursor, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use tenure_lease::LeaseTable;
use tenure_server::{
    disk::{Disk, EntryVisitor, Expected, NewFile, OpenedLog},
    fuzzing as server,
};

use super::{LEASE_WORDS, Shape, Target, table};

pub(super) const TARGET: Target = Target {
    name: "snapshot",
    reads: "snapshot files",
    shape: Shape::Bytes,
    words: LEASE_WORDS,
    mutations: 9_000,
    run,
};

const MAGIC: &[u8] = b"TNRSNAP\n";

/// Reads a snapshot. If the first byte is 0, the rest is a file. Otherwise it has parts for [`sealed`], and an odd
/// first byte damages one byte of the resulting file.
fn run(input: &[u8]) -> bool {
    let Some((kind, rest)) = input.split_first() else { return false };
    let mut file = if *kind == 0 { rest.to_vec() } else { sealed(rest) };
    if kind % 2 == 1
        && let Some(byte) = usize::from(*kind).checked_mul(7).and_then(|at| file.get_mut(at))
    {
        *byte ^= 1;
    }
    let disk: Arc<dyn Disk> = Arc::new(OneFile(file));
    // A received snapshot has a name without an index.
    let Ok((head, content)) = server::snapshot(&disk, Path::new("received.tmp")) else { return false };
    let (known, kind) = (server::peer_message(5, &head), *kind);
    assert_eq!(
        known.expect("protobuf").as_ref(),
        Ok(&head),
        "a head that is written and read again must be the same ({kind})"
    );
    // The content may be no lease table. Only the restore finds that out. The target `table` tests the same with more
    // inputs.
    if let Ok(restored) = LeaseTable::restore(&mut &*content) {
        table::check(&restored);
    }
    true
}

/// Builds a snapshot file of its parts: the length of the head in two bytes, the head, and the content.
pub(super) fn sealed(parts: &[u8]) -> Vec<u8> {
    let (length, rest) = parts.split_at(parts.len().min(2));
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    let (head, content) = rest.split_at(length.min(rest.len()));
    let mut file = [MAGIC, &1_u32.to_le_bytes(), &length_of(head), head, &sum(head)].concat();
    for block in content.chunks(1_000) {
        file.extend([&length_of(block)[..], &sum(block), block].concat());
    }
    file.extend([&[0; 8][..], &(content.len() as u64).to_le_bytes(), &sum(content), MAGIC].concat());
    file
}

fn length_of(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("inputs are small").to_le_bytes()
}

fn sum(bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c(bytes).to_le_bytes()
}

/// A read-only disk on which every path leads to this file.
#[derive(Debug)]
struct OneFile(Vec<u8>);

impl Disk for OneFile {
    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn open(&self, _: &Path) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.0.clone())))
    }

    fn size(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn create(&self, _: &Path) -> io::Result<Box<dyn NewFile>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn Any + Send>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open_log(&self, _: &Path, _: Expected) -> anyhow::Result<OpenedLog> {
        anyhow::bail!("this disk has no log")
    }

    fn read_log(&self, _: &Path, _: Expected, _: &mut EntryVisitor<'_>) -> anyhow::Result<()> {
        anyhow::bail!("this disk has no log")
    }
}
