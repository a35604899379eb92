//! Watches over the lease and the command of `tenure exec`, from the start of the command until nothing of it is left.
//!
//! **Invariant**: a signal that was sent proves nothing. A command that was made to end has ended only when the kernel
//! has none of its processes any more, and until then the lease is neither released nor left to run out.

use std::{os::unix::process::ExitStatusExt as _, pin::pin, process::ExitStatus, time::Duration};

use rustix::process::Signal;
use tenure_client::{Client, HoldResult, LostReason, clock::Readings};
use tokio::time::sleep;

use super::{
    guard::Guard,
    leases::{Leases, place_of},
    results,
    roster::{Entry, Roster},
    rules::Rules,
    survivors::{CLEANUP_TIMEOUT, DYING_TIME, NOTICE_DELAY, Notes, keep, poll_interval},
    waiting::MAX_SLEEP,
};
use crate::{
    base::{
        clock::{self, since},
        fail::exec_code,
        text::short,
    },
    process::{
        child::{Child, exit_code},
        signals::{ENDING, Signals},
        tree::Process,
    },
};

/// The time after which a process group that got another signal gets TERM, too. Background processes of a shell ignore
/// INT, for example.
const TERM_DELAY: Duration = Duration::from_secs(2);
/// The time that processes have to follow a command that ended by itself, before they count as left in the background.
const FOLLOW_TIME: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) enum Ended {
    /// The command has ended under its lease.
    Held(ExitStatus),
    /// A lease was lost or asked to yield. `why` says so, and what became of the command. `is_gone` is set unless a
    /// part of it still runs.
    Stopped { why: String, is_gone: bool },
}

/// A command under its lease, and what has happened to both so far.
pub(crate) struct Attendant<'a> {
    leases: &'a Leases,
    place: &'a str,
    rules: Rules,
    child: Child,
    guard: Guard,
    entry: Entry,
    /// True once the guard may have killed the command, because it has not heard of a renewal in time.
    is_overdue: bool,
    notes: Notes,
    /// The first lease that was lost, with the reason.
    lost: Option<(String, LostReason)>,
    /// The first lease that was asked to yield, once the command was told.
    yielded: Option<String>,
    /// The time at which the command was first made to end, for whatever reason.
    stopping: Option<Readings>,
    /// The first signal that this process passed on and that asks the command to end, with its time.
    asked: Option<(Signal, Readings)>,
    killed: Option<Readings>,
    ended: Option<(ExitStatus, Readings)>,
    term_sent: bool,
    /// True if a process has refused a signal, or has outlasted KILL.
    resisted: bool,
    has_named_survivors: bool,
    /// True if the cluster has said that all holds are over, so that no renewal can keep one.
    is_over: bool,
    /// True if a signal has asked this process to end.
    is_interrupted: bool,
    started: Readings,
    /// The time of a TERM that is kept from the command.
    finishing: Option<Readings>,
    /// The time after that TERM at which the command is killed.
    kill_after_finishing: Option<Duration>,
    has_timed_out: bool,
    has_started: bool,
}

