//! Parses durations and sizes as people write them: "50ms", "1.5s", "24h"; "64MiB".

use std::{fmt, marker::PhantomData, time::Duration};

use serde::{Deserialize, Deserializer, de};

/// A [`Duration`] written as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DurationText(pub(super) Duration);

/// A number of bytes written as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ByteSizeText(pub(super) u64);

/// Splits "1.5KiB" into thousandths of the number and the unit.
fn split(text: &str) -> Option<(u64, &str)> {
    let unit_at = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (number, unit) = text.split_at(unit_at);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if fraction.is_empty() || fraction.len() > 3 || !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let thousandths = format!("{fraction:0<3}").parse::<u64>().ok()?;
    Some((whole.parse::<u64>().ok()?.checked_mul(1000)?.checked_add(thousandths)?, unit.trim_start()))
}

pub(super) trait FromText: Sized {
    const EXPECTED: &'static str;
    fn from_text(text: &str) -> Option<Self>;

    /// Returns a better message for a wrong text than that it is not what was expected.
    fn cause(_text: &str) -> Option<String> {
        None
    }
}

impl FromText for DurationText {
    const EXPECTED: &'static str = "a duration with its unit (ms, s, m, h, d), such as \"50ms\", \"1.5s\" or \"1m30s\"";

    fn from_text(text: &str) -> Option<Self> {
        // Sums and multiples of these durations must fit into a `Duration`.
        tenure_text::duration::parse(text).ok().filter(|duration| u64::try_from(duration.as_micros()).is_ok()).map(Self)
    }

    fn cause(text: &str) -> Option<String> {
        tenure_text::duration::parse(text).err()
    }
}

impl FromText for ByteSizeText {
    const EXPECTED: &'static str = "a size with its unit (B, KiB, MiB, GiB), such as \"64MiB\"";

    fn from_text(text: &str) -> Option<Self> {
        let (thousandths, unit) = split(text.trim())?;
        let unit = match unit.to_ascii_lowercase().as_str() {
            "b" => 1_u64,
            "kib" | "ki" => 1 << 10,
            "mib" | "mi" => 1 << 20,
            "gib" | "gi" => 1 << 30,
            _ => return None,
        };
        Some(Self(thousandths.checked_mul(unit)? / 1000))
    }
}

struct Text<T>(PhantomData<T>);

impl<T: FromText> de::Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        T::from_text(text)
            .ok_or_else(|| T::cause(text).map_or_else(|| E::invalid_value(de::Unexpected::Str(text), &self), E::custom))
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Text(PhantomData))
    }
}

impl<'de> Deserialize<'de> for ByteSizeText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(Text(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_write_them() {
        let ms = |text| DurationText::from_text(text).map(|span| span.0.as_millis());
        assert_eq!(ms("50ms"), Some(50));
        assert_eq!([ms("1 s"), ms("1m30s"), ms("2d")], [Some(1_000), Some(90_000), Some(172_800_000)]);
        for wrong in ["", "50", "5 months", "9999999999999999s"] {
            assert_eq!(ms(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        assert_eq!(ByteSizeText::from_text("64MiB"), Some(ByteSizeText(64 << 20)));
        assert_eq!(ByteSizeText::from_text("1.5KiB"), Some(ByteSizeText(1536)));
        assert_eq!(["64 mib", "64Mi"].map(ByteSizeText::from_text), [Some(ByteSizeText(64 << 20)); 2]);
        assert_eq!(ByteSizeText::from_text("64MB"), None);
    }
}
