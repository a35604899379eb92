//! Builds the report that a release carries, which tells the cluster why the holder stopped.
//!
//! **Invariant**: a report is chosen once, and never contains the text of an error, which may include secrets.

use std::time::Duration;

use tenure_proto::v1::{HolderReport, holder_report::Cause};

use crate::base::{
    clock::{HolderClock, Readings},
    info::{EndReason, HoldResult},
};

/// A holder that notices its missed deadline later than this was paused.
const MAX_TIMER_DELAY: Duration = Duration::from_secs(1);

/// Why the work under a lease stopped, according to the code that ran it.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopCause {
    Shutdown,
    Unhealthy,
    Yielded,
    Replaced,
    /// The work failed by itself. The message is a short detail, such as `exit code 3`.
    Failed(String),
    Finished,
}

/// The times around a missed deadline, measured from any common origin.
#[derive(Clone, Copy, Debug)]
struct Timeline {
    /// When the first renewal after the last success was due.
    due: Duration,
    /// When that renewal began, if it did.
    sent: Option<Duration>,
    give_up: Duration,
    now: Duration,
}

/// Why a deadline was missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Miss {
    cause: Cause,
    duration: Duration,
    /// When the holder stopped working.
    stopped: Duration,
}

/// Tells a pause from missing responses. All SDKs share this rule, and `sdk-tests/reports.json` has its vectors.
fn explain_miss(Timeline { due, sent, give_up, now }: Timeline) -> Miss {
    let window = give_up.saturating_sub(due);
    let paused =
        |from, until: Duration| Miss { cause: Cause::Paused, duration: until.saturating_sub(from), stopped: from };
    match sent {
        None => paused(due, now),
        Some(sent) if sent.saturating_sub(due) > window / 2 => paused(due, sent),
        Some(_) if now.saturating_sub(give_up) > MAX_TIMER_DELAY.min(window / 4) => paused(give_up, now),
        Some(sent) => Miss { cause: Cause::NoResponse, duration: give_up.saturating_sub(sent), stopped: give_up },
    }
}

/// The progress of the first renewal after the last success.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NextRenewal {
    /// When the last successful request was sent.
    confirmed: Readings,
    /// The time from `confirmed` until the renewal is due.
    due: Duration,
    /// The time from `confirmed` until its first attempt.
    sent: Option<Duration>,
}

impl NextRenewal {
    pub(crate) fn after(confirmed: Readings, interval: Duration) -> Self {
        Self { confirmed, due: interval, sent: None }
    }

    pub(crate) fn reschedule(&mut self, due: Readings) {
        self.due = due.elapsed_max(self.confirmed);
    }

    pub(crate) fn note_attempt(&mut self, now: Readings) {
        self.sent.get_or_insert(now.elapsed_max(self.confirmed));
    }

    /// Returns the report of a holder that has just noticed that its deadline is less than `stop_before` away.
    /// `reason` is that of the last error from a replica.
    pub(crate) fn missed(
        self,
        clock: &HolderClock,
        deadline: Readings,
        stop_before: Duration,
        reason: Option<&str>,
    ) -> HolderReport {
        let now = clock.readings().elapsed_max(self.confirmed);
        let give_up = self.confirmed.until(deadline).saturating_sub(stop_before);
        let miss = explain_miss(Timeline { due: self.due, sent: self.sent, give_up, now });
        let stop_time = clock.wall_time().and_then(|time| time.checked_sub(now.saturating_sub(miss.stopped)));
        HolderReport {
            cause: miss.cause.into(),
            message: reason.filter(|_| miss.cause == Cause::NoResponse).unwrap_or_default().to_owned(),
            duration: miss.duration.try_into().ok(),
            stop_time: stop_time.map(Into::into),
        }
    }
}

/// Everything that the choice of a report depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts<'a> {
    /// The report of a missed deadline.
    pub(crate) missed: Option<&'a HolderReport>,
    /// The reason with which the cluster ended the lease.
    pub(crate) ended: Option<EndReason>,
    /// Set if the renewals stopped for a local reason, such as the shutdown of their runtime.
    pub(crate) is_unrenewed: bool,
    pub(crate) stop: Option<&'a StopCause>,
    pub(crate) result: Option<&'a HoldResult>,
    /// Set if the client, the shard worker or the heartbeat is closing.
    pub(crate) is_closing: bool,
    pub(crate) was_asked_to_yield: bool,
}

