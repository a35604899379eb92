//! The table of leases.

use maud::{Html, html};
use tenure_lease::{LeaseRef, LeaseState, LeaseTime};

use super::{
    Selection, badge, figures, groups, holder_of_hold, link, nothing, present_holder, runs, status, table, time_left,
};
use crate::{
    Replica,
    part::Part,
    screen::{self, Filter},
    text,
};

const PAGE_SIZE: usize = 50;
const COLUMNS: [(&str, &str); 7] = [
    ("Lease", ""),
    ("Kind", "short"),
    ("State", "middling"),
    ("Holder", ""),
    ("Time left", "longer"),
    ("Waiters", "short"),
    ("Token", "middling"),
];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let (leases, mut counts) = (replica.leases(), [0; 4]);
    let chosen = leases.iter().filter(filter.matcher());
    let chosen = chosen.filter(|lease| filter.kind.is_empty() || filter.kind == screen::kind(replica, lease));
    let chosen = chosen.inspect(|lease| {
        let place = match lease.state() {
            LeaseState::Held => 0,
            LeaseState::Free => 1,
            LeaseState::Expired => 2 + usize::from(screen::has_nodes(lease.key().0)),
        };
        counts[place] += 1;
    });
    let selection = Selection::of(chosen, filter, PAGE_SIZE);
    let counted = ["held", "free", "expired", "gone"].map(badge).into_iter().zip(counts.map(text::count));
    let rows = html! { @for lease in &selection.page { (row(replica, lease, leases.clock())) } };
    let list = match selection.total {
        0 => nothing("lease", "tenure acquire my-lease"),
        _ => table("Leases", &COLUMNS, &rows),
    };
    vec![Part::new("", figures(counted)), Part::new("pager", selection.pager(filter)), Part::new("", list)]
}

fn row(replica: &dyn Replica, listed: &LeaseRef<'_>, clock: LeaseTime) -> Html {
    let (lease, kind, group) = (&listed.to_lease(), screen::kind(replica, listed), screen::group(listed));
    let state = match kind {
        "job" => runs::states(replica, listed, replica.wall_time(), &mut 0).first().copied().map(text::job_state),
        _ => group.map(groups::state),
    };
    html! {
        tr {
            td { (link((&lease.namespace, &lease.name))) }
            td { (kind) }
            td { (badge(state.unwrap_or_else(|| status(lease, clock)))) }
            td {
                (present_holder(lease))
                @if let Some(name) = &lease.last_holder {
                    span.muted {
                        @match kind {
                            "group" => "no worker",
                            "job" => { "last on " (holder_of_hold(name)) }
                            _ => { "was " (holder_of_hold(name)) }
                        }
                    }
                }
            }
            td { (time_left(lease, clock, "")) }
            td { @if lease.waiters > 0 && lease.standing().shards == 0 { (lease.waiters) } }
            td { @if lease.token > 0 && !lease.standing().is_placeholder { code { (lease.token) } } }
        }
    }
}
