//! Derives the cause of an ending, and the time at which the holder stopped, from the recorded facts.
//!
//! Only facts are stored. These functions run whenever the history is read, so a late report changes their result.

use tenure_proto::v1::{self, ending::Cause, hold::EndReason, holder_report::Cause as Reported};

use crate::storage::wire::public::{duration_ms, timestamp_ms};

/// The cause of an ending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) cause: Cause,
    /// True if the cause is only likely.
    pub(crate) inferred: bool,
}

const fn known(cause: Cause) -> Verdict {
    Verdict { cause, inferred: false }
}

const fn inferred(cause: Cause) -> Verdict {
    Verdict { cause, inferred: true }
}

/// An ownership period that has ended. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period<'a> {
    pub(crate) reason: EndReason,
    pub(crate) acquire_ms: u64,
    pub(crate) end_ms: u64,
    pub(crate) ending: &'a v1::Ending,
}

impl Period<'_> {
    /// Returns the main cause. What the cluster did comes first, then the holder's report, and then what is likely.
    pub(crate) fn verdict(self) -> Verdict {
        let Self { reason, ending, .. } = self;
        if reason == EndReason::Revoked {
            return known(Cause::Revoked);
        }
        if let Some(cause) = ending.report.as_ref().and_then(|report| reported_cause(reason, ending, report)) {
            return known(cause);
        }
        if ending.process_died {
            return known(Cause::Died);
        }
        // A holder that gives up during an outage releases or reclaims its lease afterwards. One that stays silent may
        // as well have crashed. With default settings, a holder survives an outage of half its lease.
        let is_back = matches!(reason, EndReason::Released | EndReason::Reclaimed) && ending.report.is_none();
        if is_back && self.was_renewed() && outage_lasted(ending, duration_ms(ending.duration) / 2) {
            return inferred(Cause::NoQuorum);
        }
        match reason {
            EndReason::Reclaimed => known(Cause::Reclaimed),
            EndReason::Unclaimed => known(Cause::Unclaimed),
            EndReason::Preempted => known(Cause::Yielded),
            EndReason::Expired => known(Cause::Expired),
            _ if ending.yield_request.is_some() && ending.report.is_none() => inferred(Cause::Yielded),
            _ => known(Cause::Released),
        }
    }

    /// Returns when the holder stopped.
    pub(crate) fn stop(self) -> Stop {
        let exactly = |at_ms| Stop { at_ms, is_earliest: false };
        let not_before = |at_ms: u64| Stop { at_ms: at_ms.min(self.end_ms), is_earliest: true };
        // The holder's clock may be wrong, so its time counts only if it lies within the period.
        let reported_ms = self.ending.report.as_ref().and_then(|report| timestamp_ms(report.stop_time));
        let reported_ms = reported_ms.filter(|at_ms| (self.acquire_ms..=self.end_ms).contains(at_ms));
        let has_expired = matches!(self.reason, EndReason::Expired | EndReason::Unclaimed | EndReason::Preempted);
        match (self.verdict().cause, reported_ms) {
            (Cause::Paused | Cause::NoResponse | Cause::NoQuorum, Some(at_ms)) => exactly(at_ms),
            (Cause::Died, _) => exactly(self.end_ms),
            // A renewal that was stuck in the outage may have been committed after it.
            (Cause::NoQuorum, None) => {
                let outage_ms = self.ending.outage.as_ref().and_then(|outage| timestamp_ms(outage.start_time));
                not_before(self.last_renewal_ms().min(outage_ms.unwrap_or(self.end_ms)))
            }
            (Cause::Paused | Cause::NoResponse | Cause::Reclaimed, _) => not_before(self.last_renewal_ms()),
            _ if has_expired || self.is_overdue() => not_before(self.last_renewal_ms()),
            _ => exactly(self.end_ms),
        }
    }

    /// Tells whether an operator or the application seems to have intended the ending.
    pub(crate) fn is_planned(self) -> bool {
        let cause = self.verdict().cause;
        matches!(cause, Cause::Released | Cause::Shutdown | Cause::Finished | Cause::Yielded | Cause::Revoked)
            && !self.is_overdue()
    }

    /// Tells whether a holder that used to renew was silent for half of its lease, and released it without a report.
    pub(crate) fn is_overdue(self) -> bool {
        let is_unexplained = self.reason == EndReason::Released && self.ending.report.is_none();
        let silent_ms = self.end_ms.saturating_sub(self.last_renewal_ms());
        is_unexplained && self.was_renewed() && silent_ms > duration_ms(self.ending.duration) / 2
    }

    /// A script that acquires a lock and releases it later need not renew at all, so its silence means nothing.
    pub(crate) fn was_renewed(self) -> bool {
        timestamp_ms(self.ending.last_renew_time).is_some_and(|at_ms| at_ms > self.acquire_ms)
    }

    fn last_renewal_ms(self) -> u64 {
        timestamp_ms(self.ending.last_renew_time).unwrap_or(self.end_ms)
    }
}

