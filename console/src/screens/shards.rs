//! The shards of one group as a map by worker.
//!
//! **Invariant**: the size of the map is bounded, whatever the number of shards and workers.

use std::collections::BTreeMap;

use maud::{Html, html};
use tenure_lease::{Group, LeaseKey, Leases, QueuePlace, Results, UnixMillis};

use super::{badge, groups, holder, result, subleases, table};
use crate::text;

/// The number of workers that a group can have.
pub(super) const MAX_WORKERS: usize = 10_000;
/// The number of workers that have a card, of further ones that have a tile, and of the shards on one card.
const MAX_CARDS: usize = 23;
const MAX_TILES: usize = 1_000;
const MAX_NUMBERS: usize = 16;
/// The number of failing shards whose results are shown.
const MAX_FAILURES: usize = 10;

#[derive(Default)]
struct Worker {
    /// The numbers of its shards, each with whether it yields.
    shards: Vec<(u32, bool)>,
    /// Whether its stream is there. `None`: it has no place any more.
    is_attached: Option<bool>,
    is_left_out: bool,
    has_failing_shard: bool,
}

impl Worker {
    fn condition(&self) -> &'static str {
        match self.is_attached {
            None => "left",
            Some(false) => "disconnected",
            Some(true) if self.is_left_out => "left out",
            Some(true) if self.has_failing_shard => "retrying",
            Some(true) if self.shards.iter().any(|(_, is_yielding)| *is_yielding) => "yielding",
            Some(true) => "ready",
        }
    }
}

/// Who holds which shard of a group at one moment.
pub(super) struct ShardMap {
    /// Those that are not simply ready come first, and then the order is that of their names.
    workers: Vec<(String, Worker)>,
    without_holder: Vec<(u32, bool)>,
    failing: BTreeMap<u32, Results>,
}

impl ShardMap {
    pub(super) fn of(leases: &Leases, key: &LeaseKey, group: Group, places: &[QueuePlace]) -> Self {
        let failures =
            subleases::all(leases, key).filter(|(number, _)| *number < group.shards).filter_map(|(number, shard)| {
                Some((number, shard.to_lease().work().results.clone().filter(|results| results.failures > 0)?))
            });
        let failing = if group.failing > 0 { failures.collect() } else { BTreeMap::new() };
        let (mut by_name, mut is_held) = (BTreeMap::<&str, Worker>::new(), vec![false; group.shards as usize]);
        for (number, shard) in subleases::held(leases, key) {
            let worker = by_name.entry(shard.newest_holder().unwrap_or_default()).or_default();
            worker.shards.push((number, shard.standing().yield_at.is_some()));
            worker.has_failing_shard |= failing.contains_key(&number);
            if let Some(is_held) = is_held.get_mut(number as usize) {
                *is_held = true;
            }
        }
        for place in places {
            let worker = by_name.entry(&place.holder).or_default();
            worker.is_attached = worker.is_attached.max(Some(place.is_attached));
            worker.is_left_out |= group.left_out > 0 && place.is_left_out;
        }
        by_name.values_mut().for_each(|worker| worker.shards.sort_unstable());
        let mut workers: Vec<_> = by_name.into_iter().map(|(name, worker)| (name.to_owned(), worker)).collect();
        workers.sort_by_cached_key(|(_, worker)| worker.condition() == "ready");
        let without_holder = (0..).zip(is_held).filter(|(_, is_held)| !is_held).map(|(number, _)| (number, false));
        Self { workers, without_holder: without_holder.collect(), failing }
    }

    /// Returns the three cards at the top of the page.
    pub(super) fn summary(&self, group: Group) -> Html {
        let count = group.shards;
        let number = |n: usize| text::count(n as u64);
        let (missing, all) = (self.without_holder.len(), || self.workers.iter().map(|(_, worker)| worker));
        let with_place = |place| all().filter(move |worker| worker.is_attached == place);
        let sizes = || with_place(Some(true)).map(|worker| worker.shards.len());
        let yielding = all().flat_map(|worker| &worker.shards).filter(|(_, is_yielding)| *is_yielding).count();
        html! {
            dl.figures.words {
                div { dt { "Shards" } dd {
                    (badge(groups::state(group))) " "
                    (number(count as usize - missing)) " of " (text::count(count.into()))
                    small { (number(missing)) " without a holder, " (number(yielding)) " yielding" }
                    small { (text::count(group.failing.into())) " failing" }
                } }
                div { dt { "Workers" } dd {
                    (number(with_place(Some(true)).count()))
                    small {
                        (text::count(group.left_out.into())) " left out, "
                        (number(with_place(Some(false)).count())) " more disconnected"
                    }
                    small { (number(with_place(None).count())) " departed but still holding shards" }
                } }
                div { dt { "Shards per worker" } dd {
                    @match sizes().min().zip(sizes().max()) {
                        Some((least, most)) if least == most => (number(most)),
                        Some((least, most)) => { (number(least)) " to " (number(most)) }
                        None => span.muted { "no worker" }
                    }
                    small { "Balanced counts differ by at most 1." }
                } }
            }
        }
    }

