//! Finds the renewals that nobody waits for. These are routine, and may wait a moment to share an entry with others
//! (docs/decisions/routine-renewals.md).

use std::time::Duration;

use super::ReplicaParts;
use crate::ports::admission::Caller;

/// The milliseconds since the previous renewal on its connection from which a renewal can be routine. A client that
/// renews one lease after the other would otherwise wait for each.
const MIN_SILENCE_MS: u64 = 1_000;
/// The milliseconds that each of its holds must have left. A grant that waits for its claim has less.
const MIN_LEFT_MS: u64 = 3_000;
/// The same in an overload. Renewals are late then, and an entry for each would make all of them later still.
const MIN_LEFT_IN_OVERLOAD_MS: u64 = 1_000;
/// The largest number of its holds. More are worth an entry of their own.
const MAX_HOLDS: usize = 16;

/// Notes a renewal on a connection, and tells whether it is routine.
pub(super) fn is_routine(parts: &ReplicaParts, caller: &Caller, tokens: &[u64]) -> bool {
    let silence_ms = caller.note_renewal(parts.clock.readings().monotonic_raw_ns / 1_000_000);
    if !parts.config.batch_renewals {
        return false;
    }
    let is_overloaded = parts.members.queue_delay.is_overloaded_for(Duration::ZERO);
    // A renewal must not wait for the table while an entry is being applied.
    may_wait(silence_ms, is_overloaded, tokens, |token| parts.applied_state.table.try_read()?.time_left_ms(token))
}

fn may_wait(
    silence_ms: Option<u64>,
    is_overloaded: bool,
    tokens: &[u64],
    time_left_ms: impl Fn(u64) -> Option<u64>,
) -> bool {
    let min_left_ms = if is_overloaded { MIN_LEFT_IN_OVERLOAD_MS } else { MIN_LEFT_MS };
    silence_ms.is_some_and(|ms| ms >= MIN_SILENCE_MS)
        && tokens.len() <= MAX_HOLDS
        && tokens.iter().all(|token| time_left_ms(*token).is_some_and(|ms| ms >= min_left_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_renewal_in_no_hurry_may_wait() {
        // Each token here is the time that its hold has left.
        let known = |token| (token > 0).then_some(token);
        assert!(may_wait(Some(1_000), false, &[3_000; MAX_HOLDS], known));
        assert!(!may_wait(None, false, &[10_000], known), "the first one on its connection");
        assert!(!may_wait(Some(999), false, &[10_000], known), "one of a series");
        assert!(!may_wait(Some(5_000), false, &[10_000, 2_000], known), "a claim");
        assert!(!may_wait(Some(5_000), false, &[10_000, 0], known), "a hold that this replica does not know yet");
        assert!(!may_wait(Some(5_000), false, &[10_000; MAX_HOLDS + 1], known), "a batch");
        assert!(may_wait(Some(5_000), true, &[1_000], known) && !may_wait(Some(5_000), true, &[999], known));
    }
}
