//! Turns the answers of a cluster into records of a history. Every test that records goes through here.
//!
//! An answer that the contract does not allow (an enum without a value, an empty result) says nothing about what
//! happened, so it becomes [`Outcome::Unknown`], and [`broken_contract`] finds it again: such a run has failed.

use std::time::Duration;

use tenure_checker::history::{Change, ChangeKind, EndReason, LeaseState, LeaseView, Outcome, ReleaseOutcome};
use tenure_client::{
    Error,
    v1::{self, acquire_response, event, hold, lease, release_response, renew_result},
};

const BROKEN_CONTRACT: &str = "contract broken: ";

fn broken(what: &str) -> Outcome {
    Outcome::Unknown { error: format!("{BROKEN_CONTRACT}{what}") }
}

/// Returns what was wrong with an answer that no cluster may give.
#[must_use]
pub fn broken_contract(outcome: &Outcome) -> Option<&str> {
    if let Outcome::Unknown { error } = outcome { error.strip_prefix(BROKEN_CONTRACT) } else { None }
}

/// Returns a duration of the wire in milliseconds, 0 if it is unset or negative.
pub fn milliseconds<D: TryInto<Duration>>(duration: Option<D>) -> u64 {
    let duration = duration.and_then(|duration| duration.try_into().ok()).unwrap_or_default();
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the revision of an answer, 0 if the answer has no header.
fn revision(header: Option<&v1::ResponseHeader>) -> u64 {
    header.map_or(0, |header| header.revision)
}

/// Returns the reason for which a hold ended. `None`: the answer gives none.
#[must_use]
pub const fn end_reason(reason: hold::EndReason) -> Option<EndReason> {
    Some(match reason {
        hold::EndReason::Unspecified => return None,
        hold::EndReason::Released => EndReason::Released,
        hold::EndReason::Expired => EndReason::Expired,
        hold::EndReason::Reclaimed => EndReason::Reclaimed,
        hold::EndReason::Revoked => EndReason::Revoked,
        hold::EndReason::Unclaimed => EndReason::Unclaimed,
        hold::EndReason::Barred => EndReason::Barred,
        hold::EndReason::Detached => EndReason::Detached,
        hold::EndReason::UnknownToken => EndReason::UnknownToken,
        hold::EndReason::WrongLease => EndReason::WrongLease,
        hold::EndReason::Preempted => EndReason::Preempted,
        hold::EndReason::AlreadyDone => EndReason::AlreadyDone,
    })
}

fn full_name(lease: &v1::Lease) -> String {
    format!("{}/{}", lease.namespace, lease.name)
}

/// Returns a lease as an answer shows it.
#[must_use]
pub fn state(lease: &v1::Lease) -> LeaseView {
    LeaseView {
        lease: full_name(lease),
        state: match lease.state() {
            lease::State::Held => LeaseState::Held,
            lease::State::Expired => LeaseState::Expired,
            lease::State::Free | lease::State::Unspecified => LeaseState::Free,
        },
        holder: lease.holder.clone(),
        token: lease.token,
        duration_ms: milliseconds(lease.duration),
        revision: lease.revision,
        renew_revision: lease.renew_revision,
        create_revision: lease.create_revision,
        waiters: lease.waiters,
    }
}

/// Returns the change that an event of a watch shows.
///
/// `None`: the event has no type or no lease. The watch then lacks that change, which the checker finds.
#[must_use]
pub fn change(event: &v1::Event) -> Option<Change> {
    let lease = event.lease.as_ref()?;
    let kind = match event.r#type() {
        event::Type::Created => ChangeKind::Created,
        event::Type::Acquired => ChangeKind::Acquired,
        event::Type::Renewed => ChangeKind::Renewed,
        event::Type::Released => ChangeKind::Released,
        event::Type::Expired => ChangeKind::Expired,
        event::Type::Updated => ChangeKind::Updated,
        event::Type::Deleted => ChangeKind::Deleted,
        event::Type::Unspecified => return None,
    };
    Some(Change {
        revision: event.revision,
        kind,
        lease: full_name(lease),
        token: lease.token,
        // The event of a deletion shows the lease as it was, and the history as it is.
        holder: if kind == ChangeKind::Deleted { String::new() } else { lease.holder.clone() },
        duration_ms: milliseconds(lease.duration),
        create_revision: lease.create_revision,
        previous_holder: event.previous_holder.clone(),
        reason: end_reason(event.reason()),
        revoked: lease.revoked && kind != ChangeKind::Deleted,
    })
}

