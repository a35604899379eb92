//! One lease: its holder or its subleases, its data, its queue and its holds.

use maud::{Markup, html};
use tenure_lease::{Hold, Labels, Lease, LeaseKey, SHARED_HOLDER, Terms, UnixMillis, split_sublease};

use super::{
    badge, ending, holder, holder_data, holder_of_hold, last_end, present_holder, status,
    subleases::{Subleases, share},
    table, time_left, time_without_holder,
};
use crate::{LeaseReport, Replica, Right, part::Part, text, verb::Verb};

/// The number of holds in the history.
pub(crate) const MAX_HOLDS: usize = 50;
const MAX_WAITERS: usize = 50;
/// The width of the timeline in its own units, and the least width of a hold in it.
const TIMELINE_WIDTH: u64 = 1_000;
const MIN_HOLD_WIDTH: u64 = 3;
/// The width of the mark that has the colour of the end of a hold.
const END_WIDTH: u64 = 8;
const COLUMNS: [(&str, &str); 5] =
    [("Holder", ""), ("Began", "long"), ("Lasted", "medium"), ("End", "wide"), ("Token", "long")];

pub(crate) fn render(replica: &dyn Replica, key: &LeaseKey, history: &[Hold]) -> Vec<Part> {
    let lease_named = |name: &str| LeaseKey::trusted(key.namespace.clone(), name);
    let (own, now) = (replica.lease_with_terms(key, MAX_WAITERS), replica.wall_time());
    // A sublease has no queue, and shows that of its lease.
    let whole =
        split_sublease(&key.name).and_then(|(name, _)| replica.lease_with_terms(&lease_named(name), MAX_WAITERS));
    let (report, line) = (own.as_ref().map(|(report, _)| report), whole.as_ref().or(own.as_ref()));
    // The section stays while a writer has its turn, so that nothing moves. Number 0 tells that there were readers.
    let was_shared = || replica.lease(&lease_named(&format!("{}:0", key.name)), 0).is_some();
    let is_shared = report.is_some_and(|report| report.lease.standing().is_placeholder || was_shared());
    let subleases = is_shared.then(|| Subleases::of(&replica.leases(), key));

    let both = report.zip(line);
    let missing = || html! { p.card.empty { "This lease does not exist. The page shows it as soon as it does." } };
    let summary = both.map_or_else(missing, |(report, (line, _))| summary(report, line, subleases.as_ref(), now));
    let halves = both.map(|(report, (line, terms))| html! { (details(&report.lease)) (queue(line, terms)) });
    let mut parts = vec![Part::new("", link_to_whole(key)), Part::new("", summary)];
    parts.extend(Verb::ALL.map(|verb| {
        Part::new("action", report.map(|report| button(&report.lease, verb)).unwrap_or_default()).needing(verb.right())
    }));
    parts.extend([
        Part::new("", subleases.map(|subleases| subleases.section(key)).unwrap_or_default()),
        Part::new("halves", halves.unwrap_or_default()),
        Part::new("", holds(history, now)).needing(Right::History),
    ]);
    parts
}

fn link_to_whole(LeaseKey { namespace, name }: &LeaseKey) -> Markup {
    html! {
        @if let Some((whole, number)) = split_sublease(name) {
            p.whole.muted {
                "This is sublease " (number) " of "
                a href=(text::path(namespace, whole)) { (namespace) "/" (whole) } "."
            }
        }
    }
}

/// Returns the three cards at the top. `line` is the lease that has the queue.
fn summary(report: &LeaseReport, line: &LeaseReport, subleases: Option<&Subleases>, now: UnixMillis) -> Markup {
    let LeaseReport { lease, holds, clock, .. } = report;
    let subleases = subleases.filter(|_| lease.standing().is_placeholder);
    html! {
        dl.figures.words {
            div { dt { "Holder" } dd {
                @if let Some(subleases) = subleases {
                    (badge("held")) " " (present_holder(lease)) small { (subleases.usage()) }
                } @else if let Some(since) = lease.holder.as_ref().and(lease.acquire_time) {
                    (badge(status(lease, *clock))) " " (present_holder(lease))
                    small { (time_left(lease, *clock, " left")) ", held for " (text::between(since, now)) }
                } @else {
                    (badge(text::state(lease.state))) " " span.muted { "nobody" }
                    @if lease.number().is_some() { small { "The lowest free number is granted first." } }
                    @else { small { "The next to ask gets the lease." } }
                }
            } }
            div { dt { "Next in line" } dd {
                @if let Some(next) = line.queue.iter().find(|place| place.is_attached) { (holder(&next.holder)) }
                @else { span.muted { "nobody" } }
                small { (text::count(line.lease.waiters.into())) " waiting" }
            } }
            div { dt { "Previous holder" } dd { (last_end(holds, now)) } }
        }
    }
}

fn button(lease: &Lease, verb: Verb) -> Markup {
    let (path, label) = (text::path(&lease.namespace, &lease.name), verb.label());
    html! {
        @if lease.standing().is_placeholder {
            button disabled title="The lease is shared. Choose one of its subleases." { (label) "…" }
        } @else if lease.holder.is_some() {
            a.button href={ (path) "/" (verb.segment()) "?token=" (lease.token) } { (label) "…" }
        } @else { button disabled { (label) "…" } }
    }
}

