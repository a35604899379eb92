//! Receives signals, whatever signal state the parent process handed down.
//!
//! A process inherits which signals are ignored and which are blocked, and both survive exec. Signals that are ignored
//! at the start stay ignored (`nohup`, a shell's background job). SIGCHLD is the exception: if it is ignored, the
//! kernel keeps no exit codes, and `exec` could not tell how its command ended. Signals that are blocked at the start
//! are unblocked if this process needs them, because a blocked signal could not end it.

use std::{fs, future::poll_fn, io, process, sync::mpsc, task::Poll};

use nix::sys::signal::{SigSet, SigmaskHow, Signal as Named};
use rustix::process::{Signal, getpid, getppid, getsid, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::base::fail::signalled;

/// The signals that ask this process to end.
pub(crate) const ENDING: &[Signal] = &[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

/// The signals that must not be blocked in this process.
const NEEDED: &[Named] = &[
    Named::SIGINT,
    Named::SIGTERM,
    Named::SIGHUP,
    Named::SIGQUIT,
    Named::SIGUSR1,
    Named::SIGUSR2,
    Named::SIGTSTP,
    Named::SIGCONT,
    Named::SIGCHLD,
];

/// The set of signals that were blocked when this process started. `exec` restores it for its command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inherited(SigSet);

impl Inherited {
    /// Unblocks the signals that this process needs. Must be called before any other thread exists, because a thread
    /// copies the mask of the thread that starts it.
    pub(crate) fn set_aside() -> io::Result<Self> {
        let needed: SigSet = NEEDED.iter().copied().collect();
        Ok(Self(needed.thread_swap_mask(SigmaskHow::SIG_UNBLOCK)?))
    }

    /// Runs `spawn` with the signal mask that this process started with, so that the new process inherits it unchanged.
    /// Two signals are unblocked all the same: TERM, which announces the end of the lease, and SIGCHLD, without which
    /// programs do not notice that their children have ended.
    pub(crate) fn lend<T>(self, spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut mask = self.0;
        mask.remove(Named::SIGTERM);
        mask.remove(Named::SIGCHLD);
        let ours = mask.thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
        let spawned = spawn();
        ours.thread_set_mask()?;
        spawned
    }
}

/// Streams of the signals that this process handles. All other signals keep their default action.
#[derive(Debug)]
pub(crate) struct Signals(Vec<(Signal, tokio::signal::unix::Signal)>);

impl Signals {
    /// Starts to receive these signals, except those that were ignored at the start. Must be called within a runtime.
    pub(crate) fn listen(which: &[Signal]) -> io::Result<Self> {
        let ignored = ignored();
        let heard =
            which.iter().filter(|signal| **signal == Signal::CHILD || ignored >> (signal.as_raw() - 1) & 1 == 0);
        heard
            .map(|&which| Ok((which, signal(SignalKind::from_raw(which.as_raw()))?)))
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Waits for the next signal. Several signals of one kind may arrive as one. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let came = self.0.iter_mut().find_map(|(which, stream)| {
                matches!(stream.poll_recv(context), Poll::Ready(Some(()))).then_some(*which)
            });
            came.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Lets TERM and the like end this process if it is the first one of a container. The kernel does not apply default
/// actions to that process, so commands without signal handling could not be stopped. The signals are received in a
/// thread of their own, which works even while the main thread is blocked on its output.
pub(crate) fn handle_as_init() -> io::Result<()> {
    if !getpid().is_init() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (started, ready) = mpsc::channel();
    std::thread::spawn(move || {
        runtime.block_on(async {
            let listening = Signals::listen(ENDING);
            let failed = listening.as_ref().err().map(io::Error::kind);
            let _ = started.send(failed);
            if let Ok(mut signals) = listening {
                let signal = signals.next().await;
                process::exit(signalled(signal).into());
            }
        });
    });
    match ready.recv() {
        Ok(Some(failed)) => Err(failed.into()),
        Ok(None) | Err(_) => Ok(()),
    }
}

/// Stops this process, as Ctrl-Z would have done if the signal were not handled.
pub(crate) fn suspend_ourselves() {
    if under_job_control() {
        let _ = kill_process(getpid(), Signal::STOP);
    }
}

/// Tells whether a shell of this session can continue this process after it has stopped.
pub(crate) fn under_job_control() -> bool {
    let ours = getsid(None);
    ours.is_ok() && getppid().is_some_and(|parent| getsid(Some(parent)) == ours)
}

/// Returns the set of ignored signals, one bit for each. The set is empty if /proc does not say.
fn ignored() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default()
}
