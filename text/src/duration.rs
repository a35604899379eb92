//! Durations as people write them in flags, manifests and configurations, and read them in tables.

use std::time::Duration;

/// Parses a duration such as `15s`, `500ms`, `1m30s`, `1.5h` or `2d`, to the microsecond. A number other than 0 needs a
/// unit, because seconds and milliseconds are easily confused.
///
/// # Errors
/// A sentence that says how to write a duration.
pub fn parse(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration such as 15s, 500ms, 1m30s, 2h or 1d");
    let is_of_number = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut micros) = (text.trim(), 0.0_f64);
    match rest {
        "" => return Err(wrong()),
        "0" => return Ok(Duration::ZERO),
        _ if rest.chars().all(is_of_number) => return Err(format!("{text:?} has no unit: write {rest}s or {rest}ms")),
        _ => {}
    }
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_of_number(c)).ok_or_else(wrong)?);
        let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let unit_micros = match unit.trim() {
            "ms" => 1e3,
            "s" => 1e6,
            "m" => 60e6,
            "h" => 3_600e6,
            "d" => 86_400e6,
            _ => return Err(wrong()),
        };
        micros += number.parse::<f64>().map_err(|_| wrong())? * unit_micros;
        rest = after;
    }
    // Rounding removes the binary error of fractions such as 0.1. A number that is too large saturates.
    let micros = micros.round() as u128;
    let seconds = u64::try_from(micros / 1_000_000).map_err(|_| wrong())?;
    Ok(Duration::from_secs(seconds) + Duration::from_micros((micros % 1_000_000) as u64))
}

/// Returns a time span as kubectl shows ages: with two units at most, and only one once the second tells little.
#[must_use]
pub fn age(seconds: u64) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    const YEAR: u64 = 365 * DAY;
    let two = |unit: u64, name: &str, rest: u64, rest_name: &str| match seconds % unit / rest {
        0 => format!("{}{name}", seconds / unit),
        more => format!("{}{name}{more}{rest_name}", seconds / unit),
    };
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 => two(MINUTE, "m", 1, "s"),
        600..10_800 => format!("{}m", seconds / MINUTE),
        _ if seconds < 8 * HOUR => two(HOUR, "h", MINUTE, "m"),
        _ if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        _ if seconds < 8 * DAY => two(DAY, "d", HOUR, "h"),
        _ if seconds < 2 * YEAR => format!("{}d", seconds / DAY),
        _ if seconds < 8 * YEAR => two(YEAR, "y", DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        for (text, micros) in [
            ("15s", 15_000_000),
            ("500ms", 500_000),
            ("0.25ms", 250),
            ("1m30s", 90_000_000),
            ("1m 30s", 90_000_000),
            (" 1 s ", 1_000_000),
            ("1.5h", 5_400_000_000),
            ("0.1s", 100_000),
            (".5s", 500_000),
            ("2d", 172_800_000_000),
            ("0", 0),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_micros(micros)), "{text}");
        }
    }

    #[test]
    fn error_says_how_to_write_a_duration() {
        assert_eq!(parse("15"), Err("\"15\" has no unit: write 15s or 15ms".into()));
        let huge = format!("{}s", "9".repeat(400));
        for text in
            ["", "s", "-1s", "1x", "1.2.3s", "1s ms", "1m30", "5 weeks", "99999999999999999999s", &huge, "1µs", "s15"]
        {
            assert!(parse(text).is_err_and(|error| error.contains("such as 15s")), "{text}");
        }
    }

    #[test]
    fn ages_look_like_those_of_kubectl() {
        for (seconds, text) in [
            (0, "0s"),
            (119, "119s"),
            (180, "3m"),
            (185, "3m5s"),
            (605, "10m"),
            (10_800, "3h"),
            (11_000, "3h3m"),
            (100_000, "27h"),
            (200_000, "2d7h"),
            (800_000, "9d"),
            (70_000_000, "2y80d"),
            (300_000_000, "9y"),
        ] {
            assert_eq!(age(seconds), text, "{seconds}");
        }
    }
}
