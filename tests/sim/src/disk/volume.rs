//! The content of a simulated disk, which an operator can unmount and mount again.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use prost::Message as _;
use tenure_proto::peer::v1::SnapshotMeta;

use super::{Inode, log};
use crate::durability::Owner;

/// The files and the Raft log of one data directory.
#[derive(Default)]
pub(crate) struct Volume {
    pub(super) files: BTreeMap<u64, Inode>,
    pub(super) dirs: BTreeSet<PathBuf>,
    pub(super) names: BTreeMap<PathBuf, u64>,
    /// The names of files as of the last sync of their directories.
    pub(super) durable_names: BTreeMap<PathBuf, u64>,
    pub(super) log: log::Written,
    /// The content of `identity.json`, if the replica belongs to a cluster.
    pub(super) owner: Option<Owner>,
}

impl Volume {
    /// Updates [`Self::owner`] after a name has changed.
    pub(super) fn read_owner(&mut self, node: u64) {
        let identity = self.names.keys().find(|path| path.ends_with("data/identity.json"));
        let json = identity.and_then(|path| serde_json::from_slice::<serde_json::Value>(self.content(path)?).ok());
        self.owner = json.and_then(|json| {
            Some(Owner {
                cluster: json["cluster_id"].as_str()?.into(),
                replica: json["replica_id"].as_str()?.into(),
                node,
            })
        });
    }

    /// Returns the head of a file, if it is a snapshot. The head follows the magic, the format and its length.
    pub(super) fn snapshot_meta(&self, path: &Path) -> Option<SnapshotMeta> {
        let content = self.content(path).filter(|_| path.extension().is_some_and(|extension| extension == "snap"))?;
        let length = u32::from_le_bytes(content.get(12..16)?.try_into().ok()?);
        SnapshotMeta::decode(content.get(16..16 + usize::try_from(length).ok()?)?).ok()
    }

    /// Renames a directory durably. Only a recovery does that, and it never reads the moved log again.
    pub(super) fn rename_dir(&mut self, from: &Path, to: &Path) {
        let moved = |path: PathBuf| path.strip_prefix(from).map_or_else(|_| path.clone(), |rest| to.join(rest));
        self.dirs = std::mem::take(&mut self.dirs).into_iter().map(moved).collect();
        for names in [&mut self.names, &mut self.durable_names] {
            *names = std::mem::take(names).into_iter().map(|(path, id)| (moved(path), id)).collect();
        }
        if from.ends_with("raft-log") {
            self.log = log::Written::default();
        }
    }

    fn content(&self, path: &Path) -> Option<&[u8]> {
        Some(&self.files.get(self.names.get(path)?)?.data)
    }
}
