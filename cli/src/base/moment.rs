//! Parses a time in the past, as people write it on a command line.

use jiff::{Timestamp, ToSpan as _, civil, tz::TimeZone};

use super::clock;

/// Parses the value of `--at`, `--since` or `--until`.
pub(crate) fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text, clock::now(), TimeZone::system()).filter(|time| time.as_second() >= 0).ok_or_else(|| {
        "write a time such as 03:12, '03:12 UTC' or 2027-01-04T03:12:00Z, or a time ago such as 10m".to_owned()
    })
}

fn parse_at(text: &str, now: Timestamp, local: TimeZone) -> Option<Timestamp> {
    let text = text.trim();
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    if let Ok(ago) = tenure_text::duration::parse(text.trim_end_matches("ago").trim_end()) {
        return now.checked_sub(ago).ok();
    }
    let (text, zone) = match text.strip_suffix("UTC").or_else(|| text.strip_suffix('Z')) {
        Some(rest) => (rest.trim_end(), TimeZone::UTC),
        None => (text, local),
    };
    if let Some(time) = time_of_day(text) {
        // It means the last time that the clock showed this.
        let today = now.to_zoned_datetime(zone.clone()).date();
        let on = |date: civil::Date| zone.to_timestamp(date.to_datetime(time)).ok();
        return on(today).filter(|time| *time <= now).or_else(|| on(today.checked_sub(1.day()).ok()?));
    }
    zone.to_timestamp(text.parse().ok()?).ok()
}

/// Parses a time without a date. Unlike jiff's parser, it never drops a date or an offset.
fn time_of_day(text: &str) -> Option<civil::Time> {
    ["%H:%M", "%H:%M:%S%.f"].into_iter().find_map(|format| civil::Time::strptime(format, text).ok())
}

#[cfg(test)]
mod tests {
    use jiff::tz::offset;

    use super::*;

    #[test]
    fn a_time_is_local_unless_it_names_a_zone() {
        let now = "2027-01-04T10:00:00Z".parse().unwrap();
        let parsed = |text| parse_at(text, now, TimeZone::fixed(offset(2))).map(|time| time.to_string());
        for (text, expected) in [
            ("03:12", "2027-01-04T01:12:00Z"),
            ("3:12:07", "2027-01-04T01:12:07Z"),
            ("12:01", "2027-01-03T10:01:00Z"),
            ("03:12:07 UTC", "2027-01-04T03:12:07Z"),
            ("03:12Z", "2027-01-04T03:12:00Z"),
            ("2027-01-02 03:12", "2027-01-02T01:12:00Z"),
            ("2027-01-02 03:12:07 UTC", "2027-01-02T03:12:07Z"),
            ("2027-01-02T03:12:07.5-01:00", "2027-01-02T04:12:07.5Z"),
            ("2027-01-02", "2027-01-01T22:00:00Z"),
            ("90m", "2027-01-04T08:30:00Z"),
            ("10m ago", "2027-01-04T09:50:00Z"),
        ] {
            assert_eq!(parsed(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["", "yesterday", "25:00", "03:12+01:00", "03:12 CET", "2027-13-01", "312"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
