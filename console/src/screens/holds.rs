//! The holds of one lease: how each has ended, and for how long nobody is known to have held the lease after it.

use std::time::Duration;

use maud::{Html, html};
use tenure_lease::{
    EndReason, Hold, HoldFacts, HoldNote, HoldResult, PROCESS_DIED, QUARANTINE_HOLDER, SHARED_HOLDER, UnixMillis,
};
use tenure_proto::v1;

use super::{badge, holder_of_hold, why};
use crate::{LeaseReport, text};

/// Some holds in a row, the newest first.
#[derive(Default)]
pub(crate) struct Holds {
    pub(crate) list: Vec<Hold>,
    /// One entry for each hold, or none at all.
    pub(crate) facts: Vec<HoldFacts>,
    /// The notes of those holds that have one.
    pub(crate) notes: Vec<HoldNote>,
    /// The explanations of the ended holds, where the viewer may read the history.
    pub(crate) explanations: Vec<v1::ExplainResponse>,
}

impl Holds {
    /// Returns the last few holds of a lease.
    pub(super) fn recent(LeaseReport { lease, holds, facts, .. }: &LeaseReport) -> Self {
        let notes = holds.iter().filter_map(|hold| lease.work().note(hold.token).cloned()).collect();
        Self { list: holds.clone(), facts: facts.clone(), notes, ..Self::default() }
    }

    pub(super) fn note(&self, at: usize) -> Option<&HoldNote> {
        self.notes.iter().find(|note| note.token == self.list[at].token)
    }

    pub(super) fn explanation(&self, at: usize) -> Option<&v1::ExplainResponse> {
        self.explanations.iter().find(|it| it.hold.as_ref().is_some_and(|hold| hold.token == self.list[at].token))
    }

