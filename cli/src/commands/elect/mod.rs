//! The `elect` command: campaigns as one candidate, and prints who the elected leader is.
//!
//! It has no work to finish as the elected leader, so it resigns at once when it is asked to yield.
//!
//! **Invariant**: the duties of a leadership have ended before its lease is released.

mod address;
mod check;
#[cfg_attr(not(target_os = "linux"), path = "without_linux.rs")]
mod device;
mod duties;
mod fitness;
mod listen;

use std::{
    future::pending,
    pin::{Pin, pin},
};

use rustix::process::Signal;
use serde::Serialize;
use tenure_client::{
    Client, ElectionBuilder, Error, HoldResult, LeaderElection, LeaderState, LeaderWatch, RunError, Term,
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Duration, Sleep, sleep},
};

pub(crate) use self::check::supervisor;
use self::duties::{Duties, DutyArgs};
use crate::{
    base::{
        clock,
        fail::{Failed, RETRY_DELAY, may_pass, note_retry, split_loss},
        note::note,
        text::{parse_duration, shown, to_the_second},
    },
    commands::terms::{RankArgs, set},
    output::{
        print::{Lines, Output, Printer},
        rows,
        table::{Cell, Paint, Table},
        view,
    },
    process::signals::Signals,
};

const HEADERS: &[&str] = &["TIME", "STATE", "HOLDER", "TOKEN", "DATA"];
/// The time that the campaign has to claim a grant which the watch has reported under the name of this candidate. The
/// cluster takes a grant back that is not claimed within 2 s, so one that lasts longer is that of a namesake.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(2_500);

#[derive(clap::Args, Debug)]
pub(crate) struct ElectArgs {
    /// Election name, which is also its lease name
    pub(crate) name: String,
    /// Unique name for this candidate [default: host name, process id and a random part]
    #[arg(long, conflicts_with = "observe")]
    pub(crate) holder: Option<String>,
    /// Lease duration (TTL): how long other candidates wait if the leader dies
    #[arg(long, value_parser = parse_duration, default_value = "15s", conflicts_with = "observe")]
    pub(crate) duration: Duration,
    /// Data to publish while this candidate is the leader, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT", conflicts_with = "observe")]
    pub(crate) data: Option<String>,
    #[command(flatten)]
    pub(crate) rank: RankArgs,
    /// Print the current leader without becoming a candidate
    #[arg(long, conflicts_with_all = ["priority", "preempt_after", "drain"])]
    pub(crate) observe: bool,
    #[command(flatten)]
    pub(crate) duties: DutyArgs,
}

/// A change of the elected leader, as a document.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    /// The time at which this process saw the change.
    time: String,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    /// The data in base64, if it is not UTF-8. `data` is empty then.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
}

pub(crate) async fn elect(client: &Client, printer: Printer, namespace: &str, args: ElectArgs) -> Result<(), Failed> {
    let mut builder = args.rank.election(client.election(&args.name).namespace(namespace).duration(args.duration));
    builder = set(builder, args.holder.as_deref(), ElectionBuilder::holder);
    builder = set(builder, args.data.as_deref(), ElectionBuilder::data);
    let mut signals = Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP])?;
    let (mut duties, election) = tokio::select! {
        _ = signals.next() => return Ok(()),
        prepared = Duties::prepare(&args.duties, builder, args.duration) => prepared?,
    };
    let mut shown = Shown {
        printer,
        table: printer.table(HEADERS).streaming(),
        lines: Lines::start(printer),
        name: (!args.observe).then(|| election.holder().to_owned()),
        held: None,
        held_last: None,
        last: None,
    };
    let place = format!("{namespace}/{}", args.name);
    if !args.observe {
        note(&format!("campaigning for {place} as {}", election.holder()));
    }
    let result = take_part(&election, &args, &place, &mut duties, &mut shown, &mut signals).await;
    duties.close().await;
    shown.lines.end().await;
    result
}

/// A term of this process. Its work returns when this is dropped, and the SDK then releases the lease.
struct Leadership {
    term: Term,
    _work: oneshot::Sender<()>,
}

