//! The table of the groups that divide shards among their workers.

use maud::{Html, html};
use tenure_lease::{Group, LeaseRef};

use super::{Selection, badge, link, nothing, table};
use crate::{
    Replica,
    part::Part,
    screen::{self, Filter},
    text,
};

const PAGE_SIZE: usize = 50;
const COLUMNS: [(&str, &str); 6] = [
    ("Group", "longer"),
    ("State", "medium"),
    ("Shards held", "longer"),
    ("Without a holder", "long"),
    ("Failing", "medium"),
    ("Workers", ""),
];

pub(crate) fn render(replica: &dyn Replica, filter: &Filter) -> Vec<Part> {
    let leases = replica.leases();
    let is_wanted = |group: Group| match &*filter.state {
        "incomplete" => group.without_holder > 0,
        "failing" => group.failing > 0 || group.left_out > 0,
        _ => true,
    };
    let groups = leases.iter().filter(|lease| screen::group(lease).is_some_and(is_wanted)).filter(filter.matcher());
    let selection = Selection::of(groups, filter, PAGE_SIZE);
    let list = match selection.total {
        0 => nothing("group", "tenure shards my-group --count 16 -- ./work"),
        _ => table("Groups", &COLUMNS, &html! { @for group in &selection.page { (row(group)) } }),
    };
    vec![Part::new("pager", selection.pager(filter)), Part::new("", list)]
}

/// Returns the word for the state of a group.
pub(super) const fn state(group: Group) -> &'static str {
    match group {
        Group { workers: 1.., failing: 1.., .. } => "failing",
        Group { without_holder: 1.., .. } => "incomplete",
        Group { left_out: 1.., .. } => "degraded",
        _ => "held",
    }
}

fn row(lease: &LeaseRef<'_>) -> Html {
    let group = screen::group(lease).unwrap_or_default();
    let held = group.shards - group.without_holder;
    html! {
        tr {
            td { (link(lease.key())) }
            td { (badge(state(group))) }
            td {
                progress value=(held) max=(group.shards) aria-hidden="true" {}
                (text::count(held.into())) " of " (text::count(group.shards.into()))
            }
            td { (text::count(group.without_holder.into())) }
            td { (text::count(group.failing.into())) }
            td {
                (text::count(group.workers.into()))
                @if group.left_out > 0 { ", " (text::count(group.left_out.into())) " left out" }
            }
        }
    }
}