/// One answer on the stream of an acquire.
#[derive(Clone, Debug, PartialEq)]
pub enum Acquired {
    /// The request waits at this position of the queue; more answers follow. An offer of shards has the position 0.
    Queued(u32),
    /// The request is decided.
    Decided(Outcome),
}

/// Returns what an answer to an acquire says.
#[must_use]
pub fn acquired(answer: &v1::AcquireResponse) -> Acquired {
    let revision = revision(answer.header.as_ref());
    Acquired::Decided(match &answer.result {
        Some(acquire_response::Result::Queued(queued)) => return Acquired::Queued(queued.position),
        Some(acquire_response::Result::Offered(_)) => return Acquired::Queued(0),
        Some(acquire_response::Result::Granted(v1::Granted { lease: Some(lease), must_renew, valid_for })) => {
            let valid_for_ms = milliseconds(*valid_for);
            Outcome::Granted { lease: state(lease), must_renew: *must_renew, valid_for_ms, revision }
        }
        Some(acquire_response::Result::Granted(_)) => broken("a grant without its lease"),
        // A lease that was deleted meanwhile is shown as none.
        Some(acquire_response::Result::Denied(denied)) => {
            Outcome::Denied { lease: denied.lease.as_ref().map(state).unwrap_or_default(), revision }
        }
        Some(acquire_response::Result::Ended(ended)) => match end_reason(ended.reason()) {
            Some(reason) => Outcome::Ended { token: ended.token, reason },
            None => broken("a request ended without a reason"),
        },
        None => broken("an answer to Acquire without a result"),
    })
}

/// Returns what the answer to one renewal of a message says. `answer` is the whole message.
#[must_use]
pub fn renewed(answer: &v1::RenewResponse, at: usize) -> Outcome {
    match answer.results.get(at).and_then(|result| result.result.as_ref()) {
        Some(renew_result::Result::Renewed(renewed)) => {
            Outcome::Renewed { duration_ms: milliseconds(renewed.duration), revision: revision(answer.header.as_ref()) }
        }
        Some(renew_result::Result::Lost(lost)) => match end_reason(lost.reason()) {
            Some(reason) => {
                Outcome::Lost { reason, holder: Some(lost.holder.clone()).filter(|holder| !holder.is_empty()) }
            }
            None => broken("a hold lost without a reason"),
        },
        None => broken("a renewal without a result"),
    }
}

/// Tells whether the answer to one renewal of a message asks its holder to yield.
#[must_use]
pub fn asks_to_yield(answer: &v1::RenewResponse, at: usize) -> bool {
    let result = answer.results.get(at).and_then(|result| result.result.as_ref());
    matches!(result, Some(renew_result::Result::Renewed(renewed)) if renewed.yield_in.is_some())
}

/// Returns what the answer to a release says.
#[must_use]
pub fn released(answer: &v1::ReleaseResponse) -> Outcome {
    let did = match answer.outcome() {
        release_response::Outcome::Released => ReleaseOutcome::Released,
        release_response::Outcome::AlreadyReleased => ReleaseOutcome::AlreadyReleased,
        release_response::Outcome::NotHolder => ReleaseOutcome::NotHolder,
        release_response::Outcome::Barred => ReleaseOutcome::Barred,
        release_response::Outcome::Unspecified => return broken("a release without an outcome"),
    };
    Outcome::Released { did, lease: answer.lease.as_ref().map(state), revision: revision(answer.header.as_ref()) }
}

/// Returns what the answer to a revocation says.
#[must_use]
pub fn revoked(answer: &v1::RevokeResponse) -> Outcome {
    let did = if answer.revoked_token == 0 { ReleaseOutcome::NotHolder } else { ReleaseOutcome::Released };
    Outcome::Released { did, lease: answer.lease.as_ref().map(state), revision: revision(answer.header.as_ref()) }
}

/// Returns what the answer to one item of an Abandon says. `answer` is the whole message.
#[must_use]
pub fn abandoned(answer: &v1::AbandonResponse, at: usize) -> Outcome {
    let outcome = answer.outcomes.get(at).copied().unwrap_or_default();
    released(&v1::ReleaseResponse { header: answer.header.clone(), outcome, ..Default::default() })
}

