//! The `nodes` command: shows which nodes are alive.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;
use tenure_client::{
    Client, Code, NodesBuilder,
    v1::{self, GetRequest, ListRequest, lease::State},
};
use tokio::task::JoinSet;

use crate::{
    base::{
        clock,
        fail::{Failed, note_retry},
        note::note,
        text::{age, duration, short, timestamp, to_the_second},
    },
    output::{
        print::{Output, Printer},
        rows,
        sharing::QUARANTINE_HOLDER,
        table::{Cell, Paint, Table},
        view,
    },
};

const HEADERS: &[&str] = &["NAME", "STATE", "HOLDER", "SINCE", "AGE"];
const WIDE: &[&str] =
    &["NAME", "STATE", "HOLDER", "SINCE", "AGE", "TOKEN", "DURATION", "TRANSITIONS", "DATA", "LABELS"];
/// The number of leases that are read at a time.
const MAX_IN_FLIGHT: usize = 128;
/// The number of nodes that have left at once beyond which a list finds their times faster than single reads.
const MAX_READ_SINGLY: usize = 1_000;

#[derive(clap::Args, Debug)]
pub(crate) struct NodesArgs {
    /// Include all namespaces, and show every lease as a node
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// Select nodes by label, such as: zone=a,tier in (web,db),!old
    #[arg(short = 'l', long)]
    pub(crate) selector: Option<String>,
    /// Print the current state, then watch for changes
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    name: String,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    lease: view::Lease,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Nodes {
    nodes: Vec<Node>,
    revision: u64,
}

/// A node with the time since which it has its state.
struct Seen {
    lease: v1::Lease,
    since: Option<Timestamp>,
    deleted: bool,
}

impl Seen {
    /// Takes the time that a lease tells by itself: the begin of the hold of a Ready node, the end of the last
    /// heartbeat of one that is gone, or the end of its last hold, if the lease has that.
    fn new(mut lease: v1::Lease, deleted: bool) -> Self {
        let last_heartbeat = timestamp(lease.renew_time.or(lease.acquire_time).as_ref());
        let end = end_of(lease.token, &std::mem::take(&mut lease.recent_holds));
        let expiry = last_heartbeat.and_then(|time| time.checked_add(duration(lease.duration.as_ref())?).ok());
        let since = match lease.state() {
            State::Held if lease.revoked => None,
            State::Held => timestamp(lease.acquire_time.as_ref()),
            // An expiry in the future means that a guard has ended the lease early.
            State::Expired => end.or(expiry.filter(|expiry| *expiry <= clock::now())),
            _ => end,
        };
        Self { lease, since, deleted }
    }

    /// Tells whether the node has ended a hold. One that never sent a heartbeat is Left too, but since no known time.
    fn has_left(&self) -> bool {
        self.lease.state() == State::Free && self.lease.token != 0 && !self.deleted
    }

    /// Tells whether the node is gone or has left, at a time that only its last hold can tell.
    fn lacks_end(&self) -> bool {
        self.since.is_none() && (self.has_left() || (self.lease.state() == State::Expired && !self.deleted))
    }

