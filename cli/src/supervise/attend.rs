//! Watches over the lease and the command of `tenure exec`, from the start of the command until nothing of it is left.
//! [`Policy`] decides when to signal the command. This file reports events to it, and performs its actions.
//!
//! **Invariant**: a signal that was sent proves nothing. A command that was made to end has ended only when the kernel
//! has none of its processes any more, and until then the lease is neither released nor left to run out.

use std::{ops::ControlFlow, pin::pin, process::ExitStatus};

use tenure_client::{Client, HoldResult, LostReason, StopCause};
use tokio::time::sleep;

use super::{
    leases::{Leases, place_of},
    policy::{Action, LeaseReport, LeaseState, Loss, Outcome, Policy},
    results,
    roster::{Entry, Roster},
    rules::{Leftovers, Rules},
    survivors::{Notes, keep},
    waiting::MAX_SLEEP,
    watchdog::Watchdog,
};
use crate::{
    base::{
        clock,
        fail::{exec_code, split_loss},
        text::short,
    },
    process::{
        child::{Child, exit_code},
        signals::Signals,
        tree::Process,
    },
};

#[derive(Debug)]
pub(crate) enum Ended {
    /// The command has ended under its lease.
    Held(ExitStatus),
    /// A lease was lost or asked to yield. `why` says so, and what became of the command. `is_gone` is set unless a
    /// part of it still runs.
    Stopped { why: String, is_gone: bool },
}

