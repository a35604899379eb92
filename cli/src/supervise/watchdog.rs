//! The watchdog: a second process that takes over if `tenure exec` dies while its command runs, or lets the deadline of
//! the lease come, as it does when it is stopped. The watchdog kills what is left of the command, names what does not
//! end, and renews the lease until that has ended, too.
//!
//! The watchdog is this program with the same arguments, so it reaches the cluster in the same way. It sleeps on a pipe
//! that only `tenure exec` can write to, and `tenure exec` kills it when the command is over. `tenure cron` has one
//! for each run, and `tenure shards` one for all of its commands.
//!
//! **Invariant**: the watchdog never releases the lease. It is not the parent of orphans, so it may have missed one.

use std::{
    collections::HashSet,
    io::{self, Read as _},
    os::unix::process::CommandExt as _,
    pin::pin,
    process::{ChildStdin, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, getpid};
use tenure_client::{Client, clock::Readings};
use tokio::{task::JoinHandle, time::sleep};

use super::{
    leases::described,
    roster::{Record, Roster},
    rules::{Rules, WATCHDOG_NAME},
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

/// The variable that makes `tenure exec` a watchdog. It has four lists: the id of the watched process, its tokens,
/// the process group of its command, and its descendants that are older than that. Users never set it.
const VARIABLE: &str = "TENURE_EXEC_WATCHDOG";
/// The time between two looks at the processes of the command while `tenure exec` lives.
const TRACKING_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two looks for each process, if that is longer. A worker may have thousands.
const TRACKING_SHARE: Duration = Duration::from_millis(10);
/// The number of watchdogs that one command gets. A watchdog that cannot start would otherwise be started for ever.
const MAX_WATCHDOGS: u32 = 10;

/// The watchdog of a command, or of all commands of a worker, as the watched process sees it.
#[derive(Debug)]
pub(crate) struct Watchdog {
    tokens: Vec<u64>,
    roster: Roster,
    /// The pipe whose end wakes the watchdog.
    pipe: Option<ChildStdin>,
    started: u32,
}

impl Watchdog {
    pub(crate) fn new(tokens: Vec<u64>, roster: Roster) -> Self {
        Self { tokens, roster, pipe: None, started: 0 }
    }

    /// Starts a watchdog unless there is one. Must be called after each SIGCHLD.
    pub(crate) fn ensure(&mut self, child: &mut Child, notes: &mut Notes) {
        if child.needs_watchdog() {
            let (group, foreign) = child.group_and_foreign();
            self.replace(&[group], &foreign, notes).into_iter().for_each(|watchdog| child.set_watchdog(watchdog));
        }
    }

    /// Does the same for the commands of a worker.
    pub(crate) fn ensure_for(&mut self, family: &mut Family, notes: &mut Notes) {
        if family.watchdog.is_none() {
            family.watchdog = self.replace(&[], &family.foreign().collect::<Vec<_>>(), notes);
        }
    }

    fn replace(&mut self, groups: &[Pid], foreign: &[Pid], notes: &mut Notes) -> Option<Pid> {
        // The kernel kills all processes of a container when its first one dies.
        if getpid().is_init() || self.started > MAX_WATCHDOGS {
            return None;
        }
        self.started += 1;
        let started = if self.started > MAX_WATCHDOGS {
            Err(io::Error::other("it keeps exiting"))
        } else {
            self.start(groups, foreign)
        };
        if let Err(error) = &started {
            self.started = MAX_WATCHDOGS + 1;
            notes.say(format!(
                "cannot keep a watchdog process ({error}): if this process is stopped or killed, its work may keep \
                 running"
            ));
        }
        started.ok()
    }

    fn start(&mut self, groups: &[Pid], foreign: &[Pid]) -> io::Result<Pid> {
        let mut watchdog = Command::new("/proc/self/exe");
        // The name and the process group keep the watchdog out of the way of a KILL that is meant for `tenure exec`.
        watchdog.arg0(WATCHDOG_NAME).args(std::env::args_os().skip(1)).process_group(0);
        let list = |pids: &[Pid]| pids.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect::<Vec<_>>().join(",");
        let tokens: Vec<_> = self.tokens.iter().map(u64::to_string).collect();
        watchdog.env(VARIABLE, [list(&[getpid()]), tokens.join(","), list(groups), list(foreign)].join(" "));
        let mut process = watchdog.stdin(Stdio::piped()).stdout(self.roster.as_stdout()?).spawn()?;
        self.pipe = process.stdin.take();
        pid_of(&process)
    }
}

/// The command that this process is to watch.
#[derive(Debug)]
pub(crate) struct Watched {
    exec: Pid,
    tokens: Vec<u64>,
    groups: Vec<Pid>,
    foreign: Vec<Pid>,
}

impl Watched {
    /// Returns `None` unless this process was started as a watchdog.
    pub(crate) fn from_environment() -> Option<Self> {
        let text = std::env::var(VARIABLE).ok()?;
        let [exec, tokens, groups, foreign] = text.split(' ').collect::<Vec<_>>().try_into().ok()?;
        let pid = |word: &str| Pid::from_raw(word.parse().ok().filter(|number| *number > 1)?);
        let pids = |list: &str| list.split_terminator(',').map(pid).collect::<Option<_>>();
        let tokens = tokens.split_terminator(',').map(|token| token.parse().ok()).collect::<Option<_>>()?;
        Some(Self { exec: pid(exec)?, tokens, groups: pids(groups)?, foreign: pids(foreign)? })
    }

    /// Kills each command at its deadline, and all when `tenure exec` has died. Returns when nothing is left then.
    pub(crate) async fn run(
        self,
        client: &Client,
        command: &str,
        places: &[String],
        rules: Rules,
    ) -> Result<(), Failed> {
        // A signal to all processes of a service must leave the watchdog in place.
        let _ignored =
            Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2])?;
        let (roster, place, mut notes) = (Roster::from_stdout()?, described(places), Notes::default());
        let mut all = Orphans::new(self.foreign.clone());
        all.add_groups(self.groups.iter().copied());
        let mut died = pin!(tokio::task::spawn_blocking(|| io::stdin().read_exact(&mut [0])));
        let (mut killing, mut overdue, mut next_tracking) = (None::<Killing>, HashSet::new(), Readings::default());
        loop {
            let (now, records) = (clock::readings(), roster.read());
            let (due, later): (Vec<Record>, Vec<_>) =
                records.iter().partition(|record| record.left(now, rules).is_zero());
            let new = newly_due(due, &mut overdue, &roster);
            if !new.is_empty() {
                // A process without the group and the variables of a command may belong to any, so it ends with the last.
                if later.is_empty() {
                    all.track(self.exec);
                }
                killing = Some(self.begin_killing(killing, &new, later.is_empty().then_some(&all), places));
                notes.say(format!(
                    "tenure {command} is stopped or hangs, and {place} is about to expire, so its watchdog kills the \
                     work"
                ));
            }
            let looks = killing.as_mut().and_then(|killing| {
                killing.round(client, rules, &format!("tenure {command} is stopped or hangs"), &place, &mut notes)
            });
            killing.take_if(|_| looks.is_none());
            if now.until(next_tracking).is_zero() {
                all.track(self.exec);
                let share = TRACKING_SHARE.saturating_mul(all.count().try_into().unwrap_or(u32::MAX));
                next_tracking = now.plus(TRACKING_INTERVAL.max(share));
            }
            // New commands must be seen before their deadlines, and timers stand still while the machine sleeps.
            let (now, longest) = (clock::readings(), TRACKING_INTERVAL.min(rules.duration / 4));
            let pause = later.iter().map(|record| record.left(now, rules)).chain(looks).fold(longest, Duration::min);
            tokio::select! {
                biased;
                _ = &mut died => break,
                () = sleep(pause) => {}
            }
        }
        let mut killing = self.begin_killing(killing, &roster.read(), Some(&all), places);
        while let Some(pause) = killing.round(client, rules, &format!("tenure {command} has died"), &place, &mut notes)
        {
            sleep(pause).await;
        }
        Ok(())
    }

    /// Collects the processes of these commands, those of an `earlier` killing that is not over, and `more`.
    fn begin_killing(
        &self,
        earlier: Option<Killing>,
        commands: &[Record],
        more: Option<&Orphans>,
        places: &[String],
    ) -> Killing {
        let mut orphans = Orphans::new(self.foreign.clone());
        let mut tokens: HashSet<_> = self.tokens.iter().copied().chain(commands.iter().map(|it| it.token)).collect();
        orphans.add_groups(commands.iter().filter_map(|command| command.group));
        if let Some(place) = places.first() {
            let tokens = tokens.iter().map(|token| format!("TENURE_TOKEN={token}")).collect();
            orphans.add_marked(&format!("TENURE_LEASE={place}"), &tokens);
        }
        more.into_iter().for_each(|more| orphans.add(more));
        if let Some(earlier) = earlier {
            orphans.add(&earlier.orphans);
            tokens.extend(&earlier.tokens);
        }
        Killing { orphans, tokens: tokens.into_iter().collect(), begun: clock::readings(), keeper: None }
    }
}

