//! Writes times, names and sentences for explanations.

use tenure_lease::UnixMillis;
use tenure_proto::v1;
use tenure_text::escape::shown;

use crate::storage::wire::public::{duration_ms, timestamp_ms};

/// Writes a time in UTC, with its date unless that is today's.
pub(super) fn time(at_ms: u64, now: UnixMillis) -> String {
    const DAY_MS: u64 = 86_400_000;
    let format = if at_ms / DAY_MS == now.0 / DAY_MS { "%T UTC" } else { "%F %T UTC" };
    let at = i64::try_from(at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.map_or_else(|| "an unknown time".to_owned(), |at| at.strftime(format).to_string())
}

pub(super) fn span(ms: u64) -> String {
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        s @ ..10 => format!("{s}.{} s", ms % 1_000 / 100),
        s @ ..120 => format!("{s} s"),
        s @ ..7_200 => format!("{} min", s / 60),
        s @ ..172_800 => format!("{} h", s / 3_600),
        s => format!("{} days", s / 86_400),
    }
}

pub(super) fn outage(outage: &v1::Outage, now: UnixMillis) -> String {
    let start = time(timestamp_ms(outage.start_time).unwrap_or(0), now);
    format!("the cluster had no quorum for {} from {start}", span(duration_ms(outage.duration)))
}

pub(super) fn requester(by: &v1::Requester) -> String {
    match (by.waiter.as_str(), by.principal.as_str(), by.address.as_str()) {
        ("", "", "") => "an unidentified client".to_owned(),
        ("", "", address) => format!("an unauthenticated client at {}", shown(address)),
        ("", principal, "") => shown(principal).into_owned(),
        ("", principal, address) => format!("{} at {}", shown(principal), shown(address)),
        (waiter, ..) => format!("the higher-priority waiter {}", shown(waiter)),
    }
}

/// Writes a holder's message in parentheses. It is untrusted, so it is quoted in a way that it cannot escape from.
pub(super) fn aside(message: &str) -> String {
    if message.is_empty() {
        return String::new();
    }
    format!(" (\"{}\")", shown(&message.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Makes a sentence of a clause, which must not begin with a name.
pub(super) fn sentence(clause: &str) -> String {
    let mut characters = clause.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).chain(['.']).collect()
}
