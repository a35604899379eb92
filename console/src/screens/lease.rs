//! One lease: its holder, its data, its queue and its holds.

use maud::{Markup, html};
use tenure_lease::{Hold, Labels, Lease, LeaseKey, UnixMillis};

use super::{badge, holder, last_end, table, time_left, time_without_holder};
use crate::{Ending, LeaseReport, Replica, Right, part::Part, text};

/// The number of holds in the history.
pub(crate) const MAX_HOLDS: usize = 50;
const MAX_WAITERS: usize = 50;
/// The width of the timeline in its own units, and the least width of a hold in it.
const TIMELINE_WIDTH: u64 = 1_000;
const MIN_HOLD_WIDTH: u64 = 3;
const COLUMNS: [(&str, &str); 5] =
    [("Holder", ""), ("Began", "long"), ("Lasted", "medium"), ("End", "wide"), ("Token", "long")];

pub(crate) fn render(replica: &dyn Replica, key: &LeaseKey, history: &[Hold]) -> Vec<Part> {
    let (report, now) = (replica.lease(key, MAX_WAITERS), replica.wall_time());
    let of_lease = |render: &dyn Fn(&LeaseReport) -> Markup| report.as_ref().map(render).unwrap_or_default();
    let button =
        |ending: Ending| Part::new("action", of_lease(&|it| button(&it.lease, ending))).needing(ending.right());
    let missing = || html! { p.card.empty { "This lease does not exist. The page shows it as soon as it does." } };
    vec![
        Part::new("", report.as_ref().map_or_else(missing, |report| summary(report, now))),
        button(Ending::Release),
        button(Ending::Revoke),
        Part::new("halves", of_lease(&|report| html! { (details(&report.lease)) (queue(report)) })),
        Part::new("", holds(history, now)).needing(Right::History),
    ]
}

fn summary(LeaseReport { lease, queue, holds, clock }: &LeaseReport, now: UnixMillis) -> Markup {
    html! {
        dl.figures.words {
            div { dt { "Holder" } dd {
                (badge(text::state(lease.state))) " "
                @if let Some((name, since)) = lease.holder.as_ref().zip(lease.acquire_time) {
                    (holder(name))
                    small { (time_left(lease, *clock)) " left, held for " (text::between(since, now)) }
                } @else { span.muted { "nobody" } small { "The next to ask gets the lease." } }
            } }
            div { dt { "Next in line" } dd {
                @if let Some(next) = queue.iter().find(|place| place.is_attached) { (holder(&next.holder)) }
                @else { span.muted { "nobody" } }
                small { (lease.waiters) " waiting" }
            } }
            div { dt { "Previous holder" } dd { (last_end(holds, now)) } }
        }
    }
}

fn button(lease: &Lease, ending: Ending) -> Markup {
    let (path, label) = (text::path(&lease.namespace, &lease.name), ending.label());
    html! {
        @if lease.holder.is_some() {
            a.button href={ (path) "/" (label.to_lowercase()) "?token=" (lease.token) } { (label) "…" }
        } @else { button disabled { (label) "…" } }
    }
}

fn details(lease: &Lease) -> Markup {
    let pairs = |map: &Labels| html! { @for (key, value) in map { div { code { (key) "=" (text::shown(value)) } } } };
    let data = match std::str::from_utf8(&lease.holder_data) {
        Ok(data) => text::shown(data),
        Err(_) => lease.holder_data.escape_ascii().to_string().into(),
    };
    html! {
        section {
            h2 { "Details" }
            dl.card.facts.pane tabindex="0" {
                dt { "Fencing token" } dd { code { (lease.token) } }
                dt { "Holder data" } dd { code { (data) } }
                dt { "Duration" } dd { (text::span(lease.duration_ms.into())) }
                dt { "Changes of holder" } dd { (text::count(lease.transitions)) }
                dt { "Created" } dd { (text::date(lease.create_time)) }
                dt { "Kept when unused" } dd { (lease.retention_ms.map_or_else(|| "for ever".to_owned(), text::span)) }
                dt { "Labels" } dd { (pairs(&lease.labels)) }
                dt { "Annotations" } dd { (pairs(&lease.annotations)) }
            }
        }
    }
}

fn queue(LeaseReport { lease, queue, .. }: &LeaseReport) -> Markup {
    html! {
        section {
            h2 { "Queue" @if lease.waiters as usize > queue.len() { ": the first " (queue.len()) } }
            div.card.pane tabindex="0" {
                @if queue.is_empty() { span.muted { "Nobody waits for this lease." } }
                ol {
                    @for place in queue {
                        li {
                            (holder(&place.holder))
                            @if !place.is_attached { " " (badge("disconnected")) }
                            @if let Some(waited) = place.waited_ms { span.muted { " has waited " (text::span(waited)) } }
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
        @for hold in holds {
            @let (word, why) = text::ending(hold.end_reason);
            tr {
                td {
                    (holder(&hold.holder))
                    @if let Some(user) = &hold.principal { span.muted { " as " (holder(user)) } }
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
            @for hold in holds.iter().rev() {
                @let from = place(hold.acquire_time).min(TIMELINE_WIDTH - MIN_HOLD_WIDTH);
                @let width = place(hold.end_time.unwrap_or(now)).saturating_sub(from).max(MIN_HOLD_WIDTH);
                @let word = text::ending(hold.end_reason).0;
                // A browser takes a rectangle that moves for a shift of the layout, but not one that is transformed.
                rect class=(word) width="1" height="1" transform={ "translate(" (from) ") scale(" (width) " 1)" } {
                    title { (text::shown(&hold.holder)) ": " (word) }
                }
            }
        }
        p.muted {
            "The line covers the last " (text::between(start, now)) ". Nobody held the lease for "
            (text::span(time_without_holder(holds, now))) " of it."
        }
        (table("Holds", &COLUMNS, &rows))
    }
}