    /// Tells how the first of the failing shards have failed.
    pub(super) fn failures(&self, key: &LeaseKey, now: UnixMillis) -> Html {
        let columns =
            [("Shard", "short"), ("Failures in a row", "middling"), ("Last failure", "middling"), ("Result", "")];
        let rows = html! {
            @for (number, results) in self.failing.iter().take(MAX_FAILURES) {
                tr {
                    td { a href={ (text::path(&key.namespace, &key.name)) ":" (number) } { (number) } }
                    td { (text::count(results.failures.into())) }
                    td { (text::between(results.last_time, now)) " ago" }
                    td { (result(&results.last)) }
                }
            }
        };
        html! {
            @if !self.failing.is_empty() {
                h2 { "Failing shards" @if self.failing.len() > MAX_FAILURES { ": the first " (MAX_FAILURES) } }
                (table("Failing shards", &columns, &rows))
            }
        }
    }

    pub(super) fn section(&self, key: &LeaseKey) -> Html {
        let (with_card, others) = self.workers.split_at(self.workers.len().min(MAX_CARDS));
        html! {
            h2 { "Shards by worker" }
            ul.workers aria-label="Shards by worker" {
                @if !self.without_holder.is_empty() {
                    li.nobody {
                        (card(self, key, &html! { "Without a holder" }, "", &self.without_holder))
                    }
                }
                @for (name, worker) in with_card {
                    @let condition = worker.condition();
                    li class=(condition.replace(' ', "-")) { (card(self, key, &holder(name), condition, &worker.shards)) }
                }
            }
            @if !others.is_empty() {
                p.muted {
                    (text::count(others.len() as u64)) " more workers"
                    @if others.len() > MAX_TILES { ", of which " (text::count(MAX_TILES as u64)) " are shown" }
                    ". Each tile shows one worker's shard count."
                }
                div.further aria-hidden="true" {
                    @for (name, worker) in others.iter().take(MAX_TILES) {
                        @let class = worker.condition().replace(' ', "-");
                        i class=(class) title=(text::shown(name)) { (worker.shards.len()) }
                    }
                }
            }
            small.note {
                "Select a number to open that shard. "
                code { "tenure list --subleases-of " (key.name) " -n " (key.namespace) } " shows all of them."
            }
        }
    }
}

fn card(map: &ShardMap, key: &LeaseKey, name: &Html, condition: &str, shards: &[(u32, bool)]) -> Html {
    let path = text::path(&key.namespace, &key.name);
    let shown = if shards.len() > MAX_NUMBERS { MAX_NUMBERS - 1 } else { shards.len() };
    html! {
        strong { (name) }
        small {
            (text::counted(shards.len() as u64, "shard"))
            @if !matches!(condition, "" | "ready") { " " (badge(condition)) }
        }
        div.numbers {
            @for (number, is_yielding) in &shards[..shown] {
                @let failing = map.failing.contains_key(number).then_some("failing");
                a class=[failing.or(is_yielding.then_some("yielding"))] href={ (path) ":" (number) } { (number) }
            }
            @if shown < shards.len() { span { "+" (shards.len() - shown) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_of_the_largest_group_is_small() {
        let worker = |n: u32| {
            let shards = (0..100).map(|shard| (n + shard * 1_000, false)).collect();
            (format!("worker-{n}"), Worker { shards, is_attached: Some(true), ..Worker::default() })
        };
        let without_holder = (0..131_072).map(|number| (number, false)).collect();
        let map = ShardMap { workers: (0..10_000).map(worker).collect(), without_holder, failing: BTreeMap::new() };
        let html = map.section(&LeaseKey::trusted("default", "mail")).into_string();
        assert!(html.contains("9,977 more workers, of which 1,000 are shown") && html.contains("131,072 shards"));
        assert!(html.len() < 80_000, "{} bytes", html.len());
    }
}
