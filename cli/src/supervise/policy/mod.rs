//! Decides when a supervised command is signalled and killed. It reads no clock and touches no process: `attend.rs`
//! reports events to the `on_*` methods, performs the actions that they return, and sleeps until [`Policy::next_wake`].
//!
//! **Invariant**: once a lease is lost, KILL is due [`Rules::kill_before`] ahead of its deadline, whatever time the
//! command was given to drain or to clean up. Each wake-up must therefore begin with [`Policy::on_wake`].

#[cfg(test)]
mod proof;
#[cfg(test)]
mod tests;

use std::{ops::ControlFlow, os::unix::process::ExitStatusExt as _, process::ExitStatus, time::Duration};

use rustix::process::Signal;
use tenure_client::{LostReason, clock::Readings};

use super::{
    rules::Rules,
    survivors::{CLEANUP_TIMEOUT, DYING_TIME, NOTICE_DELAY, poll_interval},
    waiting::MAX_SLEEP,
};
use crate::process::signals::ENDING;

/// The time after which a process group that got another signal gets TERM, too. Background processes of a shell ignore
/// INT, for example.
const TERM_DELAY: Duration = Duration::from_secs(2);
/// The time that processes have to follow a command that ended by itself, before they count as left in the background.
/// A filter of its output, as in `exec > >(gzip)`, needs it to write the rest.
const FOLLOW_TIME: Duration = Duration::from_secs(1);
/// A stopped process handles TERM only after it is continued.
const TERMINATE: [Action; 2] = [Action::Send(Signal::TERM), Action::Send(Signal::CONT)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Send a signal to the process group of the command.
    Send(Signal),
    /// Send a signal that does not ask the command to end, and report it if the command refuses.
    Forward(Signal),
    /// Send TERM to the processes that have left the process group.
    TerminateRest,
    /// Send KILL to all processes of the command.
    Kill,
    /// Tell the watchdog that it need not kill at the deadline.
    DisarmWatchdog,
    /// Stop the command and this process.
    Suspend,
    /// Continue a suspended command.
    Resume,
    /// Say that this lease is asked to yield.
    AnnounceYield(String),
    /// Say that the command has this long to finish.
    AnnounceDrain(Duration),
}

/// What the SDK and the watchdog's record say of the leases at one moment.
#[derive(Debug)]
pub(super) struct LeaseReport {
    pub(super) loss: Option<Loss>,
    /// The time until somebody else may be granted one of them.
    pub(super) remaining: Duration,
    /// True if the watchdog may have killed the command, because it has not heard of a renewal in time.
    pub(super) is_overdue: bool,
}

#[derive(Debug)]
pub(super) struct Loss {
    pub(super) place: String,
    pub(super) reason: LostReason,
    /// True if the cluster has said that all holds are over, so that no renewal can keep one.
    pub(super) is_final: bool,
}

/// The leases of the command, taken as one. The state only moves down this list, and names the first such lease.
#[derive(Debug)]
pub(super) enum LeaseState {
    Held,
    Yielding { place: String },
    Lost(Loss),
}

/// The process that was started. Its descendants may outlive it.
#[derive(Clone, Copy, Debug)]
enum Command {
    Running,
    Exited { status: ExitStatus, at: Readings, is_group_terminated: bool },
}

/// Whether all processes of the command must end, and since when.
#[derive(Clone, Copy, Debug)]
enum Stop {
    NotBegun,
    /// A lease was lost, or a signal from elsewhere has ended the command.
    Forced {
        since: Readings,
    },
    /// The command has ended by itself, and has left processes. No later request or timer counts as cutting it short.
    Cleanup {
        since: Readings,
    },
    /// A signal to this process, a yield or a timer has asked for it. `signal` and `at` are those of the first request.
    Requested {
        since: Readings,
        signal: Signal,
        at: Readings,
    },
}

/// Whether a signal has asked this process to end.
#[derive(Clone, Copy, Debug)]
enum Shutdown {
    NotRequested,
    Immediate,
    /// TERM was kept from the command, so that it can finish.
    Draining {
        since: Readings,
    },
}

#[derive(Clone, Copy, Debug)]
enum Timeout {
    Counting { since: Readings },
    Expired,
}

/// Whether a process has refused a signal or outlasted KILL, and whether the user was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Survivors {
    NotSeen,
    Seen,
    Named,
}

/// The outcome of stopping a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Terminated,
    /// A part of it refused signals, but ended before KILL was due.
    EndedByItself,
    Killed,
    OutlastedKill,
}

/// The state machine for one run of a command.
#[derive(Debug)]
pub(super) struct Policy {
    rules: Rules,
    lease: LeaseState,
    command: Command,
    stop: Stop,
    shutdown: Shutdown,
    timeout: Timeout,
    killed_at: Option<Readings>,
    survivors: Survivors,
}

