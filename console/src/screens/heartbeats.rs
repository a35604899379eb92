//! The grid of nodes, and the table of those whose heartbeats are late or gone.

use maud::{Markup, html};
use tenure_lease::{LeaseRef, UnixMillis};

use super::{Selection, badge, figures, link, nothing, table};
use crate::{
    Replica,
    part::Part,
    screen::{CONDITIONS, Filter, condition},
    text,
};

const PAGE_SIZE: usize = 5_000;
/// The number of tiles in one part. A node that changes costs only its part.
const TILES_PER_PART: usize = 100;
const MAX_TROUBLED: usize = 50;
const COLUMNS: [(&str, &str); 3] = [("Node", ""), ("Condition", "medium"), ("Last heartbeat", "")];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, mut counts) = (replica.leases(), [0; CONDITIONS.len()]);
    let nodes = leases.iter().filter(filter.matcher()).inspect(|node| counts[condition(node)] += 1);
    let selection = Selection::of(nodes, filter, PAGE_SIZE);
    let choice = |state: &str| {
        html! { a href=(Filter { state: state.to_owned(), ..filter.clone() }.link("")) { (badge(state)) } }
    };
    let mut parts = vec![
        Part::new("", figures(CONDITIONS.map(choice).into_iter().zip(counts.map(text::count)))),
        Part::new("pager", selection.pager(filter)),
    ];
    let (mut groups, prefix) = (selection.page.chunks(TILES_PER_PART), text::path(&filter.namespace, ""));
    for _ in 0..PAGE_SIZE / TILES_PER_PART {
        parts.push(Part::new("tiles", tiles(groups.next().unwrap_or_default(), &prefix)));
    }
    let list = match selection.total {
        0 => html! {
            (nothing("heartbeat", "tenure heartbeat"))
            p.muted { "Kubelets send theirs to " a href="/ui/heartbeats?namespace=kube-node-lease" { "kube-node-lease" } "." }
        },
        _ => troubled(&selection.page, replica.wall_time()),
    };
    parts.push(Part::new("", list));
    parts
}

/// Returns tiles. Keyboards and screen readers skip them, and use the table and the filter.
fn tiles(nodes: &[LeaseRef<'_>], prefix: &str) -> Markup {
    html! {
        div aria-hidden="true" {
            @for node in nodes {
                @let name = node.key().1;
                a class=(CONDITIONS[condition(node)]) href={ (prefix) (name) } title=(name) tabindex="-1" {}
            }
        }
    }
}

fn troubled(nodes: &[LeaseRef<'_>], now: UnixMillis) -> Markup {
    let nodes = nodes.iter().map(|node| (node, CONDITIONS[condition(node)]));
    let nodes: Vec<_> = nodes.filter(|(_, condition)| matches!(*condition, "late" | "gone")).collect();
    let rows = html! {
        @for (node, condition) in nodes.iter().take(MAX_TROUBLED) {
            @let lease = node.to_lease();
            tr {
                td { (link(&lease)) }
                td { (badge(condition)) }
                td { @if let Some(time) = lease.renew_time { (text::date(time)) ", " (text::between(time, now)) " ago" } }
            }
        }
    };
    html! {
        h2 { "Late or gone" @if nodes.len() > MAX_TROUBLED { ": the first " (MAX_TROUBLED) " of " (nodes.len()) } }
        @if nodes.is_empty() { p.muted { "No node of this page is late or gone." } }
        @else { (table("Nodes that are late or gone", &COLUMNS, &rows)) }
    }
}
