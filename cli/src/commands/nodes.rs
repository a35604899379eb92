//! The `nodes` command: shows which nodes are alive.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;
use tenure_client::{Client, NodeCondition, v1};
use tokio::task::JoinSet;

use crate::{
    base::{
        clock,
        fail::Failed,
        note::note,
        text::{age, duration, short, timestamp, to_the_second},
    },
    output::{
        print::{Output, Printer},
        rows,
        table::{Cell, Paint, Table},
        view,
    },
};

const HEADERS: &[&str] = &["NAME", "STATE", "HOLDER", "SINCE", "AGE"];
const WIDE: &[&str] =
    &["NAME", "STATE", "HOLDER", "SINCE", "AGE", "TOKEN", "DURATION", "TRANSITIONS", "DATA", "LABELS"];
/// The number of leases that are read at a time.
const MAX_IN_FLIGHT: usize = 128;

#[derive(clap::Args, Debug)]
pub(crate) struct NodesArgs {
    /// Include every namespace; each lease in them is shown as a node
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// Select nodes by label, such as: zone=a,tier in (web,db),!old
    #[arg(short = 'l', long)]
    pub(crate) selector: Option<String>,
    /// Keep watching: print changes after the present state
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
    member: tenure_client::Node,
    since: Option<Timestamp>,
    deleted: bool,
}

impl Seen {
    /// Takes the time that a lease tells by itself: the begin of the hold of a Ready node, or the end of the last
    /// heartbeat of an Unknown one.
    fn new(member: tenure_client::Node, deleted: bool) -> Self {
        let since = match member.condition {
            NodeCondition::Ready => member.lease.acquire_time,
            NodeCondition::Unknown { since } => since,
            _ => None,
        };
        Self { since: since.and_then(|time| Timestamp::try_from(time).ok()), member, deleted }
    }

    /// Tells whether the node has ended a hold. One that never sent a heartbeat is Left too, but since no known time.
    fn has_left(&self) -> bool {
        self.member.condition == NodeCondition::Left && self.member.lease.token != 0 && !self.deleted
    }
}

/// Finds the times at which nodes have left, if the output shows them. A list does not have them, so this reads those
/// leases, many at a time. A stale read is enough: the replica that listed a node as Left has that change already.
async fn add_times_of_leaving(client: &Client, printer: Printer, nodes: &mut [Seen]) {
    if matches!(printer.output, Some(Output::Name)) {
        return;
    }
    let (mut reads, mut left) = (JoinSet::new(), 0..nodes.len());
    loop {
        while reads.len() < MAX_IN_FLIGHT
            && let Some(at) = left.find(|at| nodes[*at].has_left())
        {
            let lease = &nodes[at].member.lease;
            let read = client.get(&lease.name).namespace(&lease.namespace).stale(true).into_future();
            reads.spawn(async move { (at, read.await) });
        }
        let Some(Ok((at, read))) = reads.join_next().await else { return };
        let holds = read.map(|lease| lease.recent_holds).unwrap_or_default();
        let hold = holds.iter().find(|hold| hold.token == nodes[at].member.lease.token);
        nodes[at].since = hold.and_then(|hold| Timestamp::try_from(hold.end_time?).ok());
    }
}

