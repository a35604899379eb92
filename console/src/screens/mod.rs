//! Renders the parts of each screen. This file has the pieces that several screens use.

pub(crate) mod cluster;
pub(crate) mod elections;
pub(crate) mod heartbeats;
pub(crate) mod lease;
pub(crate) mod leases;

use maud::{Markup, html};
use tenure_lease::{Hold, Lease, LeaseRef, LeaseTime, UnixMillis};

use crate::{screen::Filter, text};

/// One page of the leases that a filter chooses.
struct Selection<'a> {
    /// The leases of the page, in the order of namespace and name.
    page: Vec<LeaseRef<'a>>,
    /// The number of leases on earlier pages, and on all.
    before: u64,
    total: u64,
}

impl<'a> Selection<'a> {
    /// Finds the page in one pass, without sorting or keeping all leases.
    fn of(chosen: impl Iterator<Item = LeaseRef<'a>>, filter: &Filter, size: usize) -> Self {
        let (after, mut end) = (filter.after.split_once('/'), None);
        let (mut page, mut before, mut total) = (Vec::new(), 0, 0);
        for lease in chosen {
            total += 1;
            if after.is_some_and(|after| lease.key() <= after) {
                before += 1;
            } else if end.is_none_or(|end| lease.key() < end) {
                page.push(lease);
                if page.len() == 2 * size {
                    end = Some(page.select_nth_unstable_by_key(size, LeaseRef::key).1.key());
                    page.truncate(size);
                }
            }
        }
        page.sort_by_key(LeaseRef::key);
        page.truncate(size);
        Self { page, before, total }
    }

    /// Says which leases are shown, with links to other pages.
    fn pager(&self, filter: &Filter) -> Markup {
        let end = self.before + self.page.len() as u64;
        html! {
            span.muted { (text::count((self.before + 1).min(end))) "–" (text::count(end)) " of " (text::count(self.total)) }
            @if !filter.after.is_empty() { a href=(filter.link("")) { "First page" } }
            @if let Some((namespace, name)) = self.page.last().filter(|_| end < self.total).map(LeaseRef::key) {
                a href=(filter.link(&format!("{namespace}/{name}"))) rel="next" { "Next page" }
            }
        }
    }
}

/// Returns a table that scrolls sideways on narrow screens. Each column has a heading, and a class for its width.
fn table(label: &str, columns: &[(&str, &str)], rows: &Markup) -> Markup {
    html! {
        div.table role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr { @for (heading, width) in columns { th class=(width) { (heading) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// Returns large figures, each with its name.
fn figures(figures: impl IntoIterator<Item = (Markup, String)>) -> Markup {
    html! { dl.figures { @for (name, value) in figures { div { dt { (name) } dd { (value) } } } } }
}

/// Returns a word in the colour that belongs to it.
fn badge(word: &str) -> Markup {
    html! { span class={ "badge " (word) } { (word) } }
}

fn link(lease: &Lease) -> Markup {
    html! { a href=(text::path(&lease.namespace, &lease.name)) { span.muted { (lease.namespace) "/" } (lease.name) } }
}

/// Returns the name of a holder, which is whole in its tooltip if a cell cuts it off.
fn holder(name: &str) -> Markup {
    let name = text::shown(name);
    html! { bdi title=(name) { (name) } }
}

/// Returns the time until a hold expires, as a bar and in words.
fn time_left(lease: &Lease, clock: LeaseTime) -> Markup {
    html! {
        @if let Some(left) = lease.deadline.map(|deadline| deadline.remaining_at(clock)) {
            progress value=(left) max=(lease.duration_ms) aria-hidden="true" {} (text::span(left))
        }
    }
}

/// Says whose hold has ended last, when and why.
fn last_end(holds: &[Hold], now: UnixMillis) -> Markup {
    let Some((hold, end)) = holds.iter().find_map(|hold| Some((hold, hold.end_time?))) else {
        return html! { span.muted { "nobody" } small { "No hold has ended." } };
    };
    let (word, why) = text::ending(hold.end_reason);
    html! { (badge(word)) " " (holder(&hold.holder)) small { (why) " That was " (text::between(end, now)) " ago." } }
}

/// Returns the milliseconds in which nobody held a lease, since the oldest of these holds began.
fn time_without_holder(newest_first: &[Hold], now: UnixMillis) -> u64 {
    let next_grants = std::iter::once(now).chain(newest_first.iter().map(|hold| hold.acquire_time));
    newest_first.iter().zip(next_grants).filter_map(|(hold, next)| next.0.checked_sub(hold.end_time?.0)).sum()
}

/// Tells how to fill a screen that has nothing to show.
fn nothing(what: &str, command: &str) -> Markup {
    html! { p.card.empty { "No " (what) " matches. To make one, run " code { (command) } "." } }
}
