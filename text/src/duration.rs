//! Durations in flags, manifests and configurations.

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
}
