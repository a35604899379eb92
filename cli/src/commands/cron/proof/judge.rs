//! Judges a job by what its events and states show. It shares no code with the plan, and forgets no period. Times are
//! milliseconds since 1970.

use std::collections::{BTreeMap, BTreeSet};

use tenure_lease::{EventView, JobState, LeaseView, LeftOut, LeftOutOutcome, LeftOutReason, Period, UnixMillis};

const GRACE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// The next run has passed a due time that has neither begun nor got an outcome.
    MissedInSilence,
    /// The next run has passed a due time that has begun, and has no outcome.
    GivenUpInSilence,
    TwoOutcomes,
    /// A record, a run or a result contradicts the schedule, or what has happened.
    Untrue,
    NoNextRun,
    AttentionMissing,
    AttentionWithoutCause,
    /// A healthy runner does not catch up.
    Stuck,
}

#[derive(Default)]
pub(super) struct Judge {
    /// The first example of each fault.
    pub(super) faults: BTreeMap<Fault, String>,
    pub(super) reasons: BTreeSet<String>,
    /// The tokens under which the command has run and succeeded.
    pub(super) succeeded: BTreeSet<u64>,
    /// True during an operator's skip.
    pub(super) is_skipping: bool,
    /// All periods, the oldest first.
    periods: Vec<Period>,
    begun: BTreeSet<u64>,
    outcomes: BTreeMap<u64, String>,
    /// The time up to which every due time is known to have an outcome.
    judged_until: u64,
    records: Vec<LeftOut>,
    done_until: Option<UnixMillis>,
    last_result_time: Option<UnixMillis>,
    has_failed: bool,
    has_missed: bool,
}

impl Judge {
    fn fault(&mut self, fault: Fault, example: impl FnOnce() -> String) {
        self.faults.entry(fault).or_insert_with(example);
    }

    pub(super) fn due_times_judged(&self) -> usize {
        self.outcomes.len()
    }

    pub(super) fn end_attention(&mut self) {
        (self.has_failed, self.has_missed) = (false, false);
    }

    /// Lists the due times after `from` and up to `until`, each with whether it is in a pause.
    fn due_times(&self, from: u64, until: u64) -> Vec<(u64, bool)> {
        let ends = self.periods.iter().skip(1).map(|period| period.since.0).chain([u64::MAX]);
        let mut times = Vec::new();
        for (period, end) in self.periods.iter().zip(ends).filter(|(_, end)| *end > from) {
            let seconds = period.schedules[0].trim_start_matches("@every ").trim_end_matches('s');
            let interval = seconds.parse::<u64>().unwrap() * 1_000;
            let multiples = from.max(period.since.0) / interval + 1..=until.min(end) / interval;
            times.extend(multiples.map(|multiple| (multiple * interval, period.paused)));
        }
        times
    }

    fn note_outcome(&mut self, due: u64, outcome: String) {
        if let Some(earlier) = self.outcomes.insert(due, outcome.clone()) {
            self.fault(Fault::TwoOutcomes, || format!("{due} is {earlier}, and {outcome}"));
        }
    }

    pub(super) fn see(&mut self, event: &EventView) {
        let (lease, standing) = (event.lease(), event.standing());
        let Some(job) = lease.work().job.clone() else { return };
        if self.periods.last() != Some(&job.periods[0]) {
            self.periods.push(Period::clone(&job.periods[0]));
        }
        let held = standing.due_time.map(|due| due.0);
        if let Some(due) = held.filter(|due| self.begun.insert(*due))
            && (self.due_times(due - 1, due) != [(due, false)] || self.outcomes.contains_key(&due))
        {
            self.fault(Fault::Untrue, || format!("{due} has begun, and is no due time that is left to do"));
        }
        if let Some(done) = standing.done_until.filter(|done| self.done_until.replace(*done) != Some(*done)) {
            self.note_outcome(done.0, "completed".into());
        }
        let records = job.account.iter().flat_map(|account| &account.left_out);
        for record in records.filter(|record| !self.records.contains(record)).copied().collect::<Vec<_>>() {
            self.see_record(record);
        }
        self.see_result(&lease);
        // While its hold lasts, a run that was passed may still be finished.
        let passed = job.next_due().map_or(job.settled_until.0, |next| next.0 - 1);
        for (due, is_paused) in self.due_times(self.judged_until, passed) {
            if !self.outcomes.contains_key(&due) {
                if held == Some(due) {
                    continue;
                }
                let fault = if self.begun.contains(&due) { Fault::GivenUpInSilence } else { Fault::MissedInSilence };
                self.fault(fault, || format!("{due} (paused: {is_paused}) has no outcome in {job:?}"));
            }
            if held.is_none_or(|held| due < held) {
                self.judged_until = due;
            }
        }
    }

