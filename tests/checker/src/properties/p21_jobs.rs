//! **P21. A job makes each due time of its schedule in force, drops no run that has begun, and shows when it fails.**
//!
//! The due time that is open is the one that has begun, or else the first after the last one that is completed or shown
//! as left out. No other may begin or be completed, and the next run never passes it. The job is overdue a minute after the
//! following due time at the latest. Unless it has missed one, it never is within a minute of the open one.

use crate::{findings::Property, history::JobSeen};

pub(super) const PROPERTY: Property = Property {
    id: "P21",
    claim: "A job makes each due time of its schedule in force, drops none that has begun, and shows when it fails.",
    check: |history, findings| {
        let mut judge = JobJudge::default();
        for (at, seen) in &history.sharing.job {
            let problem = judge.see(seen);
            findings.check(problem.is_none(), *at, "", || format!("{} It was {seen:?}.", problem.unwrap_or_default()));
        }
    },
};

const GRACE_MS: u64 = 60_000;

/// Judges the states of one job in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct JobJudge {
    done_until: u64,
    left_out_until: u64,
    begun: Option<u64>,
}

impl JobJudge {
    /// Returns what is wrong with the next state, if anything is.
    pub fn see(&mut self, seen: &JobSeen) -> Option<&'static str> {
        if std::mem::replace(&mut self.done_until, seen.done_until) != seen.done_until
            && self.begun.take() != Some(seen.done_until)
        {
            return Some("The job has completed a due time that had not begun.");
        }
        self.left_out_until = self.left_out_until.max(seen.left_out_until);
        let open = self.begun.or_else(|| first_due(&seen.periods, self.done_until.max(self.left_out_until)));
        if let Some(running) = seen.running.filter(|running| *running > self.done_until) {
            match self.begun.replace(running) {
                _ if open == Some(running) => {}
                Some(_) => return Some("The job has dropped a run that had begun."),
                None => return Some("The job has begun another run than the next one of its schedule."),
            }
        }
        if open.zip(seen.next).is_some_and(|(open, next)| next > open) {
            return Some("The job has passed a due time without an outcome.");
        }
        if seen.is_failing != seen.has_failed {
            return Some("The state of the job contradicts its last result.");
        }
        let &(since, interval) = seen.periods.first()?;
        let (open, longest) = (interval.and(open), seen.periods.iter().filter_map(|period| period.1).max()?);
        seen.overdue.iter().find_map(|&(at, is_overdue)| match is_overdue {
            true if seen.has_missed || (interval.is_some() && seen.next.is_none()) => None,
            false if seen.has_missed => Some("The job has missed a due time, and is not overdue."),
            true => open.is_none_or(|open| at <= open + GRACE_MS).then_some("The job is overdue without cause."),
            false => (seen.next.is_some() && at > (open? + longest).max(since) + GRACE_MS)
                .then_some("The job is late, and not overdue."),
        })
    }
}

fn first_due(periods: &[(u64, Option<u64>)], after: u64) -> Option<u64> {
    let ends = [u64::MAX].into_iter().chain(periods.iter().map(|period| period.0));
    let first = |(&(since, interval), end): (&(u64, Option<u64>), u64)| {
        Some((since.max(after) + 1).next_multiple_of(interval?)).filter(|due| *due <= end)
    };
    periods.iter().zip(ends).filter_map(first).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a state of a job that is due at 10, is paused from 15 to 35, and is then due at the multiples of 7.
    fn seen(running: u64, done_until: u64) -> JobSeen {
        let periods = vec![(35, Some(7)), (15, None), (0, Some(10))];
        JobSeen { periods, running: Some(running), done_until, next: Some(10), ..JobSeen::default() }
    }

    fn problem(states: &[JobSeen]) -> &'static str {
        let mut judge = JobJudge::default();
        states.iter().find_map(|seen| judge.see(seen)).unwrap_or_default()
    }

    #[test]
    fn run_that_is_left_out_dropped_or_from_a_pause_is_found() {
        assert_eq!(problem(&[seen(10, 0), seen(10, 10), seen(42, 10)]), "");
        for wrong in [20, 40, 49] {
            assert!(problem(&[seen(10, 0), seen(10, 10), seen(wrong, 10)]).contains("another run"));
        }
        assert!(problem(&[seen(10, 0), seen(42, 0)]).contains("dropped"));
    }

    #[test]
    fn due_time_that_is_passed_without_an_outcome_is_found() {
        let passed = |left_out_until| JobSeen { running: None, next: Some(42), left_out_until, ..seen(0, 0) };
        assert!(problem(&[passed(0)]).contains("without an outcome"));
        assert_eq!(problem(&[passed(10), seen(42, 0)]), "");
    }

    #[test]
    fn silent_failure_and_false_alarm_are_found() {
        let shown = |at, is_overdue| problem(&[JobSeen { overdue: vec![(at, is_overdue)], ..seen(10, 0) }]);
        assert_eq!([shown(60_010, false), shown(60_036, true)], ["", ""]);
        assert!(shown(60_010, true).contains("without cause") && shown(60_036, false).contains("not overdue"));
        assert!(problem(&[JobSeen { has_failed: true, ..seen(10, 0) }]).contains("last result"));
    }
}
