//! A disk that survives the crash of its replica. Data that was not synced may be lost, in whole or from some point on.
//!
//! Work and syncs take simulated time on the replica's own runtime, so that a crash interrupts them.

mod log;
mod volume;

use std::{
    any::Any,
    collections::BTreeSet,
    fmt,
    io::{self, Cursor, Read, Write},
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tenure_server::disk::{Disk, EntryVisitor, Expected, NewFile, OpenedLog};
use tokio::time::sleep;

pub(crate) use self::volume::Volume;
use crate::durability::{Durability, Owner};

/// The disk of one machine.
#[derive(Clone)]
pub(crate) struct SimDisk {
    state: Arc<Mutex<State>>,
}

struct State {
    /// The node id of its replica.
    node: u64,
    durability: Arc<Durability>,
    rng: StdRng,
    volume: Volume,
    /// The number of the newest file.
    next: u64,
    locked: BTreeSet<PathBuf>,
    /// The number of crashes. A file that was opened before the last crash is dead.
    boot: u64,
    /// The longest time that a sync takes while the disk is not stuck.
    slowest_sync: Duration,
    /// The time that is added to each sync of the log.
    sync_delay: Duration,
    stuck: bool,
    /// The next operation that fails, once.
    fails: Option<Failure>,
    /// Tells whether the disk runs work of [`Disk::offload`] at this moment.
    working: bool,
    vote: Watched,
    /// See [`SimDisk::milestones`].
    milestones: u64,
}

/// The state of a watch for the next vote.
#[derive(Clone, Copy, Default)]
enum Watched {
    #[default]
    No,
    Yes,
    /// The replica voted for this node.
    Voted(u64),
}

#[derive(Default)]
struct Inode {
    data: Vec<u8>,
    synced: Option<Vec<u8>>,
}

/// An operation that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// A sync of the log. The records that it was for may be durable or not.
    Sync,
    /// A write to the log.
    Write,
    /// The creation of the next log file. The last record is in the present file, although the call fails.
    NextFile,
    /// The creation of any other file.
    File,
}

impl Failure {
    pub(crate) const ALL: [Self; 4] = [Self::Sync, Self::Write, Self::NextFile, Self::File];

    /// Returns its name for the trace and the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sync => "failed sync",
            Self::Write => "failed write",
            Self::NextFile => "no next file for the log",
            Self::File => "no new file",
        }
    }
}

/// The data that a crash destroyed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Loss {
    /// The number of lost writes to the log.
    pub(crate) records: usize,
    /// The number of files that were cut short or lost.
    pub(crate) files: usize,
}

