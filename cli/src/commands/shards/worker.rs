//! The loop of a worker. One thread attends all commands, and one watchdog takes over if this process dies, so a shard
//! costs no descriptor, no thread and no process but those of its command.
//!
//! **Invariant**: as with `exec`, whatever wakes the loop, it checks the leases first, and nothing blocks for long.

use std::{future::pending, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_client::{Client, Error, Lease, ShardGroup, clock::Readings};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    ShardsArgs,
    shard::{Ending, Shard, Site},
};
use crate::{
    base::{
        clock::{self, since},
        fail::{Failed, RETRY_DELAY, may_pass, note_retry, split_loss},
        note::note,
        text::{counted, short},
    },
    commands::terms::set,
    process::{
        program::find,
        signals::{ENDING, Inherited, Signals, suspend_ourselves, under_job_control},
        tree::{Family, Process},
    },
    supervise::{
        results::failed_with,
        roster::Roster,
        survivors::Notes,
        waiting::{HANDLED, MAX_SLEEP, unless_ended},
        watchdog::{Watchdog, Watched},
    },
};

/// The longest time for which commands are started before the renewals and claims have their turn.
const MAX_STARTING: Duration = Duration::from_millis(20);
/// The shortest pause of the loop, in which the SDK does its work.
const MIN_SLEEP: Duration = Duration::from_millis(2);
/// The number of releases that are under way at a time.
const MAX_RELEASES: usize = 64;
/// The time after which a shard that could not be released is left to run out.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between two notes about the number of shards.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a worker without shards says so, beyond the time in which the others hear of a yield.
const IDLE_NOTICE_DELAY: Duration = Duration::from_secs(3);

pub(crate) async fn shards(
    client: &Client,
    namespace: &str,
    args: ShardsArgs,
    inherited: Inherited,
) -> Result<(), Failed> {
    let (place, rules) = (format!("{namespace}/{}", args.name), args.hold.rules());
    if let Some(watched) = Watched::from_environment() {
        return watched.run(client, "shards", &[place], rules).await;
    }
    rules.check()?;
    find(&args.command[0])?;
    let mut signals = Signals::listen(HANDLED)?;
    let Some(group) = unless_ended(&mut signals, join(client, namespace, &args)).await.transpose()? else {
        return Ok(());
    };
    let mut notes = Notes::default();
    let roster = Roster::new(&mut notes);
    if !rules.quiet {
        notes.say(format!("{place}: {} has joined the workers of {}", group.holder(), counted(args.count, "shard")));
    }
    let (family, args, place) = (Family::adopt(), &args, &place);
    let worker = Worker {
        watchdog: Watchdog::new(Vec::new(), roster.clone()),
        site: Site { client, place, args, rules, inherited, family, roster, notes, ending: None, failure: None },
        group: Some(group),
        shards: Vec::new(),
        releases: JoinSet::new(),
        permits: Arc::new(Semaphore::new(MAX_RELEASES)),
        unreleased: 0,
        refusal: None,
        counted: (None, clock::readings()),
        is_suspended: false,
        has_had_shards: false,
    };
    worker.run(&mut signals).await
}

async fn join(client: &Client, namespace: &str, args: &ShardsArgs) -> Result<ShardGroup, Error> {
    let request = args.hold.lease(client, namespace, &args.name).drain(args.drain).reclaim(args.reclaim);
    let request = set(request, args.data.as_deref(), tenure_client::LeaseBuilder::data);
    loop {
        match request.clone().shard_group(args.count).await {
            Err(error) if may_pass(&error) => note_retry(&error),
            joined => return joined,
        }
        sleep(RETRY_DELAY).await;
    }
}

struct Worker<'a> {
    site: Site<'a>,
    watchdog: Watchdog,
    /// `None` once this worker has left. Dropping the group ends its place, and then asks all shards to yield.
    group: Option<ShardGroup>,
    shards: Vec<Shard>,
    /// The releases under way. Each tells whether it was confirmed.
    releases: JoinSet<bool>,
    permits: Arc<Semaphore>,
    unreleased: u32,
    /// The error with which the cluster has ended the place of this worker.
    refusal: Option<Error>,
    /// The number of shards in the last note, and the time of that.
    counted: (Option<usize>, Readings),
    is_suspended: bool,
    has_had_shards: bool,
}

