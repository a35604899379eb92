//! The table of leases.

use maud::{Markup, html};
use tenure_lease::{Lease, LeaseState, LeaseTime};

use super::{Selection, badge, figures, holder_of_hold, link, nothing, present_holder, status, table, time_left};
use crate::{Replica, part::Part, screen::Filter, text};

const PAGE_SIZE: usize = 50;
const COLUMNS: [(&str, &str); 6] = [
    ("Lease", ""),
    ("State", "medium"),
    ("Holder", ""),
    ("Time left", "longer"),
    ("Waiters", "short"),
    ("Token", "long"),
];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, mut counts) = (replica.leases(), [0; 3]);
    let chosen = leases.iter().filter(filter.matcher()).inspect(|lease| counts[lease.state() as usize] += 1);
    let selection = Selection::of(chosen, filter, PAGE_SIZE);
    let figure = |state| (badge(text::state(state)), text::count(counts[state as usize]));
    let rows = html! { @for lease in &selection.page { (row(&lease.to_lease(), leases.clock())) } };
    let list = match selection.total {
        0 => nothing("lease", "tenure acquire my-lease"),
        _ => table("Leases", &COLUMNS, &rows),
    };
    vec![
        Part::new("", figures([LeaseState::Held, LeaseState::Free, LeaseState::Expired].map(figure))),
        Part::new("pager", selection.pager(filter)),
        Part::new("", list),
    ]
}

fn row(lease: &Lease, clock: LeaseTime) -> Markup {
    html! {
        tr {
            td { (link((&lease.namespace, &lease.name))) }
            td { (badge(status(lease, clock))) }
            td {
                (present_holder(lease))
                @if let Some(name) = &lease.last_holder { span.muted { "was " (holder_of_hold(name)) } }
            }
            td { (time_left(lease, clock, "")) }
            td { @if lease.waiters > 0 && lease.standing().shards == 0 { (lease.waiters) } }
            td { @if lease.token > 0 && !lease.standing().is_placeholder { code { (lease.token) } } }
        }
    }
}
