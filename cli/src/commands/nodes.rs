//! The `nodes` command: shows which nodes are alive.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::Serialize;
use tenure_client::{Client, NodeCondition, v1};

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
#[derive(Clone)]
struct Seen {
    member: tenure_client::Node,
    since: Option<Timestamp>,
    deleted: bool,
}

impl Seen {
    /// Finds the time since which a node has its state: the begin of the hold of a Ready node, the end of the last
    /// heartbeat of an Unknown one, and the time at which a node has Left.
    async fn now(client: &Client, member: &tenure_client::Node) -> Self {
        let since = match member.condition {
            NodeCondition::Ready => member.lease.acquire_time.and_then(|time| Timestamp::try_from(time).ok()),
            NodeCondition::Unknown { since } => since.and_then(|since| Timestamp::try_from(since).ok()),
            _ => left(client, member).await,
        };
        Self { member: member.clone(), since, deleted: false }
    }
}

/// Returns the time at which a node has left. A list does not have it, so this reads the lease. A stale read is enough:
/// the replica that listed the node as Left has that change already.
async fn left(client: &Client, member: &tenure_client::Node) -> Option<Timestamp> {
    let lease = client.get(member.name()).namespace(&member.lease.namespace).stale(true).await.ok()?;
    let hold = lease.recent_holds.iter().find(|hold| hold.token == member.lease.token)?;
    Timestamp::try_from(hold.end_time?).ok()
}

pub(crate) async fn nodes(client: &Client, printer: Printer, namespace: &str, args: NodesArgs) -> Result<(), Failed> {
    let NodesArgs { all_namespaces, selector, watch } = args;
    let selector = selector.unwrap_or_default();
    let nodes = client.nodes().namespace(namespace).selector(&selector).all_namespaces(all_namespaces);
    let mut members = nodes.watch().await?;
    let mut now = members.view();
    let mut rows = Rows::new(printer, all_namespaces);
    if !watch {
        let mut nodes = Vec::new();
        for member in &now.nodes {
            nodes.push(Seen::now(client, member).await);
        }
        if printer.is_document() {
            return printer.document(&Nodes { nodes: nodes.iter().map(Node::from).collect(), revision: now.revision });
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
    let mut known: BTreeMap<(String, String), Seen> = BTreeMap::new();
    loop {
        if let Some(error) = &now.error {
            note(&format!("still trying: {error}"));
        } else {
            let there: BTreeSet<_> = now.nodes.iter().map(id).collect();
            let gone =
                known.extract_if(.., |id, _| !there.contains(id)).map(|(_, seen)| Seen { deleted: true, ..seen });
            let mut news: Vec<Seen> = gone.collect();
            for member in &now.nodes {
                if known.get(&id(member)).is_none_or(|seen| state_of(&seen.member) != state_of(member)) {
                    let seen = Seen::now(client, member).await;
                    known.insert(id(member), seen.clone());
                    news.push(seen);
                }
            }
            if !news.is_empty() {
                rows.show(&news)?;
            }
        }
        now = members.changed().await;
    }
}

fn id(member: &tenure_client::Node) -> (String, String) {
    (member.lease.namespace.clone(), member.name().to_owned())
}

/// Returns the values that differ between two states of a node. Renewals do not change them.
fn state_of(member: &tenure_client::Node) -> (&'static str, u64, u64) {
    (state(member), member.lease.token, member.lease.revision)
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