    fn see_record(&mut self, record: LeftOut) {
        use LeftOutReason as Reason;
        self.records.push(record);
        self.reasons.insert(format!("{:?}", record.reason));
        let times = self.due_times(record.first.0 - 1, record.last.0);
        let ends = times.first().zip(times.last()).map(|(first, last)| (first.0, last.0));
        let is_counted =
            record.count == 0 || (record.count, ends) == (times.len() as u64, Some((record.first.0, record.last.0)));
        let has_reason = match record.reason {
            Reason::Pause => times.iter().all(|(_, is_paused)| *is_paused),
            Reason::Operator => self.is_skipping,
            // The record of a job keeps only 8 periods.
            Reason::Unknown => self.periods.iter().filter(|period| period.since >= record.first).count() >= 7,
            _ => times.iter().all(|(_, is_paused)| !is_paused) && record.count > 0,
        };
        let begun = times.iter().filter(|(due, _)| self.begun.contains(due)).count();
        let outcome = match record.reason {
            _ if begun > 0 => LeftOutOutcome::GivenUp,
            Reason::Pause | Reason::Overlap | Reason::Operator => LeftOutOutcome::Skipped,
            _ => LeftOutOutcome::Missed,
        };
        if !is_counted
            || !has_reason
            || record.outcome != outcome
            || (begun > 0 && times.len() > 1)
            || record.last > record.time
        {
            self.fault(Fault::Untrue, || {
                format!("{record:?} has the due times {times:?}, of which {begun} have begun")
            });
        }
        self.has_missed |= outcome == LeftOutOutcome::Missed;
        self.has_failed |= outcome == LeftOutOutcome::GivenUp;
        for (due, _) in times {
            self.note_outcome(due, format!("{record:?}"));
        }
    }

    fn see_result(&mut self, lease: &LeaseView) {
        let Some(results) = &lease.work().results else { return };
        if self.last_result_time.replace(results.last_time) == Some(results.last_time) {
            return;
        }
        if results.last.failed {
            self.has_failed = true;
        } else if self.succeeded.contains(&lease.token) {
            self.end_attention();
        } else {
            self.fault(Fault::Untrue, || format!("{results:?} is a success of a command that has had none"));
        }
    }

    /// `is_attended` tells whether a runner has just had its turn with the present record.
    pub(super) fn check_states(&mut self, lease: &LeaseView, UnixMillis(now): UnixMillis, is_attended: bool) {
        let (states, job) = (lease.job_states(UnixMillis(now)), lease.work().job.clone().unwrap());
        if is_attended && !job.is_paused() && job.next.is_none() {
            self.fault(Fault::NoNextRun, || format!("at {now}: {job:?}"));
        }
        let long_ago = self.due_times(self.judged_until, now - GRACE_MS - 1);
        let open = long_ago.into_iter().map(|(due, _)| due).find(|due| !self.outcomes.contains_key(due));
        let open = open.filter(|_| !job.is_paused());
        // The limits of a run follow from the flags of its runner, so the judge takes them from the record.
        let resumed = self.periods.windows(2).rfind(|pair| pair[0].paused).map_or(0, |pair| pair[1].since.0);
        let is_late = job.next.is_some_and(|next| {
            let limit = if self.begun.contains(&next.due_time.0) { next.finish_by } else { next.start_by };
            open.is_some() && now > limit.0.max(resumed) + GRACE_MS
        });
        let is_unplanned = !job.is_paused() && job.next.is_none();
        let is_overdue = states.contains(&JobState::Overdue);
        let is_failing = states.contains(&JobState::Failing);
        if (self.has_failed && !is_failing) || ((self.has_missed || is_late) && !is_overdue) {
            self.fault(Fault::AttentionMissing, || format!("at {now}: {states:?} for {job:?}"));
        }
        if (is_failing && !self.has_failed) || (is_overdue && !(self.has_missed || open.is_some() || is_unplanned)) {
            self.fault(Fault::AttentionWithoutCause, || format!("at {now}: {states:?} for {job:?}"));
        }
    }

    pub(super) fn check_end(&mut self, UnixMillis(now): UnixMillis) {
        let open = self.due_times(0, now - 10_000).into_iter().find(|(due, _)| !self.outcomes.contains_key(due));
        if let Some((due, _)) = open {
            self.fault(Fault::Stuck, || format!("{due} has no outcome at {now}"));
        }
    }
}
