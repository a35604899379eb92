//! Faults of single processes: system calls that fail or take long (strace), and hardly any CPU (a control group, or a
//! stop signal most of the time). A fault ends when it is dropped.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{Fatal, eventually};

/// A process whose system calls fail or take long.
#[derive(Debug)]
pub(super) struct InjectedSyscalls {
    strace: Child,
}

impl InjectedSyscalls {
    /// Starts to change system calls. `inject` has the syntax of strace, such as `error=EIO`. Returns when every thread
    /// is traced.
    pub(super) async fn start(pid: Pid, calls: &str, inject: &str) -> anyhow::Result<Self> {
        let number = pid.as_raw_nonzero().to_string();
        let strace = Command::new("strace")
            .args([
                "-f",
                "-q",
                "-o",
                "/dev/null",
                "-e",
                "signal=none",
                "-e",
                &format!("trace={calls}"),
                "-e",
                &format!("inject={calls}:{inject}"),
                "-p",
                &number,
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("cannot run strace")?;
        let mut this = Self { strace };
        eventually(async || {
            if let Some(status) = this.strace.try_wait()? {
                return Err(anyhow!("strace ended at once: {status}").context(Fatal));
            }
            ensure!(all_traced(&number), "strace does not trace process {number}");
            Ok(())
        })
        .await?;
        Ok(this)
    }
}

fn all_traced(pid: &str) -> bool {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    tasks.filter_map(Result::ok).all(|task| {
        let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
        status.lines().any(|line| line.strip_prefix("TracerPid:").is_some_and(|tracer| tracer.trim() != "0"))
    })
}

impl Drop for InjectedSyscalls {
    fn drop(&mut self) {
        // SIGTERM makes strace release the process.
        if let Some(pid) = i32::try_from(self.strace.id()).ok().and_then(Pid::from_raw) {
            kill_process(pid, Signal::TERM).ok();
        }
        self.strace.wait().ok();
    }
}

/// A process that gets two hundredths of a core.
#[derive(Debug)]
pub(super) enum Throttled {
    /// The process is in a control group with a quota.
    Group(PathBuf),
    /// The process is stopped most of the time, on machines without control groups.
    Stopped(Pid, Arc<AtomicBool>, Option<std::thread::JoinHandle<()>>),
}

const GROUPS: &str = "/sys/fs/cgroup/cpu";
const PREFIX: &str = "tenure-chaos-";

impl Throttled {
    pub(super) fn start(pid: Pid) -> Self {
        let group = PathBuf::from(GROUPS).join(format!("{PREFIX}{}", std::process::id()));
        let quota = || {
            fs::create_dir_all(&group)?;
            fs::write(group.join("cpu.cfs_quota_us"), "2000")?;
            fs::write(group.join("cgroup.procs"), pid.as_raw_nonzero().to_string())
        };
        if quota().is_ok() {
            return Self::Group(group);
        }
        fs::remove_dir(&group).ok();
        let ended = Arc::new(AtomicBool::new(false));
        let has_ended = Arc::clone(&ended);
        let thread = std::thread::spawn(move || {
            while !has_ended.load(Ordering::Relaxed) {
                for (signal, ms) in [(Signal::STOP, 98), (Signal::CONT, 2)] {
                    kill_process(pid, signal).ok();
                    std::thread::sleep(Duration::from_millis(ms));
                }
            }
        });
        Self::Stopped(pid, ended, Some(thread))
    }
}

impl Drop for Throttled {
    fn drop(&mut self) {
        match self {
            Self::Group(group) => {
                let inside = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                for pid in inside.lines() {
                    fs::write(PathBuf::from(GROUPS).join("cgroup.procs"), pid).ok();
                }
                fs::remove_dir(group).ok();
            }
            Self::Stopped(pid, ended, thread) => {
                ended.store(true, Ordering::Relaxed);
                if let Some(thread) = thread.take() {
                    thread.join().ok();
                }
                kill_process(*pid, Signal::CONT).ok();
            }
        }
    }
}

/// Removes the control groups of harnesses that are gone.
pub(super) fn sweep() {
    for entry in fs::read_dir(GROUPS).into_iter().flatten().filter_map(Result::ok) {
        let name = entry.file_name().into_string().unwrap_or_default();
        if name.strip_prefix(PREFIX).is_some_and(|owner| fs::metadata(format!("/proc/{owner}")).is_err()) {
            fs::remove_dir(entry.path()).ok();
        }
    }
}