/// Returns the cause that a report gives, unless the cluster's own record contradicts it.
fn reported_cause(reason: EndReason, ending: &v1::Ending, report: &v1::HolderReport) -> Option<Cause> {
    let is_reclaimed = reason == EndReason::Reclaimed;
    let tried_ms = duration_ms(report.duration.or(ending.duration));
    match report.cause() {
        Reported::Paused => Some(Cause::Paused),
        Reported::NoResponse if outage_lasted(ending, tried_ms / 2) => Some(Cause::NoQuorum),
        Reported::NoResponse => Some(Cause::NoResponse),
        Reported::Replaced => is_reclaimed.then_some(Cause::DuplicateHolder),
        // In a rolling restart, the new process takes over first, and the old one shuts down afterwards.
        _ if is_reclaimed => None,
        Reported::Shutdown => Some(Cause::Shutdown),
        Reported::Finished => Some(Cause::Finished),
        Reported::Failed => Some(Cause::Failed),
        Reported::Unhealthy => Some(Cause::Unhealthy),
        Reported::Yielded => (ending.yield_request.is_some() || ending.incomplete).then_some(Cause::Yielded),
        // A script may release its token long after the expiry.
        Reported::Released | Reported::Unspecified => None,
    }
}

fn outage_lasted(ending: &v1::Ending, at_least_ms: u64) -> bool {
    ending.outage.as_ref().is_some_and(|outage| duration_ms(outage.duration) >= at_least_ms)
}

/// The time at which a holder stopped, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    pub(crate) at_ms: u64,
    /// True if the holder may have worked for some time after it.
    pub(crate) is_earliest: bool,
}

#[cfg(test)]
mod tests {
    use tenure_lease::UnixMillis;

    use super::*;
    use crate::storage::wire::public::{duration_to_wire, timestamp_to_wire};

    /// Returns the facts about a lease of 15 s that was last renewed at 100 s.
    fn facts(report: Option<Reported>, outage_ms: u64) -> v1::Ending {
        let report = report.map(|cause| v1::HolderReport {
            cause: cause.into(),
            duration: Some(duration_to_wire(8_000)),
            stop_time: Some(timestamp_to_wire(UnixMillis(110_000))),
            ..Default::default()
        });
        let outage = v1::Outage {
            start_time: Some(timestamp_to_wire(UnixMillis(99_000))),
            duration: Some(duration_to_wire(outage_ms)),
        };
        v1::Ending {
            last_renew_time: Some(timestamp_to_wire(UnixMillis(100_000))),
            duration: Some(duration_to_wire(15_000)),
            report,
            outage: (outage_ms > 0).then(|| Box::new(outage)),
            ..Default::default()
        }
    }