/// Events.
impl Policy {
    pub(super) fn new(rules: Rules, now: Readings) -> Self {
        Self {
            rules,
            lease: LeaseState::Held,
            command: Command::Running,
            stop: Stop::NotBegun,
            shutdown: Shutdown::NotRequested,
            timeout: Timeout::Counting { since: now },
            killed_at: None,
            survivors: Survivors::NotSeen,
        }
    }

    /// Sends TERM when a lease is lost, and KILL when the time to stop is over.
    pub(super) fn on_wake(&mut self, now: Readings, report: LeaseReport) -> Vec<Action> {
        let mut actions = report.loss.map_or_else(Vec::new, |loss| self.lose(now, loss, report.remaining));
        let is_expiring = report.is_overdue || is_due(self.until_lease_kill(report.remaining));
        let is_grace_over = is_due(self.until_kill_after(now)) || is_due(self.until_cleanup_ends(now));
        if is_expiring || is_grace_over {
            self.killed_at.get_or_insert(now);
        }
        if self.killed_at.is_some() {
            // Repeated, because processes that were being started were missed.
            actions.push(Action::Kill);
        }
        if is_expiring {
            // Only one process should name what survives.
            actions.push(Action::DisarmWatchdog);
        }
        actions
    }

    /// Sends TERM when a lease is asked to yield. The command keeps its leases until it has ended, or until the loss
    /// at the end of the drain time.
    pub(super) fn on_yield(&mut self, now: Readings, place: String) -> Vec<Action> {
        if !self.awaits_yield() {
            // An earlier yield or a loss is already stopping the command.
            return Vec::new();
        }
        let mut actions = vec![Action::AnnounceYield(place.clone())];
        self.lease = LeaseState::Yielding { place };
        actions.extend(self.terminate(now));
        actions
    }

    /// Sends TERM at the timeout, and at the end of the drain time. Call it only for a command that is not done, which
    /// would otherwise count as timed out.
    pub(super) fn on_tick(&mut self, now: Readings) -> Vec<Action> {
        if is_due(self.until_timeout(now)) {
            self.timeout = Timeout::Expired;
            return self.terminate(now);
        }
        if is_due(self.until_drain_ends(now)) {
            return self.terminate(now);
        }
        Vec::new()
    }

    /// Handles a signal to this process. `is_held` must be read after the signal, which may end a long suspension.
    /// `Break` means that this process leaves although a part of the command still runs.
    pub(super) fn on_signal(&mut self, now: Readings, signal: Signal, is_held: bool) -> ControlFlow<(), Vec<Action>> {
        if ENDING.contains(&signal) {
            return self.shut_down(now, signal);
        }
        ControlFlow::Continue(match signal {
            // Every wake-up polls the command anyway.
            Signal::CHILD => Vec::new(),
            Signal::TSTP => vec![Action::Suspend],
            Signal::CONT if is_held => vec![Action::Resume],
            // Somebody else may hold the lease by now.
            Signal::CONT => Vec::new(),
            signal => vec![Action::Forward(signal)],
        })
    }

    pub(super) fn on_exit(&mut self, now: Readings, status: ExitStatus) {
        self.command = Command::Exited { status, at: now, is_group_terminated: false };
        if status.signal().is_some() {
            // Somebody else may have ended the command: with Ctrl-C at the terminal that it had, or with `kill`.
            self.force_stop(now);
        }
    }

    /// Has the command killed, because the kernel does not tell whether it runs.
    pub(super) fn on_wait_error(&mut self, now: Readings) {
        self.killed_at = Some(now);
        self.on_exit(now, ExitStatus::from_raw(Signal::KILL.as_raw()));
    }

    /// Begins to stop the background processes of a command that has ended by itself.
    pub(super) fn on_cleanup(&mut self, now: Readings) {
        if !self.is_stopping() {
            self.stop = Stop::Cleanup { since: now };
        }
    }

    /// Sends TERM to the processes that are left of a command that was made to end, or is being cleaned up.
    pub(super) fn on_leftovers(&mut self, now: Readings) -> Vec<Action> {
        let is_lost = self.is_lost();
        let Command::Exited { at, is_group_terminated, .. } = &mut self.command else {
            // A command may pass signals on, as `tenure exec` does, and its processes would get them twice.
            return Vec::new();
        };
        let group_needs_term = match self.stop {
            // The command has ended by itself, and they may be about to follow it.
            Stop::NotBegun => return Vec::new(),
            // A loss has signalled the whole group. A signal from elsewhere may have reached the command alone.
            Stop::Forced { .. } | Stop::Cleanup { .. } => !is_lost,
            // The group has had its TERM.
            Stop::Requested { signal: Signal::TERM, .. } => false,
            // The group may ignore the other signal.
            Stop::Requested { .. } => now.elapsed_max(*at) >= TERM_DELAY,
        };
        let mut actions = vec![Action::TerminateRest];
        if group_needs_term && !*is_group_terminated {
            *is_group_terminated = true;
            actions.push(Action::Send(Signal::TERM));
        }
        actions
    }

