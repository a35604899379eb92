//! Finds the grants that no holder has used. An explanation skips them, because they would hide why the holder before
//! them stopped.

use std::collections::BTreeSet;

use tenure_proto::v1::{self, ending::Cause, hold::EndReason};

use super::period;
use crate::{
    replica::endings::{BACKLOG_MS, LeaseUse, cause::Period},
    storage::wire::public::{duration_ms, timestamp_ms},
};

/// The time within which a candidate that is shutting down returns a grant from the queue.
const RETURN_MS: u64 = 250;
/// The longest pause of a node between a call that has failed and its next one, and some time for that call.
const RETRY_MS: u64 = 12_000;

/// The times at which outages ended that have cost holders their leases.
pub(super) struct OutageEnds(BTreeSet<u64>);

impl OutageEnds {
    pub(super) fn of<'a>(periods: impl Iterator<Item = Period<'a>>) -> Self {
        let end_ms = |period: Period<'_>| {
            let outage = period.ending.outage.as_ref().filter(|_| period.verdict().cause == Cause::NoQuorum)?;
            Some(timestamp_ms(outage.start_time)?.saturating_add(duration_ms(outage.duration)))
        };
        Self(periods.filter_map(end_ms).collect())
    }

    /// Tells whether a call was granted as an outage ended, and its client has probably timed out before the response.
    pub(super) fn has_missed_its_caller(&self, period: Period<'_>) -> bool {
        let was_given_up = match period.verdict().cause {
            Cause::Unclaimed => true,
            Cause::Released => length_ms(period) <= BACKLOG_MS,
            Cause::Reclaimed => length_ms(period) <= RETRY_MS,
            _ => false,
        };
        let just_before = period.acquire_ms.saturating_sub(BACKLOG_MS)..=period.acquire_ms;
        let is_silent = !period.was_renewed() && period.ending.report.is_none();
        was_given_up && is_silent && self.0.range(just_before).next().is_some()
    }
}

/// Returns the tokens of the unused grants among the holds of one lease.
pub(crate) fn unused_grants(holds: &[v1::Hold], usage: LeaseUse) -> Vec<u64> {
    let ended = || holds.iter().filter_map(|hold| Some((hold, period(hold, hold.ending.as_deref()?))));
    let outages = OutageEnds::of(ended().map(|(_, period)| period));
    let is_unused = |(hold, period): &(&v1::Hold, Period<'_>)| {
        let is_handover = || holds.iter().any(|earlier| earlier.end_revision == hold.token);
        match usage {
            // A script neither renews nor reports, although it has used its lock.
            LeaseUse::Other => false,
            LeaseUse::Election if was_returned_at_once(*period) && is_handover() => true,
            LeaseUse::Election | LeaseUse::Node => outages.has_missed_its_caller(*period),
        }
    };
    ended().filter(is_unused).map(|(hold, _)| hold.token).collect()
}

fn was_returned_at_once(period: Period<'_>) -> bool {
    period.reason == EndReason::Released && period.ending.report.is_none() && length_ms(period) < RETURN_MS
}

const fn length_ms(period: Period<'_>) -> u64 {
    period.end_ms.saturating_sub(period.acquire_ms)
}
