//! The commands `jobs` and `groups`: list those leases, and run, pause, resume or cancel a job.

use std::time::Duration;

use tenure_client::{
    Client, Error,
    v1::{
        self, GetRequest, HistoryRequest, ListRequest, UpdateJobRequest, UpdateJobResponse, list_request::Kind,
        update_job_request::Action,
    },
};
use tokio::time::{sleep, timeout};

use super::read::{PAGE_SIZE, Scope};
use crate::{
    base::{
        clock, command,
        fail::{Failed, may_pass},
        note::note,
        text::{parse_duration, short},
    },
    output::{
        groups, jobs,
        print::{Output, Printer},
        results::{self, NOT_STARTED},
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

#[derive(clap::Subcommand, Debug)]
enum JobsCommand {
    /// List jobs with their schedules and states, as `tenure jobs` alone does
    #[command(after_help = "Example:\n  tenure jobs list -A")]
    List(Scope),
    /// Run a job now on one of its runners, wait, and exit as the run did
    #[command(after_help = "Example:\n  tenure jobs run backup --wait 1h")]
    Run(RunArgs),
    /// Let no run of a job begin until it is resumed
    #[command(after_help = "Example:\n  tenure jobs pause backup")]
    Pause(Named),
    /// End the pause of a job; the runs within it are not made up
    #[command(after_help = "Example:\n  tenure jobs resume backup")]
    Resume(Named),
    /// Stop the run that is under way, and count it as failed
    #[command(after_help = "Example:\n  tenure jobs cancel backup")]
    Cancel(Named),
}

#[derive(clap::Args, Debug)]
struct Named {
    /// Name of the job
    name: String,
}

#[derive(clap::Args, Debug)]
struct RunArgs {
    /// Name of the job
    name: String,
    /// Wait for the end of the run for up to this long [default: while the job has a runner]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    wait: Option<Duration>,
    /// Exit once the run is requested, even if the job has no runner now
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
}

pub(crate) async fn jobs(client: &Client, printer: Printer, namespace: &str, args: JobsArgs) -> Result<(), Failed> {
    if args.command.is_some() && (args.scope.all_namespaces || args.scope.selector.is_some()) {
        return Err(Failed::Usage("-A and -l go with `tenure jobs` alone, or after `tenure jobs list`".into()));
    }
    let (Named { name }, action, done, unchanged) = match args.command.unwrap_or(JobsCommand::List(args.scope)) {
        JobsCommand::List(scope) => return list(client, printer, namespace, scope, Kind::Job).await,
        JobsCommand::Run(args) => return Job { client, printer, namespace, name: &args.name }.run(&args).await,
        JobsCommand::Pause(job) => (job, Action::Pause, "is paused", "is paused already"),
        JobsCommand::Resume(job) => (job, Action::Resume, "is resumed", "is not paused"),
        JobsCommand::Cancel(job) => (job, Action::Cancel, "has its run cancelled", "has no run to cancel"),
    };
    let job = Job { client, printer, namespace, name: &name };
    let answer = job.update(action).await?;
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
    let (mut all, now, mut rows) = (client.raw().list_all(request).await?, clock::now(), Vec::new());
    // Earlier replicas list leases of all kinds.
    all.leases.retain(|lease| {
        let Some(row) = (if kind == Kind::Job { jobs::row(lease, now) } else { groups::row(lease) }) else {
            return false;
        };
        rows.push(all_namespaces.then(|| lease.namespace.as_str().into()).into_iter().chain(row).collect());
        true
    });
    let (what, headers) = if kind == Kind::Job { ("jobs", jobs::JOB) } else { ("groups", groups::GROUP) };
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
        _ => printer
            .text(&printer.table(&[all_namespaces.then_some("NAMESPACE").as_slice(), headers].concat()).print(&rows)),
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

    async fn update(&self, action: Action) -> Result<UpdateJobResponse, Error> {
        let (namespace, name) = (self.namespace.into(), self.name.into());
        self.client
            .raw()
            .update_job(UpdateJobRequest { namespace, name, action: action.into(), ..Default::default() })
            .await
    }

    async fn get(&self) -> Result<v1::Lease, Error> {
        let request = GetRequest { namespace: self.namespace.into(), name: self.name.into(), ..Default::default() };
        Ok(self.client.raw().get(request).await?.lease.unwrap_or_default())
    }

    async fn run(&self, args: &RunArgs) -> Result<(), Failed> {
        if !args.no_wait && self.get().await?.job.is_none_or(|job| job.runners.is_empty()) {
            let hint = "start `tenure cron` for it on a cluster of version 8, or leave a request with --no-wait";
            return Err(Failed::Refused(self.sentence("has no runner that takes requests")).hint(hint));
        }
        let lease = self.update(Action::Run).await?.lease.unwrap_or_default();
        if args.no_wait {
            return self.print(&lease, "has a run requested");
        }
        note(&self.sentence("has a run requested; its output stays with its runner"));
        let (request, wait) = (lease.job.map_or(0, |job| job.request), args.wait.unwrap_or(Duration::MAX));
        let late = |_| self.still_requested(&format!("has not made the run within {}", short(wait)));
        let (lease, result) = timeout(wait, self.result(request)).await.map_err(late)??;
        self.print(&lease, &format!("has the result {}", results::words(&result)))?;
        if result.failed { Err(Failed::Reported(u8::try_from(result.code).unwrap_or(1).max(1))) } else { Ok(()) }
    }

    fn still_requested(&self, why: &str) -> Failed {
        let cancel = command::tenure(&["jobs", "cancel", self.name], &[("-n", self.namespace)]);
        Failed::Unknown(self.sentence(why)).hint(format!("the request stays until it is made, or until `{cancel}`"))
    }

    /// Waits for the result of a request, through its retries.
    async fn result(&self, request: u64) -> Result<(v1::Lease, v1::HoldResult), Failed> {
        let mut pause = MIN_POLL_INTERVAL;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(MAX_POLL_INTERVAL);
            let lease = match self.get().await {
                Err(error) if may_pass(&error) => {
                    note(&format!("still trying: {error}"));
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
                result.filter(|result| result.message.starts_with(NOT_STARTED))
            };
            match job.runners.iter().map(unstarted).collect::<Option<Vec<_>>>().as_deref() {
                Some([]) => return Err(self.still_requested("has no runner any more")),
                Some([result, ..]) => {
                    return Err(self
                        .still_requested(&result.message)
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
