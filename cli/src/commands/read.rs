//! The commands `get`, `list` and `watch`, which only read.

use std::collections::BTreeSet;

use clap::builder::NonEmptyStringValueParser;
use jiff::Timestamp;
use tenure_client::{
    Client, Error, NODES_NAMESPACE,
    v1::{self, GetRequest, ListRequest, WatchRequest, event, lease::State},
};
use tokio::time::sleep;

use crate::{
    base::{
        clock, command,
        fail::{Failed, RETRY_DELAY, Tally, note_retry},
        note::note,
        text::to_the_second,
    },
    output::{
        groups::{self, Group},
        print::{Output, Printer},
        results, rows,
        runs::Runs,
        sharing::{self, Total},
        table::Table,
        view,
    },
};

/// The number of leases in one page of a list.
pub(crate) const PAGE_SIZE: u32 = 5_000;
/// The number of subleases that `get` shows below their lease.
const MAX_SHOWN_SUBLEASES: usize = 100;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct Scope {
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// Select leases by label, such as: app=web,tier in (a,b),!old
    #[arg(short = 'l', long)]
    pub(crate) selector: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct GetArgs {
    /// Lease names, or NAME:NUMBER for a permit, read lock or shard; omit them to list all leases. As in kubectl, the
    /// word `lease` may come first
    #[arg(value_name = "NAME")]
    pub(crate) what: Vec<String>,
    #[command(flatten)]
    pub(crate) list: ListArgs,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Show only this lease's subleases (permits, read locks or shards)
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["all_namespaces", "selector"])]
    pub(crate) subleases_of: Option<String>,
    /// Print the current state, then watch for changes
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Read from one replica without contacting the Raft leader; the result may be out of date
    #[arg(long)]
    pub(crate) stale: bool,
}

#[derive(clap::Args, Debug)]
pub(crate) struct WatchArgs {
    /// Lease name, or NAME:NUMBER for a permit, read lock or shard; omit it to watch the whole namespace
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Watch only this lease's subleases (permits, read locks or shards)
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["name", "all_namespaces", "selector"])]
    pub(crate) subleases_of: Option<String>,
    /// Start with the first change after this revision [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    pub(crate) after: Option<u64>,
    /// Include renewals
    #[arg(long)]
    pub(crate) renewals: bool,
}

/// The spellings of the resource type in kubectl's syntax.
pub(crate) const KINDS: &[&str] =
    &["lease", "leases", "lease.coordination.k8s.io", "leases.coordination.k8s.io", "lease.tenure.dev"];

/// Returns the names among the words of a command line. As with kubectl, the word `lease` may come first, and
/// `lease/NAME` means NAME.
pub(crate) fn names(words: &[String]) -> Vec<String> {
    let words = match words {
        [kind, rest @ ..] if KINDS.contains(&kind.as_str()) => rest,
        all => all,
    };
    let bare = |word: &String| match word.split_once('/') {
        Some((kind, name)) if KINDS.contains(&kind) => name.to_owned(),
        _ => word.clone(),
    };
    words.iter().map(bare).collect()
}

pub(crate) async fn get(client: &Client, printer: Printer, namespace: &str, args: GetArgs) -> Result<(), Failed> {
    let GetArgs { what: names, list: args } = args;
    if names.is_empty() {
        return list(client, printer, namespace, args).await;
    }
    if args.scope.all_namespaces || args.scope.selector.is_some() {
        return Err(Failed::Usage("NAME cannot be used with -A or -l".into()).hint("omit NAME to list leases"));
    }
    if args.subleases_of.is_some() {
        return Err(Failed::Usage("NAME cannot be used with --subleases-of".into()).hint("remove one of them"));
    }
    if args.watch {
        let [name] = names.as_slice() else {
            return Err(Failed::Usage("-w takes one NAME, or none to watch all leases".into()));
        };
        return follow_one(client, printer, namespace, name, args.stale).await;
    }
    let mut tally = Tally::default();
    let (mut found, mut queue) = (Vec::new(), Vec::new());
    for name in &names {
        let request = GetRequest {
            namespace: namespace.into(),
            name: name.clone(),
            stale: args.stale,
            include_queue: names.len() == 1,
            ..Default::default()
        };
        match client.raw().get(request).await {
            Ok(answer) => {
                found.extend(answer.lease);
                queue = answer.queue;
            }
            Err(error) => tally.add(Err(with_whereabouts(client, name, error).await))?,
        }
    }
    match found.as_slice() {
        [] => {}
        [lease] if names.len() == 1 => print_one(client, printer, lease, &queue, args.stale).await?,
        _ => print_leases(printer, &found, found.iter().map(|lease| lease.renew_revision).max().unwrap_or_default())?,
    }
    tally.end()
}