async fn next_shard(group: &mut Option<ShardGroup>) -> Result<Option<Lease>, Error> {
    match group {
        Some(group) => group.next().await,
        None => pending().await,
    }
}

impl Worker<'_> {
    async fn run(mut self, signals: &mut Signals) -> Result<(), Failed> {
        let mut must_look = true;
        loop {
            if must_look {
                self.site.family.look();
            }
            let stopping = self.attend();
            if self.is_done() {
                return self.finish(signals).await;
            }
            self.watchdog.ensure_for(&mut self.site.family, &mut self.site.notes);
            let idle = if self.start_commands() { MAX_SLEEP.min(self.site.rules.stop_before / 5) } else { MIN_SLEEP };
            let mut pause = stopping.map_or(idle, |pause| pause.min(idle)).max(MIN_SLEEP);
            must_look = stopping.is_some();
            loop {
                tokio::select! {
                    biased;
                    signal = signals.next() => {
                        must_look = true;
                        self.handle(signal)?;
                        break;
                    }
                    shard = next_shard(&mut self.group) => {
                        self.take(shard);
                        pause = MIN_SLEEP;
                    }
                    () = sleep(pause) => break,
                }
            }
        }
    }

    fn take(&mut self, shard: Result<Option<Lease>, Error>) {
        match shard {
            Ok(Some(lease)) => {
                self.has_had_shards = true;
                self.shards.push(Shard::new(lease));
            }
            ended => {
                self.refusal = ended.err();
                self.stop(false);
            }
        }
    }

    /// Attends the commands, and releases the shards that must go and have none. Returns the time until the next look
    /// if a command is being stopped.
    fn attend(&mut self) -> Option<Duration> {
        let pause = self.shards.iter_mut().filter_map(|shard| shard.attend(&mut self.site)).min();
        if let Some((code, _)) = self.site.failure.as_ref().filter(|_| self.site.ending.is_none()) {
            self.shards.iter().for_each(|shard| shard.lease.set_stop_cause(&failed_with(code)));
            self.stop(false);
        }
        for shard in self.shards.extract_if(.., |shard| !shard.runs() && shard.must_go()) {
            if let Some((_, reason)) = shard.lease.loss() {
                let (why, last_error) = split_loss(&reason);
                let name = format!("{}:{}", self.site.place, shard.number);
                self.site.notes.say(format!("{name} is lost ({why}); its command has exited{last_error}"));
            }
            let permits = Arc::clone(&self.permits);
            let release = async move {
                let _permit = permits.acquire().await;
                shard.lease.release().await.is_ok()
            };
            self.releases.spawn(async { timeout(RELEASE_TIMEOUT, release).await.unwrap_or(false) });
        }
        while let Some(released) = self.releases.try_join_next() {
            self.unreleased += u32::from(!released.unwrap_or(false) && self.site.ending.is_some());
        }
        let (Site { place, args, rules, notes, ending, .. }, held) = (&mut self.site, self.shards.len());
        let delay = if held == 0 { IDLE_NOTICE_DELAY + rules.duration / 3 } else { COUNT_INTERVAL };
        if !rules.quiet && ending.is_none() && Some(held) != self.counted.0 && since(self.counted.1) >= delay {
            let is_spare = !self.has_had_shards;
            let why = if is_spare {
                ": there are more workers than shards, or other workers have not released theirs yet"
            } else {
                ""
            };
            self.counted = (Some(held), clock::readings());
            notes.say(format!("{place}: this worker has {held} of {}{why}", counted(args.count, "shard")));
        }
        pause
    }

    /// Starts the commands that are due, for a limited time. Returns whether it has started all of them.
    fn start_commands(&mut self) -> bool {
        let begun = clock::readings();
        for shard in &mut self.shards {
            if shard.is_due(&self.site) {
                shard.start(&mut self.site);
                if since(begun) >= MAX_STARTING {
                    return false;
                }
            }
        }
        true
    }

    /// Begins the end of this worker, or gives up keeping its shards.
    fn stop(&mut self, keeps_shards: bool) {
        let begun = Ending { since: clock::readings(), drain: self.site.args.drain, keeps_shards };
        self.site.ending = Some(Ending { keeps_shards, ..self.site.ending.unwrap_or(begun) });
        if !keeps_shards {
            self.group = None;
        }
    }

    fn is_done(&self) -> bool {
        let keeps_shards = |ending: Ending| ending.keeps_shards && !self.shards.iter().any(Shard::runs);
        self.site.ending.is_some_and(|ending| self.shards.is_empty() || keeps_shards(ending))
    }

    /// Follows a signal. Fails if this process is to leave before processes that cannot be stopped.
    fn handle(&mut self, signal: Signal) -> Result<(), Failed> {
        let Site { place, args, rules, family, notes, ending, .. } = &mut self.site;
        let running = || self.shards.iter().filter(|shard| shard.runs());
        match (signal, ending) {
            (Signal::CHILD, _) => {}
            (Signal::TSTP, _) => self.suspend(),
            (Signal::CONT, _) if std::mem::take(&mut self.is_suspended) => {
                let held = running().filter(|shard| shard.lease.loss().is_none());
                held.for_each(|shard| family.signal_all(shard.number, Signal::CONT));
            }
            (Signal::CONT, _) => {}
            (signal, _) if !ENDING.contains(&signal) => running().for_each(|shard| family.signal(shard.number, signal)),
            (_, None) => {
                let keeps_shards = args.reclaim;
                if !rules.quiet {
                    notes.say(format!("{place}: stopping; the commands have {} to exit", short(args.drain)));
                }
                self.stop(keeps_shards);
            }
            (_, Some(_)) if running().next().is_some() && running().all(Shard::has_survivors) => {
                return Err(Failed::Refused(format!(
                    "{place}: part of a command could not be stopped, and is still running"
                )));
            }
            // Only people repeat INT. Supervisors may send TERM both to a process and to its group.
            (Signal::INT, Some(ending)) => ending.drain = Duration::ZERO,
            (_, Some(_)) => {}
        }
        Ok(())
    }

    /// Stops the commands and this process after Ctrl-Z, or none of them. No command may run without renewals.
    fn suspend(&mut self) {
        if !under_job_control() {
            return;
        }
        let Site { place, family, notes, .. } = &mut self.site;
        family.look();
        let numbers = || self.shards.iter().filter(|shard| shard.runs()).map(|shard| shard.number);
        let all = numbers().flat_map(|number| family.processes(number));
        let unstoppable: Vec<_> = all.filter(Process::refuses_signals).collect();
        if !unstoppable.is_empty() {
            return notes
                .name(&format!("not suspended, because a command would keep running without {place}:"), &unstoppable);
        }
        // The second round finds the processes that were being started during the first.
        numbers().chain(numbers()).for_each(|number| family.signal_all(number, Signal::STOP));
        self.is_suspended = true;
        suspend_ourselves();
    }

    /// Waits for the last releases, and says how this worker has ended. Nothing of its commands is left.
    async fn finish(mut self, signals: &mut Signals) -> Result<(), Failed> {
        self.site.family.dismiss_watchdog();
        let (place, kept) = (self.site.place, self.shards.len());
        let closing = async {
            // A place that cannot be given up ends with the connection.
            if let Some(group) = &self.group {
                let _ = group.close_keeping_shards().await;
            }
            while let Some(released) = self.releases.join_next().await {
                self.unreleased += u32::from(!released.unwrap_or(false));
            }
        };
        let is_confirmed = unless_ended(signals, closing).await.is_some() && self.unreleased == 0;
        drop(self.site.notes);
        if let Some((code, text)) = self.site.failure {
            return Err(Failed::Usage(text).with_code(code));
        }
        if let Some(error) = self.refusal {
            return Err(error.into());
        }
        let duration = short(self.site.rules.duration);
        if !is_confirmed {
            return Err(Failed::Unknown(format!(
                "{place}: not all releases are confirmed; shards expire within {duration}"
            )));
        }
        match kept {
            _ if self.site.rules.quiet => {}
            0 => note(&format!("{place}: this worker has left, and has released its shards")),
            _ => note(&format!(
                "{place}: this worker keeps {kept} of the shards for its restart, for {duration} at most"
            )),
        }
        Ok(())
    }
}
