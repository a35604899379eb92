//! The first page: what needs attention in one namespace or in all, and the latest changes.
//!
//! **Invariant**: it is made in one pass over the leases, which keeps only a few of them.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use maud::{Markup, html};
use tenure_lease::{EndReason, Event, EventKind, LeaseRef, LeaseState, Leases, QUARANTINE_HOLDER, UnixMillis};

use super::{
    badge, holder_of_hold, link, present_holder,
    runs::{self, MAX_EXAMINED, Runs},
};
use crate::{
    Replica, Right,
    part::Part,
    screen::{Filter, NODES_NAMESPACE, has_nodes, is_contended},
    text,
};

const MAX_ROWS: usize = 6;
const MAX_CHANGES: usize = 10;
const MAX_NAMESPACES: usize = 1_000;

/// The leases of one kind that need attention: how many they are, and the first ones in some order.
struct Troubled<'a, K> {
    count: u64,
    /// The number of all of their kind.
    among: u64,
    first: BTreeMap<(K, (&'a str, &'a str)), LeaseRef<'a>>,
}

impl<'a, K: Ord> Troubled<'a, K> {
    const fn new() -> Self {
        Self { count: 0, among: 0, first: BTreeMap::new() }
    }

    fn add(&mut self, count: u64, rank: K, lease: LeaseRef<'a>) {
        self.count += count;
        let place = (rank, lease.key());
        if self.first.len() < MAX_ROWS || self.first.last_key_value().is_some_and(|(last, _)| place < *last) {
            self.first.insert(place, lease);
        }
        if self.first.len() > MAX_ROWS {
            self.first.pop_last();
        }
    }

    fn panel(&self, panel: &Panel<'_>, detail: impl Fn(&K, &LeaseRef<'a>) -> Markup) -> Part {
        let class = if self.count == 0 { "calm" } else { panel.class };
        let html = html! {
            h2 { a href=(panel.link) { (panel.title) } }
            p class=(class) { strong { (text::count(self.count)) } " of " (text::count(self.among)) " " (panel.among) }
            ul {
                @for ((rank, key), lease) in &self.first { li { (link(*key)) span { (detail(rank, lease)) } } }
                @if self.count == 0 { li.muted { (panel.calm) } }
            }
        };
        Part::new("panel card", html)
    }
}

/// The words of a panel.
struct Panel<'a> {
    title: &'a str,
    link: String,
    class: &'a str,
    among: &'a str,
    /// The text that is shown if nothing needs attention.
    calm: &'a str,
}

/// Everything that needs attention.
struct Findings<'a> {
    gone: Troubled<'a, ()>,
    contended: Troubled<'a, Reverse<usize>>,
    shards: Troubled<'a, Reverse<u32>>,
    overdue: Troubled<'a, (UnixMillis, &'static str)>,
    /// The number of schedules that nobody holds.
    idle: usize,
}

impl<'a> Findings<'a> {
    fn of(replica: &dyn Replica, chosen: impl Iterator<Item = LeaseRef<'a>>, changes: &'a [Arc<Event>]) -> Self {
        let (has_runs, now) = (runs::finder(changes), replica.wall_time());
        let (mut gone, mut contended, mut shards) = (Troubled::new(), Troubled::new(), Troubled::new());
        let (mut overdue, mut idle) = (Troubled::new(), 0);
        for lease in chosen {
            let (state, standing) = (lease.state(), lease.standing());
            contended.among += u64::from(state == LeaseState::Held);
            shards.among += u64::from(standing.shards);
            if is_contended(&lease) {
                contended.add(1, Reverse(lease.waiters()), lease);
            }
            if let missing @ 1.. = standing.shards.saturating_sub(standing.subleases) {
                shards.add(missing.into(), Reverse(missing), lease);
            }
            if has_nodes(lease.key().0) {
                gone.among += 1;
                if state == LeaseState::Expired {
                    gone.add(1, (), lease);
                }
            }
            if has_runs(&lease) {
                overdue.among += 1;
                idle += usize::from(state != LeaseState::Held);
                if state != LeaseState::Held
                    && idle <= MAX_EXAMINED
                    && let Some(due) = Runs::look_up(replica, &lease).and_then(|runs| runs.overdue(now))
                {
                    overdue.add(1, due, lease);
                }
            }
        }
        Self { gone, contended, shards, overdue, idle }
    }
}

