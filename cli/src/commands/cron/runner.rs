//! The loop of a runner: takes one due time after the other, and runs the command as `exec` does.
//!
//! **Invariant**: without `--at-most-once`, a run is completed only after its command has ended by itself under the
//! lease. With it, the command starts only after the cluster has confirmed the completion.

use std::{pin::pin, rc::Rc, time::Duration};

use jiff::Timestamp;
use tenure_client::{Client, Error, Lease};
use tokio::{
    task::{JoinHandle, LocalSet, spawn_local},
    time::{sleep, timeout},
};

use super::{
    CronArgs, Overlap,
    job::{Job, Turn, sleep_until},
    local, read_schedule,
};
use crate::{
    base::{clock, fail::Failed, note::note_with},
    commands::exec::{
        HANDLED, LATE_RELEASE_TIMEOUT, RETRY_DELAY,
        attend::{Attendant, Ended},
        guard::Guarded,
        leases::Leases,
        rules::Rules,
        unless_ended,
    },
    process::{
        child::{Child, exit_code, find},
        signals::{Inherited, Signals},
    },
};

/// The number of due times that are printed at the start.
const SHOWN_RUNS: usize = 3;
/// The time for which a runner waits for a signal of its own after its command has failed. A supervisor that stops a
/// service signals all of its processes, and the command may be the first to get it.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

pub(crate) async fn cron(client: &Client, namespace: &str, args: CronArgs, inherited: Inherited) -> Result<(), Failed> {
    let (place, rules) =
        (format!("{namespace}/{}", args.name), Rules { kill_after: args.kill_after, ..args.hold.rules() });
    if let Some(guarded) = Guarded::from_environment() {
        return guarded.run(client, "cron", &[place], rules.duration).await;
    }
    let schedule = read_schedule(&args)?;
    rules.check()?;
    find(&args.command[0])?;
    let signals = Signals::listen(HANDLED)?;
    let job = Rc::new(Job::new(client, namespace, args, schedule));
    job.check()?;
    if !rules.quiet {
        let (text, zone) = (&job.schedule.text, job.schedule.zone_name());
        let next: Vec<_> =
            job.schedule.all_after(clock::now()).take(SHOWN_RUNS).map(|due| local(&job.schedule, due)).collect();
        note_with(&format!("{place}: '{text}' in {zone}, on which all machines must agree. The next runs are:"), &next);
    }
    let mut runner = Runner { client, job, rules, inherited, signals, asking: None, successor: None, is_ending: false };
    let running = async {
        let ran = runner.run().await;
        give_up(runner.asking.take()).await;
        give_up(runner.successor.take()).await;
        ran
    };
    LocalSet::new().run_until(running).await
}

/// The request for one due time. It goes on in the background while the runner does something else.
struct Asking {
    due: Timestamp,
    task: JoinHandle<Result<Turn, Error>>,
}

impl Asking {
    fn start(job: &Rc<Job>, due: Timestamp) -> Self {
        let job = Rc::clone(job);
        Self { due, task: spawn_local(async move { job.ask(due).await }) }
    }
}

/// Gives up the place of a request, or its grant.
async fn give_up(asking: Option<Asking>) {
    let Some(Asking { task, .. }) = asking else { return };
    task.abort();
    if let Ok(Ok(Turn::Run(lease))) = task.await {
        release(&lease).await;
    }
}

/// Releases a run. A release that takes long goes on in the background, and one that fails leaves the hold to run out.
async fn release(lease: &Lease) {
    let _ = timeout(LATE_RELEASE_TIMEOUT, lease.release()).await;
}

struct Runner<'a> {
    client: &'a Client,
    job: Rc<Job>,
    rules: Rules,
    inherited: Inherited,
    signals: Signals,
    asking: Option<Asking>,
    /// With `--overlap replace`, the request for the due time that replaces the present one when it comes.
    successor: Option<Asking>,
    /// True once a signal has asked this process to end.
    is_ending: bool,
}

