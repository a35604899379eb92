//! The loop of a runner: takes one run after the other, and runs the command as `exec` does.
//!
//! **Invariant**: without `--at-most-once`, a run is completed only after its command has ended under the
//! lease. With it, the command starts only after the cluster has confirmed the completion.

use std::{pin::pin, rc::Rc, time::Duration};

use jiff::Timestamp;
use tenure_client::{
    Client, HoldResult, Lease, StopCause,
    v1::{self, CompleteRequest},
};
use tokio::{
    task::{JoinHandle, LocalSet, spawn_local},
    time::{sleep, timeout},
};

use super::{
    CronArgs, Overlap,
    job::{DEFAULT_DRAIN, Job},
    plan::retry_pause,
    read_schedule,
    record::Record,
    recorded::Recorded,
    seen::Run,
};
use crate::{
    base::{
        clock,
        fail::{Failed, RETRY_DELAY, exec_code, may_pass},
        note::note_with,
        text::{short, timestamp, to_the_second},
    },
    process::{
        child::Child,
        program::{find, obstacle},
        signals::{Inherited, Signals},
    },
    supervise::{
        attend::{Attendant, Ended},
        leases::{Leases, is_loss},
        results::{failed_with, not_started},
        rules::Rules,
        waiting::{HANDLED, LATE_RELEASE_TIMEOUT, unless_ended},
        watchdog::Watched,
    },
};

/// The number of due times that are printed at the start.
const SHOWN_RUNS: usize = 3;
/// The time for which a runner waits for a signal of its own after its command has failed. A supervisor that stops a
/// service signals all of its processes, and the command may be the first to get it. After a success the
/// runner waits a tenth as long, because a finished run should not be repeated.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);
/// The time for a completion after a signal to end. It outlasts the election of a raft leader.
const LAST_COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn cron(client: &Client, namespace: &str, args: CronArgs, inherited: Inherited) -> Result<(), Failed> {
    let place = format!("{namespace}/{}", args.name);
    let rules = Rules {
        kill_after: args.kill_after,
        timeout: args.run_timeout.map(|limit| (limit, args.drain.unwrap_or(DEFAULT_DRAIN))),
        finish_within: args.drain,
        leftovers: args.leftovers.into(),
        ..args.hold.rules()
    };
    if let Some(watched) = Watched::from_environment() {
        return watched.run(client, "cron", &[place], rules).await;
    }
    let schedule = read_schedule(&args)?;
    rules.check()?;
    find(&args.command[0])?;
    let mut signals = Signals::listen(HANDLED)?;
    let job = Rc::new(Job::new(client, namespace, args, schedule));
    job.check()?;
    if !rules.quiet {
        let times = job.timetable();
        let next: Vec<_> = times.all_after(clock::now()).take(SHOWN_RUNS).map(|due| times.local(due)).collect();
        let delay = job.flags.delay;
        let delay = if delay.is_zero() { String::new() } else { format!(", delayed by {}", short(delay)) };
        note_with(&format!("{place}: '{}' in {}{delay}. The next runs are:", times.text(), times.zone_name()), &next);
    }
    let record = Rc::new(Record::new(&job));
    let running = async {
        let Some(registered) = unless_ended(&mut signals, register(&job, &record)).await else { return Ok(()) };
        registered?;
        let mut runner = Runner {
            recorded: Rc::new(Recorded::new(&job, &record)),
            record: Rc::clone(&record),
            job,
            rules,
            inherited,
            signals,
            asking: None,
            failed_starts: 0,
            is_ending: false,
        };
        let ran = tokio::select! {
            ran = runner.run() => ran,
            never = record.keep() => match never {},
        };
        runner.give_up().await;
        ran
    };
    let ran = LocalSet::new().run_until(running).await;
    let _ = timeout(LATE_RELEASE_TIMEOUT, record.leave()).await;
    ran
}

/// Registers the job and this runner with the cluster.
async fn register(job: &Job, record: &Record) -> Result<(), Failed> {
    record.register(job.first_due(job.read().await?)?).await?;
    let seen = record.seen();
    job.introduce(seen.next_due(), timestamp(seen.lease.done_until.as_ref()));
    job.has_started.set(true);
    Ok(())
}

struct Runner {
    job: Rc<Job>,
    record: Rc<Record>,
    recorded: Rc<Recorded>,
    rules: Rules,
    inherited: Inherited,
    signals: Signals,
    /// The search for the next run. Beside a command it keeps the record up to date, and with `--overlap replace` asks.
    asking: Option<JoinHandle<Result<(Run, Lease), Failed>>>,
    /// The number of times in a row that the command did not start.
    failed_starts: u32,
    /// True once a signal has asked this process to end.
    is_ending: bool,
}