/// The supervisor of a command under its lease.
pub(crate) struct Attendant<'a> {
    leases: &'a Leases,
    place: &'a str,
    rules: Rules,
    child: Child,
    watchdog: Watchdog,
    entry: Entry,
    /// True once the watchdog may have killed the command, because it has not heard of a renewal in time.
    is_overdue: bool,
    notes: Notes,
    policy: Policy,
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
            watchdog: Watchdog::new(leases.tokens(), roster),
            is_overdue: false,
            notes,
            policy: Policy::new(rules, clock::readings()),
            has_started: true,
        }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.policy.is_interrupted()
    }

    /// Tells whether the command has ended by itself while TERM was kept from it.
    pub(crate) fn was_left_to_finish(&self) -> bool {
        self.policy.was_left_to_finish()
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.policy.has_timed_out()
    }

    /// Tells whether the command has got a signal to end, for whatever reason.
    pub(crate) fn was_asked_to_end(&self) -> bool {
        self.policy.was_asked_to_end()
    }

    /// Returns false if [`Self::result`] has found that the command could not start.
    pub(crate) fn has_started(&self) -> bool {
        self.has_started
    }

    /// Returns how the command went; `None` if a loss or a yield has cut it short.
    pub(crate) fn result(&mut self) -> Option<HoldResult> {
        let status = self.policy.exit_status()?;
        if let Some(error) = self.child.start_error() {
            self.has_started = false;
            return Some(results::not_started(exit_code(status), error));
        }
        if let Some((limit, _)) = self.rules.timeout.filter(|_| self.has_timed_out()) {
            return Some(HoldResult::failure(exec_code::TIMED_OUT.into(), format!("timed out after {}", short(limit))));
        }
        let is_complete = match self.policy.lease() {
            LeaseState::Held => true,
            LeaseState::Yielding { .. } => status.success(),
            LeaseState::Lost(_) => false,
        };
        is_complete.then(|| results::of_status(status))
    }

    /// Returns when the command has ended, with all of its processes that must end with it.
    pub(crate) async fn run(&mut self, client: &Client, signals: &mut Signals) -> Ended {
        let mut keeping = pin!(keep(client, self.leases.tokens(), self.rules.duration));
        let ended = loop {
            // Must come first: this process may have been stopped for an hour.
            self.stop_if_due();
            if let Some(status) = self.status_if_done() {
                // This process may have been stopped just now, and a KILL of the watchdog is no end under the lease.
                if self.tell_watchdog() {
                    self.stop_if_due();
                }
                break self.outcome(status);
            }
            // The poll suspends this process after Ctrl-Z, and a yield or a timeout would now continue the command.
            self.stop_if_due();
            if let Some(lease) = self.leases.yielding() {
                let actions = self.policy.on_yield(clock::readings(), place_of(lease));
                self.perform(actions);
            }
            let actions = self.policy.on_tick(clock::readings());
            self.perform(actions);
            self.watchdog.ensure(&mut self.child, &mut self.notes);
            self.look_for_survivors();
            let pause =
                self.policy.next_wake(clock::readings(), self.leases.remaining(), self.child.waits_for_terminal());
            // The SDK has no signal for a renewal.
            let telling = async {
                while self.entry.extend(self.leases, self.rules) {
                    sleep(MAX_SLEEP.min(self.rules.duration / 50)).await;
                }
            };
            tokio::select! {
                biased;
                () = self.leases.lost(), if !self.policy.is_lost() => {}
                () = self.leases.yield_requested(), if self.policy.awaits_yield() => {}
                signal = signals.next() => {
                    match self.policy.on_signal(clock::readings(), signal, self.leases.loss().is_none()) {
                        ControlFlow::Continue(actions) => self.perform(actions),
                        ControlFlow::Break(()) => break self.abandon(),
                    }
                }
                () = &mut keeping, if self.policy.renews_for_survivors() => self.policy.on_renewals_refused(),
                () = telling, if !self.policy.is_lost() => self.is_overdue = true,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        };
        self.child.dismiss_watchdog();
        self.stop_cause().iter().for_each(|cause| self.leases.set_stop_cause(cause));
        ended
    }

    /// Returns why the command stopped, or `None` after a loss, which the SDK reports by itself.
    fn stop_cause(&self) -> Option<StopCause> {
        let own = results::stop_cause(self.policy.exit_status()?);
        Some(match self.policy.lease() {
            LeaseState::Lost(_) => return None,
            _ if self.has_timed_out() => results::failed_with(exec_code::TIMED_OUT),
            _ if self.was_left_to_finish() && own != StopCause::Finished => own,
            _ if self.is_interrupted() => StopCause::Shutdown,
            LeaseState::Yielding { .. } => StopCause::Yielded,
            LeaseState::Held => own,
        })
    }

    /// Tells the watchdog the deadline, and returns whether the watchdog may have killed the command.
    fn tell_watchdog(&mut self) -> bool {
        self.is_overdue |= !self.entry.extend(self.leases, self.rules);
        self.is_overdue
    }

    /// Reports the state of the leases to the policy, which may answer with TERM or KILL.
    fn stop_if_due(&mut self) {
        let is_overdue = self.tell_watchdog();
        let overdue = self.leases.first().filter(|_| is_overdue).map(|lease| (lease, LostReason::NotRenewed(None)));
        let lost = self.leases.loss().or(overdue);
        let loss =
            lost.map(|(lease, reason)| Loss { place: place_of(lease), reason, is_final: self.leases.are_over() });
        let report = LeaseReport { loss, remaining: self.leases.remaining(), is_overdue };
        let actions = self.policy.on_wake(clock::readings(), report);
        self.perform(actions);
    }

    fn perform(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send(signal) => {
                    // `look_for_survivors` names the processes that refuse it.
                    self.child.signal(signal);
                }
                Action::Forward(signal) => {
                    if !self.child.signal(signal) {
                        let heading = format!("signal {} was not forwarded to the command:", signal.as_raw());
                        self.notes.name(&heading, &self.child.processes());
                    }
                }
                Action::TerminateRest => self.child.terminate_rest(),
                Action::Kill => self.child.kill(),
                Action::DisarmWatchdog => self.entry.set_killed(),
                Action::Suspend => self.child.suspend(),
                Action::Resume => self.child.resume(),
                Action::AnnounceYield(_) | Action::AnnounceDrain(_) if self.rules.quiet => {}
                Action::AnnounceYield(place) => {
                    self.notes.say(format!("{place} was asked to yield, so the command receives SIGTERM"));
                }
                Action::AnnounceDrain(time) => {
                    self.notes.say(format!("{}: stopping; the command has {} to finish", self.place, short(time)));
                }
            }
        }
    }

    /// Returns the exit status of the command if there is nothing more to wait for.
    fn status_if_done(&mut self) -> Option<ExitStatus> {
        if self.policy.exit_status().is_none() {
            match self.child.poll() {
                Ok(None) => {}
                Ok(Some(status)) => self.policy.on_exit(clock::readings(), status),
                Err(error) => {
                    self.notes
                        .say(format!("cannot determine whether the command is running ({error}), so it is killed"));
                    self.policy.on_wait_error(clock::readings());
                }
            }
        }
        let status = self.policy.exit_status()?;
        if !self.child.leaves_something() {
            return Some(status);
        }
        if self.policy.are_leftovers_in_background(clock::readings()) && self.leaves_in_background() {
            return Some(status);
        }
        let actions = self.policy.on_leftovers(clock::readings());
        self.perform(actions);
        None
    }

    /// Deals with the processes that a command has left when it ended by itself, and tells whether it is done. Work of
    /// another user is never kept, unless it has become a daemon with a session of its own.
    fn leaves_in_background(&mut self) -> bool {
        let left = self.child.processes();
        // The last process may just have ended.
        if left.is_empty() && !self.child.leaves_something() {
            return true;
        }
        let is_work_of_another = |left: &Process| left.refuses_signals() && left.is_in_our_session();
        match self.rules.leftovers {
            Leftovers::Stop => {
                let heading = "stopping the processes that the command has left; --wait-for-all waits for them, and \
                               --keep-daemons keeps them:";
                self.notes.name(heading, &left);
                self.policy.on_cleanup(clock::readings());
            }
            Leftovers::Keep if !left.iter().any(is_work_of_another) => return true,
            Leftovers::WaitFor if self.rules.quiet => {}
            Leftovers::WaitFor | Leftovers::Keep => {
                let heading = format!("the command has left processes; {} is held until they exit:", self.place);
                self.notes.name(&heading, &left);
            }
        }
        false
    }

    /// Names the processes that cannot be made to end, or that keep this process from being stopped.
    fn look_for_survivors(&mut self) {
        let place = self.place;
        if let Some(running) = self.child.take_unstoppable() {
            self.notes.name(
                &format!("not suspended, because part of the command would keep running without {place}:"),
                &running,
            );
        }
        if !self.policy.is_stopping() {
            return;
        }
        let left = self.child.processes();
        let must_name = self.policy.on_scan(clock::readings(), left.iter().any(Process::refuses_signals));
        if must_name && self.child.may_run(&left) {
            self.policy.on_survivors_named();
            let lease = match self.policy.lease() {
                LeaseState::Held | LeaseState::Yielding { .. } => "is held until it exits".to_owned(),
                LeaseState::Lost(Loss { reason, is_final: true, .. }) if !self.leases.remaining().is_zero() => {
                    format!("is lost ({reason}), so another holder may start at its deadline")
                }
                LeaseState::Lost(Loss { reason, is_final: true, .. }) => {
                    format!("is lost ({reason}), so another holder may be running too")
                }
                LeaseState::Lost(Loss { reason, .. }) => {
                    format!("may be lost ({reason}), and is renewed if that is still possible")
                }
            };
            self.notes
                .name(&format!("part of the command cannot be stopped and is still running; {place} {lease}:"), &left);
        }
    }

    /// Gives up on the processes that have outlived a lost lease.
    fn abandon(&mut self) -> Ended {
        self.look_for_survivors();
        let (cause, last_error) = self.cause().unwrap_or_default();
        let why = format!("{cause}; the command could not be stopped, and part of it is still running{last_error}");
        Ended::Stopped { why, is_gone: false }
    }

    /// Says which lease has made the command stop, if one has. The second text is for the end of the message.
    fn cause(&self) -> Option<(String, String)> {
        match self.policy.lease() {
            LeaseState::Held => None,
            LeaseState::Yielding { place } => Some((format!("{place} was asked to yield"), String::new())),
            LeaseState::Lost(Loss { place, reason, .. }) => {
                let (why, last_error) = split_loss(reason);
                Some((format!("{place} is lost ({why})"), last_error))
            }
        }
    }

    fn outcome(&self, status: ExitStatus) -> Ended {
        let Some((cause, last_error)) = self.cause() else { return Ended::Held(status) };
        let how = match self.policy.outcome(clock::readings(), self.child.has_refused_kill()) {
            Outcome::OutlastedKill => "could not be stopped in time, and has only now exited",
            Outcome::Killed => "was killed",
            Outcome::EndedByItself => "has exited",
            Outcome::Terminated => "was stopped with SIGTERM",
        };
        Ended::Stopped { why: format!("{cause}; the command {how}{last_error}"), is_gone: true }
    }
}
