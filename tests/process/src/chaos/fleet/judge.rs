//! The rules for the work on shards and for scheduled runs. All shifts are in the order in which they began.

use std::collections::{BTreeMap, BTreeSet};

use super::Shift;

/// A hold that has completed its due time, as `History` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The due time in seconds since 1970.
    pub due: i64,
    /// The fencing token.
    pub token: u64,
}

/// Describes what is wrong with shifts that must follow one another.
fn overlaps<'a>(shifts: impl Iterator<Item = &'a Shift> + Clone) -> Vec<String> {
    let broken = |(earlier, later): (&Shift, &Shift)| {
        if earlier.until >= later.from {
            Some(format!("two work at once: {earlier:?} and {later:?}"))
        } else {
            (earlier.token >= later.token).then(|| format!("the token does not grow: {earlier:?} and then {later:?}"))
        }
    };
    shifts.clone().zip(shifts.skip(1)).filter_map(broken).collect()
}

/// Describes each broken rule in a group of `count` shards.
#[must_use]
pub fn shard_violations(shifts: &[Shift], count: i64) -> Vec<String> {
    let beyond = shifts.iter().filter(|shift| !(0..count).contains(&shift.subject));
    let of_shard = |number| overlaps(shifts.iter().filter(move |shift| shift.subject == number));
    beyond.map(|shift| format!("there is no such shard: {shift:?}")).chain((0..count).flat_map(of_shard)).collect()
}

/// Tells whether all shards were worked on at a moment, and the runners' numbers of them differed by at most 1.
#[must_use]
pub fn is_balanced(shifts: &[Shift], count: i64, runners: usize, moment: u64) -> bool {
    let (mut numbers, mut loads) = (BTreeSet::new(), BTreeMap::<&str, usize>::new());
    for shift in shifts.iter().filter(|shift| (shift.from..=shift.until).contains(&moment)) {
        numbers.insert(shift.subject);
        *loads.entry(&shift.runner).or_default() += 1;
    }
    let is_even = loads.values().all(|load| loads.values().all(|other| load.abs_diff(*other) <= 1));
    numbers.into_iter().eq(0..count) && loads.len() == runners && is_even
}

/// Describes each broken rule of a schedule that is due every second from `first` on.
#[must_use]
pub fn run_violations(shifts: &[Shift], completions: &[Completion], first: i64, at_most_once: bool) -> Vec<String> {
    let mut found = overlaps(shifts.iter());
    for due in first..=completions.iter().map(|completion| completion.due).max().unwrap_or(first) {
        let tokens: Vec<u64> = completions.iter().filter(|it| it.due == due).map(|it| it.token).collect();
        let runs: Vec<&Shift> = shifts.iter().filter(|shift| shift.subject == due).collect();
        let [token] = tokens[..] else {
            found.push(format!("a due time is completed {} times: {due} by {tokens:?}, with {runs:?}", tokens.len()));
            continue;
        };
        if runs.iter().any(|run| run.token > token) {
            found.push(format!("a run begins after its completion by {token}: {runs:?}"));
        } else if at_most_once && runs.iter().any(|run| run.token != token) {
            found.push(format!("a run begins before its completion by {token}: {runs:?}"));
        } else if !at_most_once && !runs.iter().any(|run| run.token == token && run.is_finished) {
            found.push(format!("a due time is completed without a whole run: {due} by {token}, with {runs:?}"));
        }
    }
    found
}