/// `health` is the line about the cluster.
pub(crate) fn render(replica: &dyn Replica, filter: &Filter, health: Part) -> Vec<Part> {
    let (leases, changes, now) = (replica.leases(), replica.changes(), replica.wall_time());
    let chosen = leases.iter().filter(|lease| filter.namespace.is_empty() || filter.namespace == lease.key().0);
    let found = Findings::of(replica, chosen, &changes);
    let to = |page: &str, namespace: &str, state: &str| {
        let filter = Filter { namespace: namespace.to_owned(), state: state.to_owned(), ..Filter::default() };
        format!("/ui/{page}{}", filter.link(""))
    };
    let nodes = found.gone.first.keys().next().map_or(NODES_NAMESPACE, |(_, (namespace, _))| namespace);
    let panel = |title, link, class, among, calm| Panel { title, link, class, among, calm };
    let (chosen, unexamined) =
        (&*filter.namespace, format!("schedules ({} examined)", text::count(MAX_EXAMINED as u64)));
    let schedules = if found.idle > MAX_EXAMINED { &*unexamined } else { "schedules" };
    let [gone, contended, shards, overdue] = [
        panel("Nodes that are gone", to("heartbeats", nodes, "gone"), "gone", "nodes", "No node is gone."),
        panel("Contended leases", to("leases", chosen, "contended"), "contended", "held leases", "Nobody waits."),
        panel("Shards without a holder", to("shards", chosen, "incomplete"), "nobody", "shards", "None is missing."),
        panel("Overdue runs", to("schedules", chosen, "overdue"), "overdue", schedules, "No run is overdue."),
    ];
    vec![
        health.needing(Right::Status),
        found.gone.panel(&gone, |(), node| {
            html! { @if let Some(time) = node.to_lease().renew_time { "silent for " (text::between(time, now)) } }
        }),
        found.contended.panel(&contended, |Reverse(waiters), lease| {
            html! { (text::count(*waiters as u64)) " waiting · " (present_holder(&lease.to_lease())) }
        }),
        found.shards.panel(&shards, |Reverse(missing), group| {
            html! { (text::count((*missing).into())) " of " (text::count(group.standing().shards.into())) }
        }),
        found.overdue.panel(&overdue, |(due, why), _| html! { (why) ", due " (text::between(*due, now)) " ago" }),
        Part::new("changes card", latest(&changes, chosen, now)).needing(Right::Watch),
    ]
}

/// Returns the newest change of holder of each lease, and the newest that was no release or plain grant. Subleases
/// and nodes that join would crowd out all others.
fn latest(changes: &[Arc<Event>], namespace: &str, now: UnixMillis) -> Markup {
    let mut seen = BTreeSet::new();
    let shown = changes.iter().rev().filter(|change| {
        let lease = &change.lease;
        let is_news = change.ended.is_some() || (change.kind == EventKind::Acquired && !has_nodes(&lease.namespace));
        let is_orderly = change.reason().is_none_or(|reason| reason == EndReason::Released);
        is_news
            && (namespace.is_empty() || *lease.namespace == *namespace)
            && lease.number().is_none()
            && seen.insert((lease.namespace.clone(), lease.name.clone(), is_orderly))
    });
    let shown: Vec<_> = shown.take(MAX_CHANGES).collect();
    html! {
        h2 { "Latest changes" }
        ul {
            @for change in &shown {
                li {
                    (link((&change.lease.namespace, &change.lease.name)))
                    span { @if let Some(time) = change.time() { (text::between(time, now)) " ago" } }
                    small { (story(change)) }
                }
            }
            @if shown.is_empty() { li.muted { "No lease has changed its holder lately." } }
        }
    }
}

/// Says who has lost the lease and how, and who has got it.
fn story(change: &Event) -> Markup {
    let next = change.lease.holder.as_ref().filter(|_| change.kind == EventKind::Acquired);
    if next.is_some_and(|name| **name == *QUARANTINE_HOLDER) {
        return html! { (badge("quarantined")) " The cluster was restored." };
    }
    html! {
        @if let Some(hold) = &change.ended {
            @let is_gone = change.kind == EventKind::Expired && has_nodes(&change.lease.namespace);
            (badge(if is_gone { "gone" } else { text::ending(hold.end_reason).0 })) " " (holder_of_hold(&hold.holder))
            @if next.is_some() { ", now " }
        } @else { (badge("acquired")) " " }
        @if let Some(name) = next { (holder_of_hold(name)) }
    }
}

/// Returns the first namespaces in the order of their names.
pub(crate) fn namespaces(leases: &Leases) -> Arc<[String]> {
    let (mut names, mut previous) = (BTreeSet::new(), "");
    for namespace in leases.iter().map(|lease| lease.key().0) {
        if namespace != previous && names.insert(namespace) && names.len() > MAX_NAMESPACES {
            names.pop_last();
        }
        previous = namespace;
    }
    names.into_iter().map(str::to_owned).collect()
}
