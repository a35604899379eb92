//! Asks Linux for proof that the peer of a connection has exited, and that nothing which it has started is left.

use std::{io, os::fd::OwnedFd, time::Duration};

use nix::sys::socket::{getsockopt, sockopt::PeerPidfd};
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::UnixStream,
    time::sleep,
};

use super::descendants::Mark;
use crate::process::tree::has_ended;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The time between two looks at a process that a dead one has left.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the id that tells this running kernel from all others.
pub(super) fn boot_id() -> Result<String, String> {
    let id =
        std::fs::read_to_string(BOOT_ID).map_err(|error| format!("cannot read {BOOT_ID}: {error}; mount /proc"))?;
    Ok(id.trim().to_owned())
}

/// The exit of the process that opened a connection. `None` stands for a process that has exited already.
pub(super) struct Exit(Option<AsyncFd<OwnedFd>>);

impl Exit {
    /// Returns the reason if the kernel cannot report the exit.
    pub(super) fn of_peer(stream: &UnixStream) -> Result<Self, String> {
        let pidfd = match getsockopt(stream, PeerPidfd) {
            Ok(pidfd) => Some(pidfd),
            Err(_) => pidfd_by_number(stream)?,
        };
        #[allow(deprecated, reason = "the replacement is unsafe, and an OwnedFd cannot be closed from elsewhere")]
        let pidfd = pidfd.map(|pidfd| AsyncFd::with_interest(pidfd, Interest::READABLE)).transpose();
        pidfd.map(Self).map_err(|error| format!("the guard cannot watch the process: {error}"))
    }

    /// Waits until all threads of the process have exited.
    pub(super) async fn wait(&self) -> io::Result<()> {
        let Some(pidfd) = &self.0 else { return Ok(()) };
        loop {
            let mut ready = pidfd.readable().await?;
            // Tokio's readiness may be spurious, which here would give two leaders. So the kernel is asked again.
            if is_readable(pidfd.get_ref())? {
                return Ok(());
            }
            ready.clear_ready();
        }
    }
}

/// The processes that the peer of a connection has started.
pub(super) struct Descendants(Option<Mark>);

impl Descendants {
    /// Those of PID 1. The kernel ends all other processes of its namespace before it reports the exit.
    pub(super) const OF_INIT: Self = Self(None);

    /// Begins to follow them. Returns the reason if that is impossible.
    pub(super) fn of_peer(stream: &UnixStream, exit: &Exit) -> Result<Self, String> {
        let pid = peer_pid(stream).ok_or(
            "the guard cannot see the children of the process: run the process as PID 1 of its container, or the \
             guard in a PID namespace that contains it (shareProcessNamespace, or pid: host)",
        )?;
        let is_alive = || exit.0.as_ref().is_some_and(|pidfd| is_readable(pidfd.get_ref()).is_ok_and(|ended| !ended));
        Ok(Self(Some(Mark::put_on(pid, is_alive)?)))
    }

    /// Waits until none is left, after the peer's exit. It calls `waits_for` with each one that it waits for.
    pub(super) async fn wait(&self, waits_for: impl Fn(i32)) -> io::Result<()> {
        let Some(mark) = self.0 else { return Ok(()) };
        while let Some(pid) = mark.find()? {
            waits_for(pid.as_raw_nonzero().get());
            while !has_ended(pid) {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}

/// Returns the pid of a peer in the guard's PID namespace, if it has one.
fn peer_pid(stream: &UnixStream) -> Option<Pid> {
    let pid = stream.peer_cred().ok()?.pid().and_then(Pid::from_raw);
    // Some sandboxes report the caller's own pid for every peer.
    pid.filter(|pid| *pid != rustix::process::getpid())
}

fn is_readable(pidfd: &OwnedFd) -> io::Result<bool> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let mut polled = [PollFd::new(pidfd, PollFlags::IN)];
    rustix::io::retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))?;
    Ok(polled[0].revents().contains(PollFlags::IN))
}

/// Opens a pidfd on kernels before 6.5. If the pid has been reused, the peer is dead, and the wait is merely longer.
fn pidfd_by_number(stream: &UnixStream) -> Result<Option<OwnedFd>, String> {
    let Some(pid) = peer_pid(stream) else {
        return Err("the guard cannot see the process: use Linux 6.5 or later, or run the guard in a PID namespace \
                    that contains it (shareProcessNamespace, or pid: host)"
            .into());
    };
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => Ok(Some(pidfd)),
        Err(Errno::SRCH) => Ok(None),
        Err(error) => Err(format!("the guard cannot watch the process (pidfd_open needs Linux 5.3): {error}")),
    }
}
