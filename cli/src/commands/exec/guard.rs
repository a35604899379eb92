//! The guard: a second process that takes over if `tenure exec` dies while its command runs. It kills what is left of
//! the command, names what does not end, and renews the lease until that has ended, too.
//!
//! The guard is this program with the same arguments, so it reaches the cluster in the same way. It sleeps on a pipe
//! that only `tenure exec` can write to, and `tenure exec` kills it when the command is over. `tenure cron` has one
//! for each run, and `tenure shards` one for all of its commands.
//!
//! **Invariant**: the guard never releases the lease. It is not the parent of orphans, so it may have missed one.

use std::{
    fs::File,
    io::{self, Read as _},
    os::{
        fd::AsFd as _,
        unix::{fs::FileExt as _, process::CommandExt as _},
    },
    pin::pin,
    process::{ChildStdin, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, getpid},
};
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
        tree::{Family, Orphans, pid_of},
    },
};

/// The variable that makes `tenure exec` a guard. It has four lists: the id of the guarded process, its tokens,
/// the process group of its command, and its descendants that are older than that. Users never set it.
const VARIABLE: &str = "TENURE_EXEC_GUARD";
/// The time between two looks at the processes of the command while `tenure exec` lives.
const TRACKING_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two looks for each process, if that is longer. A worker may have thousands.
const TRACKING_SHARE: Duration = Duration::from_millis(10);
/// The number of guards that one command gets. A guard that cannot start would otherwise be started for ever.
const MAX_GUARDS: u32 = 10;

/// The guard of a command, or of all commands of a worker, as the guarded process sees it.
#[derive(Debug)]
pub(crate) struct Guard {
    tokens: Vec<u64>,
    roster: Roster,
    /// The pipe whose end wakes the guard.
    pipe: Option<ChildStdin>,
    started: u32,
}

impl Guard {
    pub(crate) fn new(tokens: Vec<u64>) -> Self {
        Self { tokens, roster: Roster(None), pipe: None, started: 0 }
    }

    pub(crate) fn with_roster(roster: &Roster) -> Self {
        Self { roster: roster.clone(), ..Self::new(Vec::new()) }
    }

    /// Starts a guard unless there is one. Must be called after each SIGCHLD.
    pub(crate) fn ensure(&mut self, child: &mut Child, notes: &mut Notes) {
        if child.needs_guard() {
            let (group, foreign) = child.group_and_foreign();
            self.replace(&[group], &foreign, notes).into_iter().for_each(|guard| child.set_guard(guard));
        }
    }

    /// Does the same for the commands of a worker.
    pub(crate) fn ensure_for(&mut self, family: &mut Family, notes: &mut Notes) {
        if family.guard.is_none() {
            family.guard = self.replace(&[], &family.foreign().collect::<Vec<_>>(), notes);
        }
    }

    fn replace(&mut self, groups: &[Pid], foreign: &[Pid], notes: &mut Notes) -> Option<Pid> {
        // The kernel kills all processes of a container when its first one dies.
        if getpid().is_init() || self.started > MAX_GUARDS {
            return None;
        }
        self.started += 1;
        let started = if self.started > MAX_GUARDS {
            Err(io::Error::other("it ends again and again"))
        } else {
            self.start(groups, foreign)
        };
        if let Err(error) = &started {
            self.started = MAX_GUARDS + 1;
            notes.say(format!(
                "cannot keep a guard process ({error}): if this process is killed, what its command has started goes on"
            ));
        }
        started.ok()
    }

    fn start(&mut self, groups: &[Pid], foreign: &[Pid]) -> io::Result<Pid> {
        let mut guard = Command::new("/proc/self/exe");
        // The name and the process group keep the guard out of the way of a KILL that is meant for `tenure exec`.
        guard.arg0("tenure-guard").args(std::env::args_os().skip(1)).process_group(0);
        let list = |pids: &[Pid]| pids.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect::<Vec<_>>().join(",");
        let tokens: Vec<_> = self.tokens.iter().map(u64::to_string).collect();
        guard.env(VARIABLE, [list(&[getpid()]), tokens.join(","), list(groups), list(foreign)].join(" "));
        let roster = self.roster.0.as_deref().map(File::try_clone).transpose()?;
        let mut process = guard.stdin(Stdio::piped()).stdout(roster.map_or_else(Stdio::null, Stdio::from)).spawn()?;
        self.pipe = process.stdin.take();
        pid_of(&process)
    }
}