    /// Takes the result of a scan of the command's processes, and tells whether those that still run must be named.
    pub(super) fn on_scan(&mut self, now: Readings, refuses_signals: bool) -> bool {
        let Some(stopping) = self.stopping_since() else { return false };
        let since_kill = self.killed_at.map_or(Duration::ZERO, |at| now.elapsed_max(at));
        if refuses_signals || since_kill >= DYING_TIME {
            self.survivors = self.survivors.max(Survivors::Seen);
        }
        let keeps_refusing = refuses_signals && now.elapsed_max(stopping) >= NOTICE_DELAY;
        keeps_refusing || since_kill >= NOTICE_DELAY
    }

    pub(super) fn on_survivors_named(&mut self) {
        self.survivors = Survivors::Named;
    }

    /// Notes that the cluster refuses to renew any of the leases for the survivors.
    pub(super) fn on_renewals_refused(&mut self) {
        if let LeaseState::Lost(loss) = &mut self.lease {
            loss.is_final = true;
        }
    }

    fn lose(&mut self, now: Readings, loss: Loss, remaining: Duration) -> Vec<Action> {
        let actions = match self.lease {
            // Only the first loss counts.
            LeaseState::Lost(_) => return Vec::new(),
            // Many programs take a second TERM as the order to stop without cleaning up.
            LeaseState::Yielding { .. } => Vec::new(),
            // KILL is due, and a stopped command must not run again.
            LeaseState::Held if remaining <= self.rules.kill_before() => Vec::new(),
            LeaseState::Held => TERMINATE.to_vec(),
        };
        self.lease = LeaseState::Lost(loss);
        self.force_stop(now);
        actions
    }

    fn shut_down(&mut self, now: Readings, signal: Signal) -> ControlFlow<(), Vec<Action>> {
        if !self.is_interrupted() {
            self.shutdown = Shutdown::Immediate;
        }
        if self.may_abandon_survivors() {
            // Staying keeps no lease any more.
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(match (signal, self.rules.finish_within) {
            // A repeated TERM neither shortens nor restarts the drain.
            (Signal::TERM, Some(_)) if self.draining_since().is_some() => Vec::new(),
            (Signal::TERM, Some(drain)) => {
                self.shutdown = Shutdown::Draining { since: now };
                vec![Action::AnnounceDrain(drain)]
            }
            _ => {
                self.request_stop(now, signal);
                vec![Action::Send(signal)]
            }
        })
    }

    fn terminate(&mut self, now: Readings) -> Vec<Action> {
        if matches!(self.stop, Stop::Requested { signal: Signal::TERM, .. } | Stop::Cleanup { .. }) {
            // A second TERM could cut the cleanup short.
            return Vec::new();
        }
        self.request_stop(now, Signal::TERM);
        TERMINATE.to_vec()
    }

    fn request_stop(&mut self, now: Readings, signal: Signal) {
        match self.stop {
            Stop::NotBegun => self.stop = Stop::Requested { since: now, signal, at: now },
            Stop::Forced { since } => self.stop = Stop::Requested { since, signal, at: now },
            // Another request must not postpone KILL.
            Stop::Requested { .. } | Stop::Cleanup { .. } => {}
        }
    }

    fn force_stop(&mut self, now: Readings) {
        if !self.is_stopping() {
            self.stop = Stop::Forced { since: now };
        }
    }
}

/// Timers. Each returns the time that is left, or `None` if it does not run.
impl Policy {
    /// Returns the time until the next wake-up, or `None` if only a signal or news of a lease calls for one.
    pub(super) fn next_wake(&self, now: Readings, remaining: Duration, waits_for_terminal: bool) -> Option<Duration> {
        if let Some(at) = self.killed_at {
            // No deadline matters after KILL.
            return Some(poll_interval(now.elapsed_max(at)));
        }
        let timers = [
            self.until_lease_kill(remaining),
            self.until_kill_after(now),
            self.until_timeout(now),
            self.until_drain_ends(now),
        ];
        let timers = timers.into_iter().flatten().map(|left| left.min(MAX_SLEEP));
        // No signal says that a process group is empty or the terminal free. This poll also times the leftovers.
        let process_poll = self.exited_at().or(self.stopping_since()).map(|at| poll_interval(now.elapsed_max(at)));
        let terminal_poll = waits_for_terminal.then_some(NOTICE_DELAY);
        timers.chain(process_poll).chain(terminal_poll).min()
    }

    fn until_lease_kill(&self, remaining: Duration) -> Option<Duration> {
        self.is_lost().then(|| remaining.saturating_sub(self.rules.kill_before()))
    }

