//! The table of the groups that divide shards among their workers.

use maud::{Markup, html};
use tenure_lease::LeaseRef;

use super::{Selection, badge, link, nothing, table};
use crate::{Replica, part::Part, screen::Filter, text};

const PAGE_SIZE: usize = 50;
const COLUMNS: [(&str, &str); 5] = [
    ("Group", "longer"),
    ("State", "medium"),
    ("Shards held", "longer"),
    ("Without a holder", "long"),
    ("Workers", ""),
];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let leases = replica.leases();
    let groups = leases.iter().filter(|lease| lease.standing().shards > 0).filter(filter.matcher());
    let selection = Selection::of(groups, filter, PAGE_SIZE);
    let list = match selection.total {
        0 => nothing("group", "tenure shards my-group --count 16 -- ./work"),
        _ => table("Groups", &COLUMNS, &html! { @for group in &selection.page { (row(group)) } }),
    };
    vec![Part::new("pager", selection.pager(filter)), Part::new("", list)]
}

fn row(group: &LeaseRef<'_>) -> Markup {
    let standing = group.standing();
    let missing = standing.shards.saturating_sub(standing.subleases);
    html! {
        tr {
            td { (link(group.key())) }
            td { (badge(if missing == 0 { "held" } else { "incomplete" })) }
            td {
                progress value=(standing.subleases) max=(standing.shards) aria-hidden="true" {}
                (text::count(standing.subleases.into())) " of " (text::count(standing.shards.into()))
            }
            td { (text::count(missing.into())) }
            td { (text::count(group.waiters() as u64)) }
        }
    }
}