impl SimDisk {
    pub(crate) fn new(node: u64, seed: u64, slowest_sync: Duration, durability: Arc<Durability>) -> Self {
        let state = State {
            node,
            durability,
            rng: StdRng::seed_from_u64(seed),
            volume: Volume::default(),
            next: 0,
            locked: BTreeSet::new(),
            boot: 0,
            slowest_sync,
            sync_delay: Duration::ZERO,
            stuck: false,
            fails: None,
            working: false,
            vote: Watched::No,
            milestones: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Makes the disk stuck, so that no sync ends, or frees it.
    pub(crate) fn stick(&self, stuck: bool) {
        self.state.lock().stuck = stuck;
    }

    /// Makes each sync of the log longer by this time.
    pub(crate) fn delay_syncs(&self, delay: Duration) {
        self.state.lock().sync_delay = delay;
    }

    /// Makes the next operation of this kind fail.
    pub(crate) fn fail_next(&self, failure: Failure) {
        self.state.lock().fails = Some(failure);
    }

    /// Starts to watch for a vote. See [`Self::voted_for`].
    pub(crate) fn watch_for_vote(&self) {
        self.state.lock().vote = Watched::Yes;
    }

    pub(crate) fn stop_watching(&self) {
        self.state.lock().vote = Watched::No;
    }

    /// Returns the other node that the replica first voted for since the watch began. The vote may not be synced yet.
    pub(crate) fn voted_for(&self) -> Option<u64> {
        if let Watched::Voted(candidate) = self.state.lock().vote { Some(candidate) } else { None }
    }

    /// Counts the writes that are steps of a procedure: memberships, and renames of identities and snapshots.
    pub(crate) fn milestones(&self) -> u64 {
        self.state.lock().milestones
    }

    /// Returns the last entry of the newest snapshot that would survive any crash.
    pub(crate) fn durable_snapshot(&self) -> Option<u64> {
        self.state.lock().durable_snapshot()
    }

    /// Cuts the power. A random part of the data that was not synced survives.
    pub(crate) fn crash(&self) -> Loss {
        self.lose(false)
    }

    /// Cuts the power. No data that was not synced survives.
    pub(crate) fn crash_before_writing(&self) -> Loss {
        self.lose(true)
    }

    fn lose(&self, all: bool) -> Loss {
        let mut state = self.state.lock();
        let state = &mut *state;
        state.boot += 1;
        state.stuck = false;
        state.fails = None;
        state.vote = Watched::No;
        state.locked.clear();
        let mut loss = Loss::default();
        let pending = state.volume.log.pending();
        let kept = if all { 0 } else { state.rng.random_range(0..=pending) };
        loss.records = pending - kept;
        state.keep_pending(kept);
        // Either all of the latest renames are durable, or none.
        if state.rng.random_bool(0.5) {
            state.volume.names = state.volume.durable_names.clone();
        }
        for inode in state.volume.files.values_mut() {
            let synced = inode.synced.clone().unwrap_or_default();
            if inode.data == synced {
                continue;
            }
            loss.files += 1;
            let extends = inode.data.starts_with(&synced);
            let from = if extends { synced.len() } else { 0 };
            let length =
                if extends || inode.synced.is_none() { state.rng.random_range(from..=inode.data.len()) } else { 0 };
            if length > 0 {
                inode.data.truncate(length);
            } else {
                inode.data = synced;
            }
            inode.synced = Some(inode.data.clone());
        }
        state.volume.durable_names = state.volume.names.clone();
        let named: BTreeSet<u64> = state.volume.names.values().copied().collect();
        state.volume.files.retain(|id, _| named.contains(id));
        state.volume.read_owner(state.node);
        loss
    }

    /// Deletes everything, as on a new machine.
    pub(crate) fn wipe(&self) {
        self.mount(Volume::default());
    }

    /// Replaces the volume, and returns the one that was mounted. No process may be running.
    pub(crate) fn mount(&self, volume: Volume) -> Volume {
        let mut state = self.state.lock();
        state.boot += 1;
        state.locked.clear();
        std::mem::replace(&mut state.volume, volume)
    }

    /// Returns the replica whose data directory is on this disk, if it belongs to a cluster.
    pub(crate) fn owner(&self) -> Option<Owner> {
        self.state.lock().volume.owner.clone()
    }
}

/// Resolves `..` and `.` in a path.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(normal.pop()),
            Component::CurDir => {}
            part => normal.push(part),
        }
    }
    normal
}

fn absent(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{}: no such file or directory", path.display()))
}

impl State {
    /// Fails if this is the next operation that must fail.
    fn may(&mut self, what: Failure) -> io::Result<()> {
        match self.fails.take_if(|fails| *fails == what) {
            Some(failure) => Err(io::Error::other(format!("the disk failed: {}", failure.name()))),
            None => Ok(()),
        }
    }

