//! The commands `jobs` and `groups`: list those leases, and act on a job.

use std::time::Duration;

use jiff::Timestamp;
use tenure_client::{
    Client, Error,
    v1::{
        self, GetRequest, HistoryRequest, ListRequest, UpdateJobRequest, UpdateJobResponse, list_request::Kind,
        update_job_request::Action,
    },
};
use tokio::time::{sleep, timeout};

use super::{
    cron,
    read::{PAGE_SIZE, Scope},
};
use crate::{
    base::{
        clock, command,
        fail::{Failed, may_pass, note_retry},
        note::note,
        text::{parse_duration, short, timestamp, wire_time},
    },
    output::{
        groups, jobs, left_out,
        print::{Output, Printer},
        results::{self, has_not_started},
        view,
    },
};

/// The first and the longest time between two looks at a requested run.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
pub(crate) struct JobsArgs {
    #[command(flatten)]
    scope: Scope,
    #[command(subcommand)]
    command: Option<JobsCommand>,
}

impl JobsArgs {
    /// Returns the job argument, if the subcommand has one.
    pub(crate) fn name_mut(&mut self) -> Option<&mut String> {
        match self.command.as_mut()? {
            JobsCommand::List(_) => None,
            JobsCommand::Run(RunArgs { name, .. })
            | JobsCommand::Cancel(CancelArgs { name, .. })
            | JobsCommand::Pause(Named { name })
            | JobsCommand::Resume(Named { name })
            | JobsCommand::Skip(Named { name })
            | JobsCommand::Ack(Named { name }) => Some(name),
        }
    }
}

#[derive(clap::Subcommand, Debug)]
enum JobsCommand {
    /// List jobs with their schedules and states (same as `tenure jobs`)
    #[command(after_help = "Example:\n  tenure jobs list -A")]
    List(Scope),
    /// Run a job now on one of its runners, wait for it, and exit with its exit code
    #[command(after_help = "Example:\n  tenure jobs run backup --wait 1h")]
    Run(RunArgs),
    /// Pause a job, so that no new runs start until it is resumed
    #[command(after_help = "Example:\n  tenure jobs pause backup")]
    Pause(Named),
    /// Resume a paused job; runs scheduled during the pause are skipped
    #[command(after_help = "Example:\n  tenure jobs resume backup")]
    Resume(Named),
    /// Stop the active run and count it as failed
    #[command(after_help = "Example:\n  tenure jobs cancel backup")]
    Cancel(CancelArgs),
    /// Skip all runs that are due but have not started
    #[command(after_help = "Example:\n  tenure jobs skip backup")]
    Skip(Named),
    /// Clear the alert for a failed or missed run without running the job
    #[command(visible_alias = "acknowledge", after_help = "Example:\n  tenure jobs ack backup")]
    Ack(Named),
}

#[derive(clap::Args, Debug)]
struct CancelArgs {
    /// Job name
    name: String,
    /// Cancel only the run scheduled for this time, such as 2027-01-31T02:30:00Z
    #[arg(long, value_parser = parse_due_time, value_name = "TIME", conflicts_with = "request")]
    due: Option<Timestamp>,
    /// Cancel only the manual run with this request number, shown by `tenure get`
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), value_name = "NUMBER")]
    request: Option<u64>,
}

fn parse_due_time(text: &str) -> Result<Timestamp, String> {
    let time = text.parse().ok().filter(|time: &Timestamp| time.subsec_nanosecond() == 0 && time.as_second() > 0);
    time.ok_or_else(|| "use a scheduled time as `tenure history` shows it, such as 2027-01-31T02:30:00Z".to_owned())
}

#[derive(clap::Args, Debug)]
struct Named {
    /// Job name
    name: String,
}

#[derive(clap::Args, Debug)]
struct RunArgs {
    /// Job name
    name: String,
    /// Maximum time to wait for the run to finish [default: while the job has a runner]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    wait: Option<Duration>,
    /// Exit after requesting the run, even if the job currently has no runner
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Rerun the job for this scheduled time, such as 2027-01-31T02:30:00Z, passed to the command in TENURE_DUE_TIME
    #[arg(long, value_parser = parse_due_time, value_name = "TIME")]
    #[expect(clippy::doc_markdown, reason = "this is the text of the help")]
    due: Option<Timestamp>,
}

