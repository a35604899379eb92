//! Reads the resources that processes use from /proc, and describes the machine.

use std::{collections::HashMap, ffi::OsString, fs, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The open files that this process needs beside the connections.
pub(crate) const SPARE_FILES: u64 = 1_000;

/// Returns the user and system time of a process so far, including threads that have ended.
pub(crate) fn cpu(pid: u32) -> anyhow::Result<Duration> {
    cpu_in(&fs::read_to_string(format!("/proc/{pid}/stat"))?)
}

fn cpu_in(stat: &str) -> anyhow::Result<Duration> {
    // The name may contain anything, but it ends with the last parenthesis.
    let fields: Vec<&str> =
        stat.rsplit_once(')').context("the stat file has no name in parentheses")?.1.split_whitespace().collect();
    let ticks: u64 =
        fields.get(11).context("utime")?.parse::<u64>()? + fields.get(12).context("stime")?.parse::<u64>()?;
    Ok(Duration::from_secs(ticks) / u32::try_from(rustix::param::clock_ticks_per_second())?)
}

/// Returns the CPU time of several processes together.
pub(crate) fn cpu_of_all(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().map(|pid| cpu(*pid)).sum()
}

/// The CPU time of one thread.
#[derive(Debug)]
pub(crate) struct ThreadTime {
    pub(crate) id: u32,
    pub(crate) name: String,
    pub(crate) is_main: bool,
    pub(crate) cpu: Duration,
}

/// Returns the threads of some processes, with their CPU time so far.
pub(crate) fn threads(pids: &[u32]) -> anyhow::Result<Vec<ThreadTime>> {
    let mut threads = Vec::new();
    for pid in pids {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
            // A thread may end at any time.
            let Ok(stat) = fs::read_to_string(thread.path().join("stat")) else { continue };
            let (id, name) = stat
                .rsplit_once(')')
                .and_then(|(head, _)| head.split_once(" ("))
                .context("the stat file has no name")?;
            let id = id.parse()?;
            threads.push(ThreadTime { id, name: name.to_owned(), is_main: id == *pid, cpu: cpu_in(&stat)? });
        }
    }
    Ok(threads)
}

/// Returns the threads of some processes, with their CPU time since `before`.
pub(crate) fn threads_since(pids: &[u32], before: &[ThreadTime]) -> anyhow::Result<Vec<ThreadTime>> {
    let mut now = threads(pids)?;
    for thread in &mut now {
        let earlier = before.iter().find(|earlier| earlier.id == thread.id);
        thread.cpu = thread.cpu.saturating_sub(earlier.map(|earlier| earlier.cpu).unwrap_or_default());
    }
    Ok(now)
}

/// Returns the number of ports from which one address can connect to one port.
pub(crate) fn local_ports() -> anyhow::Result<u64> {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")?;
    let (first, last) = range.trim().split_once(char::is_whitespace).context("the local port range is malformed")?;
    Ok((last.trim().parse::<u64>()? + 1).saturating_sub(first.parse()?))
}

/// Returns the number of files that this process has open, or 0 before Linux 6.2. It needs no file to find out.
pub(crate) fn open_files() -> u64 {
    fs::metadata("/proc/self/fd").map_or(0, |folder| folder.len())
}

/// Returns the number of files that a process may open once it has raised its limit.
pub(crate) fn max_files() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX)
}

/// Raises the limit of open files, which the replicas inherit, and checks that each client can have a connection.
pub(crate) fn allow_connections(clients: usize) -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
        .context("cannot raise the limit of open files")?;
    let (allowed, needed) = (max_files(), clients as u64 + SPARE_FILES);
    ensure!(allowed >= needed, "{clients} clients need {needed} open files, but `ulimit -Hn` is {allowed}: raise it");
    Ok(())
}

/// Returns the bytes that a process has in RAM.
pub(crate) fn rss(pid: u32) -> anyhow::Result<u64> {
    Ok(number(&format!("/proc/{pid}/status"), "VmRSS:")? * 1024)
}

/// Returns the bytes that a process has written to disk.
pub(crate) fn written(pid: u32) -> anyhow::Result<u64> {
    number(&format!("/proc/{pid}/io"), "write_bytes:")
}

/// The context switches of some processes so far, by thread: those in which it slept, and those that were forced.
#[derive(Debug)]
pub(crate) struct Switches(HashMap<OsString, [u64; 2]>);

impl Switches {
    pub(crate) fn of(pids: &[u32]) -> anyhow::Result<Self> {
        let mut threads = HashMap::new();
        for pid in pids {
            for thread in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
                // A thread may end at any time.
                let Ok(status) = fs::read_to_string(thread.path().join("status")) else { continue };
                let of = |name| number_in(&status, name);
                threads
                    .insert(thread.file_name(), [of("voluntary_ctxt_switches:")?, of("nonvoluntary_ctxt_switches:")?]);
            }
        }
        Ok(Self(threads))
    }

    /// Returns the wake-ups and the preemptions since `before`. The kernel forgets those of threads that have ended.
    pub(crate) fn since(&self, before: &Self) -> [u64; 2] {
        [0, 1].map(|kind| {
            let earlier = |thread| before.0.get(thread).map_or(0, |counts| counts[kind]);
            self.0.iter().map(|(thread, counts)| counts[kind].saturating_sub(earlier(thread))).sum()
        })
    }
}

fn number(file: &str, name: &str) -> anyhow::Result<u64> {
    number_in(&fs::read_to_string(file)?, name).with_context(|| file.to_owned())
}

fn number_in(text: &str, name: &str) -> anyhow::Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)).with_context(|| format!("{name} is missing"))?;
    Ok(line.split_whitespace().next().with_context(|| format!("{name} has no number"))?.parse()?)
}

/// Describes the machine, for the head of a report.
pub(crate) fn machine() -> String {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpus
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'))
        .map_or("unknown CPU", |(_, name)| name.trim());
    let count = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let memory = number("/proc/meminfo", "MemTotal:").unwrap_or(0) >> 20;
    format!("{count} × {model}, {memory} GiB, Linux {}", kernel.trim())
}

/// Returns the type of the file system of a folder. Results mean little if it is not on a disk.
pub(crate) fn file_system(dir: &Path) -> String {
    const KNOWN: [(u64, &str); 5] = [
        (0xEF53, "ext4"),
        (0x5846_5342, "xfs"),
        (0x9123_683E, "btrfs"),
        (0x0102_1994, "tmpfs (memory)"),
        (0x794C_7630, "overlayfs"),
    ];
    match rustix::fs::statfs(dir) {
        Ok(found) => {
            let kind = u64::try_from(found.f_type).unwrap_or(0);
            KNOWN
                .iter()
                .find(|(known, _)| *known == kind)
                .map_or_else(|| format!("{kind:#x}"), |(_, name)| (*name).to_owned())
        }
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_can_be_measured() {
        let pid = std::process::id();
        cpu(pid).expect("CPU time");
        written(pid).expect("bytes written");
        assert!(rss(pid).expect("memory") > 1 << 16);
    }

    #[test]
    fn new_threads_count_whole_and_ended_ones_take_nothing_away() {
        let of = |threads: [(&str, [u64; 2]); 2]| Switches(threads.map(|(id, counts)| (id.into(), counts)).into());
        let (before, now) = (of([("1", [10, 1]), ("2", [900, 90])]), of([("1", [15, 3]), ("3", [4, 1])]));
        assert_eq!(now.since(&before), [9, 3]);
    }
}