/// Follows the election until a signal or an error, and then resigns. The SDK campaigns and supervises the terms.
async fn take_part(
    election: &LeaderElection,
    args: &ElectArgs,
    place: &str,
    duties: &mut Duties,
    shown: &mut Shown,
    signals: &mut Signals,
) -> Result<(), Failed> {
    let (shutdown, fitness) = (Notify::new(), duties.fitness.clone());
    let (elected, mut terms) = mpsc::channel(1);
    let work = |term: Term| {
        let (elected, fitness) = (elected.clone(), fitness.clone());
        async move {
            // The SDK may not have seen the newest verdict yet.
            tokio::select! {
                biased;
                () = term.cancelled() => return Ok(()),
                () = fitness.until_fit() => {}
            }
            let (work, ended) = oneshot::channel();
            if elected.send(Leadership { term, _work: work }).await.is_ok() {
                let _ = ended.await;
            }
            Ok(())
        }
    };
    // An early return drops this, which leaves the lease to expire.
    let mut running = pin!(async {
        if args.observe {
            shutdown.notified().await;
            return Ok(());
        }
        election.run_until(shutdown.notified(), work).await
    });
    let mut watching = Watching { election, observation: None, returned: None, is_unknown: false };
    let mut leadership: Option<Leadership> = None;
    let mut doubt: Option<Pin<Box<Sleep>>> = None;
    let result = loop {
        let doubted = async {
            match &mut doubt {
                Some(doubt) => doubt.await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = signals.next() => break Ok(()),
            failed = shown.lines.failed() => break Err(failed),
            reason = end_of(leadership.as_ref()) => {
                duties.end()?;
                note(&format!("this process is no longer the leader: {reason}"));
                shown.lost();
                leadership = None;
            }
            failed = duties.keep() => break Err(failed),
            ended = &mut running => return duties.end().and(ended.map_err(failure)),
            Some(begun) = terms.recv(), if leadership.is_none() => {
                shown.elected(begun.term.token());
                duties.begin(begun.term.clone());
                leadership = Some(begun);
            }
            change = watching.next() => match change {
                Ok(leader) => {
                    // If this process was declared dead, the watch shows the successor before a renewal fails.
                    if leadership.as_ref().zip(leader.as_ref()).is_some_and(|(own, it)| it.token > own.term.token()) {
                        duties.end()?;
                    }
                    let is_same_hold = leader.as_ref().map(|it| it.token) == shown.last.as_ref().map(|it| it.token);
                    // Nobody else can have a random name, so a row that is withheld then is never due.
                    let is_due = !shown.change(leader) && args.holder.is_some();
                    let running = doubt.take().filter(|_| is_same_hold);
                    doubt = is_due.then(|| running.unwrap_or_else(|| Box::pin(sleep(CLAIM_TIMEOUT))));
                }
                Err(error) => break Err(error.into()),
            },
            () = doubted => {
                doubt = None;
                shown.namesake();
            }
        }
    };
    duties.end()?;
    shutdown.notify_one();
    if let Some(own) = leadership.as_ref().filter(|_| result.as_ref().is_err_and(|failed| failed.code() != 0)) {
        own.term.lease().set_result(HoldResult::failure(0, "error"));
    }
    let has_led = leadership.take().is_some();
    drop(terms);
    running.await.map_err(failure)?;
    if has_led {
        election.status().last_error.map_or(Ok(()), Err)?;
        note(&format!("resigned from {place}"));
    }
    result
}

fn failure(error: RunError) -> Failed {
    match error {
        RunError::Campaign(error) => error.into(),
        error => Failed::Refused(error.to_string()),
    }
}

/// Waits until a term must end, and for ever if there is none. Returns the reason.
async fn end_of(leadership: Option<&Leadership>) -> String {
    let Some(Leadership { term, .. }) = leadership else { return pending().await };
    term.cancelled().await;
    match term.lease().lost_reason().as_ref().map(split_loss) {
        Some((why, last_error)) => format!("{why}; it campaigns again{last_error}"),
        None if term.lease().yield_in().is_some() => {
            "it was asked to yield, and has stepped down; it campaigns again".to_owned()
        }
        None => "it steps down until it is eligible to lead again".to_owned(),
    }
}

/// A watch of the elected leader that keeps trying while no replica answers.
struct Watching<'a> {
    election: &'a LeaderElection,
    observation: Option<LeaderWatch>,
    /// The last result, which the watch repeats after an outage.
    returned: Option<Option<tenure_client::Leader>>,
    is_unknown: bool,
}