fn details(lease: &Lease) -> Markup {
    let pairs = |map: &Labels| html! { @for (key, value) in map { div { code { (key) "=" (text::shown(value)) } } } };
    let standing = lease.standing();
    html! {
        section {
            h2 { "Details" }
            dl.card.facts.pane tabindex="0" {
                // The token and the duration of a placeholder belong to no holder.
                dt { "Fencing token" }
                dd { @if standing.is_placeholder { "one for each sublease" } @else { code { (lease.token) } } }
                dt { "Holder data" } dd { code { (holder_data(lease)) } }
                dt { "Duration" } dd { @if !standing.is_placeholder { (text::span(lease.duration_ms.into())) } }
                @if let Some(own) = standing.share { dt { "Share" } dd { (share(own)) } }
                @if standing.priority != 0 { dt { "Priority" } dd { (standing.priority) } }
                dt { "Changes of holder" } dd { (text::count(lease.transitions)) }
                dt { "Created" } dd { (text::date(lease.create_time)) }
                dt { "Kept when unused" } dd { (lease.retention_ms.map_or_else(|| "for ever".to_owned(), text::span)) }
                @if lease.number().is_none() {
                    dt { "Labels" } dd { (pairs(&lease.labels)) }
                    dt { "Annotations" } dd { (pairs(&lease.own_annotations())) }
                }
            }
        }
    }
}

fn queue(LeaseReport { lease, queue, .. }: &LeaseReport, terms: &[(Terms, bool)]) -> Markup {
    let has_shares = lease.standing().is_placeholder || terms.iter().any(|(terms, _)| terms.share.is_some());
    html! {
        section {
            h2 { "Queue" @if lease.waiters as usize > queue.len() { ": the first " (queue.len()) } }
            div.card.pane tabindex="0" {
                @if queue.is_empty() { span.muted { "Nobody waits for this lease." } }
                ol {
                    @for (at, place) in queue.iter().enumerate() {
                        @let (terms, is_successor) = terms.get(at).copied().unwrap_or_default();
                        li {
                            (holder(&place.holder))
                            @if is_successor { " " (badge("successor")) }
                            @if let Some(asked) = terms.share { " " span.badge.shared { (share(asked)) } }
                            @else if has_shares { " " (badge("exclusive")) }
                            @if terms.priority != 0 { " " span.badge.priority { "priority " (terms.priority) } }
                            @if !place.is_attached { " " (badge("disconnected")) }
                            @if let Some(waited) = place.waited_ms {
                                span.muted { " has waited " (text::span(waited)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn holds(holds: &[Hold], now: UnixMillis) -> Markup {
    let Some(start) = holds.last().map(|oldest| oldest.acquire_time) else { return html! {} };
    let place =
        |time: UnixMillis| time.0.saturating_sub(start.0) * TIMELINE_WIDTH / now.0.saturating_sub(start.0).max(1);
    let rows = html! {
        @for (at, hold) in holds.iter().enumerate() {
            @let (word, why) = ending(holds, at);
            tr {
                td {
                    (holder_of_hold(&hold.holder))
                    @if let Some(user) = hold.principal.as_ref().filter(|_| *hold.holder != *SHARED_HOLDER) {
                        span.muted { " as " (holder(user)) }
                    }
                }
                td { (text::date(hold.acquire_time)) }
                td { (text::between(hold.acquire_time, hold.end_time.unwrap_or(now))) }
                td { (badge(word)) " " span.muted { (why) } }
                td { code { (hold.token) } }
            }
        }
    };
    html! {
        h2 { "History" @if holds.len() == MAX_HOLDS { ": the last " (MAX_HOLDS) " holds" } }
        svg.timeline viewBox={ "0 0 " (TIMELINE_WIDTH) " 1" } preserveAspectRatio="none" role="img"
            aria-label="The holds of the table below on a line of time" {
            @for (at, hold) in holds.iter().enumerate().rev() {
                @let from = place(hold.acquire_time).min(TIMELINE_WIDTH - MIN_HOLD_WIDTH);
                @let width = place(hold.end_time.unwrap_or(now)).saturating_sub(from).max(MIN_HOLD_WIDTH);
                @let word = ending(holds, at).0;
                // A browser takes a rectangle that moves for a shift of the layout, but not one that is transformed.
                @let bar = |from: u64, width: u64| format!("translate({from}) scale({width} 1)");
                g class=(word) {
                    title {
                        @if *hold.holder == *SHARED_HOLDER { "shared" } @else { (text::shown(&hold.holder)) }
                        ": " (word)
                    }
                    rect.hold width="1" height="1" transform=(bar(from, width)) {}
                    @if hold.end_time.is_some() {
                        @let mark = width.min(END_WIDTH);
                        rect width="1" height="1" transform=(bar(from + width - mark, mark)) {}
                    }
                }
            }
        }
        p.muted {
            "The line covers the last " (text::between(start, now)) ", since " (text::date(start))
            ". A mark shows how a hold has ended. Nobody held the lease for "
            (text::span(time_without_holder(holds, now))) " of it."
        }
        (table("Holds", &COLUMNS, &rows))
    }
}
