//! Explains endings in plain sentences, for `tenure why` and the console. Everything here is a pure function.

mod explanation;
#[cfg(test)]
mod tests;
pub(crate) mod together;
mod unused;
mod words;

use tenure_lease::UnixMillis;
use tenure_proto::v1;

pub(crate) use self::{
    explanation::{Awaited, Question, explain, explain_wait},
    unused::unused_grants,
};
use crate::{
    replica::endings::cause::Period,
    storage::wire::public::{duration_ms, duration_to_wire, timestamp_ms},
};

/// What came after an ownership period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Holder {
        name: String,
        acquired: UnixMillis,
    },
    /// The lease has not been granted since.
    Nobody,
    /// The history has a gap after the period.
    Unknown,
}

/// Fills in the fields of a period's ending that are derived from its facts. Does nothing if the period has not ended.
pub(crate) fn complete(hold: &mut v1::Hold, next: &Next, now: UnixMillis) {
    if hold.end_time.is_none() {
        return;
    }
    // The lease table alone knows the last renewal of a lease that expired.
    let of_table = || v1::Ending { last_renew_time: hold.renew_time, incomplete: true, ..Default::default() };
    let mut ending = hold.ending.take().unwrap_or_else(|| Box::new(of_table()));
    let verdict = period(hold, &ending).verdict();
    ending.set_cause(verdict.cause);
    ending.inferred = verdict.inferred;
    let until = match next {
        Next::Holder { name, acquired } => {
            ending.next_holder.clone_from(name);
            Some(*acquired)
        }
        Next::Nobody => Some(now),
        Next::Unknown => None,
    };
    let stopped_ms = period(hold, &ending).stop().at_ms;
    ending.without_holder = until.map(|until| duration_to_wire(until.0.saturating_sub(stopped_ms)));
    hold.ending = Some(ending);
}

fn period<'a>(hold: &v1::Hold, ending: &'a v1::Ending) -> Period<'a> {
    let acquire_ms = timestamp_ms(hold.acquire_time).unwrap_or(0);
    Period { reason: hold.end_reason(), acquire_ms, end_ms: end_ms(hold), ending }
}

pub(crate) fn end_ms(hold: &v1::Hold) -> u64 {
    timestamp_ms(hold.end_time).unwrap_or(0)
}

/// Returns the milliseconds between a time and the change of holder that followed a period. A change lasts from when
/// the holder stopped until the next grant.
fn distance_ms(hold: &v1::Hold, at: UnixMillis) -> u64 {
    let Some(ending) = &hold.ending else { return u64::MAX };
    let stopped_ms = period(hold, ending).stop().at_ms;
    let over_ms = end_ms(hold).max(stopped_ms.saturating_add(duration_ms(ending.without_holder)));
    stopped_ms.saturating_sub(at.0).max(at.0.saturating_sub(over_ms))
}

/// Chooses the period to explain among complete ones, newest first: the last that ended, or the one whose change is
/// nearest to a time.
pub(crate) fn choose(holds: &[v1::Hold], at: Option<UnixMillis>) -> Option<&v1::Hold> {
    let mut ended = holds.iter().filter(|hold| hold.ending.is_some());
    match at {
        // Of two changes without a pause between them, the first is the reason for the second.
        Some(at) => ended.rev().min_by_key(|hold| distance_ms(hold, at)),
        None => ended.next(),
    }
}