impl<'a> Attendant<'a> {
    pub(crate) fn new(leases: &'a Leases, place: &'a str, rules: Rules, child: Child) -> Self {
        let mut notes = Notes::default();
        let roster = Roster::new(&mut notes);
        Self {
            leases,
            place,
            rules,
            child,
            entry: roster.enter(0, leases, None, &mut notes),
            guard: Guard::new(leases.tokens(), roster),
            is_overdue: false,
            notes,
            lost: None,
            yielded: None,
            stopping: None,
            asked: None,
            killed: None,
            ended: None,
            term_sent: false,
            resisted: false,
            has_named_survivors: false,
            is_over: false,
            is_interrupted: false,
            started: clock::readings(),
            finishing: None,
            kill_after_finishing: rules.kill_after.filter(|_| !rules.drain_first),
            has_timed_out: false,
            has_started: true,
        }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Tells whether the command has ended by itself while TERM was kept from it.
    pub(crate) fn was_left_to_finish(&self) -> bool {
        self.finishing.is_some() && self.stopping.is_none()
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.has_timed_out
    }

    /// Tells whether the command has got a signal to end, for whatever reason.
    pub(crate) fn was_asked_to_end(&self) -> bool {
        self.asked.is_some()
    }

    /// Returns false if [`Self::result`] has found that the command could not start.
    pub(crate) fn has_started(&self) -> bool {
        self.has_started
    }

    /// Returns how the command went; `None` if a loss or a yield has cut it short.
    pub(crate) fn result(&mut self) -> Option<HoldResult> {
        let (status, _) = self.ended?;
        if let Some(error) = self.child.start_error() {
            self.has_started = false;
            return Some(results::not_started(exit_code(status), error));
        }
        if let Some((limit, _)) = self.rules.timeout.filter(|_| self.has_timed_out) {
            return Some(HoldResult::failure(exec_code::TIMED_OUT.into(), format!("timed out after {}", short(limit))));
        }
        (self.lost.is_none() && (self.yielded.is_none() || status.success())).then(|| results::of_status(status))
    }

    /// Returns when the command has ended, with all of its processes that must end with it.
    pub(crate) async fn run(&mut self, client: &Client, signals: &mut Signals) -> Ended {
        let mut keeping = pin!(keep(client, self.leases.tokens(), self.rules.duration));
        let ended = loop {
            // Must come first: this process may have been stopped for an hour.
            self.stop_if_due();
            if let Some(status) = self.status_if_done() {
                // This process may have been stopped just now, and a KILL of the guard is no end under the lease.
                if self.tell_guard() {
                    self.stop_if_due();
                }
                break self.outcome(status);
            }
            self.stop_if_yielding();
            self.stop_if_out_of_time();
            self.guard.ensure(&mut self.child, &mut self.notes);
            self.look_for_survivors();
            let pause = self.pause();
            // The SDK has no signal for a renewal.
            let telling = async {
                while self.entry.extend(self.leases, self.rules) {
                    sleep(MAX_SLEEP.min(self.rules.duration / 50)).await;
                }
            };
            tokio::select! {
                biased;
                () = self.leases.lost(), if self.lost.is_none() => {}
                () = self.leases.yield_requested(), if self.lost.is_none() && self.yielded.is_none() => {}
                signal = signals.next() => {
                    self.is_interrupted |= ENDING.contains(&signal);
                    // Staying keeps no lease any more.
                    let may_leave = self.is_over && self.has_named_survivors;
                    if let Some(cause) = self.cause().filter(|_| may_leave && ENDING.contains(&signal)) {
                        self.look_for_survivors();
                        let why = format!("{cause}; the command could not be stopped, and a part of it still runs");
                        break Ended::Stopped { why, is_gone: false };
                    }
                    match self.rules.finish_within.filter(|_| signal == Signal::TERM) {
                        Some(time) => self.let_finish(time),
                        None => self.handle(signal),
                    }
                }
                () = &mut keeping, if self.lost.is_some() && self.resisted && !self.is_over => self.is_over = true,
                () = telling, if self.lost.is_none() => self.is_overdue = true,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        };
        self.child.dismiss_guard();
        ended
    }

    /// Tells the guard the deadline, and returns whether the guard may have killed the command.
    fn tell_guard(&mut self) -> bool {
        self.is_overdue |= !self.entry.extend(self.leases, self.rules);
        self.is_overdue
    }

    /// Sends TERM when the lease is lost, and KILL when the time to stop is over.
    fn stop_if_due(&mut self) {
        let overdue =
            self.leases.first().filter(|_| self.tell_guard()).map(|lease| (lease, LostReason::NotRenewed(None)));
        if self.lost.is_none()
            && let Some((lease, reason)) = self.leases.loss().or(overdue)
        {
            self.is_over = self.leases.are_over();
            self.lost = Some((place_of(lease), reason));
            self.stopping.get_or_insert_with(clock::readings);
            // Many programs take a second TERM as the order to stop without cleaning up.
            if self.yielded.is_none() && self.leases.remaining() > self.rules.kill_before() {
                self.child.signal(Signal::TERM);
                // A stopped process handles TERM only after it is continued.
                self.child.signal(Signal::CONT);
            }
        }
        let too_late = self.is_overdue || (self.lost.is_some() && self.leases.remaining() <= self.rules.kill_before());
        let too_long = self.until_kill_after() == Some(Duration::ZERO);
        let cleans_up = self.ended.zip(self.stopping).map(|((_, ended), stopping)| since(ended).min(since(stopping)));
        let never_ends = self.lost.is_none() && cleans_up.is_some_and(|time| time >= CLEANUP_TIMEOUT);
        if too_late || too_long || never_ends {
            self.killed.get_or_insert_with(clock::readings);
        }
        if self.killed.is_some() {
            // Repeated, because processes that were being started were missed.
            self.child.kill();
        }
        if too_late {
            self.entry.set_killed();
        }
    }

    /// Returns what is left of `--kill-after`. It counts from the signal to this process, or with `--drain-first`
    /// from the signal to the command.
    fn until_kill_after(&self) -> Option<Duration> {
        let asked = self.asked.map(|(_, at)| at).zip(self.rules.kill_after);
        let limits = asked.into_iter().chain(self.finishing.zip(self.kill_after_finishing));
        limits.map(|(from, limit)| limit.saturating_sub(since(from))).min()
    }

    /// Sends TERM when a lease is asked to yield. The command keeps its leases until it has ended, or until the loss
    /// at the end of the drain time.
    fn stop_if_yielding(&mut self) {
        let Some(lease) = self.leases.yielding().filter(|_| self.lost.is_none() && self.yielded.is_none()) else {
            return;
        };
        self.yielded = Some(place_of(lease));
        if !self.rules.quiet {
            self.notes.say(format!("{} is asked to yield, so the command gets TERM", place_of(lease)));
        }
        self.terminate();
    }

    fn let_finish(&mut self, time: Duration) {
        if self.finishing.is_none() && !self.rules.quiet {
            self.notes.say(format!("{}: stopping; the command has {} to finish", self.place, short(time)));
        }
        self.finishing.get_or_insert_with(clock::readings);
    }

    /// Returns the time until the timeout, and until the end of the time to finish, as far as they are still to come.
    fn time_left(&self) -> [Option<Duration>; 2] {
        let timeout = self.rules.timeout.filter(|_| !self.has_timed_out).map(|(limit, _)| (self.started, limit));
        let finishing = self.finishing.zip(self.rules.finish_within).filter(|_| self.asked.is_none());
        [timeout, finishing]
            .map(|time| time.filter(|_| self.lost.is_none()).map(|(from, limit)| limit.saturating_sub(since(from))))
    }

    fn stop_if_out_of_time(&mut self) {
        let [timed_out, unfinished] = self.time_left().map(|left| left == Some(Duration::ZERO));
        if timed_out {
            self.has_timed_out = true;
            self.rules.kill_after = self.rules.kill_after.or(self.rules.timeout.map(|(_, drain)| drain));
        }
        if timed_out || unfinished {
            self.terminate();
        }
    }

    /// Sends TERM, unless the command has had one.
    fn terminate(&mut self) {
        if !matches!(self.asked, Some((Signal::TERM, _))) {
            self.handle(Signal::TERM);
            self.child.signal(Signal::CONT);
        }
    }

    /// Returns the exit status of the command if there is nothing more to wait for.
    fn status_if_done(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            let status = self.child.poll().unwrap_or_else(|error| {
                self.notes.say(format!("cannot learn whether the command runs ({error}), so it is killed"));
                self.killed = Some(clock::readings());
                Some(ExitStatus::from_raw(Signal::KILL.as_raw()))
            })?;
            self.ended = Some((status, clock::readings()));
            // Somebody else has ended the command: with Ctrl-C at the terminal that it had, or with `kill`.
            if status.signal().is_some() {
                self.stopping.get_or_insert_with(clock::readings);
            }
        }
        let (status, at) = self.ended?;
        if !self.child.leaves_something() {
            return Some(status);
        }
        if self.stopping.is_none() {
            return (since(at) >= FOLLOW_TIME && self.leaves_in_background()).then_some(status);
        }
        // This comes after the end of the command itself. A command that passes signals on, as `tenure exec` does,
        // would otherwise signal its own processes a second time.
        self.child.terminate_rest();
        let group_needs_term = match self.asked {
            Some((signal, _)) => signal != Signal::TERM && since(at) >= TERM_DELAY,
            None => self.lost.is_none(),
        };
        if group_needs_term && !std::mem::replace(&mut self.term_sent, true) {
            self.child.signal(Signal::TERM);
        }
        None
    }

    /// Names the processes that a command has left when it ended by itself, and tells whether they go on without the
    /// lease. Work of another user is waited for, unless it has become a daemon with a session of its own.
    fn leaves_in_background(&mut self) -> bool {
        let (left, place) = (self.child.processes(), self.place);
        let waits =
            self.rules.wait_for_all || left.iter().any(|left| left.refuses_signals() && left.is_in_our_session());
        // The last process may just have ended.
        if left.is_empty() && !self.child.leaves_something() {
            return true;
        }
        if !waits && !self.rules.quiet {
            let heading = format!(
                "the command has left processes, which go on without {place}; --wait-for-all holds it for them:"
            );
            self.notes.name(&heading, &left);
        } else if waits && !(self.rules.quiet && self.rules.wait_for_all) {
            self.notes.name(&format!("the command has left processes; {place} is held until they have ended:"), &left);
        }
        !waits
    }

    /// Names the processes that cannot be made to end, or that keep this process from being stopped.
    fn look_for_survivors(&mut self) {
        let place = self.place;
        if let Some(running) = self.child.take_unstoppable() {
            self.notes
                .name(&format!("not stopped, because a part of the command would run on without {place}:"), &running);
        }
        let Some(stopping) = self.stopping else { return };
        let (left, dying) = (self.child.processes(), self.killed.map_or(Duration::ZERO, since));
        let refuses = left.iter().any(Process::refuses_signals);
        self.resisted |= refuses || dying >= DYING_TIME;
        if (dying >= NOTICE_DELAY || (refuses && since(stopping) >= NOTICE_DELAY)) && self.child.may_run(&left) {
            self.has_named_survivors = true;
            let lease = match &self.lost {
                None => "is held until that has ended".to_owned(),
                Some((_, reason)) if self.is_over => {
                    format!("is lost ({reason}), so somebody else may be running, too")
                }
                Some((_, reason)) => format!("may be lost ({reason}), and is renewed if that is still possible"),
            };
            self.notes
                .name(&format!("a part of the command cannot be stopped and still runs; {place} {lease}:"), &left);
        }
    }

    /// Returns the time until the next look, or `None` if only a signal or the loss of the lease calls for one.
    fn pause(&self) -> Option<Duration> {
        if let Some(killed) = self.killed {
            return Some(poll_interval(since(killed)));
        }
        let until_kill = self.lost.as_ref().map(|_| self.leases.remaining().saturating_sub(self.rules.kill_before()));
        let deadlines = until_kill
            .into_iter()
            .chain(self.until_kill_after())
            .chain(self.time_left().into_iter().flatten())
            .map(|until| until.min(MAX_SLEEP));
        let look = self.ended.map(|(_, at)| at).or(self.stopping).map(|at| poll_interval(since(at)));
        deadlines.chain(look).chain(self.child.waits_for_terminal().then_some(NOTICE_DELAY)).min()
    }

    fn handle(&mut self, signal: Signal) {
        match signal {
            Signal::CHILD => {}
            Signal::TSTP => self.child.suspend(),
            Signal::CONT if self.leases.loss().is_none() => self.child.resume(),
            Signal::CONT => {}
            signal => {
                if ENDING.contains(&signal) {
                    self.asked.get_or_insert((signal, clock::readings()));
                    self.stopping.get_or_insert_with(clock::readings);
                }
                if !self.child.signal(signal) && !ENDING.contains(&signal) {
                    let heading = format!("signal {} was not passed on to the command:", signal.as_raw());
                    self.notes.name(&heading, &self.child.processes());
                }
            }
        }
    }

    /// Says which lease has made the command stop, if one has.
    fn cause(&self) -> Option<String> {
        let lost = self.lost.as_ref().map(|(place, reason)| format!("{place} is lost ({reason})"));
        lost.or_else(|| self.yielded.as_ref().map(|place| format!("{place} was asked to yield")))
    }

    fn outcome(&self, status: ExitStatus) -> Ended {
        let Some(cause) = self.cause() else { return Ended::Held(status) };
        let how = match self.killed {
            Some(at) if self.child.has_refused_kill() || since(at) >= NOTICE_DELAY => {
                "could not be stopped in time, and has ended only now"
            }
            Some(_) => "was killed",
            None if self.resisted => "has ended",
            None => "was stopped with TERM",
        };
        Ended::Stopped { why: format!("{cause}; the command {how}"), is_gone: true }
    }
}