impl Runner {
    async fn run(&mut self) -> Result<(), Failed> {
        let (record, recorded) = (Rc::clone(&self.record), Rc::clone(&self.recorded));
        let ask = || spawn_local(Rc::clone(&recorded).next_run());
        while !self.is_ending {
            let Some(granted) = unless_ended(&mut self.signals, self.asking.get_or_insert_with(ask)).await else {
                break;
            };
            self.asking = None;
            let (run, lease) = granted.map_err(std::io::Error::other)??;
            recorded.plan.borrow_mut().holding = Some(run);
            let replaces = self.job.args.overlap == Overlap::Replace;
            self.asking = Some(ask());
            let leases = Leases::new(vec![lease]);
            self.work(run, &leases).await?;
            if self.is_ending || self.failed_starts > 0 || !(replaces && self.has_passed(run)) {
                self.give_up().await;
            }
            // A release that takes long goes on in the background, and one that fails leaves the hold to run out.
            if let Ok(Err(error)) = timeout(LATE_RELEASE_TIMEOUT, leases.release()).await
                && is_loss(&error)
            {
                self.job.warn(&format!("another holder may have run beside {run}: {error}"));
            }
            if self.failed_starts > 0 {
                // The other runners go first.
                self.unless_ended(sleep(retry_pause(self.failed_starts))).await;
            }
            self.unless_ended(record.refresh()).await.transpose()?;
            recorded.plan.borrow_mut().holding = None;
        }
        Ok(())
    }

    /// Tells whether a later run has replaced this one.
    fn has_passed(&self, run: Run) -> bool {
        run.due().is_some_and(|due| self.record.seen().next_due() > Some(due))
    }

    /// Gives up the place of the request for the next run, or its grant.
    async fn give_up(&mut self) {
        let Some(task) = self.asking.take() else { return };
        task.abort();
        if let Ok(Ok((_, lease))) = task.await {
            let _ = timeout(LATE_RELEASE_TIMEOUT, lease.release()).await;
        }
    }

