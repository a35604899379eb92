//! The guard: a second process that takes over if `tenure exec` dies while its command runs. It kills what is left of
//! the command, names what does not end, and renews the lease until that has ended, too.
//!
//! The guard is this program with the same arguments, so it reaches the cluster in the same way. It sleeps on a pipe
//! that only `tenure exec` can write to, and `tenure exec` kills it when the command is over.
//!
//! **Invariant**: the guard never releases the lease. It is not the parent of orphans, so it may have missed one.

use std::{
    io::{self, Read as _},
    os::unix::process::CommandExt as _,
    pin::pin,
    process::{ChildStdin, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpid};
use tenure_client::Client;
use tokio::time::sleep;

use super::{
    described,
    survivors::{DYING_TIME, NOTICE_DELAY, Notes, keep, poll_interval},
};
use crate::{
    base::{clock, fail::Failed},
    process::{
        child::Child,
        signals::Signals,
        tree::{Orphans, pid_of},
    },
};

/// The variable that makes `tenure exec` a guard. It has the tokens, and the process ids of the guarded
/// `tenure exec`, of its command, and of its descendants that are older than that. Users never set it.
const VARIABLE: &str = "TENURE_EXEC_GUARD";
/// The time between two looks at the processes of the command while `tenure exec` lives.
const TRACKING_INTERVAL: Duration = Duration::from_millis(500);
/// The number of guards that one command gets. A guard that cannot start would otherwise be started for ever.
const MAX_GUARDS: u32 = 10;

/// The guard of a command, as `tenure exec` sees it.
#[derive(Debug)]
pub(super) struct Guard {
    tokens: Vec<u64>,
    /// The pipe whose end wakes the guard.
    pipe: Option<ChildStdin>,
    started: u32,
}

impl Guard {
    pub(super) fn new(tokens: Vec<u64>) -> Self {
        Self { tokens, pipe: None, started: 0 }
    }

    /// Starts a guard unless there is one. Must be called after each SIGCHLD.
    pub(super) fn ensure(&mut self, child: &mut Child, notes: &mut Notes) {
        // The kernel kills all processes of a container when its first one dies.
        if !child.needs_guard() || getpid().is_init() || self.started > MAX_GUARDS {
            return;
        }
        self.started += 1;
        let started = if self.started > MAX_GUARDS {
            Err(io::Error::other("it ends again and again"))
        } else {
            self.start(child)
        };
        if let Err(error) = started {
            self.started = MAX_GUARDS + 1;
            notes.say(format!(
                "cannot keep a guard process ({error}): if tenure exec is killed, what its command has started goes on"
            ));
        }
    }

    fn start(&mut self, child: &mut Child) -> io::Result<()> {
        let mut guard = Command::new("/proc/self/exe");
        // The name and the process group keep the guard out of the way of a KILL that is meant for `tenure exec`.
        guard.arg0("tenure-guard").args(std::env::args_os().skip(1)).process_group(0);
        let pids = [getpid()].into_iter().chain(child.group_and_foreign()).map(|pid| pid.as_raw_nonzero().to_string());
        let tokens: Vec<_> = self.tokens.iter().map(u64::to_string).collect();
        guard.env(VARIABLE, format!("{} {}", tokens.join(","), pids.collect::<Vec<_>>().join(" ")));
        let mut process = guard.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
        self.pipe = process.stdin.take();
        child.set_guard(pid_of(&process)?);
        Ok(())
    }
}

/// The command that this process is to guard.
#[derive(Debug)]
pub(super) struct Guarded {
    exec: Pid,
    group: Pid,
    foreign: Vec<Pid>,
    tokens: Vec<u64>,
}

impl Guarded {
    /// Returns `None` unless this process was started as a guard.
    pub(super) fn from_environment() -> Option<Self> {
        let text = std::env::var(VARIABLE).ok()?;
        let mut words = text.split(' ');
        let tokens = words.next()?.split(',').map(|token| token.parse().ok()).collect::<Option<_>>()?;
        let mut pids = words.map_while(|word| Pid::from_raw(word.parse().ok().filter(|number| *number > 1)?));
        Some(Self { tokens, exec: pids.next()?, group: pids.next()?, foreign: pids.collect() })
    }

    /// Waits until `tenure exec` has died, and then until nothing of its command is left.
    pub(super) async fn run(self, client: &Client, places: &[String], duration: Duration) -> Result<(), Failed> {
        // A signal to all processes of a service must leave the guard in place.
        let _ignored =
            Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2])?;
        let mut orphans = Orphans::new(self.group, self.foreign);
        let mut died = pin!(tokio::task::spawn_blocking(|| io::stdin().read_exact(&mut [0])));
        loop {
            orphans.track(self.exec);
            tokio::select! {
                biased;
                _ = &mut died => break,
                () = sleep(TRACKING_INTERVAL) => {}
            }
        }
        if let Some((token, place)) = self.tokens.first().zip(places.first()) {
            orphans.add_marked(&[format!("TENURE_TOKEN={token}"), format!("TENURE_LEASE={place}")]);
        }
        let place = described(places);
        let (begun, mut notes, mut is_lost) = (clock::readings(), Notes::default(), false);
        let mut keeping = pin!(keep(client, self.tokens, duration));
        while let Some(left) = orphans.kill() {
            let waited = clock::readings().elapsed_max(begun);
            if waited >= NOTICE_DELAY {
                let lease = if is_lost { "is lost" } else { "is renewed until that has ended" };
                notes.name(
                    &format!("tenure exec has died, and a part of its command still runs; {place} {lease}:"),
                    &left,
                );
            }
            tokio::select! {
                () = &mut keeping, if !is_lost && waited >= DYING_TIME => is_lost = true,
                () = sleep(poll_interval(waited)) => {}
            }
        }
        Ok(())
    }
}
