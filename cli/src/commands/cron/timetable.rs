//! The due times of a job, through its changes of schedule and its pauses.
//!
//! **Invariant**: a schedule has due times only within its period. Those of a pause are listed too, to be skipped.

use jiff::{SignedDuration, Timestamp};
use tenure_client::v1::{self, left_out::Reason};

use super::{count::count, schedule::Schedule};
use crate::base::text::{timestamp, wire_time};

/// The number of periods that the record of a job keeps.
const MAX_PERIODS: usize = 8;
const MAX_SCHEDULES: usize = 8;
/// The length of all schedules together. They have to fit into the holder data.
const MAX_LENGTH: usize = 3_000;
/// The most by which new tzdata is taken to move a due time.
const MAX_SHIFT: SignedDuration = SignedDuration::from_hours(3);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// The periods of a job, the oldest first.
#[derive(Clone, Debug)]
pub(super) struct Timetable(Vec<Period>);

#[derive(Clone, Debug)]
struct Period {
    since: Timestamp,
    schedules: Vec<Schedule>,
    paused: bool,
}

impl Timetable {
    /// Reads the schedules of a command line. `zone` is the value of `--time-zone`.
    pub(super) fn parse(texts: &[String], zone: Option<&str>) -> Result<Self, String> {
        let schedules = parse_all(texts, zone)?;
        if texts.len() > MAX_SCHEDULES || texts.concat().len() > MAX_LENGTH {
            return Err(format!("a job can have at most {MAX_SCHEDULES} schedules, with {MAX_LENGTH} bytes in total"));
        }
        if schedules.windows(2).any(|pair| pair[0].zone_name() != pair[1].zone_name()) {
            return Err("the schedules of a job must have one time zone: set it with --time-zone".into());
        }
        Ok(Self(vec![Period { since: Timestamp::MIN, schedules, paused: false }]))
    }

    /// Reads the periods of a record. An earlier one that cannot be read has no due times, so that a new schedule
    /// mends a wrong one.
    pub(super) fn of(periods: &[v1::job::Period]) -> Result<Self, String> {
        let read = |(at, period): (usize, &v1::job::Period)| {
            let schedules = parse_all(&period.schedules, Some(&*period.time_zone).filter(|zone| !zone.is_empty()));
            // The first schedules also have the runs that were missed before the job had a record.
            let is_first = at + 1 == periods.len() && periods.len() < MAX_PERIODS;
            let since = timestamp(period.since.as_ref()).filter(|_| !is_first).unwrap_or(Timestamp::MIN);
            let schedules = if at == 0 { schedules? } else { schedules.unwrap_or_default() };
            Ok(Period { since, schedules, paused: period.paused })
        };
        periods.iter().enumerate().rev().map(read).collect::<Result<_, String>>().map(Self)
    }

    /// Returns the present schedules.
    pub(super) fn schedules(&self) -> &[Schedule] {
        self.0.last().map_or(&[], |period| &period.schedules)
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.schedules().iter().map(|schedule| schedule.text.clone()).collect()
    }

    pub(super) fn text(&self) -> String {
        self.texts().join("; ")
    }

    pub(super) fn zone_name(&self) -> &str {
        self.schedules().first().map_or("UTC", Schedule::zone_name)
    }

    /// Formats a due time as a clock in the time zone of the schedules shows it.
    pub(super) fn local(&self, due: Timestamp) -> String {
        let zone = self.schedules().first().map_or(jiff::tz::TimeZone::UTC, |schedule| schedule.zone.clone());
        due.to_zoned_datetime(zone).strftime("%a %F %T %:z").to_string()
    }

    fn with_ends(&self) -> impl Iterator<Item = (&Period, Timestamp)> {
        self.0.iter().zip(self.0.iter().skip(1).map(|period| period.since).chain([Timestamp::MAX]))
    }

    /// Returns the time up to which the record has forgotten the schedules.
    pub(super) fn forgotten_until(&self) -> Timestamp {
        self.0.first().map_or(Timestamp::MIN, |period| period.since)
    }

    /// Returns the time after this one at which the job is next paused or resumed.
    pub(super) fn next_switch(&self, time: Timestamp) -> Timestamp {
        let is_paused = self.is_paused_at(time);
        let other = self.0.iter().find(|period| period.since >= time && period.paused != is_paused);
        other.map_or(Timestamp::MAX, |period| period.since)
    }

    /// Returns the record of the due times from `first` up to `until`, and the last of them.
    pub(super) fn left_out(&self, first: Timestamp, until: Timestamp, reason: Reason) -> (v1::LeftOut, Timestamp) {
        let last = self.last_between(first, until).unwrap_or(first);
        let later =
            self.with_ends().map(|(period, end)| count(&period.schedules, first.max(period.since), last.min(end)));
        let record = v1::LeftOut {
            first: Some(wire_time(first)),
            last: Some(wire_time(last)),
            count: later.sum::<Option<u64>>().map_or(0, |later| 1 + later),
            reason: reason.into(),
            ..Default::default()
        };
        (record, last)
    }

