//! The `history` command: the holds of a lease and of its subleases, the changes of a job's schedule, and what it left out.

use std::cmp::Reverse;

use jiff::Timestamp;
use tenure_client::{
    Client, Error,
    v1::{self, GetRequest, HistoryRequest, ListRequest},
};

use super::{
    ended,
    read::{PAGE_SIZE, with_whereabouts},
};
use crate::{
    base::{clock, fail::Failed, moment, note::note, text::timestamp},
    output::{endings, jobs, left_out, print::Printer, results, rows, runs, sharing::SHARED_HOLDER, view},
};

#[derive(clap::Args, Debug)]
pub(crate) struct HistoryArgs {
    /// Lease name, or NAME:NUMBER for a permit, read lock or shard; omit it with --since to list all leases
    #[arg(required_unless_present_any = ["since", "until", "all_namespaces"])]
    pub(crate) name: Option<String>,
    /// Show only what ended at or after this time, such as 10m (ago), 03:12 (local time) or 2027-01-04T03:12:00Z
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    pub(crate) since: Option<Timestamp>,
    /// Show only what ended at or before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse, requires = "since", conflicts_with = "name")]
    pub(crate) until: Option<Timestamp>,
    /// Include all namespaces
    #[arg(short = 'A', long, requires = "since", conflicts_with = "name")]
    pub(crate) all_namespaces: bool,
    /// Continue a list that ended with this token
    #[arg(long, value_name = "TOKEN", conflicts_with = "name")]
    pub(crate) page_token: Option<String>,
    /// Maximum number of entries to show, newest first
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
}

/// A hold, with the number of its sublease if it has one.
type Numbered = (Option<u32>, v1::Hold);

pub(crate) async fn history(
    client: &Client,
    printer: Printer,
    namespace: &str,
    args: HistoryArgs,
) -> Result<(), Failed> {
    let Some(name) = &args.name else { return ended::list(client, printer, namespace, args).await };
    let request = HistoryRequest { namespace: namespace.into(), name: name.clone(), limit: args.limit };
    let answer = match client.raw().history(request.clone()).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_whereabouts(client, name, error).await),
    };
    let (mut job, mut shared) = (None, Vec::new());
    if answer.holds.is_empty() || answer.holds.iter().any(is_run) {
        // The holds are shown all the same if the lease is deleted, or may not be read.
        let get = GetRequest { namespace: namespace.into(), name: name.clone(), ..Default::default() };
        job = client.raw().get(get).await.ok().and_then(|answer| answer.lease?.job);
    }
    let v1::Job { periods, account, .. } = *job.unwrap_or_default();
    let left_out = account.unwrap_or_default().left_out;
    if answer.holds.iter().any(|hold| hold.holder == SHARED_HOLDER) {
        shared = sublease_holds(client, request).await.unwrap_or_else(|error| {
            note(&format!("cannot read the history of the subleases: {error}"));
            Vec::new()
        });
    }
    let mut holds: Vec<Numbered> = answer.holds.into_iter().map(|hold| (None, hold)).collect();
    let is_recent = |(_, hold): &Numbered| timestamp(hold.end_time.as_ref()).is_none_or(|end| Some(end) >= args.since);
    holds.retain(is_recent);
    shared.retain(is_recent);
    if printer.is_document() {
        return printer.document(&view::Holds {
            holds: holds.iter().map(document).collect(),
            complete_since: answer.complete_since,
            periods: periods.iter().map(jobs::Period::from).collect(),
            left_out: left_out.iter().map(left_out::LeftOut::from).collect(),
            sublease_holds: shared.iter().map(document).collect(),
        });
    }
    if holds.is_empty() {
        let when = if args.since.is_some() { " in that time" } else { "" };
        note(&format!("Nobody is known to have held {namespace}/{name}{when}."));
    } else {
        printer.text(&table(printer, &holds))?;
    }
    left_out::history(&left_out).chain(jobs::changes(&periods)).for_each(|sentence| note(&sentence));
    if !shared.is_empty() {
        let text = format!("\n{}", table(printer, &shared));
        if printer.watched {
            return printer.text(&text);
        }
        // Scripts that read stdout expect the holds of one lease.
        text.lines().for_each(note);
    }
    Ok(())
}

fn is_run(hold: &v1::Hold) -> bool {
    hold.due_time.is_some() || hold.request > 0
}

/// Returns the newest holds of all subleases. The token of a sublease is that of its newest hold, so few are asked.
async fn sublease_holds(client: &Client, request: HistoryRequest) -> Result<Vec<Numbered>, Error> {
    let (namespace, subleases_of, limit) = (request.namespace.clone(), request.name.clone(), request.limit as usize);
    let list = ListRequest { namespace, subleases_of, page_size: PAGE_SIZE, ..Default::default() };
    let mut subleases = client.raw().list_all(list).await?.leases;
    subleases.sort_by_key(|sublease| Reverse(sublease.token));
    let mut holds = Vec::new();
    for v1::Lease { name, number, .. } in subleases.into_iter().take(limit) {
        let answer = client.raw().history(HistoryRequest { name, ..request.clone() }).await?;
        holds.extend(answer.holds.into_iter().map(|hold| (number, hold)));
        holds.sort_by_key(|(_, hold)| Reverse(hold.token));
        holds.truncate(limit);
    }
    Ok(holds)
}

fn document((number, hold): &Numbered) -> view::Hold {
    let mut document = view::Hold::from(hold);
    document.number = *number;
    document
}

/// Formats holds. A column that none of them has a value for is left out.
fn table(printer: Printer, holds: &[Numbered]) -> String {
    let any = |has: fn(&v1::Hold) -> bool| holds.iter().any(|(_, hold)| has(hold));
    let (now, wide) = (clock::now(), printer.is_wide() || any(|hold| !hold.principal.is_empty()));
    let further = [
        ("NUMBER", holds.iter().any(|(number, _)| number.is_some())),
        ("DUE", any(is_run)),
        ("COMPLETED", any(is_run)),
        ("ATTEMPT", any(|hold| hold.attempt > 0)),
        ("RESULT", any(|hold| hold.result.is_some())),
        ("CAUSE", any(endings::has_hidden_cause)),
    ];
    let mut headers = if wide { rows::HOLD_WIDE } else { rows::HOLD }.to_vec();
    headers.extend(further.iter().filter_map(|(header, is_shown)| is_shown.then_some(*header)));
    let row = |(number, hold): &Numbered| {
        let [number, attempt] = [*number, Some(hold.attempt).filter(|attempt| *attempt > 0)]
            .map(|count| count.map_or_else(rows::dash, |count| count.to_string()).into());
        let [due, completed] = runs::run(hold);
        let cause = if endings::has_hidden_cause(hold) { endings::cause(hold) } else { rows::dash().into() };
        let cells = [number, due, completed, attempt, results::cell(hold.result.as_ref()), cause];
        let mut row = rows::hold(hold, wide, now);
        row.extend(cells.into_iter().zip(further).filter_map(|(cell, (_, is_shown))| is_shown.then_some(cell)));
        row
    };
    printer.table(&headers).print(&holds.iter().map(row).collect::<Vec<_>>())
}
