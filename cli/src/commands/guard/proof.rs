//! Asks Linux for proof that the peer of a connection has exited.

use std::{io, os::fd::OwnedFd};

use nix::sys::socket::{getsockopt, sockopt::PeerPidfd};
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, pidfd_open},
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::UnixStream,
};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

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

fn is_readable(pidfd: &OwnedFd) -> io::Result<bool> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let mut polled = [PollFd::new(pidfd, PollFlags::IN)];
    rustix::io::retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))?;
    Ok(polled[0].revents().contains(PollFlags::IN))
}

/// Opens a pidfd on kernels before 6.5. If the pid has been reused, the peer is dead, and the wait is merely longer.
fn pidfd_by_number(stream: &UnixStream) -> Result<Option<OwnedFd>, String> {
    let pid = stream.peer_cred().ok().and_then(|peer| peer.pid()).and_then(Pid::from_raw);
    // Some sandboxes report the caller's own pid for every peer.
    let Some(pid) = pid.filter(|pid| *pid != rustix::process::getpid()) else {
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