    /// Returns the word for the state. Scripts get that of Kubernetes and of the SDKs for a node that is gone.
    fn state(&self, is_for_people: bool) -> (&'static str, Paint) {
        match self.lease.state() {
            _ if self.deleted => ("Deleted", Paint::Dim),
            State::Held if !self.lease.revoked => ("Ready", Paint::Green),
            State::Held | State::Expired if !is_for_people => ("Unknown", Paint::Red),
            State::Held if self.lease.holder == QUARANTINE_HOLDER => ("Quarantined", Paint::Red),
            State::Held => ("Revoked", Paint::Red),
            State::Expired => ("Gone", Paint::Red),
            _ => ("Left", Paint::Dim),
        }
    }
}

fn end_of(token: u64, holds: &[v1::Hold]) -> Option<Timestamp> {
    timestamp(holds.iter().find(|hold| hold.token == token)?.end_time.as_ref())
}

/// Finds the times at which nodes have left, if the output shows them. A watch does not have them, so this reads
/// those leases, many at a time. A stale read is enough: the replica that showed a node as Left has that change.
async fn add_times_of_leaving(client: &Client, printer: Printer, nodes: &mut [Seen]) {
    if matches!(printer.output, Some(Output::Name)) {
        return;
    }
    let (mut reads, mut left) = (JoinSet::new(), 0..nodes.len());
    loop {
        while reads.len() < MAX_IN_FLIGHT
            && let Some(at) = left.find(|at| nodes[*at].lacks_end())
        {
            let (client, v1::Lease { namespace, name, .. }) = (client.clone(), nodes[at].lease.clone());
            let request = GetRequest { namespace, name, stale: true, ..Default::default() };
            reads.spawn(async move { (at, client.raw().get(request).await) });
        }
        let Some(Ok((at, read))) = reads.join_next().await else { return };
        let holds = read.ok().and_then(|answer| answer.lease).unwrap_or_default().recent_holds;
        nodes[at].since = end_of(nodes[at].lease.token, &holds);
    }
}

/// Returns all nodes, and the revision at which they were read. `watch` serves callers that may watch, but not list.
async fn present(client: &Client, list: ListRequest, watch: NodesBuilder) -> Result<(Vec<Seen>, u64), Failed> {
    let (leases, revision) = match client.raw().list_all(list).await {
        Ok(all) => (all.leases, all.header.unwrap_or_default().revision),
        Err(error) if error.code() == Code::PermissionDenied => {
            let all = watch.list().await?;
            (all.nodes.into_iter().map(|node| node.lease.into()).collect(), all.revision)
        }
        Err(error) => return Err(error.into()),
    };
    Ok((leases.into_iter().map(|lease| Seen::new(lease, false)).collect(), revision))
}

/// Takes the times at which nodes have left from one list. Those that it lacks stay unknown.
async fn add_times_of_list(client: &Client, list: ListRequest, nodes: &mut [Seen]) {
    let leases = client.raw().list_all(list).await.map(|all| all.leases).unwrap_or_default();
    let ends: BTreeMap<_, _> =
        leases.iter().map(|lease| (lease.token, end_of(lease.token, &lease.recent_holds))).collect();
    for seen in nodes.iter_mut().filter(|seen| seen.lacks_end()) {
        seen.since = ends.get(&seen.lease.token).copied().flatten();
    }
}

pub(crate) async fn nodes(client: &Client, printer: Printer, namespace: &str, args: NodesArgs) -> Result<(), Failed> {
    let NodesArgs { all_namespaces, selector, watch } = args;
    let selector = selector.unwrap_or_default();
    let nodes = client.nodes().namespace(namespace).selector(&selector).all_namespaces(all_namespaces);
    let list = ListRequest {
        namespace: if all_namespaces { String::new() } else { namespace.to_owned() },
        all_namespaces,
        label_selector: selector.clone(),
        page_size: 5_000,
        include_release: true,
        ..Default::default()
    };
    let mut rows = Rows::new(printer, all_namespaces);
    if !watch {
        let (mut nodes, revision) = present(client, list, nodes).await?;
        add_times_of_leaving(client, printer, &mut nodes).await;
        if printer.is_document() {
            return printer
                .document(&Nodes { nodes: nodes.into_iter().map(|seen| Node::from(&seen)).collect(), revision });
        }
        if nodes.is_empty() {
            let place = if all_namespaces { "any namespace".to_owned() } else { format!("namespace {namespace}") };
            let labelled = if selector.is_empty() { String::new() } else { format!(" with labels {selector}") };
            note(&format!(
                "No nodes found in {place}{labelled}: -n sets the namespace; see `tenure heartbeat --help`."
            ));
            return Ok(());
        }
        return rows.show(&nodes);
    }
    follow(client, rows, list, nodes).await
}

/// Prints all nodes, and then their changes.
async fn follow(client: &Client, mut rows: Rows, list: ListRequest, nodes: NodesBuilder) -> Result<(), Failed> {
    rows.table = rows.table.streaming();
    let mut changes = nodes.changes().await?;
    // The times at which nodes have left, which cannot be read any more when such a node is deleted.
    let mut left: BTreeMap<(String, String), Timestamp> = BTreeMap::new();
    loop {
        let mut news: Vec<Seen> = match changes.next().await {
            Ok(changes) => {
                changes.into_iter().map(|change| Seen::new(change.node.lease.into(), change.deleted)).collect()
            }
            Err(error) => {
                note_retry(&error);
                continue;
            }
        };
        if news.iter().filter(|seen| seen.lacks_end()).count() > MAX_READ_SINGLY {
            add_times_of_list(client, list.clone(), &mut news).await;
        }
        add_times_of_leaving(client, rows.printer, &mut news).await;
        for seen in &mut news {
            let id = (seen.lease.namespace.clone(), seen.lease.name.clone());
            match seen.since.filter(|_| seen.has_left()) {
                Some(since) => drop(left.insert(id, since)),
                None => seen.since = left.remove(&id).filter(|_| seen.deleted).or(seen.since),
            }
        }
        rows.show(&news)?;
    }
}

impl From<&Seen> for Node {
    fn from(seen: &Seen) -> Self {
        let (name, since) = (seen.lease.name.clone(), seen.since.map(to_the_second));
        Self { name, state: seen.state(false).0, since, lease: view::Lease::from(&seen.lease) }
    }
}

struct Rows {
    printer: Printer,
    table: Table,
    /// True if each row begins with the namespace.
    placed: bool,
}

impl Rows {
    fn new(printer: Printer, placed: bool) -> Self {
        let headers = if printer.is_wide() { WIDE } else { HEADERS };
        let table =
            if placed { printer.table(&[&["NAMESPACE"][..], headers].concat()) } else { printer.table(headers) };
        Self { printer, table, placed }
    }