impl Watching<'_> {
    /// Returns the next elected leader, or `None` if nobody leads. Cancel-safe.
    async fn next(&mut self) -> Result<Option<tenure_client::Leader>, Error> {
        loop {
            let told = match &mut self.observation {
                Some(observation) => observation.next_state().await,
                None => match self.election.observe().await {
                    Ok(observation) => {
                        self.observation = Some(observation);
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            let leader = match told {
                Ok(LeaderState::Led(leader)) => Some(leader),
                Ok(LeaderState::Vacant) => None,
                Ok(LeaderState::Unknown(error)) => {
                    self.is_unknown = true;
                    note("lost contact with the cluster, so the leader is not known");
                    note_retry(&error);
                    continue;
                }
                Err(error) if may_pass(&error) => {
                    note_retry(&error);
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if std::mem::take(&mut self.is_unknown) {
                note("contact is restored");
                if self.returned.as_ref() == Some(&leader) {
                    continue;
                }
            }
            self.returned = Some(leader.clone());
            return Ok(leader);
        }
    }
}

/// The output of the command: a row or document for each change.
struct Shown {
    printer: Printer,
    table: Table,
    lines: Lines,
    /// The token with which this process leads. The holder name is no proof, because another process may use it, too.
    held: Option<u64>,
    /// The token with which this process has led last, or leads.
    held_last: Option<u64>,
    /// The name of this candidate. An observer has none.
    name: Option<String>,
    /// The elected leader that the cluster reported last.
    last: Option<tenure_client::Leader>,
}

impl Shown {
    /// Notes that this process leads now.
    fn elected(&mut self, token: u64) {
        (self.held, self.held_last) = (Some(token), Some(token));
        // If the watch has not reported this leader yet, `change` prints the row later.
        if let Some(leader) = self.last.clone().filter(|leader| leader.token == token) {
            self.show("ELECTED", Some(leader));
        }
    }

    /// Notes that this process does not lead any more, and that the next elected leader is not known yet.
    fn lost(&mut self) {
        let leads_as_shown = self.last.as_ref().is_some_and(|leader| self.held == Some(leader.token));
        self.held = None;
        if leads_as_shown {
            self.show("LOST", None);
        }
    }

    /// Prints a change, unless the elected leader may be this process without knowing it. Tells whether it has printed.
    fn change(&mut self, leader: Option<tenure_client::Leader>) -> bool {
        self.last.clone_from(&leader);
        let state = match &leader {
            None => "VACANT",
            Some(leader) if self.held == Some(leader.token) => "ELECTED",
            Some(leader) if self.name.as_ref() == Some(&leader.holder) => return false,
            Some(_) => "LED",
        };
        self.show(state, leader);
        true
    }

    /// Prints the elected leader that has the name of this candidate, unless it has turned out to be this process.
    fn namesake(&mut self) {
        if let Some(leader) = self.last.clone().filter(|leader| self.held_last != Some(leader.token)) {
            self.show("LED", Some(leader));
        }
    }

    fn show(&mut self, state: &'static str, leader: Option<tenure_client::Leader>) {
        let time = to_the_second(clock::now());
        let data = leader.as_ref().map(|leader| leader.data.as_slice()).filter(|data| !data.is_empty());
        let text = data.and_then(|data| std::str::from_utf8(data).ok()).map(str::to_owned);
        let base64 = data.filter(|_| text.is_none()).map(view::base64);
        let token = leader.as_ref().map(|leader| leader.token);
        let holder = leader.map(|leader| leader.holder);
        self.lines.text(match self.printer.output {
            Some(Output::Json | Output::Yaml) => {
                self.printer.one(&Change { time, state, holder, token, data: text, data_base64: base64 })
            }
            Some(Output::Name) => shown(&holder.unwrap_or_else(rows::dash)).into_owned() + "\n",
            None | Some(Output::Table | Output::Wide) => {
                let paint = match state {
                    "ELECTED" => Paint::Green,
                    "VACANT" | "LOST" => Paint::Red,
                    _ => Paint::Plain,
                };
                let token = token.map_or_else(rows::dash, |token| token.to_string());
                let data = text.or(base64).unwrap_or_else(rows::dash);
                self.table.print(&[vec![
                    time.into(),
                    Cell(state.into(), paint),
                    holder.unwrap_or_else(rows::dash).into(),
                    token.into(),
                    data.into(),
                ]])
            }
        });
    }
}