    fn period(reason: EndReason, ending: &v1::Ending, end_ms: u64) -> Period<'_> {
        Period { reason, acquire_ms: 50_000, end_ms, ending }
    }

    fn verdict(reason: EndReason, ending: &v1::Ending) -> Verdict {
        period(reason, ending, 125_000).verdict()
    }

    #[test]
    fn the_silence_of_a_holder_that_never_renewed_means_nothing() {
        let ending = facts(None, 25_000);
        let script = Period { acquire_ms: 100_000, ..period(EndReason::Released, &ending, 125_000) };
        assert_eq!((script.verdict(), script.stop().at_ms), (known(Cause::Released), 125_000));
        assert!(script.is_planned());
    }

    #[test]
    fn a_release_after_a_long_silence_is_no_clean_handover() {
        let ending = facts(None, 0);
        let [prompt, late] = [102_000, 111_000].map(|end_ms| period(EndReason::Released, &ending, end_ms));
        assert_eq!((prompt.stop(), prompt.is_planned()), (Stop { at_ms: 102_000, is_earliest: false }, true));
        assert_eq!((late.stop(), late.is_planned()), (Stop { at_ms: 100_000, is_earliest: true }, false));
    }

    #[test]
    fn the_cluster_s_record_outranks_the_report_which_outranks_a_guess() {
        use EndReason::{Expired, Preempted, Reclaimed, Released, Revoked, Unclaimed};
        for (reason, report, outage_ms, expected) in [
            (Revoked, Some(Reported::Paused), 25_000, known(Cause::Revoked)),
            (Released, Some(Reported::Shutdown), 25_000, known(Cause::Shutdown)),
            (Expired, Some(Reported::Failed), 0, known(Cause::Failed)),
            (Released, Some(Reported::Paused), 25_000, known(Cause::Paused)),
            (Expired, Some(Reported::Paused), 0, known(Cause::Paused)),
            (Released, Some(Reported::NoResponse), 0, known(Cause::NoResponse)),
            (Released, Some(Reported::NoResponse), 3_999, known(Cause::NoResponse)),
            (Released, Some(Reported::NoResponse), 4_000, known(Cause::NoQuorum)),
            (Reclaimed, Some(Reported::NoResponse), 40_000, known(Cause::NoQuorum)),
            (Reclaimed, Some(Reported::Replaced), 0, known(Cause::DuplicateHolder)),
            (Reclaimed, Some(Reported::Shutdown), 0, known(Cause::Reclaimed)),
            (Expired, Some(Reported::Released), 0, known(Cause::Expired)),
            (Released, Some(Reported::Released), 25_000, known(Cause::Released)),
            (Expired, Some(Reported::Replaced), 0, known(Cause::Expired)),
            (Released, Some(Reported::Yielded), 0, known(Cause::Released)),
            (Released, None, 7_499, known(Cause::Released)),
            (Released, None, 7_500, inferred(Cause::NoQuorum)),
            (Reclaimed, None, 40_000, inferred(Cause::NoQuorum)),
            (Reclaimed, None, 0, known(Cause::Reclaimed)),
            (Expired, None, 25_000, known(Cause::Expired)),
            (Unclaimed, None, 0, known(Cause::Unclaimed)),
            (Preempted, None, 0, known(Cause::Yielded)),
        ] {
            assert_eq!(verdict(reason, &facts(report, outage_ms)), expected, "{reason:?} {report:?} {outage_ms}");
        }
    }

    #[test]
    fn a_yield_request_is_only_a_likely_cause_without_a_report() {
        let asked = |report| v1::Ending { yield_request: Some(Box::default()), ..facts(report, 0) };
        assert_eq!(verdict(EndReason::Released, &asked(None)), inferred(Cause::Yielded));
        assert_eq!(verdict(EndReason::Released, &asked(Some(Reported::Yielded))), known(Cause::Yielded));
        assert_eq!(verdict(EndReason::Released, &asked(Some(Reported::Shutdown))), known(Cause::Shutdown));
    }

    #[test]
    fn a_holder_stops_at_its_own_time_only_if_that_is_plausible() {
        let stop_of = |reason, ending: v1::Ending, end_ms| {
            let Stop { at_ms, is_earliest } = period(reason, &ending, end_ms).stop();
            (at_ms, is_earliest)
        };
        let released = EndReason::Released;
        assert_eq!(stop_of(released, facts(Some(Reported::NoResponse), 0), 111_000), (110_000, false));
        assert_eq!(stop_of(released, facts(Some(Reported::NoResponse), 0), 109_000), (100_000, true));
        assert_eq!(stop_of(released, facts(Some(Reported::Shutdown), 0), 111_000), (111_000, false));
        assert_eq!(stop_of(released, facts(None, 25_000), 125_000), (99_000, true));
        assert_eq!(stop_of(EndReason::Expired, facts(None, 0), 115_000), (100_000, true));
    }
}