    /// Returns the word for the cause of a hold's end.
    pub(super) fn cause(&self, at: usize) -> &'static str {
        self.explanation(at).and_then(why::cause).unwrap_or_else(|| self.ending(at).0)
    }

    pub(super) fn result(&self, at: usize) -> Option<&HoldResult> {
        self.note(at)?.result.as_deref()
    }

    /// Tells whether a hold was for a due time, or for a requested run.
    pub(super) fn is_run(&self, at: usize) -> bool {
        self.facts(at).due_time.is_some() || self.note(at).is_some_and(|note| note.request != 0)
    }

    pub(super) fn facts(&self, at: usize) -> HoldFacts {
        self.facts.get(at).copied().unwrap_or_default()
    }

    /// Returns the place of the hold that has ended last.
    pub(super) fn last_ended(&self) -> Option<usize> {
        self.list.iter().position(|hold| hold.end_time.is_some())
    }

    /// Returns the word for the end of a hold, and a sentence about it.
    pub(super) fn ending(&self, at: usize) -> (&'static str, &'static str) {
        let (hold, next) = (&self.list[at], at.checked_sub(1).map(|next| &*self.list[next].holder));
        match (&*hold.holder, hold.end_reason) {
            (_, Some(EndReason::Revoked)) if next == Some(QUARANTINE_HOLDER) => {
                ("revoked", "The cluster was restored.")
            }
            (QUARANTINE_HOLDER, None) => ("quarantined", "Previous holders may be active."),
            (QUARANTINE_HOLDER, Some(EndReason::Expired)) => ("ended", "The quarantine is over."),
            (SHARED_HOLDER, None) => ("shared", "Subleases are held."),
            (SHARED_HOLDER, Some(EndReason::Released)) => ("released", "The last sublease has ended."),
            (_, Some(EndReason::Expired)) if self.result(at).is_some_and(|it| &*it.message == PROCESS_DIED) => {
                ("expired", "The process died.")
            }
            (_, reason) => text::ending(reason),
        }
    }

    /// Returns the last moment at which the holder of an ended hold is known to have been there. For a hold that ran
    /// out, that is its last renewal.
    pub(super) fn last_sign(&self, at: usize) -> Option<UnixMillis> {
        let end = self.list[at].end_time?;
        Some(self.facts(at).renew_time.map_or(end, |renewal| renewal.min(end)))
    }

    /// Returns the time of the grant that followed a hold, or `now`.
    pub(super) fn next_grant(&self, at: usize, now: UnixMillis) -> UnixMillis {
        at.checked_sub(1).map_or(now, |next| self.list[next].acquire_time)
    }

    /// Returns the milliseconds from when a holder stopped to the next grant, or until now.
    pub(super) fn gap_after(&self, at: usize, now: UnixMillis) -> u64 {
        let ending = self.explanation(at).and_then(|it| it.hold.as_ref()?.ending.as_ref());
        let explained = ending.and_then(|ending| Duration::try_from(ending.without_holder?).ok());
        match explained {
            Some(gap) => u64::try_from(gap.as_millis()).unwrap_or(u64::MAX),
            None => self.last_sign(at).map_or(0, |sign| self.next_grant(at, now).0.saturating_sub(sign.0)),
        }
    }

    /// Returns the sum of all gaps.
    pub(super) fn time_without_holder(&self, now: UnixMillis) -> u64 {
        (0..self.list.len()).map(|at| self.gap_after(at, now)).sum()
    }

    /// Says whose hold has ended last, when and why.
    pub(super) fn last_end(&self, now: UnixMillis) -> Html {
        let Some((at, end)) = self.last_ended().and_then(|at| Some((at, self.list[at].end_time?))) else {
            return html! { span.muted { "none" } small { "No previous holder." } };
        };
        let (word, why) = self.ending(at);
        html! {
            (badge(word)) " " (holder_of_hold(&self.list[at].holder))
            small { (why.trim_end_matches('.')) ", " (text::between(end, now)) " ago." }
        }
    }

    /// Says when a hold that ran out was renewed last, and how long that was before the next grant.
    pub(super) fn last_renewal(&self, at: usize, now: UnixMillis) -> Option<String> {
        let renewal = self.facts(at).renew_time?;
        let time = text::moment(renewal, now);
        let gap = text::between(renewal, self.next_grant(at, now));
        Some(format!("Last renewal {time}, {gap} {}.", if at == 0 { "ago" } else { "before the next grant" }))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::screens) fn hold(holder: &str, began: u64, end: Option<(u64, EndReason)>) -> Hold {
        Hold {
            holder: holder.into(),
            principal: None,
            token: 1,
            acquire_time: UnixMillis(began),
            end_time: end.map(|(time, _)| UnixMillis(time)),
            end_reason: end.map(|(_, reason)| reason),
            end_revision: 0,
        }
    }

    #[test]
    fn a_restore_is_told_from_a_revocation() {
        let revoked = Some((0, EndReason::Revoked));
        let list = vec![hold(QUARANTINE_HOLDER, 0, None), hold("second", 0, revoked), hold("first", 0, revoked)];
        let holds = Holds { list, ..Holds::default() };
        assert_eq!(
            [0, 1, 2].map(|at| holds.ending(at).1),
            ["Previous holders may be active.", "The cluster was restored.", "Revoked by an operator."]
        );
    }

    #[test]
    fn the_time_without_a_holder_counts_from_the_last_renewal() {
        let list = vec![
            hold("heir", 20_000, None),
            hold("killed", 1_200, Some((20_000, EndReason::Expired))),
            hold("polite", 0, Some((1_000, EndReason::Released))),
        ];
        let mut holds = Holds { list, facts: vec![HoldFacts::default(); 3], ..Holds::default() };
        holds.facts[1].renew_time = Some(UnixMillis(15_000));
        let now = UnixMillis(30_000);
        assert_eq!(holds.time_without_holder(now), 5_200);
        assert_eq!(holds.last_renewal(1, now).unwrap(), "Last renewal 00:00:15, 5.0 s before the next grant.");
    }
}