    /// Returns the last due time after `from` and up to `until` that is in no pause.
    pub(super) fn last_unpaused(&self, from: Timestamp, until: Timestamp) -> Option<Timestamp> {
        let unpaused = self.with_ends().filter(|(period, _)| !period.paused);
        unpaused.filter_map(|(period, end)| self.last_between(from.max(period.since), until.min(end))).last()
    }

    pub(super) fn is_paused_at(&self, time: Timestamp) -> bool {
        self.0.iter().rfind(|period| period.since < time).is_some_and(|period| period.paused)
    }

    /// Returns the first due time after a moment; `None` at the end of the calendar.
    pub(super) fn after(&self, time: Timestamp) -> Option<Timestamp> {
        self.with_ends().filter(|(_, end)| time < *end).find_map(|(period, end)| {
            let times = period.schedules.iter().filter_map(|schedule| schedule.after(time.max(period.since)));
            times.min().filter(|due| *due <= end)
        })
    }

    /// Returns the due times after a moment, in order.
    pub(super) fn all_after(&self, time: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::successors(self.after(time), |due| self.after(*due))
    }

    /// Returns the last due time after `from` and up to `until`. It halves the interval, however many there are.
    pub(super) fn last_between(&self, from: Timestamp, until: Timestamp) -> Option<Timestamp> {
        if from >= until {
            return None;
        }
        let next = |second| self.after(Timestamp::from_second(second).ok()?).filter(|due| *due <= until);
        let (mut low, mut high) = (from.as_second(), until.as_second());
        while high - low > 1 {
            let middle = low.midpoint(high);
            if next(middle).is_some() {
                low = middle;
            } else {
                high = middle;
            }
        }
        next(low)
    }

    /// Returns the time that this machine has for a run, if other tzdata has given that run another due time.
    pub(super) fn shifted(&self, due: Timestamp) -> Option<Timestamp> {
        let later = self.after(due.checked_sub(SECOND).ok()?)?;
        if later == due || self.zone_name() == "UTC" || due <= self.0.last()?.since {
            return None;
        }
        let distance = |time: &Timestamp| time.duration_since(due).abs();
        let earlier = self.last_between(due.checked_sub(MAX_SHIFT).ok()?, due);
        earlier.into_iter().chain([later]).min_by_key(distance).filter(|time| distance(time) <= MAX_SHIFT)
    }

    /// Returns the due time of the run after this one, which is never the same run by other tzdata.
    pub(super) fn following(&self, due: Timestamp) -> Option<Timestamp> {
        self.after(self.shifted(due).map_or(due, |own| own.max(due)))
    }
}

fn parse_all(texts: &[String], zone: Option<&str>) -> Result<Vec<Schedule>, String> {
    texts.iter().map(|text| Schedule::parse(text, zone)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("{time}Z").parse().unwrap()
    }

    fn in_berlin(text: &str) -> Timetable {
        Timetable::parse(&[text.into()], Some("Europe/Berlin")).unwrap()
    }

    #[test]
    fn last_due_time_is_found_among_millions() {
        let timetable = in_berlin("*/2 * * * * *");
        let last = |from, until| timetable.last_between(at(from), at(until));
        assert_eq!(last("2020-01-01T00:00", "2027-01-01T00:00:03.5"), Some(at("2027-01-01T00:00:02")));
        assert_eq!(last("2027-01-01T00:00:01", "2027-01-01T00:00:02"), Some(at("2027-01-01T00:00:02")));
        assert_eq!(last("2027-01-01T00:00:02", "2027-01-01T00:00:03"), None);
        assert_eq!(last("2027-01-01T00:00:09", "2027-01-01T00:00:03"), None);
    }

    #[test]
    fn each_period_has_its_own_due_times() {
        let (old, new) = ("@every 10s", "@every 4s;@every 6s");
        let periods = [(50, new, true), (40, new, false), (30, new, true), (20, new, false), (15, old, false)];
        let periods = periods.map(|(seconds, texts, paused)| v1::job::Period {
            since: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            schedules: texts.split(';').map(str::to_owned).collect(),
            paused,
            ..Default::default()
        });
        let timetable = Timetable::of(&periods).unwrap();
        let all = timetable.all_after(Timestamp::UNIX_EPOCH).take(12);
        let (paused, unpaused): (Vec<_>, Vec<_>) = all.partition(|due| timetable.is_paused_at(*due));
        let seconds = |times: Vec<Timestamp>| times.into_iter().map(Timestamp::as_second).collect::<Vec<_>>();
        assert_eq!((seconds(unpaused), seconds(paused)), (vec![10, 20, 24, 28, 30, 42, 44, 48], vec![32, 36, 40, 52]));
    }

    #[test]
    fn run_by_other_tzdata_is_neither_repeated_nor_followed_by_a_gap() {
        for due in ["2027-01-01T00:30", "2027-01-01T01:30", "2027-01-01T02:30"] {
            assert_eq!(in_berlin("30 2 * * *").following(at(due)), Some(at("2027-01-02T01:30")), "{due}");
        }
    }
}
