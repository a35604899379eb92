//! The subleases of one lease: how much of its limit they use, and a tile for each of the first ones.
//!
//! **Invariant**: the size of the tiles is bounded, whatever the number of holders.

use maud::{Html, html};
use tenure_lease::{LeaseKey, LeaseRef, LeaseState, LeaseTime, LeaseView, Leases, Share, split_sublease};

use super::{badge, holder, status, time_left};
use crate::text;

const MAX_TILES: usize = 60;

/// The held subleases of a lease at one moment.
pub(super) struct Subleases {
    /// The first ones, in the order of holder and number.
    first: Vec<LeaseView>,
    count: u64,
    /// The sum of all weights.
    used: u64,
    /// The smallest limit that a holder has named.
    limit: Option<u32>,
    clock: LeaseTime,
}

impl Subleases {
    pub(super) fn of(leases: &Leases, key: &LeaseKey) -> Self {
        let mut held: Vec<_> = held(leases, key).collect();
        let shares = || held.iter().filter_map(|(_, lease)| lease.standing().share);
        let used = shares().map(|share| u64::from(share.weight)).sum();
        let limit = shares().map(|share| share.limit).filter(|limit| *limit > 0).min();
        held.sort_unstable_by_key(|(number, lease)| (lease.newest_holder(), *number));
        let first = held.iter().take(MAX_TILES).map(|(_, lease)| lease.to_lease()).collect();
        Self { first, count: held.len() as u64, used, limit, clock: leases.clock() }
    }

    /// Says how much of the limit is used.
    pub(super) fn usage(&self) -> Html {
        html! {
            @if let Some(limit) = self.limit {
                progress value=(self.used) max=(limit) aria-hidden="true" {}
                (text::count(self.used)) " of " (text::count(limit.into())) " used"
            } @else { "Read locks, with no limit." }
        }
    }

    pub(super) fn section(&self, LeaseKey { namespace, name }: &LeaseKey) -> Html {
        html! {
            h2 {
                "Subleases"
                @if self.count > MAX_TILES as u64 { ": the first " (MAX_TILES) " of " (text::count(self.count)) }
            }
            ul.card.subleases aria-label="Subleases" tabindex="0" {
                @for sublease in &self.first { (tile(sublease, self.clock)) }
                @if self.first.is_empty() { li.muted { "No sublease is held." } }
            }
            small.note {
                "Each sublease is a permit or a read lock. Open one to release or revoke it. "
                code { "tenure list --subleases-of " (name) " -n " (namespace) } " shows all of them."
            }
        }
    }
}

/// Returns the held subleases of a lease with their numbers, in no order.
pub(super) fn held<'a>(leases: &'a Leases, key: &'a LeaseKey) -> impl Iterator<Item = (u32, LeaseRef<'a>)> {
    all(leases, key).filter(|(_, lease)| lease.state() == LeaseState::Held)
}

/// Returns the same as [`held`], and those that nobody holds.
pub(super) fn all<'a>(leases: &'a Leases, key: &'a LeaseKey) -> impl Iterator<Item = (u32, LeaseRef<'a>)> {
    leases.subleases().filter_map(|lease| {
        let (namespace, name) = lease.key();
        let (whole, number) = split_sublease(name)?;
        let is_wanted = namespace == &*key.namespace && whole == &*key.name;
        is_wanted.then_some((number, lease))
    })
}

fn tile(sublease: &LeaseView, clock: LeaseTime) -> Html {
    let (word, weight) = (status(sublease, clock), sublease.standing().share.map_or(1, |share| share.weight));
    html! {
        li {
            a class=(word) href=(text::path(&sublease.namespace, &sublease.name)) {
                strong { (holder(sublease.holder.as_deref().unwrap_or_default())) }
                small {
                    "number " (sublease.number().unwrap_or(0)) ", weight " (weight)
                    @if word != "held" { " " (badge(word)) }
                }
                small { "token " code { (sublease.token) } }
                small { (time_left(sublease, clock, " left")) }
            }
        }
    }
}

/// Says in a few words what a share is.
pub(super) fn share(Share { limit, weight }: Share) -> String {
    match (limit, weight.max(1)) {
        (0, 1) => "reader".to_owned(),
        (0, weight) => format!("reader of weight {weight}"),
        (limit, weight) => format!("weight {weight} of {limit}"),
    }
}