/// Returns what a completion says that has failed with this error, or with none.
#[must_use]
pub fn completed(error: Option<&Error>) -> Outcome {
    match error {
        None => Outcome::Completed,
        Some(error) if error.reason() == Some("HOLD_ENDED") => {
            let named = error.failure().metadata.get("reason").and_then(|name| hold::EndReason::from_str_name(name));
            let lost = |reason| Outcome::Lost { reason, holder: None };
            named.and_then(end_reason).map_or_else(|| broken("a completion refused without a reason"), lost)
        }
        Some(error) => failed(error),
    }
}

/// Returns what the answer to a get says.
#[must_use]
pub fn got(answer: &v1::GetResponse) -> Outcome {
    Outcome::Got { lease: answer.lease.as_ref().map(state), revision: revision(answer.header.as_ref()) }
}

/// Returns what the answer to a put says.
#[must_use]
pub fn put(answer: &v1::PutResponse) -> Outcome {
    match &answer.lease {
        Some(lease) => Outcome::Put { lease: state(lease), revision: revision(answer.header.as_ref()) },
        None => broken("a put without its lease"),
    }
}

/// Returns what the answer to a delete says.
#[must_use]
pub fn deleted(answer: &v1::DeleteResponse) -> Outcome {
    match &answer.lease {
        Some(lease) => Outcome::Deleted { lease: state(lease), revision: revision(answer.header.as_ref()) },
        None => broken("a delete without its lease"),
    }
}

/// Returns what the answer to a list says.
#[must_use]
pub fn listed(answer: &v1::ListResponse) -> Outcome {
    Outcome::Listed { leases: answer.leases.iter().map(state).collect(), revision: revision(answer.header.as_ref()) }
}

/// Returns what a call of the SDK that failed says: whether it may have taken effect.
#[must_use]
pub fn failed(error: &Error) -> Outcome {
    match error {
        Error::OutcomeUnknown(_) => unknown(error),
        _ => Outcome::Refused { reason: error.reason().map_or_else(|| error.to_string(), ToOwned::to_owned) },
    }
}

/// Returns the outcome of a call without an answer: it may have taken effect, or may still do so.
#[must_use]
pub fn unknown(error: impl ToString) -> Outcome {
    Outcome::Unknown { error: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_without_an_outcome_says_nothing_and_breaks_the_contract() {
        let outcome = released(&v1::ReleaseResponse::default());
        assert!(matches!(outcome, Outcome::Unknown { .. }), "{outcome:?}");
        assert_eq!(broken_contract(&outcome), Some("a release without an outcome"));
        let answer = v1::ReleaseResponse { outcome: 99, ..v1::ReleaseResponse::default() };
        assert_eq!(released(&answer), outcome, "an outcome that this build does not know is no other one");
    }

    #[test]
    fn event_without_a_type_is_no_change() {
        let event = v1::Event { lease: Some(v1::Lease::default()), revision: 7, ..v1::Event::default() };
        assert_eq!(change(&event), None);
        let created = v1::Event { r#type: event::Type::Created.into(), ..event };
        assert_eq!(change(&created).map(|change| (change.revision, change.kind)), Some((7, ChangeKind::Created)));
    }

    #[test]
    fn end_without_a_reason_says_nothing_and_breaks_the_contract() {
        let lost = v1::RenewResult { result: Some(renew_result::Result::Lost(v1::Lost::default())) };
        let renewal = v1::RenewResponse { results: vec![lost], ..v1::RenewResponse::default() };
        let ended = v1::AcquireResponse {
            result: Some(acquire_response::Result::Ended(v1::Ended::default())),
            ..v1::AcquireResponse::default()
        };
        let Acquired::Decided(ended) = acquired(&ended) else { panic!("an end is a decision") };
        for outcome in [renewed(&renewal, 0), renewed(&renewal, 1), ended] {
            assert!(broken_contract(&outcome).is_some(), "{outcome:?}");
        }
    }

    #[test]
    fn call_without_an_answer_breaks_no_contract() {
        assert_eq!(broken_contract(&unknown("the connection broke")), None);
    }
}
