//! **P22. Every shard reaches a healthy worker, and a group shows the shards that are not worked on.**
//!
//! While the attached workers stay the same and one is healthy, a shard fails at most twice for each worker before a healthy
//! one has it, and is free for no longer than the longest pause. A shard that has failed is shown as failing at least until
//! a healthy worker has it.

use std::collections::BTreeMap;

use crate::{
    findings::Property,
    history::{BROKEN, GroupSeen},
};

pub(super) const PROPERTY: Property = Property {
    id: "P22",
    claim: "Every shard reaches a healthy worker, and a group shows the shards that are not worked on.",
    check: |history, findings| {
        let mut judge = GroupJudge::default();
        for (at, seen) in &history.sharing.group {
            let problem = judge.see(seen);
            findings.check(problem.is_none(), *at, "", || format!("{} It was {seen:?}.", problem.unwrap_or_default()));
        }
    },
};

const MAX_PAUSE_MS: u64 = 30_000;

/// Judges the states of one group in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GroupJudge {
    workers: Vec<String>,
    /// The number of failures of each shard since a healthy worker has had it, or the workers have changed.
    failures: BTreeMap<usize, usize>,
    free_since: BTreeMap<usize, u64>,
}

impl GroupJudge {
    /// Returns what is wrong with the next state, if anything is.
    pub fn see(&mut self, seen: &GroupSeen) -> Option<&'static str> {
        let is_healthy = |name: &String| !name.starts_with(BROKEN);
        seen.failed.iter().for_each(|number| *self.failures.entry(*number).or_default() += 1);
        if self.workers != seen.workers || seen.workers.is_empty() {
            *self = Self { workers: seen.workers.clone(), ..Self::default() };
        }
        self.failures.retain(|number, _| !seen.holders.get(*number).into_iter().flatten().any(is_healthy));
        let free = seen.holders.iter().enumerate().filter(|(_, holder)| holder.is_none());
        self.free_since =
            free.map(|(number, _)| (number, self.free_since.get(&number).copied().unwrap_or(seen.clock_ms))).collect();
        if seen.shown.0 != self.free_since.len() || seen.shown.1 < self.failures.len() {
            return Some("The group does not show the shards that are not worked on.");
        }
        let is_stuck = self.failures.values().any(|failures| *failures > 2 * seen.workers.len())
            || self.free_since.values().any(|since| seen.clock_ms > since + MAX_PAUSE_MS);
        (is_stuck && seen.workers.iter().any(is_healthy)).then_some("A shard does not reach the healthy worker.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_that_keeps_failing_stays_free_or_is_not_shown_is_found() {
        let free = GroupSeen {
            holders: vec![None],
            workers: vec![BROKEN.into(), "well".into()],
            shown: (1, 1),
            ..GroupSeen::default()
        };
        let after = |times, next: GroupSeen| {
            let mut judge = GroupJudge::default();
            assert_eq!(judge.see(&free), None);
            (0..times).find_map(|_| judge.see(&next)).is_some()
        };
        assert_eq!([4, 5].map(|times| after(times, GroupSeen { failed: vec![0], ..free.clone() })), [false, true]);
        assert_eq!([30_000, 30_001].map(|clock_ms| after(1, GroupSeen { clock_ms, ..free.clone() })), [false, true]);
        assert_eq!(
            [(0, 1), (1, 0)].map(|shown| after(1, GroupSeen { failed: vec![0], shown, ..free.clone() })),
            [true; 2]
        );
    }
}
