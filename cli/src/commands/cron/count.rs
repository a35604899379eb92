//! Counts due times without visiting each, so that a year of `* * * * * *` takes a few milliseconds.
//!
//! Two local days have equally many due times if each schedule is first due at the same time of both, or in neither. The
//! same holds for hours and minutes. So one of each kind is counted, and its number is used for the others.

use std::collections::HashMap;

use jiff::Timestamp;

use super::schedule::Schedule;

/// The seconds of a day, an hour and a minute.
const UNITS: [i64; 3] = [86_400, 3_600, 60];
/// The number of searches for a due time after which a count is given up. One schedule needs about two for each day.
const MAX_SEARCHES: usize = 50_000;

/// Returns the number of seconds after `from` and up to `until` in which any of these schedules is due; `None` if that
/// takes too long, as it can with several intervals that seldom meet.
pub(super) fn count(schedules: &[Schedule], from: Timestamp, until: Timestamp) -> Option<u64> {
    let mut counter = Counter { schedules, known: HashMap::new(), searches_left: MAX_SEARCHES };
    counter.count(from.as_second() + 1, until.as_second() + 1, &UNITS)
}

/// All its times are seconds since 1970.
struct Counter<'a> {
    schedules: &'a [Schedule],
    /// The number of due times in a unit, by its length and the first second of it in which each schedule is due.
    known: HashMap<(i64, Vec<Option<i64>>), u64>,
    searches_left: usize,
}

impl Counter<'_> {
    /// Returns the first due time of each schedule from `start` on and before `end`.
    fn firsts(&self, start: i64, end: i64) -> impl Iterator<Item = Option<i64>> {
        self.schedules.iter().map(move |schedule| {
            let due = schedule.after(Timestamp::from_second(start - 1).ok()?)?;
            Some(due.as_second()).filter(|due| *due < end)
        })
    }

    fn count(&mut self, mut start: i64, end: i64, units: &[i64]) -> Option<u64> {
        let mut total = 0;
        while let Some(due) = self.firsts(start, end).flatten().min() {
            self.searches_left = self.searches_left.checked_sub(2 * self.schedules.len())?;
            let Some((&unit, smaller)) = units.split_first() else {
                total += 1;
                start = due + 1;
                continue;
            };
            let zone = &self.schedules[0].zone;
            let time = |second| Timestamp::from_second(second).unwrap_or(Timestamp::MIN);
            let begin = due - (due + i64::from(zone.to_offset(time(due)).seconds())).rem_euclid(unit);
            let stop = begin + unit;
            let keeps_offset =
                zone.following(time(begin - 1)).next().is_none_or(|change| change.timestamp() >= time(stop));
            total += if begin >= start && stop <= end && keeps_offset {
                self.count_whole(begin, unit, smaller)?
            } else {
                self.count(start.max(begin), stop.min(end), smaller)?
            };
            start = stop;
        }
        Some(total)
    }

    fn count_whole(&mut self, begin: i64, unit: i64, smaller: &[i64]) -> Option<u64> {
        let kind = (unit, self.firsts(begin, begin + unit).map(|first| Some(first? - begin)).collect());
        if let Some(count) = self.known.get(&kind) {
            return Some(*count);
        }
        let count = self.count(begin, begin + unit, smaller)?;
        self.known.insert(kind, count);
        Some(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedules(texts: &str, zone: &str) -> Vec<Schedule> {
        texts.split(';').map(|text| Schedule::parse(text, Some(zone)).unwrap()).collect()
    }

    fn at(time: &str) -> Timestamp {
        format!("{time}Z").parse().unwrap()
    }

    #[test]
    fn count_is_that_of_the_list_also_when_the_offset_changes() {
        for zone in ["UTC", "Europe/Berlin", "Australia/Lord_Howe", "America/Havana"] {
            for texts in ["*/20 * * * *", "10,40 0-2 * * *", "@every 1h7m;30 2 * * sun", "*/30 5 2 * * *;0 */6 * * *"] {
                for (from, until) in
                    [("2027-03-26T11:07:09", "2027-04-06T03:00"), ("2027-10-29T00:00", "2027-11-09T01:20")]
                {
                    let (schedules, from, until) = (schedules(texts, zone), at(from), at(until));
                    let after = |time: &Timestamp| schedules.iter().filter_map(|schedule| schedule.after(*time)).min();
                    let listed = std::iter::successors(after(&from), after).take_while(|due| *due <= until).count();
                    assert_eq!(count(&schedules, from, until), Some(listed as u64), "{texts} in {zone} from {from}");
                }
            }
        }
    }

    #[test]
    fn every_second_of_a_year_is_counted() {
        for texts in ["@every 1s", "* * * * * *", "@every 2s;1/2 * * * * *"] {
            let count = count(&schedules(texts, "Europe/Berlin"), at("2027-01-01T00:00"), at("2028-01-01T00:00"));
            assert_eq!(count, Some(365 * 86_400), "{texts}");
        }
        let seldom_meet = schedules("@every 1s;@every 61s;@every 67s;@every 71s", "UTC");
        assert_eq!(count(&seldom_meet, at("2027-01-01T00:00"), at("2028-01-01T00:00")), None);
    }
}