impl Runner<'_> {
    async fn run(&mut self) -> Result<(), Failed> {
        let job = Rc::clone(&self.job);
        let Some(mut due) = self.unless_ended(job.first_due()).await.transpose()? else { return Ok(()) };
        while !self.is_ending {
            let Some((asked, turn)) = self.turn(due).await? else { break };
            due = match turn {
                Turn::Again(due) => due,
                Turn::Over => self.unless_ended(job.past_done(job.following(asked))).await.unwrap_or(asked),
                Turn::Run(lease) => {
                    let leases = Leases::new(vec![lease]);
                    let is_over = self.work(asked, &leases).await?;
                    let _ = timeout(LATE_RELEASE_TIMEOUT, leases.release()).await;
                    if is_over { job.following(asked) } else { asked }
                }
            };
        }
        Ok(())
    }

    async fn unless_ended<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let done = unless_ended(&mut self.signals, future).await;
        self.is_ending |= done.is_none();
        done
    }

    /// Asks for the next run, and returns its due time with the answer; `None` after a signal to end.
    async fn turn(&mut self, due: Timestamp) -> Result<Option<(Timestamp, Turn)>, Failed> {
        let job = Rc::clone(&self.job);
        let asking = match self.successor.take() {
            Some(successor) if successor.due <= clock::now() => successor,
            early => {
                give_up(early).await;
                let Some(due) = self.unless_ended(job.come(due)).await.transpose()? else { return Ok(None) };
                Asking::start(&job, due)
            }
        };
        let (due, task) = (asking.due, &mut self.asking.insert(asking).task);
        let replacing = (job.args.overlap == Overlap::Replace).then(|| job.after(due.max(clock::now())));
        self.successor = replacing.map(|due| Asking::start(&job, due));
        let answer = async {
            tokio::select! {
                biased;
                () = sleep_until(replacing.unwrap_or(Timestamp::MAX)), if replacing.is_some() => None,
                answer = task => Some(answer),
            }
        };
        match unless_ended(&mut self.signals, answer).await {
            None => Ok(None),
            Some(None) => {
                give_up(self.asking.take()).await;
                Ok(Some((due, Turn::Again(due))))
            }
            Some(Some(answer)) => {
                self.asking = None;
                Ok(Some((due, answer.map_err(std::io::Error::other)??)))
            }
        }
    }

    /// Makes one run. Returns whether its due time is over; otherwise this runner is a standby for it again.
    async fn work(&mut self, due: Timestamp, leases: &Leases) -> Result<bool, Failed> {
        let job = Rc::clone(&self.job);
        if job.is_late(due) || (job.args.at_most_once && !self.complete(due, leases).await) {
            return Ok(false);
        }
        let left = if job.args.at_most_once { "is not made up" } else { "is not completed" };
        if self.is_ending || leases.loss().is_some() {
            job.warn(&format!("the run of {due} ended before its command was started, and {left}"));
            return Ok(false);
        }
        let mut environment = leases.environment();
        environment.push(("TENURE_DUE_TIME", Some(due.to_string())));
        job.say(&format!("the run of {due} begins"));
        let child = match Child::spawn(&job.args.command, &environment, self.inherited) {
            Ok(child) => child,
            Err(error) => {
                job.warn(&format!("the run of {due} {left}: cannot start a process: {error}"));
                self.unless_ended(sleep(RETRY_DELAY)).await;
                return Ok(false);
            }
        };
        let mut attendant = Attendant::new(leases, &job.place, self.rules, child);
        let ended = attendant.run(self.client, &mut self.signals).await;
        self.is_ending |= attendant.is_interrupted();
        let status = match ended {
            Ended::Held(status) => status,
            Ended::Stopped { why, is_gone: false } => return Err(Failed::Refused(why)),
            Ended::Stopped { why, is_gone: true } => {
                job.warn(&format!("the run of {due} {left}: {why}"));
                return Ok(false);
            }
        };
        if !status.success() && !self.is_ending {
            self.unless_ended(sleep(SIGNAL_DELAY)).await;
        }
        if self.is_ending {
            job.warn(&format!("the run of {due} was interrupted, and {left}"));
            return Ok(false);
        }
        let is_completed = job.args.at_most_once || self.complete(due, leases).await;
        match exit_code(status) {
            0 if is_completed => job.say(&format!("the run of {due} is completed")),
            0 => {}
            code => job.warn(&format!("the command for {due} has ended with exit code {code}")),
        }
        Ok(is_completed)
    }

    /// Completes a run. A signal to end leaves a little time for that, so that finished work is not repeated.
    async fn complete(&mut self, due: Timestamp, leases: &Leases) -> bool {
        let (job, Some(lease)) = (Rc::clone(&self.job), leases.first()) else { return false };
        let mut completing = pin!(job.complete(due, lease));
        match self.unless_ended(&mut completing).await {
            Some(true) => true,
            Some(false) => {
                // The next attempt may be refused in the same way.
                self.unless_ended(sleep(RETRY_DELAY)).await;
                false
            }
            None => timeout(LATE_RELEASE_TIMEOUT, completing).await.unwrap_or(false),
        }
    }
}