pub(crate) async fn nodes(client: &Client, printer: Printer, namespace: &str, args: NodesArgs) -> Result<(), Failed> {
    let NodesArgs { all_namespaces, selector, watch } = args;
    let selector = selector.unwrap_or_default();
    let nodes = client.nodes().namespace(namespace).selector(&selector).all_namespaces(all_namespaces);
    let mut rows = Rows::new(printer, all_namespaces);
    if !watch {
        let now = nodes.list().await?;
        let mut nodes: Vec<Seen> = now.nodes.into_iter().map(|member| Seen::new(member, false)).collect();
        add_times_of_leaving(client, printer, &mut nodes).await;
        if printer.is_document() {
            return printer.document(&Nodes {
                nodes: nodes.into_iter().map(|seen| Node::from(&seen)).collect(),
                revision: now.revision,
            });
        }
        if nodes.is_empty() {
            let place = if all_namespaces { "any namespace".to_owned() } else { format!("namespace {namespace}") };
            let labelled = if selector.is_empty() { String::new() } else { format!(" with labels {selector}") };
            note(&format!("No nodes found in {place}{labelled}: `tenure heartbeat` adds one; -n sets the namespace."));
            return Ok(());
        }
        return rows.show(&nodes);
    }
    rows.table = rows.table.streaming();
    let mut changes = nodes.changes().await?;
    // The times at which nodes have left, which cannot be read any more when such a node is deleted.
    let mut left: BTreeMap<(String, String), Timestamp> = BTreeMap::new();
    loop {
        let mut news: Vec<Seen> = match changes.next().await {
            Ok(changes) => changes.into_iter().map(|change| Seen::new(change.node, change.deleted)).collect(),
            Err(error) => {
                note(&format!("still trying: {error}"));
                continue;
            }
        };
        add_times_of_leaving(client, printer, &mut news).await;
        for seen in &mut news {
            let id = (seen.member.lease.namespace.clone(), seen.member.name().to_owned());
            match seen.since.filter(|_| seen.has_left()) {
                Some(since) => drop(left.insert(id, since)),
                None => seen.since = left.remove(&id).filter(|_| seen.deleted).or(seen.since),
            }
        }
        rows.show(&news)?;
    }
}

fn state(member: &tenure_client::Node) -> &'static str {
    match member.condition {
        NodeCondition::Ready => "Ready",
        NodeCondition::Unknown { .. } => "Unknown",
        _ => "Left",
    }
}

impl From<&Seen> for Node {
    fn from(Seen { member, since, deleted }: &Seen) -> Self {
        let state = if *deleted { "Deleted" } else { state(member) };
        Self {
            name: member.name().to_owned(),
            state,
            since: since.map(to_the_second),
            lease: view::Lease::from(&v1::Lease::from(member.lease.clone())),
        }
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
            Some(Output::Name) => self
                .printer
                .text(&nodes.iter().map(|seen| format!("lease/{}\n", seen.member.name())).collect::<String>()),
            None | Some(Output::Table | Output::Wide) => {
                let now = clock::now();
                let place = |seen: &Seen| self.placed.then(|| seen.member.lease.namespace.as_str().into());
                let rows: Vec<Vec<_>> = nodes
                    .iter()
                    .map(|seen| place(seen).into_iter().chain(row(seen, self.printer.is_wide(), now)).collect())
                    .collect();
                self.printer.text(&self.table.print(&rows))
            }
        }
    }
}

fn row(seen: &Seen, wide: bool, now: Timestamp) -> Vec<Cell> {
    let Seen { member, since, deleted } = seen;
    let lease = v1::Lease::from(member.lease.clone());
    let state = match member.condition {
        _ if *deleted => Cell("Deleted".into(), Paint::Dim),
        NodeCondition::Ready => Cell("Ready".into(), Paint::Green),
        NodeCondition::Unknown { .. } => Cell("Unknown".into(), Paint::Red),
        _ => Cell("Left".into(), Paint::Dim),
    };
    let holder = if lease.holder.is_empty() { &lease.last_holder } else { &lease.holder };
    let mut row: Vec<Cell> = vec![
        member.name().into(),
        state,
        rows::or_dash(holder).into(),
        since.map_or_else(rows::dash, to_the_second).into(),
        timestamp(lease.create_time.as_ref()).map_or_else(rows::dash, |created| age(created, now)).into(),
    ];
    if wide {
        row.extend([
            rows::token(lease.token).into(),
            duration(lease.duration.as_ref()).map_or_else(rows::dash, short).into(),
            lease.transitions.to_string().into(),
            rows::or_dash(&String::from_utf8_lossy(&lease.holder_data)).into(),
            rows::labels(&lease).into(),
        ]);
    }
    row
}
