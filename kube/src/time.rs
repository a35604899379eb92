//! Times as text and as microseconds since 1970.

use jiff::Timestamp;

/// Reads a time by RFC 3339 with 0 to 9 digits after the second and with any offset. Digits after the microsecond are cut
/// off.
///
/// Kubernetes takes exactly six digits for the times of a lease. We take what JavaScript, Python and people write, too.
///
/// # Errors
/// Returns the reason that follows "cannot be handled as a Lease".
pub(crate) fn parse(text: &str) -> Result<i64, String> {
    let bytes = text.as_bytes();
    // The parser takes other forms of ISO 8601, too.
    let is_rfc_3339 = [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')]
        .iter()
        .all(|(position, separator)| bytes.get(*position) == Some(separator))
        && bytes.iter().all(|byte| byte.is_ascii_digit() || b"-+:.TZ".contains(byte));
    match text.parse::<Timestamp>() {
        Ok(time) if is_rfc_3339 => Ok(time.as_microsecond()),
        _ => Err(format!(
            "parsing time {}: it must be an RFC 3339 time, such as 2026-01-02T15:04:05.000000Z",
            tenure_lease::quoted(text)
        )),
    }
}

/// Tells whether a text that [`parse`] has read is what [`micro`] or [`seconds`] would write.
pub(crate) fn is_as_written(text: &str, micro: bool) -> bool {
    text.len() == if micro { 27 } else { 20 } && text.ends_with('Z') && !text.starts_with("0001")
}

/// Returns a time in UTC with six digits after the second, or `None` if it is outside the years 1 to 9999.
///
/// The beginning of year 1 is the empty time of Go, which stands for no time at all.
pub(crate) fn micro(micros: i64) -> Option<String> {
    in_range(micros).map(|time| format!("{time:.6}"))
}

/// Returns a time in UTC in whole seconds, or `None` if it is outside the years 1 to 9999.
pub(crate) fn seconds(micros: i64) -> Option<String> {
    in_range(micros).map(|time| format!("{:.0}", time))
}

/// Returns a time, or `None` if it is outside the years 1 to 9999.
pub(crate) fn in_range(micros: i64) -> Option<Timestamp> {
    /// The beginning of year 1.
    const EMPTY: i64 = -62_135_596_800_000_000;
    Timestamp::from_microsecond(micros).ok().filter(|_| micros > EMPTY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_may_have_0_to_9_digits_and_any_offset() {
        for (text, written) in [
            ("2023-12-02T10:00:00Z", "2023-12-02T10:00:00.000000Z"),
            ("2023-12-02T10:00:00.5Z", "2023-12-02T10:00:00.500000Z"),
            ("2023-12-02T10:00:00.123Z", "2023-12-02T10:00:00.123000Z"),
            ("2023-12-02T10:00:00.123456789Z", "2023-12-02T10:00:00.123456Z"),
            ("2026-01-01T02:00:00.000000+02:00", "2026-01-01T00:00:00.000000Z"),
            ("1969-12-31T23:59:59.999999Z", "1969-12-31T23:59:59.999999Z"),
        ] {
            assert_eq!(parse(text).map(micro), Ok(Some(written.to_owned())), "{text}");
        }
        assert_eq!(parse("0001-01-01T00:00:00Z").map(micro), Ok(None));
        assert_eq!(parse("2026-01-02T03:04:05.999999Z").map(seconds), Ok(Some("2026-01-02T03:04:05Z".to_owned())));
    }

    #[test]
    fn other_texts_are_no_times() {
        for text in
            ["", "now", "2023-12-02", "2023-12-02 10:00:00Z", "2023-13-02T10:00:00Z", "2023-12-02T10:00:00", "é"]
        {
            let reason = parse(text).expect_err(text);
            assert!(reason.starts_with(&format!("parsing time {text:?}: it must be")), "{reason}");
        }
        assert!(parse("2023-12-02T10:00:00+01:00[Europe/Paris]").is_err());
    }
}