/// Adds a hint to the error about a lease that was not found, if a node has its name.
pub(crate) async fn with_whereabouts(client: &Client, name: &str, error: Error) -> Failed {
    let request =
        GetRequest { namespace: NODES_NAMESPACE.into(), name: name.into(), stale: true, ..Default::default() };
    let is_node = error.reason() == Some("LEASE_NOT_FOUND") && client.raw().get(request).await.is_ok();
    let get = command::tenure(&["get", name], &[("-n", NODES_NAMESPACE)]);
    Failed::from(error)
        .hints(is_node.then(|| format!("a node with the same name is in the namespace {NODES_NAMESPACE}: `{get}`")))
}

/// Prints the only lease that was asked for, with its subleases or workers, its runs and its queue.
async fn print_one(
    client: &Client,
    printer: Printer,
    lease: &v1::Lease,
    queue: &[v1::Waiter],
    stale: bool,
) -> Result<(), Failed> {
    if printer.output == Some(Output::Name) {
        return printer.line(&format!("lease/{}", lease.name));
    }
    let mut subleases = Vec::new();
    if lease.subleases > 0 {
        // The lease is shown all the same to somebody who may not list.
        subleases = held_subleases(client, &lease.namespace, &lease.name, stale).await.unwrap_or_else(|error| {
            note(&format!("the subleases cannot be listed: {error}"));
            Vec::new()
        });
    }
    let (group, runs) = (Group::of(lease, &subleases, queue), Runs::of(lease, clock::now()));
    let total = Total::of(&subleases).filter(|_| group.is_none());
    if printer.is_document() {
        return printer.document(&view::Lease::from(lease).with_queue(queue).with_sums(total, group, runs));
    }
    print_leases(printer, std::slice::from_ref(lease), lease.renew_revision)?;
    sharing::remarks(lease, total).iter().for_each(|remark| note(remark));
    runs.iter().flat_map(|runs| runs.remarks(lease)).for_each(|remark| note(&remark));
    results::remark(lease).iter().for_each(|remark| note(remark));
    // Scripts that read the table expect one row for a lease.
    if let Some(group) = group {
        group.remarks(lease, queue, printer.watched).iter().for_each(|remark| note(remark));
        let rows = group.rows();
        if printer.watched && !rows.is_empty() {
            printer.text(&format!("\n{}", printer.table(groups::WORKER).print(&rows)))?;
        }
        return Ok(());
    }
    if printer.watched && !subleases.is_empty() {
        let rows: Vec<_> = subleases.iter().take(MAX_SHOWN_SUBLEASES).map(sharing::sublease).collect();
        printer.text(&format!("\n{}", printer.table(sharing::SUBLEASE).fitting(printer.screen()).print(&rows)))?;
    }
    if printer.watched && !queue.is_empty() {
        let rows: Vec<_> = (1..).zip(queue).map(|(position, waiter)| rows::waiter(position, waiter)).collect();
        printer.text(&format!("\n{}", printer.table(rows::WAITER).print(&rows)))?;
    }
    Ok(())
}

/// Returns the subleases of a lease that are held, ordered by number.
pub(crate) async fn held_subleases(
    client: &Client,
    namespace: &str,
    name: &str,
    stale: bool,
) -> Result<Vec<v1::Lease>, Error> {
    let (namespace, subleases_of) = (namespace.to_owned(), name.to_owned());
    let request = ListRequest { namespace, subleases_of, stale, page_size: PAGE_SIZE, ..Default::default() };
    let mut subleases = client.raw().list_all(request).await?.leases;
    subleases.retain(|lease| lease.state() == State::Held);
    Ok(subleases)
}