    async fn unless_ended<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let done = if self.is_ending { None } else { unless_ended(&mut self.signals, future).await };
        self.is_ending |= done.is_none();
        done
    }

    /// Makes one attempt at a run.
    async fn work(&mut self, run: Run, leases: &Leases) -> Result<(), Failed> {
        let (job, at_most_once) = (Rc::clone(&self.job), self.job.args.at_most_once);
        if let Some(obstacle) = obstacle(&job.args.command[0]) {
            self.did_not_start(run, leases, &not_started(obstacle.code, obstacle.why));
            return Ok(());
        }
        let Some(date) = self.date_of(run, leases).await? else { return Ok(()) };
        if run.due().is_some_and(|due| job.is_late(due)) || (at_most_once && !self.complete(run, leases, None).await) {
            return Ok(());
        }
        if self.is_ending {
            leases.set_stop_cause(&StopCause::Shutdown);
        }
        if self.is_ending || leases.loss().is_some() {
            self.cut_short(run, leases, "it was interrupted before its command started");
            return Ok(());
        }
        let Some(result) = self.execute(run, date, leases).await? else { return Ok(()) };
        self.failed_starts = 0;
        leases.set_result(&result);
        let is_retried = result.failed && self.has_retries(run).await;
        let is_completed = at_most_once || (!is_retried && self.complete(run, leases, Some(&result)).await);
        if result.failed {
            let why = if result.message.is_empty() { String::new() } else { format!(" ({})", result.message) };
            let again = if !is_retried {
                ""
            } else if job.flags.is_retry_too_late(&self.record.seen(), run, job.now()) {
                "; --start-within leaves no time for a retry"
            } else {
                ", and will be retried"
            };
            job.warn(&format!("{run} failed with exit code {}{why}{again}", result.code));
        } else if is_completed {
            job.say(&format!("{run} is completed"));
        }
        Ok(())
    }

    /// Returns the time that the command of a run finds in `TENURE_DUE_TIME`; `None` if this process is to end.
    async fn date_of(&mut self, run: Run, leases: &Leases) -> Result<Option<Timestamp>, Failed> {
        if let Run::Due(due) = run {
            return Ok(Some(due));
        }
        let record = Rc::clone(&self.record);
        let Some(seen) = self.unless_ended(record.refresh()).await.transpose()? else { return Ok(None) };
        let own = seen.lease.recent_holds.iter().find(|hold| leases.tokens().contains(&hold.token));
        // A run that was cancelled meanwhile is done, and the record no longer has its date.
        let Some(own) = own.filter(|hold| !hold.done) else { return Ok(None) };
        let account = seen.account().filter(|_| seen.job().is_some_and(|job| job.request == own.request));
        Ok(Some(account.and_then(|account| timestamp(account.request_due_time.as_ref())).unwrap_or_else(clock::now)))
    }

    /// Runs the command, and returns how it went; `None` if it did not start, or was cut short.
    async fn execute(&mut self, run: Run, date: Timestamp, leases: &Leases) -> Result<Option<HoldResult>, Failed> {
        let job = Rc::clone(&self.job);
        if let Some(own) = run.due().and_then(|due| job.timetable().shifted(due)) {
            job.warn(&format!(
                "warning: this machine's tzdata puts {run} at {own}; using the time stored with the job"
            ));
        }
        let mut environment = leases.environment();
        environment.push(("TENURE_DUE_TIME", Some(to_the_second(date))));
        job.say(&format!("{run} is starting"));
        let child = match Child::spawn(&job.args.command, &environment, self.inherited) {
            Ok(child) => child,
            Err(error) => {
                self.did_not_start(run, leases, &not_started(exec_code::NOT_RUN, error));
                return Ok(None);
            }
        };
        let mut attendant = Attendant::new(leases, &job.place, self.rules, child);
        let ended = attendant.run(&job.client, &mut self.signals).await;
        self.is_ending |= attendant.is_interrupted();
        let result = attendant.result();
        let why = match (ended, result) {
            (Ended::Stopped { why, is_gone: false }, _) => return Err(Failed::Refused(why)),
            (_, Some(result)) if !attendant.has_started() => {
                self.did_not_start(run, leases, &result);
                return Ok(None);
            }
            (Ended::Stopped { why, .. }, None) => why,
            // Many programs exit with 0 when a signal stops them halfway.
            (_, Some(result)) if !result.failed && attendant.was_asked_to_end() => "it was interrupted".to_owned(),
            (_, Some(result)) if attendant.has_timed_out() => return Ok(Some(result)),
            (_, result) => {
                let has_succeeded = result.as_ref().is_some_and(|result| !result.failed);
                let delay = if has_succeeded { SIGNAL_DELAY / 10 } else { SIGNAL_DELAY };
                if attendant.was_left_to_finish() || self.unless_ended(sleep(delay)).await.is_some() {
                    return Ok(result);
                }
                leases.set_stop_cause(&StopCause::Shutdown);
                "it was interrupted".to_owned()
            }
        };
        self.failed_starts = 0;
        self.cut_short(run, leases, &why);
        Ok(None)
    }

    fn did_not_start(&mut self, run: Run, leases: &Leases, result: &HoldResult) {
        self.failed_starts = self.failed_starts.saturating_add(1);
        leases.set_result(result);
        leases.set_stop_cause(&failed_with(result.code));
        self.job.warn(&format!("{run} {}", result.message));
    }

    /// Tells of a run whose command could not finish. It has failed if nobody will make it up.
    fn cut_short(&self, run: Run, leases: &Leases, why: &str) {
        let (args, seen) = (&self.job.args, self.record.seen());
        let own = seen.lease.recent_holds.iter().find(|hold| leases.tokens().contains(&hold.token));
        let left = if own.is_some_and(|hold| hold.done && hold.result.is_some()) {
            "was cancelled"
        } else if args.at_most_once {
            leases.set_result(&HoldResult::failure(exec_code::LOST.into(), "interrupted"));
            "will not be retried"
        } else {
            if self.has_passed(run) {
                leases.set_result(&HoldResult::failure(exec_code::LOST.into(), "replaced by a later run"));
            }
            "is not completed"
        };
        self.job.warn(&format!("{run} {left}: {why}"));
    }

    async fn has_retries(&mut self, run: Run) -> bool {
        let (record, retries) = (Rc::clone(&self.record), self.job.args.retries);
        if retries == 0 {
            return false;
        }
        // If the record cannot be read now, the last copy decides.
        self.unless_ended(record.refresh()).await;
        self.job.flags.is_retried(&record.seen(), run)
    }

    /// Completes a run, through outages. Returns false if the cluster refuses, because the hold has ended. A signal to
    /// end leaves a little time, so that finished work is not repeated.
    async fn complete(&mut self, run: Run, leases: &Leases, result: Option<&HoldResult>) -> bool {
        let (job, seen) = (Rc::clone(&self.job), self.record.seen());
        let request = CompleteRequest {
            namespace: job.namespace.clone(),
            name: job.args.name.clone(),
            token: leases.first().map_or(0, Lease::token),
            result: result.cloned().map(|HoldResult { failed, code, message, .. }| v1::HoldResult {
                failed,
                code,
                message,
            }),
            next: seen.job().and_then(|_| job.flags.after_completion(&seen, &job.timetable(), run)),
            period_revision: seen.period_revision(),
        };
        let mut completing = pin!(async {
            while let Err(error) = job.client.raw().complete(request.clone()).await {
                let is_refused = !may_pass(&error);
                job.warn(&if is_refused {
                    format!("{run} could not be completed: {error}")
                } else {
                    format!("still trying: {error}")
                });
                // After a refusal, the next attempt at the run may be refused in the same way.
                sleep(RETRY_DELAY).await;
                if is_refused {
                    return false;
                }
            }
            true
        });
        match self.unless_ended(&mut completing).await {
            Some(is_completed) => is_completed,
            None => timeout(LAST_COMPLETION_TIMEOUT, completing).await.unwrap_or(false),
        }
    }
}