    fn until_kill_after(&self, now: Readings) -> Option<Duration> {
        let Stop::Requested { at, .. } = self.stop else { return None };
        // A command that has timed out must end even without `--kill-after`.
        let default = self.rules.timeout.filter(|_| self.has_timed_out()).map(|(_, grace)| grace);
        Some(time_left(now, at, self.rules.kill_after.or(default)?))
    }

    fn until_cleanup_ends(&self, now: Readings) -> Option<Duration> {
        if self.is_lost() {
            // Leftovers have as long as the lease allows.
            return None;
        }
        let after_exit = time_left(now, self.exited_at()?, CLEANUP_TIMEOUT);
        let after_stop = time_left(now, self.stopping_since()?, CLEANUP_TIMEOUT);
        Some(after_exit.max(after_stop))
    }

    fn until_timeout(&self, now: Readings) -> Option<Duration> {
        if self.is_lost() || self.is_cleaning_up() {
            // The run was cut short or has ended, so it must not count as timed out.
            return None;
        }
        let Timeout::Counting { since } = self.timeout else { return None };
        let (limit, _) = self.rules.timeout?;
        Some(time_left(now, since, limit))
    }

    fn until_drain_ends(&self, now: Readings) -> Option<Duration> {
        if self.is_lost() || self.is_cleaning_up() {
            // The processes have been signalled.
            return None;
        }
        if self.was_asked_to_end() {
            // The drain has ended, or another request has overtaken it.
            return None;
        }
        Some(time_left(now, self.draining_since()?, self.rules.finish_within?))
    }
}

/// Queries.
impl Policy {
    pub(super) fn lease(&self) -> &LeaseState {
        &self.lease
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(self.lease, LeaseState::Lost(_))
    }

    pub(super) fn awaits_yield(&self) -> bool {
        matches!(self.lease, LeaseState::Held)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping_since().is_some()
    }

    pub(super) fn is_interrupted(&self) -> bool {
        !matches!(self.shutdown, Shutdown::NotRequested)
    }

    pub(super) fn was_left_to_finish(&self) -> bool {
        self.draining_since().is_some() && (!self.is_stopping() || self.is_cleaning_up())
    }

    pub(super) fn was_asked_to_end(&self) -> bool {
        matches!(self.stop, Stop::Requested { .. })
    }

    pub(super) fn has_timed_out(&self) -> bool {
        matches!(self.timeout, Timeout::Expired)
    }

    pub(super) fn exit_status(&self) -> Option<ExitStatus> {
        let Command::Exited { status, .. } = self.command else { return None };
        Some(status)
    }

    /// Tells whether the processes that are left count as background work of a command that has ended by itself.
    pub(super) fn are_leftovers_in_background(&self, now: Readings) -> bool {
        !self.is_stopping() && self.exited_at().is_some_and(|at| now.elapsed_max(at) >= FOLLOW_TIME)
    }

    /// Tells whether lost leases must be renewed by their tokens, to keep the next holder waiting for survivors.
    pub(super) fn renews_for_survivors(&self) -> bool {
        matches!(self.lease, LeaseState::Lost(Loss { is_final: false, .. })) && self.survivors >= Survivors::Seen
    }

    pub(super) fn outcome(&self, now: Readings, has_refused_kill: bool) -> Outcome {
        match self.killed_at {
            Some(_) if has_refused_kill => Outcome::OutlastedKill,
            Some(at) if now.elapsed_max(at) >= NOTICE_DELAY => Outcome::OutlastedKill,
            Some(_) => Outcome::Killed,
            None if self.survivors >= Survivors::Seen => Outcome::EndedByItself,
            None => Outcome::Terminated,
        }
    }

    fn is_cleaning_up(&self) -> bool {
        matches!(self.stop, Stop::Cleanup { .. })
    }

    fn may_abandon_survivors(&self) -> bool {
        matches!(self.lease, LeaseState::Lost(Loss { is_final: true, .. })) && self.survivors == Survivors::Named
    }

    fn exited_at(&self) -> Option<Readings> {
        let Command::Exited { at, .. } = self.command else { return None };
        Some(at)
    }

    fn stopping_since(&self) -> Option<Readings> {
        match self.stop {
            Stop::NotBegun => None,
            Stop::Forced { since } | Stop::Cleanup { since } | Stop::Requested { since, .. } => Some(since),
        }
    }

    fn draining_since(&self) -> Option<Readings> {
        let Shutdown::Draining { since } = self.shutdown else { return None };
        Some(since)
    }
}

fn time_left(now: Readings, start: Readings, limit: Duration) -> Duration {
    limit.saturating_sub(now.elapsed_max(start))
}

fn is_due(timer: Option<Duration>) -> bool {
    timer == Some(Duration::ZERO)
}