    fn show(&mut self, nodes: &[Seen]) -> Result<(), Failed> {
        match self.printer.output {
            Some(Output::Json | Output::Yaml) => {
                nodes.iter().try_for_each(|seen| self.printer.one_of_many(&Node::from(seen)))
            }
            Some(Output::Name) => {
                self.printer.text(&nodes.iter().map(|seen| format!("lease/{}\n", seen.lease.name)).collect::<String>())
            }
            None | Some(Output::Table | Output::Wide) => {
                let now = clock::now();
                let place = |seen: &Seen| self.placed.then(|| seen.lease.namespace.as_str().into());
                let rows: Vec<Vec<_>> = nodes
                    .iter()
                    .map(|seen| place(seen).into_iter().chain(row(seen, self.printer, now)).collect())
                    .collect();
                self.printer.text(&self.table.print(&rows))
            }
        }
    }
}

fn row(seen: &Seen, printer: Printer, now: Timestamp) -> Vec<Cell> {
    let (Seen { lease, since, .. }, (state, paint)) = (seen, seen.state(printer.watched));
    let holder = if lease.holder.is_empty() { &lease.last_holder } else { &lease.holder };
    let mut row: Vec<Cell> = vec![
        lease.name.as_str().into(),
        Cell(state.into(), paint),
        rows::or_dash(holder).into(),
        since.map_or_else(rows::dash, to_the_second).into(),
        timestamp(lease.create_time.as_ref()).map_or_else(rows::dash, |created| age(created, now)).into(),
    ];
    if printer.is_wide() {
        row.extend([
            rows::token(lease.token).into(),
            duration(lease.duration.as_ref()).map_or_else(rows::dash, short).into(),
            lease.transitions.to_string().into(),
            rows::or_dash(&String::from_utf8_lossy(&lease.holder_data)).into(),
            rows::labels(lease).into(),
        ]);
    }
    row
}
