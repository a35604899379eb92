//! The tiles of nodes, grouped by a label, and the table of those whose heartbeats are late or gone.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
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
/// The number of labels that are offered for grouping, and of the values that such a label may have.
const MAX_LABELS: usize = 16;
const MAX_GROUPS: usize = 64;
/// The value of [`Filter::group`] for no groups. It is no valid key of a label.
const UNGROUPED: &str = "-";
const COLUMNS: [(&str, &str); 3] = [("Node", ""), ("Condition", "medium"), ("Last heartbeat", "")];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, mut counts) = (replica.leases(), [0; CONDITIONS.len()]);
    let nodes = leases.iter().filter(filter.matcher()).inspect(|node| counts[condition(node)] += 1);
    let selection = Selection::of(nodes, filter, PAGE_SIZE);
    let choice = |state: &str| {
        html! { a href=(Filter { state: state.to_owned(), ..filter.clone() }.link("")) { (badge(state)) } }
    };
    let labels = grouping_labels(&selection.page);
    let label = Some(&*filter.group).filter(|label| !label.is_empty()).or(labels.first().copied()).unwrap_or(UNGROUPED);
    let pager = html! {
        (selection.pager(filter))
        @if !labels.is_empty() {
            div.choices {
                span.muted { "Group by" }
                @for key in labels.iter().copied().chain([UNGROUPED]) {
                    a href=(Filter { group: key.to_owned(), ..filter.clone() }.link(&filter.after))
                        aria-current=[(key == label).then_some("true")] {
                        @if key == UNGROUPED { "none" } @else { (key) }
                    }
                }
            }
        }
    };
    let mut parts = vec![
        Part::new("", figures(CONDITIONS.map(choice).into_iter().zip(counts.map(text::count)))),
        Part::new("pager", pager),
    ];
    parts.extend(tiles(&selection.page, label, &text::path(&filter.namespace, "")));
    let list = match selection.total {
        0 => html! {
            (nothing("heartbeat", "tenure heartbeat"))
            p.muted { "Kubelet heartbeats are in " a href="/ui/heartbeats?namespace=kube-node-lease" { "kube-node-lease" } "." }
        },
        _ => troubled(&selection.page, replica.wall_time()),
    };
    parts.push(Part::new("", list));
    parts
}

/// Returns the labels that divide these nodes into a few groups. The first is one that most have, with fewest values.
fn grouping_labels<'a>(nodes: &[LeaseRef<'a>]) -> Vec<&'a str> {
    let mut labels = BTreeMap::<&str, (usize, BTreeSet<&str>)>::new();
    for (key, value) in nodes.iter().flat_map(|node| node.labels()) {
        if labels.len() < MAX_LABELS || labels.contains_key(&**key) {
            let (count, values) = labels.entry(key).or_default();
            *count += 1;
            if values.len() <= MAX_GROUPS {
                values.insert(value);
            }
        }
    }
    // Nodes without the label are a group, too. A label that names each node groups nothing.
    labels.retain(|_, (count, values)| {
        (2..=MAX_GROUPS.min(nodes.len() - 1)).contains(&(values.len() + usize::from(*count < nodes.len())))
    });
    let mut keys: Vec<&str> = labels.keys().copied().collect();
    keys.sort_by_key(|key| (nodes.len() - labels[key].0, labels[key].1.len()));
    keys
}

/// Returns the parts with the tiles, which are the larger the fewer they are. Keyboards and screen readers skip them,
/// and use the table and the filter.
fn tiles(nodes: &[LeaseRef<'_>], label: &str, prefix: &str) -> Vec<Part> {
    let mut groups = BTreeMap::<(bool, &str), Vec<&LeaseRef<'_>>>::new();
    for node in nodes {
        let value = node.labels().get(label);
        groups.entry((value.is_none(), value.map_or("", |value| &**value))).or_default().push(node);
    }
    let (size, has_names) = match nodes.len() {
        ..=48 => ("large", true),
        49..=400 => ("named", true),
        401..=1_500 => ("small", false),
        _ => ("tiny", false),
    };
    let mut all = groups.iter().flat_map(|((is_without, value), members)| {
        members.iter().enumerate().map(move |(at, node)| {
            let name = node.key().1;
            html! {
                @if at == 0 && label != UNGROUPED {
                    @let gone = members.iter().filter(|node| CONDITIONS[condition(node)] == "gone").count();
                    p {
                        strong { @if *is_without { "without " (text::shown(label)) } @else { (label) "=" (value) } }
                        " " (text::count(members.len() as u64)) @if members.len() == 1 { " node" } @else { " nodes" }
                        @if gone > 0 { ", " (text::count(gone as u64)) " gone" }
                    }
                }
                a class=(CONDITIONS[condition(node)]) href={ (prefix) (name) } title=(name) tabindex="-1" {
                    @if has_names { (name) }
                }
            }
        })
    });
    let part = |_| {
        let some = all.by_ref().take(TILES_PER_PART);
        html! { div class=(size) aria-hidden="true" { @for tile in some { (tile) } } }
    };
    (0..PAGE_SIZE / TILES_PER_PART).map(part).map(|html| Part::new("tiles", html)).collect()
}

fn troubled(nodes: &[LeaseRef<'_>], now: UnixMillis) -> Html {
    let nodes = nodes.iter().map(|node| (node, CONDITIONS[condition(node)]));
    let nodes: Vec<_> = nodes.filter(|(_, condition)| matches!(*condition, "late" | "gone")).collect();
    let rows = html! {
        @for (node, condition) in nodes.iter().take(MAX_TROUBLED) {
            @let lease = node.to_lease();
            tr {
                td { (link(node.key())) }
                td { (badge(condition)) }
                td { @if let Some(time) = lease.renew_time { (text::date(time)) ", " (text::between(time, now)) " ago" } }
            }
        }
    };
    html! {
        h2 { "Late or gone" @if nodes.len() > MAX_TROUBLED { ": the first " (MAX_TROUBLED) " of " (nodes.len()) } }
        @if nodes.is_empty() { p.muted { "No node on this page is late or gone." } }
        @else { (table("Nodes that are late or gone", &COLUMNS, &rows)) }
    }
}
