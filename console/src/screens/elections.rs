//! The elections: who leads each, who is next, and why the one before lost it.

use maud::{Markup, html};
use tenure_lease::{LeaseKey, LeaseRef, Selector, UnixMillis};

use super::{
    Selection, badge, holder, holder_data, last_end, link, nothing, present_holder, status, table, time_left,
    time_without_holder,
};
use crate::{LeaseReport, Replica, part::Part, screen::Filter, text};

/// The label that the SDKs give the leases of elections.
pub(crate) const SELECTOR: &str = "tenure.dev/kind=election";
const PAGE_SIZE: usize = 50;
/// The number of waiters among which the next one is looked for. Disconnected ones are skipped.
const MAX_WAITERS: usize = 32;
const COLUMNS: [(&str, &str); 6] = [
    ("Election", ""),
    ("Elected leader", "longer"),
    ("Next in line", "medium"),
    ("Previous leader", "wide"),
    ("Changes", "medium"),
    ("No holder for", "medium"),
];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, now, label) =
        (replica.leases(), replica.wall_time(), SELECTOR.parse::<Selector>().unwrap_or_default());
    // Those who wait for a shared lease elect nobody.
    let is_contended = |lease: &LeaseRef<'_>| lease.waiters() > 0 && !lease.standing().is_placeholder;
    let elections = leases
        .iter()
        .filter(|lease| label.matches(lease.labels()) || is_contended(lease) || replica.is_kubernetes_election(lease));
    let selection = Selection::of(elections.filter(filter.matcher()), filter, PAGE_SIZE);
    let keys = selection.page.iter().map(|lease| LeaseKey::trusted(lease.key().0, lease.key().1));
    let rows = html! { @for report in keys.filter_map(|key| replica.lease(&key, MAX_WAITERS)) { (row(&report, now)) } };
    let list = match selection.total {
        0 => nothing("election", "tenure elect my-service"),
        _ => table("Elections", &COLUMNS, &rows),
    };
    let about = html! {
        p.muted { "These leases have the label " code { (SELECTOR) } ", somebody waits for them, or Kubernetes clients elect by them." }
    };
    vec![Part::new("", about), Part::new("pager", selection.pager(filter)), Part::new("", list)]
}

fn row(LeaseReport { lease, queue, holds, clock }: &LeaseReport, now: UnixMillis) -> Markup {
    html! {
        tr {
            td { (link(lease)) }
            td {
                @if let Some(since) = lease.holder.as_ref().and(lease.acquire_time) {
                    strong { (present_holder(lease)) }
                    small {
                        @match status(lease, *clock) {
                            "yielding" => (time_left(lease, *clock, "")),
                            word @ ("preempted" | "quarantined") => (badge(word)),
                            _ => {
                                "for " (text::between(since, now))
                                @if !lease.holder_data.is_empty() { ", " bdi { (holder_data(lease)) } }
                            }
                        }
                    }
                } @else { (badge("nobody")) }
            }
            td {
                @if let Some(next) = queue.iter().find(|place| place.is_attached) { (holder(&next.holder)) }
                @else { span.muted { "nobody" } }
                small { (lease.waiters) " waiting" }
            }
            td { (last_end(holds, now)) }
            td { (text::count(lease.transitions)) small { "in " (text::between(lease.create_time, now)) } }
            td {
                @if let Some(oldest) = holds.last() {
                    (text::span(time_without_holder(holds, now)))
                    small { "of " (text::between(oldest.acquire_time, now)) }
                }
            }
        }
    }
}
