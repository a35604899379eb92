//! A CPU limit for some processes together, as a container has it. It needs root.

use std::{fs, path::PathBuf};

use anyhow::Context as _;

const PERIOD_US: f64 = 100_000.0;
/// The smallest quota that the kernel accepts.
const MIN_QUOTA_US: f64 = 1_000.0;

/// A cgroup of version 1 or 2. Dropping it lets its processes go.
pub(crate) struct Quota {
    parent: PathBuf,
    group: PathBuf,
    file: &'static str,
}

impl Quota {
    /// Puts these processes into a cgroup, which has no limit yet.
    pub(crate) fn new(pids: &[u32]) -> anyhow::Result<Self> {
        let version_1 = PathBuf::from("/sys/fs/cgroup/cpu");
        let (parent, file) = if version_1.join("cpu.cfs_quota_us").exists() {
            (version_1, "cpu.cfs_quota_us")
        } else {
            ("/sys/fs/cgroup".into(), "cpu.max")
        };
        let group = parent.join(format!("tenure-bench-{}", std::process::id()));
        fs::create_dir(&group).with_context(|| format!("cannot create {}: a CPU quota needs root", group.display()))?;
        let quota = Self { parent, group, file };
        pids.iter().try_for_each(|pid| quota.write("cgroup.procs", &pid.to_string()))?;
        Ok(quota)
    }

    /// Sets the limit, in cores.
    pub(crate) fn set(&self, cores: f64) -> anyhow::Result<()> {
        self.write(self.file, &format!("{:.0}", (cores * PERIOD_US).max(MIN_QUOTA_US)))
    }

    fn write(&self, file: &str, text: &str) -> anyhow::Result<()> {
        let path = self.group.join(file);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // A process may have exited meanwhile, and an empty group that stays does no harm.
        for pid in fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default().lines() {
            let _ = fs::write(self.parent.join("cgroup.procs"), pid);
        }
        let _ = fs::remove_dir(&self.group);
    }
}