/// Returns the commands that are due for the first time. `overdue` has the tokens of those that were returned before.
fn newly_due(due: Vec<Record>, overdue: &mut HashSet<u64>, roster: &Roster) -> Vec<Record> {
    let (old, mut new): (Vec<_>, Vec<_>) = due.into_iter().partition(|record| overdue.contains(&record.token));
    if !new.is_empty() {
        // A record that was being written may have been read in parts.
        let again = roster.read();
        new.retain(|record| again.contains(record));
    }
    *overdue = old.iter().chain(&new).map(|record| record.token).collect();
    new
}

/// The processes that the watchdog is killing, with the tokens of their leases.
struct Killing {
    orphans: Orphans,
    tokens: Vec<u64>,
    begun: Readings,
    /// The task that renews the leases for processes which outlast KILL. It ends when they are lost.
    keeper: Option<JoinHandle<()>>,
}

impl Killing {
    /// Sends KILL to what is left. Returns the time until the next round, or `None` if nothing is left.
    fn round(
        &mut self,
        client: &Client,
        rules: Rules,
        cause: &str,
        place: &str,
        notes: &mut Notes,
    ) -> Option<Duration> {
        // The time is read first, so that processes are not blamed for a first round that takes long.
        let (waited, left) = (clock::since(self.begun), self.orphans.kill()?);
        if waited >= DYING_TIME && self.keeper.is_none() {
            let (client, tokens) = (client.clone(), self.tokens.clone());
            self.keeper = Some(tokio::spawn(async move { keep(&client, tokens, rules.duration).await }));
        }
        if waited >= NOTICE_DELAY {
            let is_lost = self.keeper.as_ref().is_some_and(JoinHandle::is_finished);
            let lease = if is_lost { "is lost" } else { "is renewed until it exits" };
            notes.name(&format!("{cause}, and part of its command is still running; {place} {lease}:"), &left);
        }
        Some(poll_interval(waited))
    }
}

impl Drop for Killing {
    fn drop(&mut self) {
        self.keeper.iter().for_each(JoinHandle::abort);
    }
}
