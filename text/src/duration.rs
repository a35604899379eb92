//! Durations as people write them in flags, manifests and configurations, and read them in tables.

use std::time::Duration;

use crate::look_alike;

/// The units with their microseconds and their spellings. Case does not matter.
const UNITS: [(u64, &[&str]); 6] = [
    (1_000, &["ms", "msec", "msecs", "millisecond", "milliseconds"]),
    (1_000_000, &["s", "sec", "secs", "second", "seconds"]),
    (60_000_000, &["m", "min", "mins", "minute", "minutes"]),
    (3_600_000_000, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400_000_000, &["d", "day", "days"]),
    (604_800_000_000, &["w", "week", "weeks"]),
];
/// The number of decimals that count. Further ones are less than a microsecond in every unit.
const MAX_DECIMALS: usize = 18;
/// The number of characters of a wrong text that an error quotes.
const MAX_QUOTED_CHARS: usize = 60;

/// Parses a duration such as `15s`, `500ms`, `1m30s`, `1.5h`, `2d` or `1 min 30 s`, to the microsecond. A number other
/// than 0 needs a unit, because seconds and milliseconds are easily confused. `sdk-tests/durations.json` has the
/// grammar.
///
/// # Errors
/// A sentence that says what is wrong, and how to write a duration.
pub fn parse(text: &str) -> Result<Duration, String> {
    let quoted: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let wrong = |cause: Option<String>| {
        let cause = cause.or_else(|| Some(format!("it has {}", look_alike::first(text, |c| !c.is_whitespace())?)));
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        format!("{quoted:?} is not a duration such as 15s, 500ms, 1m30s, 2h or 1d{cause}")
    };
    let (mut rest, mut micros) = (text.trim(), 0_u128);
    match rest {
        "" => return Err(wrong(None)),
        "0" => return Ok(Duration::ZERO),
        _ if rest.len() <= MAX_QUOTED_CHARS && rest.parse::<f64>().is_ok() && rest.chars().all(is_of_number) => {
            return Err(format!("{quoted:?} has no unit: write {rest}s or {rest}ms"));
        }
        _ => {}
    }
    while !rest.is_empty() {
        let (number, after) = split(rest, is_of_number);
        let (unit, after) = split(after.trim_start(), |c| c.is_ascii_alphabetic());
        micros = micros.saturating_add(term(number, unit).map_err(wrong)?);
        rest = after.trim_start();
    }
    let seconds = u64::try_from(micros / 1_000_000).map_err(|_| wrong(Some("it is too long".to_owned())))?;
    Ok(Duration::from_secs(seconds) + Duration::from_micros((micros % 1_000_000) as u64))
}

fn is_of_number(c: char) -> bool {
    c.is_ascii_digit() || matches!(c, '.' | ',')
}

/// Splits off the characters at the beginning that pass a test.
fn split(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Returns the microseconds of one number with its unit. An error has the cause, if there is one worth naming.
fn term(number: &str, unit: &str) -> Result<u128, Option<String>> {
    let (whole, decimals) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let has_comma = number.contains(',');
    let lacks_digits =
        if has_comma { whole.is_empty() || decimals.is_empty() } else { whole.is_empty() && decimals.is_empty() };
    if lacks_digits || decimals.contains(['.', ',']) {
        return Err(None);
    }
    if has_comma && decimals.len() == 3 {
        return Err(Some("a comma before three digits may mark thousands or decimals; drop it, or use a point".into()));
    }
    if unit == "M" {
        return Err(Some("M may mean minutes or months; write m for minutes".into()));
    }
    let is_it = |(_, names): &&(u64, &[&str])| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
    let unit = u128::from(UNITS.iter().find(is_it).ok_or(None)?.0);
    let value = |digits: &str| {
        digits.bytes().fold(0_u128, |value, digit| value.saturating_mul(10).saturating_add(u128::from(digit - b'0')))
    };
    let decimals = &decimals[..decimals.len().min(MAX_DECIMALS)];
    let scale = decimals.bytes().fold(1_u128, |scale, _| scale * 10);
    Ok(value(whole).saturating_mul(unit).saturating_add((value(decimals) * unit + scale / 2) / scale))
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
    fn durations_are_read_as_the_shared_vectors_say() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk-tests/durations.json");
        let vectors: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
        let [taken, refused] = ["taken", "refused"].map(|key| vectors[key].as_array().unwrap());
        assert!(taken.len() > 20 && refused.len() > 20);
        for case in taken {
            let micros = case["us"].as_u64().unwrap();
            assert_eq!(parse(case["text"].as_str().unwrap()), Ok(Duration::from_micros(micros)), "{case}");
        }
        for case in refused {
            let error = parse(case["text"].as_str().unwrap()).unwrap_err();
            let says = match case["cause"].as_str().unwrap() {
                "no_unit" => "has no unit",
                "ambiguous" => " may m",
                "too_long" => "too long",
                _ => "such as 15s",
            };
            assert!(error.contains(says), "{case}: {error}");
        }
    }

    #[test]
    fn error_says_how_to_write_a_duration() {
        assert_eq!(parse("15"), Err("\"15\" has no unit: write 15s or 15ms".into()));
        assert!(parse("1\u{200b}5s").unwrap_err().ends_with("it has a zero-width space (U+200B)"));
        assert!(parse(&"9".repeat(100_000)).unwrap_err().len() < 200);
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
