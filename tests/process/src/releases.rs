//! The releases that `tests/releases` lists, and their programs.

use std::{fs, path::PathBuf};

use anyhow::Context as _;

use crate::{binaries, installed, replica::Replica};

/// The lines of a test's configuration that the first release does not know.
const LATER_KEYS: [&str; 2] = ["insecure = ", "kube = "];

/// A released commit.
#[derive(Clone, Debug)]
pub struct Release {
    /// The id of the commit.
    pub commit: String,
    /// The newest cluster version that it supports.
    pub version: u32,
}

/// Returns all releases, oldest first.
pub fn all() -> anyhow::Result<Vec<Release>> {
    let list = fs::read_to_string(binaries::repository().join("tests/releases"))?;
    let release = |line: &str| {
        let (commit, version) = line.split_once(' ').filter(|(commit, _)| commit.len() == 40)?;
        Some(Release { commit: commit.to_owned(), version: version.parse().ok()? })
    };
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| release(line).with_context(|| format!("tests/releases: {line:?} is not COMMIT VERSION"))).collect()
}

/// Returns the latest release.
pub fn latest() -> anyhow::Result<Release> {
    all()?.pop().context("tests/releases has no release")
}

/// Returns the release whose commit begins like this.
pub fn named(name: &str) -> anyhow::Result<Release> {
    let release = all()?.into_iter().find(|release| release.commit.starts_with(name));
    release.with_context(|| format!("tests/releases has no commit {name}: add it there"))
}

impl Release {
    /// Returns the first seven digits of the commit.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.commit[..7]
    }

    /// Returns the path of its `tenured`, which is built from the history of git. `TENURE_RELEASES_DIR` names a folder
    /// with a `NAME/tenured` for each release, which is used instead.
    pub fn tenured(&self) -> anyhow::Result<PathBuf> {
        let dir = match std::env::var_os("TENURE_RELEASES_DIR") {
            Some(dir) => PathBuf::from(dir).join(self.name()),
            None => installed::release(self)?,
        };
        Ok(dir.join("tenured"))
    }
}

/// Chooses the program with which a replica starts next, and fits its configuration to it. `None` stands for this build.
pub fn install(replica: &mut Replica, release: Option<&Release>) -> anyhow::Result<()> {
    replica.program = release.map(Release::tenured).transpose()?;
    let mut config = fs::read_to_string(&replica.config)?;
    for key in LATER_KEYS {
        config = config.replace(&format!("\n#{key}"), &format!("\n{key}"));
        if release.is_some_and(|release| release.version == 1) {
            config = config.replace(&format!("\n{key}"), &format!("\n#{key}"));
        }
    }
    Ok(fs::write(&replica.config, config)?)
}