/// The tokens and process groups of the commands of a worker, in a file in memory with one record for each shard. The
/// guard has that file as its stdout, and reads it when the worker has died. Unlike a pipe, it is never full.
#[derive(Clone, Debug)]
pub(crate) struct Roster(Option<Arc<File>>);

impl Roster {
    /// The bytes of a token, and of the number of a process group. Both are 0 for a shard without a command.
    const RECORD: usize = 8 + 4;

    pub(crate) fn new(notes: &mut Notes) -> Self {
        let file = memfd_create("tenure-shards", MemfdFlags::CLOEXEC).inspect_err(|error| {
            notes.say(format!("the guard cannot be told of new commands ({error}), and may miss their processes"));
        });
        Self(file.ok().map(|file| Arc::new(file.into())))
    }

    pub(crate) fn set(&self, number: u32, command: Option<(u64, Pid)>) {
        let (token, group) = command.map_or((0, 0), |(token, group)| (token, group.as_raw_nonzero().get()));
        let record = [&token.to_le_bytes()[..], &group.to_le_bytes()].concat();
        // Without its record, a command is still found at the next look of the guard.
        let _ = self.0.as_ref().map(|file| file.write_all_at(&record, u64::from(number) * Self::RECORD as u64));
    }

    /// Reads the commands in the guard. The guard of a single command finds none.
    fn read() -> Vec<(u64, Pid)> {
        let mut bytes = Vec::new();
        let _ = io::stdout().as_fd().try_clone_to_owned().and_then(|file| File::from(file).read_to_end(&mut bytes));
        let command = |record: &[u8]| {
            let (token, group) = record.split_first_chunk()?;
            let group = Some(i32::from_le_bytes(group.try_into().ok()?)).filter(|group| *group > 1)?;
            Some((u64::from_le_bytes(*token), Pid::from_raw(group)?))
        };
        bytes.chunks(Self::RECORD).filter_map(command).collect()
    }
}

/// The command that this process is to guard.
#[derive(Debug)]
pub(crate) struct Guarded {
    exec: Pid,
    tokens: Vec<u64>,
    groups: Vec<Pid>,
    foreign: Vec<Pid>,
}

impl Guarded {
    /// Returns `None` unless this process was started as a guard.
    pub(crate) fn from_environment() -> Option<Self> {
        let text = std::env::var(VARIABLE).ok()?;
        let [exec, tokens, groups, foreign] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let pid = |word: &str| Pid::from_raw(word.parse().ok().filter(|number| *number > 1)?);
        let pids = |list: &str| list.split_terminator(',').map(pid).collect::<Option<_>>();
        let tokens = tokens.split_terminator(',').map(|token| token.parse().ok()).collect::<Option<_>>()?;
        Some(Self { exec: pid(exec)?, tokens, groups: pids(groups)?, foreign: pids(foreign)? })
    }

    /// Waits until `tenure exec` has died, and then until nothing of its command is left.
    pub(crate) async fn run(
        mut self,
        client: &Client,
        command: &str,
        places: &[String],
        duration: Duration,
    ) -> Result<(), Failed> {
        // A signal to all processes of a service must leave the guard in place.
        let _ignored =
            Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2])?;
        let mut orphans = Orphans::new(self.foreign);
        orphans.add_groups(self.groups);
        let mut died = pin!(tokio::task::spawn_blocking(|| io::stdin().read_exact(&mut [0])));
        loop {
            orphans.track(self.exec);
            let share = TRACKING_SHARE.saturating_mul(orphans.count().try_into().unwrap_or(u32::MAX));
            tokio::select! {
                biased;
                _ = &mut died => break,
                () = sleep(TRACKING_INTERVAL.max(share)) => {}
            }
        }
        let (tokens, groups): (Vec<_>, Vec<_>) = Roster::read().into_iter().unzip();
        self.tokens.extend(tokens);
        orphans.add_groups(groups);
        if let Some(place) = places.first() {
            let tokens = self.tokens.iter().map(|token| format!("TENURE_TOKEN={token}")).collect();
            orphans.add_marked(&format!("TENURE_LEASE={place}"), &tokens);
        }
        let place = described(places);
        let (begun, mut notes, mut is_lost) = (clock::readings(), Notes::default(), false);
        let mut keeping = pin!(keep(client, self.tokens, duration));
        // The time is read before each round, so that processes are not blamed for a first round that takes long.
        while let (waited, Some(left)) = (clock::since(begun), orphans.kill()) {
            if waited >= NOTICE_DELAY {
                let lease = if is_lost { "is lost" } else { "is renewed until that has ended" };
                notes.name(
                    &format!("tenure {command} has died, and a part of its command still runs; {place} {lease}:"),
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
