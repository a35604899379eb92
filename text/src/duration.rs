//! Durations as people write them in flags, manifests and configurations, and read them in tables.

use std::time::Duration;

use jiff::{SpanRelativeTo, fmt::friendly::SpanParser};

use crate::look_alike;

/// The number of characters of a wrong text that an error quotes.
const MAX_QUOTED_CHARS: usize = 60;

/// Parses a duration such as `15s`, `500ms`, `1m30s`, `1.5h`, `2d` or `1 min 30 s`, to the microsecond. The grammar is
/// jiff's "friendly" format in any case, without signs, `HH:MM:SS`, months and years. A number other than 0 needs a
/// unit, because seconds and milliseconds are easily confused.
///
/// # Errors
/// A sentence that says what is wrong, and how to write a duration.
pub fn parse(text: &str) -> Result<Duration, String> {
    let quoted: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let wrong = |cause: &str| format!("{quoted:?} is not a duration such as 15s, 500ms, 1m30s, 2h or 1d: {cause}");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.len() <= MAX_QUOTED_CHARS
        && text.parse::<f64>().is_ok()
        && text.chars().all(|c| matches!(c, '0'..='9' | '.'))
    {
        return Err(format!("{quoted:?} has no unit: write {text}s or {text}ms"));
    }
    if text.split(',').skip(1).any(|after| after.bytes().take_while(u8::is_ascii_digit).count() == 3) {
        return Err(wrong("a comma before three digits may mark thousands or decimals; drop it, or use a point"));
    }
    if text.split(|c: char| !c.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err(wrong("M may mean minutes or months; write m for minutes"));
    }
    // `--since 03:12:00` is a time of day, and `--since +5m` does not mean five minutes ago.
    let span = SpanParser::new().parse_span(text.to_ascii_lowercase()).ok().filter(|_| !text.contains([':', '+']));
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let Some(exact) = signed.and_then(|signed| Duration::try_from(signed).ok()) else {
        return Err(match look_alike::first(&text, |_| true) {
            Some(found) => wrong(&format!("it has {found}")),
            None if text.split(|c: char| !c.is_ascii_digit()).any(|digits| digits.len() > 11) => {
                wrong("it is too long")
            }
            None => wrong("put larger units first, and use a fraction such as 0.5 only in a last unit of up to hours"),
        });
    };
    Ok(Duration::from_secs(exact.as_secs()) + Duration::from_micros((u64::from(exact.subsec_nanos()) + 500) / 1_000))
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

    /// The shared vectors omit these, because Python's SDK reads them differently.
    #[test]
    fn spellings_are_those_of_jiff() {
        assert_eq!(["250us", "1ms, 5µs"].map(parse), [250, 1_005].map(|us| Ok(Duration::from_micros(us))));
        for text in [".5s", "5.s", "30s1m", "1s1s", "1.5d", "1.5h30m"] {
            assert!(parse(text).unwrap_err().contains("put larger units first"), "{text}");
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
