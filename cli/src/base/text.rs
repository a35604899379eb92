//! Parses and formats the durations, times, tokens and labels that users type and read.

use std::time::{Duration, SystemTime};

use jiff::{Timestamp, Unit};
pub(crate) use tenure_text::escape::shown;

/// Parses a duration, and rounds it to the whole milliseconds that the cluster keeps.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let offer = |why| {
        // ISO 8601 has the same units, but M means months before its T.
        let iso = text.strip_prefix('P').filter(|rest| rest.split('T').next().is_some_and(|date| !date.contains('M')));
        let plain = iso.map(|rest| rest.replace('T', "").to_lowercase());
        match plain.filter(|plain| tenure_text::duration::parse(plain).is_ok()) {
            Some(plain) => format!("{why}: write {plain}"),
            None => why,
        }
    };
    let rounded = tenure_text::duration::parse(text).map_err(offer)?.saturating_add(Duration::from_micros(500));
    Ok(Duration::new(rounded.as_secs(), rounded.subsec_millis() * 1_000_000))
}

/// Parses the retention of a lease that a command creates.
pub(crate) fn parse_retention(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("forever") {
        return Err(
            "to keep a lease forever, use a manifest with spec.retention: forever (see `tenure apply`)".to_owned()
        );
    }
    parse_duration(text)
}

/// Parses the `KEY=VALUE` of `--label`.
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not KEY=VALUE")),
    }
}

/// Parses a token as `acquire` prints it.
pub(crate) fn parse_token(text: &str) -> Result<u64, String> {
    let digits = text.trim_start_matches('\u{feff}').trim();
    digits
        .strip_suffix(".0")
        .unwrap_or(digits)
        .parse()
        .ok()
        .filter(|token| *token > 0)
        .ok_or_else(|| format!("{text:?} is not a token: use the number that `tenure acquire` printed"))
}

/// Formats a duration with at most two units: `500ms`, `12.3s`, `5m12s`, `3h5m`, `2d4h`.
pub(crate) fn short(duration: Duration) -> String {
    let ms = duration.as_millis();
    let seconds = ms / 1_000;
    let pair = |big: u128, unit: &str, small: u128, sub: &str| {
        if small == 0 { format!("{big}{unit}") } else { format!("{big}{unit}{small}{sub}") }
    };
    match seconds {
        0 => format!("{ms}ms"),
        1..60 if ms % 1_000 < 100 => format!("{seconds}s"),
        1..60 => format!("{seconds}.{}s", ms % 1_000 / 100),
        60..3_600 => pair(seconds / 60, "m", seconds % 60, "s"),
        3_600..86_400 => pair(seconds / 3_600, "h", seconds / 60 % 60, "m"),
        _ => pair(seconds / 86_400, "d", seconds / 3_600 % 24, "h"),
    }
}

/// Formats a number with its noun: `1 shard`, `2 shards`.
pub(crate) fn counted(count: u32, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats an age as kubectl does: one or two units, with less precision for greater ages.
pub(crate) fn age(from: Timestamp, now: Timestamp) -> String {
    tenure_text::duration::age(u64::try_from(now.as_second() - from.as_second()).unwrap_or(0))
}

/// Converts a time of the API. An invalid one is `None`.
pub(crate) fn timestamp(wire: Option<&prost_types::Timestamp>) -> Option<Timestamp> {
    wire.and_then(|t| Timestamp::new(t.seconds, t.nanos).ok())
}

/// Converts a time for the SDK.
pub(crate) fn system_time(time: Timestamp) -> SystemTime {
    time.try_into().expect("the system time of Linux and macOS covers the years -9999 to 9999")
}

/// Converts a time for a request.
pub(crate) fn wire_time(time: Timestamp) -> prost_types::Timestamp {
    system_time(time).into()
}

/// Formats a time as RFC 3339 with whole seconds.
pub(crate) fn to_the_second(time: Timestamp) -> String {
    time.round(Unit::Second).unwrap_or(time).to_string()
}

/// Formats a time as RFC 3339 with milliseconds.
pub(crate) fn to_the_millisecond(time: Timestamp) -> String {
    time.round(Unit::Millisecond).unwrap_or(time).to_string()
}

/// Converts a duration of the API. A negative or invalid one is `None`.
pub(crate) fn duration(wire: Option<&prost_types::Duration>) -> Option<Duration> {
    let nanos = |d: &prost_types::Duration| u32::try_from(d.nanos).ok().filter(|nanos| *nanos < 1_000_000_000);
    wire.and_then(|d| Some(Duration::new(u64::try_from(d.seconds).ok()?, nanos(d)?)))
}

/// Converts a duration for the API. One that does not fit becomes 136 years.
pub(crate) fn wire(duration: Duration) -> prost_types::Duration {
    duration.try_into().unwrap_or(prost_types::Duration { seconds: i64::from(u32::MAX), nanos: 0 })
}

/// Formats a duration as the JSON of proto3 does: in seconds, with the decimals that it has.
pub(crate) fn json_duration(duration: Duration) -> String {
    let text = format!("{}.{:09}", duration.as_secs(), duration.subsec_nanos());
    format!("{}s", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats the time between two times, for the HELD-FOR column.
pub(crate) fn between(from: Timestamp, to: Timestamp) -> String {
    let rounded = (to - from).round(Unit::Millisecond).unwrap_or_default();
    short(rounded.try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_may_have_passed_through_other_programs() {
        for text in ["1838470498952221", " 1838470498952221\r", "\u{feff}1838470498952221", "1838470498952221.0"] {
            assert_eq!(parse_token(text), Ok(1_838_470_498_952_221), "{text:?}");
        }
        assert!(["0", "1.5", "1.83847E+15", "1.000"].iter().all(|text| parse_token(text).is_err()));
    }

    #[test]
    fn durations_are_whole_milliseconds() {
        assert_eq!(["1.0004s", "1.0006s"].map(parse_duration), [1_000, 1_001].map(|ms| Ok(Duration::from_millis(ms))));
    }

    #[test]
    fn durations_are_written_short() {
        let write = |ms: u64| short(Duration::from_millis(ms));
        let all = [0, 999, 1_000, 12_345, 60_000, 312_000, 3_600_000, 11_100_000, 187_200_000].map(write);
        assert_eq!(all, ["0ms", "999ms", "1s", "12.3s", "1m", "5m12s", "1h", "3h5m", "2d4h"]);
        assert_eq!(json_duration(Duration::from_millis(1_500)), "1.5s");
        assert_eq!(json_duration(Duration::from_secs(100)), "100s");
    }

    #[test]
    fn time_in_the_future_has_no_age() {
        let [early, late] = [100, 225].map(|second| Timestamp::from_second(second).unwrap());
        assert_eq!([age(early, late), age(late, early)], ["2m5s", "0s"]);
    }
}
