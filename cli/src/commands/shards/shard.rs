//! One shard of a worker: starts its command, starts it again or reports its failure, and stops it.
//!
//! **Invariant**: a shard is given up, and its command started again, only when no process of the last start is left.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use tenure_client::{Client, HoldResult, Lease, clock::Readings};
use tokio::task::AbortHandle;

use super::ShardsArgs;
use crate::{
    base::{
        clock::{self, since},
        fail::exec_code,
        text::short,
    },
    process::{
        child::{exit_code, start},
        program::obstacle,
        signals::Inherited,
        tree::{Family, pid_of},
    },
    supervise::{
        leases::Leases,
        results,
        roster::{Entry, Roster},
        rules::Rules,
        survivors::{CLEANUP_TIMEOUT, DYING_TIME, NOTICE_DELAY, Notes, keep, poll_interval},
    },
};

/// The pause before the first restart. It doubles with each further one.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// The longest pause before a restart. After a command has run for so long, the pauses begin anew.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The time within which the exit codes 126 and 127 mean that the command could not be started.
const START_TIME: Duration = Duration::from_secs(10);

/// The state that the shards of one worker share.
pub(super) struct Site<'a> {
    pub(super) client: &'a Client,
    pub(super) place: &'a str,
    pub(super) args: &'a ShardsArgs,
    pub(super) rules: Rules,
    pub(super) inherited: Inherited,
    pub(super) family: Family,
    pub(super) roster: Roster,
    pub(super) notes: Notes,
    /// Set once the worker stops. It starts no command from then on.
    pub(super) ending: Option<Ending>,
    /// With `--restart-in-place`, the exit code and the message of the first command that could not be started.
    pub(super) failure: Option<(u8, String)>,
}

/// The way in which a worker stops.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) since: Readings,
    /// The time after which the commands are killed.
    pub(super) drain: Duration,
    pub(super) keeps_shards: bool,
}

pub(super) struct Shard {
    pub(super) number: u32,
    pub(super) lease: Leases,
    token: u64,
    run: Option<Run>,
    /// The time at which the command last ended by itself, and the pause after that.
    backoff: Option<(Readings, Duration)>,
    has_failed: bool,
}

/// One start of the command, until nothing of it is left.
struct Run {
    entry: Entry,
    started: Readings,
    /// The time at which TERM was due.
    stopping: Option<Readings>,
    /// The time at which the command itself ended. It may have left processes.
    ended: Option<Readings>,
    killed: Option<Readings>,
    /// The task that renews a lost shard for processes which outlast KILL.
    keeper: Option<AbortHandle>,
    has_named_survivors: bool,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.keeper.iter().for_each(AbortHandle::abort);
    }
}

impl Shard {
    pub(super) fn new(lease: Lease) -> Self {
        let (number, token) = (lease.number().unwrap_or_default(), lease.token());
        Self { number, token, lease: Leases::new(vec![lease]), run: None, backoff: None, has_failed: false }
    }

    pub(super) fn runs(&self) -> bool {
        self.run.is_some()
    }

