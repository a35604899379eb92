//! Reads the next due time that runners of 0.1.2 publish as holder data, such as `{"nextDue":"2027-01-31T02:30:00Z"}`.
//!
//! Those runners wrote only this form, so it needs no JSON or calendar library.

use super::time::UnixMillis;

pub(crate) fn next_due(holder_data: &[u8]) -> Option<UnixMillis> {
    let (_, rest) = std::str::from_utf8(holder_data).ok()?.split_once(r#""nextDue""#)?;
    let (time, _) = rest.trim_start_matches([':', ' ']).strip_prefix('"')?.split_once("Z\"")?;
    let parts = time.split(['-', 'T', ':']).map(|part| part.parse::<u16>().ok().map(u64::from));
    let [year @ 1970..=9999, month @ 1..=12, day @ 1..=31, hour, minute, second] =
        parts.collect::<Option<Vec<_>>>()?[..]
    else {
        return None;
    };
    Some(UnixMillis((((days_since_1970(year, month, day) * 24 + hour) * 60 + minute) * 60 + second) * 1_000))
}

const fn days_since_1970(year: u64, month: u64, day: u64) -> u64 {
    // In a year that begins with March, the leap day comes last, and any five months have 153 days.
    let years = if month < 3 { year - 1 } else { year };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    years * 365 + years / 4 - years / 100 + years / 400 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_in_the_form_of_the_runners_is_read() {
        let read = |time: &str| next_due(format!(r#"{{"timeZone":"UTC","nextDue":"{time}"}}"#).as_bytes());
        for (time, seconds) in [
            ("1970-01-01T00:00:01Z", 1),
            ("2028-02-29T02:30:00Z", 1_835_404_200),
            ("2100-03-01T00:00:00Z", 4_107_542_400),
        ] {
            assert_eq!(read(time), Some(UnixMillis(seconds * 1_000)), "{time}");
        }
        for time in ["", "soon", "1969-12-31T00:00:00Z", "2028-13-01T00:00:00Z", "2028-01-00T00:00:00Z", "2028-01-01Z"]
        {
            assert_eq!(read(time), None, "{time}");
        }
    }
}