    /// See [`SimDisk::durable_snapshot`]. Both the name `<index>-<term>.snap` and the content must be synced.
    fn durable_snapshot(&self) -> Option<u64> {
        let is_synced =
            |id: &u64| self.volume.files.get(id).is_some_and(|file| file.synced.as_ref() == Some(&file.data));
        let index = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".snap")?.split_once('-')?.0.parse().ok();
        self.volume.durable_names.iter().filter(|(_, id)| is_synced(id)).filter_map(|(path, _)| index(path)).max()
    }

    fn inode(&self, path: &Path) -> io::Result<&Inode> {
        self.volume.names.get(&normal(path)).and_then(|id| self.volume.files.get(id)).ok_or_else(|| absent(path))
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

impl Disk for SimDisk {
    fn offload(&self, work: Box<dyn FnOnce() + Send>) {
        let (boot, length) = {
            let mut state = self.state.lock();
            (state.boot, Duration::from_millis(state.rng.random_range(0..3)))
        };
        let disk = self.clone();
        tokio::spawn(async move {
            sleep(length).await;
            while disk.state.lock().stuck {
                sleep(Duration::from_millis(5)).await;
            }
            if disk.state.lock().boot == boot {
                disk.state.lock().working = true;
                work();
                disk.state.lock().working = false;
            }
        });
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let dir = normal(dir);
        self.state.lock().volume.dirs.extend(dir.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let (dir, mut state) = (normal(dir), self.state.lock());
        let state = &mut *state;
        state.volume.durable_names.retain(|path, _| path.parent() != Some(&dir));
        state.volume.durable_names.extend(
            state
                .volume
                .names
                .iter()
                .filter(|(path, _)| path.parent() == Some(&dir))
                .map(|(path, id)| (path.clone(), *id)),
        );
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let (dir, state) = (normal(dir), self.state.lock());
        if !state.volume.dirs.contains(&dir) {
            return Err(absent(&dir));
        }
        Ok(state.volume.names.keys().filter(|path| path.parent() == Some(&dir)).cloned().collect())
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        let state = self.state.lock();
        Ok(Box::new(Cursor::new(state.inode(path)?.data.clone())))
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        let state = self.state.lock();
        Ok(if state.volume.dirs.contains(&normal(path)) { 0 } else { state.inode(path)?.data.len() as u64 })
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>> {
        let (path, mut state) = (normal(path), self.state.lock());
        if !path.parent().is_some_and(|dir| state.volume.dirs.contains(dir)) {
            return Err(absent(&path));
        }
        state.may(Failure::File)?;
        state.next += 1;
        let id = state.next;
        state.volume.files.insert(id, Inode::default());
        state.volume.names.insert(path, id);
        Ok(Box::new(SimFile { disk: self.clone(), boot: state.boot, id }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let state = &mut *state;
        if state.volume.dirs.contains(&normal(from)) {
            state.volume.rename_dir(&normal(from), &normal(to));
            return Ok(());
        }
        let id = state.volume.names.remove(&normal(from)).ok_or_else(|| absent(from))?;
        state.volume.names.insert(normal(to), id);
        state.milestones += 1;
        state.volume.read_owner(state.node);
        if let Some(owner) = &state.volume.owner
            && let Some(meta) = state.volume.snapshot_meta(&normal(to))
        {
            state.durability.stores_snapshot(owner, &meta);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.state.lock().volume.names.remove(&normal(path)).map(drop).ok_or_else(|| absent(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>> {
        let mut state = self.state.lock();
        if !state.locked.insert(normal(path)) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(Locked { disk: self.clone(), boot: state.boot, path: normal(path) }))
    }

    fn open_log(&self, dir: &Path, expected: Expected) -> anyhow::Result<OpenedLog> {
        self.create_dir_all(dir)?;
        log::open(self, expected)
    }

    fn read_log(&self, _data_dir: &Path, expected: Expected, each: &mut EntryVisitor<'_>) -> anyhow::Result<()> {
        Ok(log::read(self, expected, each)?)
    }
}

struct Locked {
    disk: SimDisk,
    boot: u64,
    path: PathBuf,
}

impl Drop for Locked {
    fn drop(&mut self) {
        let mut state = self.disk.state.lock();
        if state.boot == self.boot {
            state.locked.remove(&self.path);
        }
    }
}

struct SimFile {
    disk: SimDisk,
    boot: u64,
    id: u64,
}

impl SimFile {
    fn with(&self, f: impl FnOnce(&mut Inode)) {
        let mut state = self.disk.state.lock();
        if state.boot == self.boot
            && let Some(inode) = state.volume.files.get_mut(&self.id)
        {
            f(inode);
        }
    }
}

impl Write for SimFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.with(|inode| inode.data.extend_from_slice(data));
        Ok(data.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for SimFile {
    fn sync_all(&mut self) -> io::Result<()> {
        self.with(|inode| inode.synced = Some(inode.data.clone()));
        Ok(())
    }
}