    pub(super) fn has_survivors(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.has_named_survivors)
    }

    /// Tells whether the shard has failed, is lost or is asked to yield.
    pub(super) fn must_go(&self) -> bool {
        self.has_failed || self.lease.loss().is_some() || self.lease.yielding().is_some()
    }

    /// Tells whether the command is to be started now. An earlier hold of the same number may still have processes.
    pub(super) fn is_due(&self, site: &Site<'_>) -> bool {
        self.run.is_none()
            && site.ending.is_none()
            && site.failure.is_none()
            && self.backoff.is_none_or(|(ended, pause)| since(ended) >= pause)
            && !site.family.has(self.number)
            && !self.must_go()
    }

    pub(super) fn start(&mut self, site: &mut Site<'_>) {
        if let Err(error) = self.spawn(site) {
            let text = format!("cannot start a process for {}:{}: {error}", site.place, self.number);
            if !site.args.restart_in_place {
                self.lease.set_stop_cause(&results::failed_with(exec_code::NOT_RUN));
                return self.fail(site, &text, &results::not_started(exec_code::NOT_RUN, error));
            }
            site.failure.get_or_insert((exec_code::NOT_RUN, text));
        }
    }

    fn fail(&mut self, site: &mut Site<'_>, text: &str, result: &HoldResult) {
        self.has_failed = true;
        self.lease.set_result(result);
        site.notes.say(format!("{text}; the shard is released, and will be retried after a delay"));
    }

    fn spawn(&mut self, site: &mut Site<'_>) -> io::Result<()> {
        let mut environment = self.lease.environment();
        environment.push(("TENURE_SHARDS", Some(site.args.count.to_string())));
        let first = pid_of(&start(&site.args.command, &environment, site.inherited, Stdio::null())?)?;
        site.family.add(self.number, first, format!("TENURE_TOKEN={}", self.token));
        let entry = site.roster.enter(self.number, &self.lease, Some(first), &mut site.notes);
        let started = clock::readings();
        self.run = Some(Run {
            entry,
            started,
            stopping: None,
            ended: None,
            killed: None,
            keeper: None,
            has_named_survivors: false,
        });
        Ok(())
    }

    /// Does what is due for a command that runs. Returns the time until the next look if it is being stopped.
    pub(super) fn attend(&mut self, site: &mut Site<'_>) -> Option<Duration> {
        let must_end = self.must_go() || site.ending.is_some_and(|ending| ending.keeps_shards);
        let (number, run) = (self.number, self.run.as_mut()?);
        if let Some(status) = site.family.remove_if_over(number) {
            let ran = since(run.started);
            self.run = None;
            if status.success() {
                self.lease.set_result(&HoldResult::success());
            }
            if !must_end && site.ending.is_none() {
                self.ended_by_itself(site, status, ran);
            }
            return None;
        }
        // A command that the watchdog has killed is started again if its shard is still held.
        run.entry.extend(&self.lease, site.rules);
        let has_ended = site.family.status(number).is_some();
        let until_kill = self.lease.loss().map(|_| self.lease.remaining().saturating_sub(site.rules.kill_before()));
        let too_late = until_kill.is_some_and(|time| time.is_zero());
        if (must_end || has_ended) && run.stopping.is_none() {
            run.stopping = Some(clock::readings());
            if !too_late {
                site.family.signal(number, Signal::TERM);
                // A stopped process handles TERM only after it is continued.
                site.family.signal(number, Signal::CONT);
            }
        }
        let stopping = run.stopping?;
        let never_ends = has_ended && since(*run.ended.get_or_insert_with(clock::readings)) >= CLEANUP_TIMEOUT;
        if too_late || never_ends || site.ending.is_some_and(|ending| since(ending.since) >= ending.drain) {
            run.killed.get_or_insert_with(clock::readings);
        }
        let Some(killed) = run.killed else {
            if has_ended {
                site.family.terminate_rest(number);
            }
            return Some(poll_interval(since(stopping)).min(until_kill.unwrap_or(Duration::MAX)));
        };
        // Repeated, because processes that were being started were missed.
        site.family.signal_all(number, Signal::KILL);
        if too_late {
            run.entry.set_killed();
        }
        self.look_for_survivors(site, since(killed));
        Some(poll_interval(since(killed)))
    }

    /// Keeps the shard for processes that outlast KILL, and names them.
    fn look_for_survivors(&mut self, site: &mut Site<'_>, dying: Duration) {
        let Some(run) = &mut self.run else { return };
        if dying >= DYING_TIME && self.lease.loss().is_some() && run.keeper.is_none() {
            let (client, tokens, duration) = (site.client.clone(), vec![self.token], site.rules.duration);
            run.keeper = Some(tokio::spawn(async move { keep(&client, tokens, duration).await }).abort_handle());
        }
        if dying >= NOTICE_DELAY && !std::mem::replace(&mut run.has_named_survivors, true) {
            let heading = format!(
                "part of the command cannot be stopped and is still running; {}:{} is renewed if that is still \
                 possible:",
                site.place, self.number
            );
            site.notes.name(&heading, &site.family.processes(self.number));
        }
    }

    fn ended_by_itself(&mut self, site: &mut Site<'_>, status: ExitStatus, ran: Duration) {
        let (code, shard) = (exit_code(status), format!("{}:{}", site.place, self.number));
        let may_not_have_started = matches!(code, exec_code::NOT_EXECUTABLE | exec_code::NOT_FOUND) && ran < START_TIME;
        if code != 0 && !site.args.restart_in_place {
            self.lease.set_stop_cause(&results::stop_cause(status));
            let obstacle = may_not_have_started.then(|| obstacle(&site.args.command[0])).flatten();
            let result =
                obstacle.map_or_else(|| results::of_status(status), |found| results::not_started(code, found.why));
            return self.fail(site, &format!("{shard}: the command exited with code {code}"), &result);
        }
        if may_not_have_started {
            let text = format!("the command for {shard} cannot be started (exit code {code}), so this worker has left");
            site.failure.get_or_insert((code, text));
            return;
        }
        let earlier = self.backoff.filter(|_| ran < MAX_BACKOFF);
        let pause = earlier.map_or(MIN_BACKOFF, |(_, pause)| (pause * 2).min(MAX_BACKOFF));
        self.backoff = Some((clock::readings(), pause));
        site.notes.say(format!("{shard}: the command exited with code {code}, and restarts in {}", short(pause)));
    }
}
