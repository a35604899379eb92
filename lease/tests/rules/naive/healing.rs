//! Shards that expire or are released early, in the naive table. Its commands have no results.

use tenure_lease::{EndReason, split_sublease};

use super::NaiveTable;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trouble {
    pub(super) strikes: u32,
    pub(super) worker: u64,
    pub(super) waits_until: Option<u64>,
    /// The time at which the present hold ends the trial, or after that the trouble.
    pub(super) review_at: Option<u64>,
    pub(super) is_on_trial: bool,
    has_expired: bool,
}

fn split(shard: &str) -> Option<(&str, usize)> {
    split_sublease(shard).map(|(group, number)| (group, number as usize))
}

impl NaiveTable {
    pub(super) fn trouble(&self, shard: &str) -> Trouble {
        split(shard)
            .and_then(|(group, number)| self.leases.get(group)?.troubles.get(&number).copied())
            .unwrap_or_default()
    }

    pub(crate) fn has_expired_often(&self, name: &str) -> bool {
        self.trouble(name).strikes > 3 && self.trouble(name).has_expired
    }

    /// Notes how a hold ends, just before it does.
    pub(super) fn note_end(&mut self, name: &str, reason: EndReason) {
        let (hold, now) = (self.hold(name).clone(), self.clock);
        (self.lease(name).troubles, self.lease(name).turn) = Default::default();
        let Some((group, number)) = split(name).filter(|_| self.version >= 8 && hold.request.terms.shards != 0) else {
            return;
        };
        let place = self.leases[group].waiters.iter().find(|it| it.request.is_worker_of(&hold.request)).map(|it| it.id);
        let is_young = now < self.leases[name].idle_since + if self.version >= 9 { 150 } else { 10_000 };
        let is_unasked = reason == EndReason::Released && place.is_some() && hold.yield_at.is_none();
        let (is_early, has_accounts) = (is_unasked && is_young, self.version >= 9);
        let Trouble { strikes, worker, .. } = self.trouble(name);
        let is_short = self.version >= 10 && now < self.leases[name].idle_since + 10_000;
        let has_other = self.leases[group].waiters.iter().any(|it| Some(it.id) != place && it.detached.is_none());
        let group = self.lease(group);
        group.is_missed |= has_accounts && reason == EndReason::Expired && group.waiters.is_empty();
        if is_early || reason == EndReason::Expired {
            let waits_until = is_early.then_some(now + (100 << strikes.min(9)).min(30_000));
            group.troubles.insert(
                number,
                Trouble {
                    strikes: strikes + 1,
                    worker: place.unwrap_or(0),
                    waits_until,
                    has_expired: !is_early,
                    ..Trouble::default()
                },
            );
            group.turn.get_or_insert(0);
        } else if is_unasked && is_short && has_other {
            let trouble = Trouble { worker: place.unwrap_or(0), waits_until: Some(now), ..Trouble::default() };
            group.troubles.insert(number, trouble);
            group.turn.get_or_insert(0);
        } else if is_unasked && has_accounts {
            group.troubles.remove(&number);
        } else if group.troubles.contains_key(&number) {
            group.troubles.insert(number, Trouble { strikes, worker, ..Trouble::default() });
        }
    }

    pub(super) fn note_grant(&mut self, shard: &str, place: u64) {
        let (Some((group, number)), now) = (split(shard).filter(|_| self.version >= 8), self.clock) else { return };
        self.lease(shard).idle_since = now;
        let group = self.lease(group);
        group.turn = group.turn.and(Some(place));
        if let Some(trouble) = group.troubles.get_mut(&number) {
            trouble.is_on_trial = trouble.waits_until.take().is_some();
            trouble.review_at = Some(now + if trouble.is_on_trial { 10_000 } else { 60_000 });
        }
    }

    pub(super) fn review(&mut self, group: &str, number: usize) {
        let troubles = &mut self.lease(group).troubles;
        if let Some(trouble) = troubles.remove(&number).filter(|trouble| trouble.is_on_trial) {
            troubles.insert(
                number,
                Trouble { is_on_trial: false, review_at: trouble.review_at.map(|at| at + 50_000), ..trouble },
            );
        }
    }
}