pub(crate) async fn jobs(client: &Client, printer: Printer, namespace: &str, args: JobsArgs) -> Result<(), Failed> {
    if args.command.is_some() && (args.scope.all_namespaces || args.scope.selector.is_some()) {
        return Err(Failed::Usage("use -A and -l only with `tenure jobs` alone, or after `tenure jobs list`".into()));
    }
    let job = |name| Job { client, printer, namespace, name };
    let command = args.command.unwrap_or(JobsCommand::List(args.scope));
    let (name, action, done, unchanged) = match &command {
        JobsCommand::List(scope) => return list(client, printer, namespace, scope.clone(), Kind::Job).await,
        JobsCommand::Run(args) => return job(&args.name).run(args).await,
        JobsCommand::Skip(Named { name }) => return job(name).skip().await,
        JobsCommand::Cancel(args) => return job(&args.name).cancel(args).await,
        JobsCommand::Pause(Named { name }) => (name, Action::Pause, "is paused", "is paused already"),
        JobsCommand::Resume(Named { name }) => (name, Action::Resume, "is resumed", "is not paused"),
        JobsCommand::Ack(Named { name }) => {
            (name, Action::Acknowledge, "is acknowledged", "has no failure and no missed run to acknowledge")
        }
    };
    let job = job(name);
    let answer = job.update(job.request(action)).await?;
    job.print(&answer.lease.unwrap_or_default(), if answer.changed { done } else { unchanged })
}

/// Lists the jobs or the groups.
pub(crate) async fn list(
    client: &Client,
    printer: Printer,
    namespace: &str,
    scope: Scope,
    kind: Kind,
) -> Result<(), Failed> {
    let Scope { all_namespaces, selector } = scope;
    let request = ListRequest {
        namespace: if all_namespaces { String::new() } else { namespace.to_owned() },
        all_namespaces,
        label_selector: selector.unwrap_or_default(),
        kind: kind.into(),
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let (mut all, now) = (client.raw().list_all(request).await?, clock::now());
    let mut rows: Vec<Vec<_>> = Vec::new();
    all.leases.retain(|lease| {
        let Some(row) = (if kind == Kind::Job { jobs::row(lease, now) } else { groups::row(lease) }) else {
            return false;
        };
        rows.push(all_namespaces.then(|| lease.namespace.as_str().into()).into_iter().chain(row).collect());
        true
    });
    let (what, headers) = if kind == Kind::Job { ("jobs", jobs::JOB) } else { ("groups", groups::GROUP) };
    let mut headers = [all_namespaces.then_some("NAMESPACE").as_slice(), headers].concat();
    if kind == Kind::Job && all.leases.iter().any(|lease| left_out::cell(lease).is_some()) {
        headers.push("LEFT-OUT");
        for (row, lease) in rows.iter_mut().zip(&all.leases) {
            row.push(left_out::cell(lease).unwrap_or_else(|| "-".into()));
        }
    }
    match printer.output {
        Some(Output::Json | Output::Yaml) => {
            printer.document(&view::Leases::new(&all.leases, all.header.unwrap_or_default().revision))
        }
        Some(Output::Name) => all.leases.iter().try_for_each(|lease| printer.line(&format!("lease/{}", lease.name))),
        _ if rows.is_empty() => {
            let place = if all_namespaces { "any namespace".to_owned() } else { format!("namespace {namespace}") };
            note(&format!("No {what} found in {place}."));
            Ok(())
        }
        _ => printer.text(&printer.table(&headers).print(&rows)),
    }
}

struct Job<'a> {
    client: &'a Client,
    printer: Printer,
    namespace: &'a str,
    name: &'a str,
}