/// Chooses the report for a release. The first fact that applies decides.
pub(crate) fn choose(facts: Facts<'_>) -> Option<HolderReport> {
    let (cause, message) = match facts {
        Facts { missed: Some(report), .. } => return Some(report.clone()),
        Facts { ended: Some(EndReason::Preempted), .. } => (Cause::Yielded, ""),
        Facts { ended: Some(EndReason::Reclaimed), .. } => (Cause::Replaced, ""),
        Facts { ended: Some(_), .. } | Facts { is_unrenewed: true, .. } => return None,
        Facts { stop: Some(StopCause::Shutdown), .. } => (Cause::Shutdown, ""),
        Facts { stop: Some(StopCause::Unhealthy), .. } => (Cause::Unhealthy, ""),
        Facts { stop: Some(StopCause::Yielded), .. } => (Cause::Yielded, ""),
        Facts { stop: Some(StopCause::Replaced), .. } => (Cause::Replaced, ""),
        Facts { stop: Some(StopCause::Failed(message)), .. } => (Cause::Failed, message.as_str()),
        Facts { result: Some(result), .. } if result.failed => {
            (Cause::Failed, if result.message == "panic" { "panic" } else { "error" })
        }
        Facts { is_closing: true, .. } => (Cause::Shutdown, ""),
        Facts { was_asked_to_yield: true, .. } => (Cause::Yielded, ""),
        Facts { stop: Some(StopCause::Finished), .. } => (Cause::Finished, ""),
        Facts { stop: None, .. } => (Cause::Released, ""),
    };
    Some(HolderReport { cause: cause.into(), message: message.to_owned(), ..HolderReport::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vectors::{cases, millis};

    #[test]
    fn pauses_are_those_of_the_vectors() {
        for case in cases("reports.json", "cases") {
            let timeline = Timeline {
                due: millis(&case["due_ms"]),
                sent: case["sent_ms"].as_u64().map(Duration::from_millis),
                give_up: millis(&case["give_up_ms"]),
                now: millis(&case["now_ms"]),
            };
            let expected = Miss {
                cause: Cause::from_str_name(case["cause"].as_str().unwrap()).unwrap(),
                duration: millis(&case["duration_ms"]),
                stopped: millis(&case["stopped_ms"]),
            };
            assert_eq!(explain_miss(timeline), expected, "{}", case["name"]);
        }
    }

    #[test]
    fn each_fact_overrides_the_weaker_ones() {
        let cause = |facts| choose(facts).map(|report| report.cause());
        let failure = HoldResult::failure(1, "no");
        let paused = HolderReport { cause: Cause::Paused.into(), ..HolderReport::default() };
        let mut facts = Facts::default();
        assert_eq!(cause(facts), Some(Cause::Released));
        facts.stop = Some(&StopCause::Finished);
        assert_eq!(cause(facts), Some(Cause::Finished));
        facts.was_asked_to_yield = true;
        assert_eq!(cause(facts), Some(Cause::Yielded));
        facts.is_closing = true;
        assert_eq!(cause(facts), Some(Cause::Shutdown));
        facts.result = Some(&failure);
        assert_eq!(cause(facts), Some(Cause::Failed));
        for (stop, expected) in [
            (&StopCause::Shutdown, Cause::Shutdown),
            (&StopCause::Yielded, Cause::Yielded),
            (&StopCause::Unhealthy, Cause::Unhealthy),
        ] {
            facts.stop = Some(stop);
            assert_eq!(cause(facts), Some(expected));
        }
        assert_eq!(cause(Facts { is_unrenewed: true, ..facts }), None);
        for (ended, expected) in [
            (EndReason::Preempted, Some(Cause::Yielded)),
            (EndReason::Reclaimed, Some(Cause::Replaced)),
            (EndReason::Expired, None),
            (EndReason::Revoked, None),
        ] {
            facts.ended = Some(ended);
            assert_eq!(cause(facts), expected);
        }
        facts.missed = Some(&paused);
        assert_eq!(cause(facts), Some(Cause::Paused));
    }

    #[test]
    fn text_of_a_failure_is_never_reported() {
        let message = |text| {
            let result = HoldResult::failure(1, text);
            choose(Facts { result: Some(&result), ..Facts::default() }).unwrap().message
        };
        assert_eq!(message("the password hunter2 is wrong"), "error");
        assert_eq!(message("panic"), "panic");
    }
}
