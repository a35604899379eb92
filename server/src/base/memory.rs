//! The memory that this process may use.

use std::{fs::read_to_string, path::Path};

/// Returns the bytes of the machine, or the smallest limit of a control group of this process. `None`: this is not Linux.
pub(crate) fn limit() -> Option<u64> {
    limit_by(|path| read_to_string(path).ok())
}

fn limit_by(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read("/proc/meminfo".as_ref())?;
    let mut bytes = machine.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok()? << 10;
    for line in read("/proc/self/cgroup".as_ref()).unwrap_or_default().lines() {
        let (root, file, group) = match line.split_once(':').and_then(|(_, rest)| rest.split_once(":/")) {
            Some(("", group)) => ("/sys/fs/cgroup", "memory.max", group),
            Some(("memory", group)) => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        let limit_of = |group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok();
        bytes = Path::new(group).ancestors().filter_map(limit_of).fold(bytes, u64::min);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smallest_limit_of_the_machine_and_all_groups_above_the_process_counts() {
        let in_group = |groups| {
            let files = [
                ("/proc/meminfo", "MemTotal:    8 kB\n"),
                ("/proc/self/cgroup", groups),
                ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
                ("/sys/fs/cgroup/a/memory.max", "4096\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
            ];
            limit_by(|path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned()))
        };
        assert_eq!(["0::/", "0::/a/b", "4:memory:/docker/1\n0::/"].map(in_group), [8_192, 4_096, 2_048].map(Some));
    }
}