impl Job<'_> {
    fn sentence(&self, rest: &str) -> String {
        format!("{}/{} {rest}", self.namespace, self.name)
    }

    fn print(&self, lease: &v1::Lease, what: &str) -> Result<(), Failed> {
        match self.printer.output {
            Some(Output::Json | Output::Yaml) => self.printer.document(&view::Lease::from(lease)),
            Some(Output::Name) => self.printer.line(&format!("lease/{}", self.name)),
            _ => self.printer.line(&self.sentence(what)),
        }
    }

    fn request(&self, action: Action) -> UpdateJobRequest {
        let (namespace, name) = (self.namespace.into(), self.name.into());
        UpdateJobRequest { namespace, name, action: action.into(), ..Default::default() }
    }

    async fn update(&self, request: UpdateJobRequest) -> Result<UpdateJobResponse, Error> {
        self.client.raw().update_job(request).await
    }

    async fn cancel(&self, args: &CancelArgs) -> Result<(), Failed> {
        let is_named = args.due.is_some() || args.request.is_some();
        let request = UpdateJobRequest {
            due_time: args.due.map(wire_time),
            request: args.request.unwrap_or(0),
            ..self.request(if is_named { Action::CancelRun } else { Action::Cancel })
        };
        let answer = self.update(request).await?;
        let what = match (answer.changed, is_named) {
            (true, _) if args.request.is_some() => "has its request cancelled",
            (true, _) => "has its run cancelled",
            (false, true) => "has no such run to cancel",
            (false, false) => "has no run to cancel",
        };
        self.print(&answer.lease.unwrap_or_default(), what)
    }

    async fn skip(&self) -> Result<(), Failed> {
        const NOTHING: &str = "has no pending run to skip";
        let lease = self.get().await?;
        let left_out = match lease.job.as_ref().map(|job| cron::backlog(job, clock::now())) {
            Some(Ok(None)) => return self.print(&lease, NOTHING),
            Some(Ok(backlog)) => backlog,
            // The cluster then skips the due times without counting them.
            None | Some(Err(_)) => None,
        };
        let answer = self.update(UpdateJobRequest { left_out, ..self.request(Action::Skip) }).await?;
        let lease = answer.lease.unwrap_or_default();
        let newest = left_out::account(&lease).and_then(|account| account.left_out.first()).filter(|_| answer.changed);
        let skipped =
            newest.map(|record| format!("has no backlog now: {}", left_out::sentence(record, record.outcome())));
        self.print(&lease, skipped.as_deref().unwrap_or(NOTHING))
    }

    async fn get(&self) -> Result<v1::Lease, Error> {
        let request = GetRequest { namespace: self.namespace.into(), name: self.name.into(), ..Default::default() };
        Ok(self.client.raw().get(request).await?.lease.unwrap_or_default())
    }

    async fn run(&self, args: &RunArgs) -> Result<(), Failed> {
        if !args.no_wait && self.get().await?.job.is_none_or(|job| job.runners.is_empty()) {
            let hint = "start `tenure cron` for it, or submit a request with --no-wait";
            return Err(Failed::Refused(self.sentence("has no runner that accepts requests")).hint(hint));
        }
        let lease = self.request_run(args.due).await?;
        if args.no_wait {
            return self.print(&lease, "has a run requested");
        }
        note(&self.sentence("has a run requested; its output stays with its runner"));
        let (job, wait) = (*lease.job.unwrap_or_default(), args.wait.unwrap_or(Duration::MAX));
        let late = |_| self.still_requested(&job, &format!("did not finish the run within {}", short(wait)));
        let (lease, result) = timeout(wait, self.result(job.request)).await.map_err(late)??;
        self.print(&lease, &format!("has the result {}", results::words(&result)))?;
        if result.failed { Err(Failed::Reported(u8::try_from(result.code).unwrap_or(1).max(1))) } else { Ok(()) }
    }

    /// Requests a run, or joins the same request of somebody else. With a due time, the run repeats that one.
    async fn request_run(&self, due: Option<Timestamp>) -> Result<v1::Lease, Failed> {
        if let Some(due) = due {
            self.check_repeat(due).await?;
        }
        let action = if due.is_some() { Action::Repeat } else { Action::Run };
        let answer = self.update(UpdateJobRequest { due_time: due.map(wire_time), ..self.request(action) }).await?;
        let lease = answer.lease.unwrap_or_default();
        let repeated = left_out::account(&lease).filter(|account| account.is_repeat).and_then(|it| it.request_due_time);
        match lease.job.as_ref() {
            _ if repeated == due.map(wire_time) => Ok(lease),
            Some(job) if job.request != 0 => Err(Failed::Refused(self.sentence("has another run requested"))
                .hint(format!("wait for it to finish, or cancel it with `{}`", self.cancellation(job.request)))),
            _ => Err(Failed::Refused(self.sentence("has a runner that does not support --due"))
                .hint("stop that runner, which would use today's date")),
        }
    }

    async fn check_repeat(&self, due: Timestamp) -> Result<(), Failed> {
        let Some(job) = self.get().await?.job else { return Ok(()) };
        let next = job.next.and_then(|next| timestamp(next.due_time.as_ref()));
        if due > clock::now() {
            return Err(
                Failed::Usage(format!("--due {due} is in the future")).hint("specify the scheduled time of a past run")
            );
        }
        let settled = timestamp(job.settled_until.as_ref());
        let is_open = next == Some(due) || (Some(due) > settled && cron::may_be_due_time(&job, due));
        let is_in_pause =
            job.periods.first().is_some_and(|now| now.paused && timestamp(now.since.as_ref()) < Some(due));
        if is_open && !is_in_pause {
            return Err(Failed::Refused(self.sentence(&format!("still has the run of {due} pending")))
                .hint("wait until it is completed, missed or skipped, or it would run twice"));
        }
        if !cron::may_be_due_time(&job, due) {
            note(&format!("warning: {due} is not a scheduled time of this job; scheduled times are in UTC"));
        }
        Ok(())
    }

    fn cancellation(&self, request: u64) -> String {
        command::tenure(&["jobs", "cancel", self.name], &[("--request", &request.to_string()), ("-n", self.namespace)])
    }

    fn still_requested(&self, job: &v1::Job, why: &str) -> Failed {
        let hint = format!("the request stays pending until it has run, or until `{}`", self.cancellation(job.request));
        Failed::Unknown(self.sentence(why)).hint(hint)
    }

    /// Waits for the result of a request, through its retries.
    async fn result(&self, request: u64) -> Result<(v1::Lease, v1::HoldResult), Failed> {
        let mut pause = MIN_POLL_INTERVAL;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
            let lease = match self.get().await {
                Err(error) if may_pass(&error) => {
                    note_retry(&error);
                    continue;
                }
                answer => answer?,
            };
            let job = lease.job.clone().unwrap_or_default();
            let holds: Vec<_> = lease.recent_holds.iter().filter(|hold| hold.request == request).collect();
            if holds.first().is_some_and(|hold| hold.end_time.is_none()) {
                continue;
            }
            if job.request != request {
                return self.final_result(&lease, request).await.map(|result| (lease, result));
            }
            let unstarted = |runner: &v1::job::Runner| {
                let result = holds.iter().find(|hold| hold.holder == runner.name)?.result.as_ref();
                result.filter(|result| has_not_started(result))
            };
            match job.runners.iter().map(unstarted).collect::<Option<Vec<_>>>().as_deref() {
                Some([]) => return Err(self.still_requested(&job, "no longer has a runner")),
                Some([result, ..]) => {
                    return Err(self
                        .still_requested(&job, &result.message)
                        .with_code(u8::try_from(result.code).unwrap_or(1)));
                }
                None => {}
            }
        }
    }

    /// Returns the result of a request that is over. Later runs may have been made since.
    async fn final_result(&self, lease: &v1::Lease, request: u64) -> Result<v1::HoldResult, Failed> {
        if let Some(last) = lease
            .results
            .as_ref()
            .filter(|results| results.last_request == request)
            .and_then(|results| results.last.clone())
        {
            return Ok(last);
        }
        let history = HistoryRequest { namespace: self.namespace.into(), name: self.name.into(), limit: 1_000 };
        let hold = self.client.raw().history(history).await?.holds.into_iter().find(|hold| hold.request == request);
        hold.and_then(|hold| hold.result)
            .ok_or_else(|| Failed::Refused(self.sentence("has had the request cancelled, or replaced by a later one")))
    }
}
