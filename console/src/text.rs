//! Writes times, numbers and reasons for people.

use tenure_lease::{EndReason, HoldResult, JobState, LeaseState, UnixMillis};
pub(crate) use tenure_text::escape::shown;

/// Returns the address of the screen of a lease. Names need no escaping.
pub(crate) fn path(namespace: &str, name: &str) -> String {
    format!("/ui/leases/{namespace}/{name}")
}

/// Makes a sentence of the message of an error.
pub(crate) fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).chain(['.']).collect()
}

/// Writes milliseconds in their two largest units.
pub(crate) fn span(ms: u64) -> String {
    match ms / 1_000 {
        0 => format!("{ms} ms"),
        s @ ..10 => format!("{s}.{} s", ms % 1_000 / 100),
        s @ ..60 => format!("{s} s"),
        s @ ..3_600 => format!("{} min {} s", s / 60, s % 60),
        s @ ..86_400 => format!("{} h {} min", s / 3_600, s % 3_600 / 60),
        s => format!("{} d {} h", s / 86_400, s % 86_400 / 3_600),
    }
}

/// Writes the time between two readings of wall clocks, which may disagree.
pub(crate) fn between(from: UnixMillis, to: UnixMillis) -> String {
    span(to.0.saturating_sub(from.0))
}

/// Writes a time in UTC, in a form of `strftime`.
pub(crate) fn time_as(time: UnixMillis, form: &str) -> String {
    let time = i64::try_from(time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map(|time| time.strftime(form).to_string()).unwrap_or_default()
}

pub(crate) fn date(time: UnixMillis) -> String {
    time_as(time, "%F %T UTC")
}

/// Writes a time in UTC shortly: with its seconds if it is of today, and with its day otherwise.
pub(crate) fn moment(time: UnixMillis, now: UnixMillis) -> String {
    const DAY_MS: u64 = 86_400_000;
    time_as(time, if time.0 / DAY_MS == now.0 / DAY_MS { "%T" } else { "%b %-d %R" })
}

/// Writes a number with commas between its thousands.
pub(crate) fn count(n: u64) -> String {
    if n < 1_000 { n.to_string() } else { format!("{},{:03}", count(n / 1_000), n % 1_000) }
}

/// Writes a number with a noun whose plural ends in s.
pub(crate) fn counted(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(n), if n == 1 { "" } else { "s" })
}

/// Says how work went. The message is the holder's, and may have any characters.
pub(crate) fn result(result: &HoldResult) -> String {
    let word = match (result.failed, result.code) {
        (false, _) => "succeeded".to_owned(),
        (true, 0) => "failed".to_owned(),
        (true, code) => format!("exit {code}"),
    };
    if result.message.is_empty() { word } else { format!("{word}: {}", result.message) }
}

pub(crate) const fn job_state(state: JobState) -> &'static str {
    match state {
        JobState::Failing => "failing",
        JobState::Overdue => "overdue",
        JobState::WithoutRunner => "without a runner",
        JobState::Paused => "paused",
        JobState::Running => "running",
        JobState::Idle => "idle",
    }
}

pub(crate) const fn state(state: LeaseState) -> &'static str {
    match state {
        LeaseState::Held => "held",
        LeaseState::Free => "free",
        LeaseState::Expired => "expired",
    }
}

/// Returns the word for the end of a hold, which is also the class of its colour, and a sentence about it.
pub(crate) const fn ending(reason: Option<EndReason>) -> (&'static str, &'static str) {
    match reason {
        None => ("held", "Current holder."),
        Some(EndReason::Released) => ("released", "Released by the holder."),
        Some(EndReason::Expired) => ("expired", "Not renewed in time."),
        Some(EndReason::Reclaimed) => ("reclaimed", "Taken over under the same name."),
        Some(EndReason::Revoked) => ("revoked", "Revoked by an operator."),
        Some(EndReason::Unclaimed) => ("unclaimed", "Grant not claimed in time."),
        Some(EndReason::Preempted) => ("preempted", "Did not step down in time."),
        Some(_) => ("ended", "No longer held."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_numbers_are_short() {
        let spans = [999, 1_250, 59_999, 61_000, 3_660_000, 90_000_000].map(span);
        assert_eq!(spans, ["999 ms", "1.2 s", "59 s", "1 min 1 s", "1 h 1 min", "1 d 1 h"]);
        assert_eq!(count(1_002_003), "1,002,003");
    }
}