pub(crate) async fn list(client: &Client, printer: Printer, namespace: &str, args: ListArgs) -> Result<(), Failed> {
    let ListArgs { scope: Scope { all_namespaces, selector }, subleases_of, watch, stale } = args;
    let namespace = if all_namespaces { String::new() } else { namespace.to_owned() };
    let (selector, subleases_of) = (selector.unwrap_or_default(), subleases_of.unwrap_or_default());
    let request = ListRequest {
        namespace: namespace.clone(),
        all_namespaces,
        label_selector: selector.clone(),
        subleases_of: subleases_of.clone(),
        stale,
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    if !watch {
        let all = client.raw().list_all(request).await?;
        let revision = all.header.as_ref().map_or(0, |header| header.revision);
        if all.leases.is_empty() && !printer.is_document() {
            let place = if all_namespaces { "any namespace".to_owned() } else { format!("namespace {namespace}") };
            let labelled = if selector.is_empty() { String::new() } else { format!(" with labels {selector}") };
            let what =
                if subleases_of.is_empty() { "leases".to_owned() } else { format!("subleases of {subleases_of}") };
            note(&format!("No {what} found in {place}{labelled}."));
            return Ok(());
        }
        return print_leases(printer, &all.leases, revision);
    }
    let changes =
        WatchRequest { namespace, all_namespaces, label_selector: selector, subleases_of, ..Default::default() };
    let read = async || {
        let all = client.raw().list_all(request.clone()).await?;
        Ok((all.leases, all.header.map_or(0, |header| header.revision)))
    };
    show_and_follow(client, printer, changes, read).await
}

pub(crate) async fn watch(client: &Client, printer: Printer, namespace: &str, args: WatchArgs) -> Result<(), Failed> {
    let WatchArgs { name, scope: Scope { all_namespaces, selector }, subleases_of, after, renewals } = args;
    if name.is_some() && (all_namespaces || selector.is_some()) {
        return Err(
            Failed::Usage("NAME cannot be used with -A or -l".into()).hint("omit NAME to watch multiple leases")
        );
    }
    let request = WatchRequest {
        namespace: if all_namespaces { String::new() } else { namespace.to_owned() },
        all_namespaces,
        name: name.unwrap_or_default(),
        label_selector: selector.unwrap_or_default(),
        after_revision: after.unwrap_or_default(),
        send_initial: false,
        include_renewals: renewals,
        subleases_of: subleases_of.unwrap_or_default(),
    };
    let mut table = printer.table(if printer.is_wide() { rows::EVENT_WIDE } else { rows::EVENT }).streaming();
    table.widen("NAMESPACE", &request.namespace);
    table.widen("NAME", &request.name);
    let header =
        if printer.is_document() || printer.output == Some(Output::Name) { String::new() } else { table.print(&[]) };
    follow(client, printer, request, &header, |event| match printer.output {
        Some(Output::Json | Output::Yaml) => printer.one_of_many(&view::Event::new(event, clock::now())),
        Some(Output::Name) => printer.line(&format!("lease/{}", event.lease.as_ref().map_or("", |lease| &lease.name))),
        None | Some(Output::Table | Output::Wide) => {
            printer.text(&table.print(&[rows::event(event, printer.is_wide(), clock::now())]))
        }
    })
    .await
    .map_err(|failed| match &failed {
        // The cluster has no such revision, so the value of `--after` is wrong.
        Failed::Client(error) if after.is_some() && error.reason() == Some("REVISION_UNKNOWN") => {
            let (text, hints) = failed.lines();
            Failed::Usage(text).hints(hints)
        }
        _ => failed,
    })
}

fn print_leases(printer: Printer, leases: &[v1::Lease], revision: u64) -> Result<(), Failed> {
    if printer.is_document() {
        return printer.document(&view::Leases::new(leases, revision));
    }
    LeaseRows::new(printer).show(leases, false)
}

/// The output of leases: rows or documents.
struct LeaseRows {
    printer: Printer,
    table: Table,
    /// True if each row begins with a time.
    timed: bool,
}

impl LeaseRows {
    fn new(printer: Printer) -> Self {
        Self {
            printer,
            table: printer
                .table(if printer.is_wide() { rows::LEASE_WIDE } else { rows::LEASE })
                .fitting(printer.screen()),
            timed: false,
        }
    }

    /// Makes the output for a list that is followed by its changes. It has a column for the time.
    fn watching(printer: Printer) -> Self {
        let headers = [&["TIME"][..], if printer.is_wide() { rows::LEASE_WIDE } else { rows::LEASE }].concat();
        Self { printer, table: printer.table(&headers).streaming(), timed: true }
    }

    fn show(&mut self, leases: &[v1::Lease], deleted: bool) -> Result<(), Failed> {
        let time = self.timed.then(clock::now);
        self.show_of(leases, deleted, time)
    }

    /// Prints leases. `time` is the value of the first column, if there is one.
    fn show_of(&mut self, leases: &[v1::Lease], deleted: bool, time: Option<Timestamp>) -> Result<(), Failed> {
        match self.printer.output {
            Some(Output::Json | Output::Yaml) => {
                leases.iter().try_for_each(|lease| self.printer.one_of_many(&view::Lease::from(lease)))
            }
            Some(Output::Name) => {
                self.printer.text(&leases.iter().map(|lease| format!("lease/{}\n", lease.name)).collect::<String>())
            }
            None | Some(Output::Table | Output::Wide) => {
                let now = clock::now();
                let row = |lease| {
                    time.map(|time| to_the_second(time).into())
                        .into_iter()
                        .chain(rows::lease(lease, self.printer.is_wide(), now, deleted))
                        .collect()
                };
                let rows: Vec<Vec<_>> = leases.iter().map(row).collect();
                self.printer.text(&self.table.print(&rows))
            }
        }
    }

    fn event(&mut self, event: &v1::Event) -> Result<(), Failed> {
        if self.printer.is_document() {
            return self.printer.one_of_many(&view::Event::new(event, clock::now()));
        }
        let time = Some(view::happened(event, clock::now()));
        event.lease.iter().try_for_each(|lease| {
            self.show_of(std::slice::from_ref(lease), event.r#type() == event::Type::Deleted, time)
        })
    }
}

async fn follow_one(client: &Client, printer: Printer, namespace: &str, name: &str, stale: bool) -> Result<(), Failed> {
    let request = WatchRequest { namespace: namespace.into(), name: name.into(), ..Default::default() };
    let read = async || {
        // This watch starts before the lease is read, so no change between them is missed. The next one begins after
        // the revision that was read, so no change is printed twice.
        let begun = client.raw().watch(request.clone()).await?.revision();
        let get = GetRequest { namespace: namespace.into(), name: name.into(), stale, ..Default::default() };
        match client.raw().get(get).await.map(|answer| answer.lease.unwrap_or_default()) {
            Ok(lease) => {
                let revision = begun.max(lease.revision);
                Ok((vec![lease], revision))
            }
            Err(Error::Refused(_)) => {
                note(&format!("There is no lease {namespace}/{name} yet; waiting for it to be created."));
                Ok((Vec::new(), begun))
            }
            Err(error) => Err(error),
        }
    };
    show_and_follow(client, printer, request.clone(), read).await
}

/// Prints the leases that `read` returns with their revision, and then their changes. If the watch cannot resume, as
/// in another cluster, it reads them again, and prints those that are gone as deleted.
async fn show_and_follow(
    client: &Client,
    printer: Printer,
    request: WatchRequest,
    read: impl AsyncFn() -> Result<(Vec<v1::Lease>, u64), Error>,
) -> Result<(), Failed> {
    let key = |lease: &v1::Lease| (lease.namespace.clone(), lease.name.clone());
    let (mut rows, mut shown) = (LeaseRows::watching(printer), BTreeSet::new());
    loop {
        let (leases, after_revision) = read().await?;
        let earlier = std::mem::replace(&mut shown, leases.iter().map(key).collect());
        for (namespace, name) in earlier.difference(&shown).cloned() {
            let (kind, lease) =
                (event::Type::Deleted.into(), Some(v1::Lease { namespace, name, ..Default::default() }));
            rows.event(&v1::Event { r#type: kind, lease, revision: after_revision, ..Default::default() })?;
        }
        rows.show(&leases, false)?;
        drop(leases);
        let show = |event: &v1::Event| {
            match (event.r#type(), event.lease.as_ref().map(key)) {
                (event::Type::Deleted, Some(key)) => drop(shown.remove(&key)),
                (_, key) => shown.extend(key),
            }
            rows.event(event)
        };
        match follow(client, printer, WatchRequest { after_revision, ..request.clone() }, "", show).await {
            Err(Failed::Client(error @ Error::Relist(_))) => {
                note(&format!("some changes may be missing, so the current state follows: {error}"));
                sleep(RETRY_DELAY).await;
            }
            ended => return ended,
        }
    }
}

/// Prints changes until the watch cannot continue. While no replica can be reached, it prints notes and keeps trying.
/// The header is printed once the watch has begun.
async fn follow(
    client: &Client,
    printer: Printer,
    request: WatchRequest,
    header: &str,
    mut show: impl FnMut(&v1::Event) -> Result<(), Failed>,
) -> Result<(), Failed> {
    let place = match (request.all_namespaces, request.name.as_str()) {
        (true, _) => "all namespaces".to_owned(),
        _ if !request.subleases_of.is_empty() => {
            format!("the subleases of {}/{}", request.namespace, request.subleases_of)
        }
        (false, "") => format!("namespace {}", request.namespace),
        (false, name) => format!("{}/{name}", request.namespace),
    };
    let mut watch = client.raw().watch(request).await?;
    if printer.watched {
        // Without this note the screen could stay empty for hours.
        note(&format!("watching {place}; press Ctrl-C to stop"));
    }
    printer.text(header)?;
    loop {
        match watch.next().await {
            Ok(answer) => answer.events.iter().try_for_each(&mut show)?,
            Err(error) if error.is_retryable() => note_retry(&error),
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_lease_is_no_name() {
        let read = |words: &[&str]| names(&words.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(read(&["lease"]), Vec::<String>::new());
        assert_eq!(read(&["leases", "a", "b"]), ["a", "b"]);
        assert_eq!(read(&["a"]), ["a"]);
        assert_eq!(read(&["lease/a", "lease.coordination.k8s.io/b"]), ["a", "b"]);
        assert_eq!(read(&["lease", "lease"]), ["lease"]);
        assert_eq!(read(&["odd/name"]), ["odd/name"]);
    }
}
