//! Turns the refusals and failures of the parts of a replica into a `tonic::Status` with one of the reasons of
//! `ports/reasons.rs`.

use std::collections::HashMap;

use tenure_lease::{Compacted, QuotaKind, QuotaScope, Refusal, quoted};
use tenure_proto::{peer::v1 as peer, v1};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::list_slots::{MAX_LISTS, MAX_LISTS_OF_SOURCE, TooManyLists};
pub(crate) use crate::ports::reasons::*;
use crate::{
    cluster::members::MembershipError,
    replica::{
        read::ReadError,
        watch::{WatchError, WatchLimit},
        write::{SubmitError, rules::Violation},
    },
};

/// Makes one status of all rules that a request breaks.
pub(crate) fn invalid(violations: Vec<tonic_types::FieldViolation>) -> Status {
    let text: Vec<String> = violations.iter().map(named_once).collect();
    let mut details = ErrorDetails::with_error_info(INVALID_REQUEST.name, DOMAIN, HashMap::new());
    details.set_bad_request(violations);
    // The text is sent twice in headers of limited size: as the message, and in the details.
    let mut text = text.join("; ");
    if text.len() > 1_024 {
        text.truncate(text.floor_char_boundary(1_000));
        text.push_str(" … (and more)");
    }
    Status::with_error_details(INVALID_REQUEST.code, text, details)
}

/// Returns the description of a broken rule, which begins with the name of the field.
fn named_once(violation: &tonic_types::FieldViolation) -> String {
    let tonic_types::FieldViolation { field, description, .. } = violation;
    if description.split(' ').next() == Some(field) { description.clone() } else { format!("{field}: {description}") }
}

/// Adds a reason to a status that has none. Such statuses come from tonic, health and reflection, which refuse messages
/// that they cannot decode, and unknown calls and services.
pub(crate) fn reasoned(bare: Status) -> Status {
    let reason = match bare.code() {
        // tonic answers a message that it cannot decode with INTERNAL, and one that is too long with OUT_OF_RANGE. The
        // handlers never use these codes without a reason.
        Code::Internal | Code::InvalidArgument | Code::OutOfRange => INVALID_REQUEST,
        Code::Unimplemented => UNKNOWN_CALL,
        Code::NotFound => UNKNOWN_SERVICE,
        Code::ResourceExhausted => OVERLOADED,
        _ => OUTCOME_UNKNOWN,
    };
    let message = if bare.message().is_empty() { reason.advice } else { bare.message() };
    reason.status(message)
}

/// Makes the status of an HTTP request that is no call.
pub(crate) fn of_gateway(refusal: tenure_gateway::Refusal) -> Status {
    use tenure_gateway::Refusal;
    match refusal {
        Refusal::Invalid { field, description } => invalid(vec![tonic_types::FieldViolation::new(field, description)]),
        Refusal::UnknownRoute(message) => UNKNOWN_CALL.status(message),
        Refusal::ForeignOrigin => FOREIGN_ORIGIN.status("web pages from another origin may not call this API"),
        Refusal::BrokenAnswer => unknown_answer(),
    }
}

/// Refuses a call, or ends a stream, because this replica is shutting down.
pub(crate) fn shutting_down() -> Status {
    SHUTTING_DOWN.status("this replica is shutting down; retry on another replica")
}

/// Rejects a call, or ends a stream, because this replica sheds its clients.
pub(crate) fn cannot_serve(why: &str) -> Status {
    NO_RAFT_LEADER.status(format!(
        "not applied: no Raft leader could be reached for several seconds ({why}); try another replica"
    ))
}

/// Adds the advice to set `stale` to an error about a missing Raft leader. Only for requests that have this field.
pub(crate) fn suggest_stale(status: Status) -> Status {
    if status.get_details_error_info().is_none_or(|info| info.reason != NO_RAFT_LEADER.name) {
        return status;
    }
    NO_RAFT_LEADER.status(format!("{}; set stale to read this replica's local state", status.message()))
}

/// Refuses a call, or ends a stream, because this replica was removed.
pub(crate) fn removed() -> Status {
    REMOVED_FROM_CLUSTER.status("the cluster has removed this replica: retry on another replica")
}

/// Makes the status of a command that has no outcome.
pub(crate) fn submit(error: &SubmitError) -> Status {
    match error {
        SubmitError::Overloaded => OVERLOADED.status("not applied: the Raft leader's queue is full"),
        SubmitError::NoLeader(waited) => {
            NO_RAFT_LEADER.status(format!("not applied: no Raft leader could be reached within {waited:?}"))
        }
        SubmitError::Unknown => {
            OUTCOME_UNKNOWN.status("it is not known whether this was applied: the Raft leader did not respond in time")
        }
        SubmitError::Cancelled => NO_RAFT_LEADER.status(format!("not applied: {error}")),
        SubmitError::Stopping => shutting_down(),
        SubmitError::Removed => removed(),
        SubmitError::TooNew { .. } => CLUSTER_VERSION_TOO_OLD.status(format!("not applied: {error}")),
        SubmitError::Invalid(violations) => {
            let violation = |violation: &Violation| {
                tonic_types::FieldViolation::new(violation.field.clone(), violation.description.clone())
            };
            invalid(violations.iter().map(violation).collect())
        }
    }
}

/// Makes the status of an Acquire that has no outcome. If the outcome is unknown, the status has the request id
/// (metadata: `request_id`), with which the caller can repeat or release the request. If the id was `minted` by this
/// replica, the replica itself releases what the request may have been granted.
pub(crate) fn acquire(error: &SubmitError, request_id: String, minted: bool) -> Status {
    let what_then = match (error, minted) {
        (SubmitError::Unknown, true) => "this replica will release the lease if it was granted",
        (SubmitError::Unknown, false) => "retry it with the same request_id, or release it",
        _ => return submit(error),
    };
    OUTCOME_UNKNOWN.with(
        format!("it is not known whether this was applied: the Raft leader did not respond in time; {what_then}"),
        [("request_id", request_id)],
    )
}

/// Makes the status of a read that this replica cannot answer.
pub(crate) fn read(error: &ReadError) -> Status {
    match error {
        ReadError::NoLeader(waited) => {
            NO_RAFT_LEADER.status(format!("no Raft leader could be reached within {waited:?}"))
        }
        ReadError::Removed => removed(),
        ReadError::Ahead { asked, reached } => REVISION_UNKNOWN.with(
            format!(
                "this cluster has not reached revision {asked}, and is at {reached}: list again, and watch after the \
                 revision of that response"
            ),
            [("reached", reached.to_string())],
        ),
        ReadError::Behind(waited) => {
            REPLICA_BEHIND.status(format!("this replica has not applied the requested revision within {waited:?}"))
        }
    }
}

/// Makes the status of a watch that would miss changes.
pub(crate) fn compacted(compacted: Compacted) -> Status {
    REVISION_COMPACTED.with(
        format!(
            "{compacted}: list again and watch after the revision of that response (the oldest revision to resume from \
             is {})",
            compacted.floor
        ),
        [("floor", compacted.floor.to_string())],
    )
}

/// Makes the status of a watch that could not begin.
pub(crate) fn watch(error: WatchError) -> Status {
    match error {
        WatchError::Compacted(floor) => compacted(floor),
        WatchError::Future(revision) => {
            REPLICA_BEHIND.status(format!("this replica has not applied revision {revision} yet"))
        }
        WatchError::LimitReached(WatchLimit { limit, renewals, per_source }) => {
            let watches = if renewals { "watches with include_renewals" } else { "watches" };
            TOO_MANY_WATCHES.status(match per_source {
                false => format!("this replica cannot accept more {watches} (limit: {limit})"),
                true => format!("this replica cannot accept more {watches} from you (limit: {limit})"),
            })
        }
    }
}

/// Makes the status of a list that would be one too many.
pub(crate) fn too_many_lists(error: TooManyLists) -> Status {
    TOO_MANY_LISTS.status(match error {
        TooManyLists::InAll => format!("this replica is busy with other lists (limit: {MAX_LISTS})"),
        TooManyLists::OfSource => {
            format!("this replica is busy with other lists from you (limit: {MAX_LISTS_OF_SOURCE})")
        }
    })
}

/// Makes the status of a watch whose initial leases were dropped before the client had read them all.
pub(crate) fn beginning_gone() -> Status {
    TOO_MANY_LISTS.status(
        "this replica dropped the initial leases of the watch, because they were read too slowly or other requests \
         needed the memory: restart the watch",
    )
}

/// Makes the status of a command that the lease table refused. The text names the lease as `lease` does.
pub(crate) fn refused(refusal: peer::Refusal, lease: &str) -> Status {
    match crate::storage::wire::outcome::refusal_from_wire(refusal) {
        Some(refusal) => refusal_status(refusal, lease),
        None => {
            UNKNOWN_ANSWER.status("the Raft leader rejected the request for a reason that this replica does not know")
        }
    }
}

pub(super) fn refusal_status(refusal: Refusal, lease: &str) -> Status {
    match refusal {
        Refusal::Inert => RAFT_LEADER_CHANGED.status("not applied: the Raft leader changed"),
        Refusal::NotBootstrapped => NOT_BOOTSTRAPPED.status("the cluster has not been bootstrapped yet"),
        Refusal::NotFound => not_found(lease),
        Refusal::AlreadyExists => {
            LEASE_EXISTS.status(format!("lease {lease} already exists, and must_not_exist was set"))
        }
        Refusal::RevisionMismatch { current } => REVISION_MISMATCH.with(
            format!("lease {lease} is at revision {current}, which is not the if_revision that was sent"),
            [("current", current.to_string())],
        ),
        Refusal::Changed { current } => REVISION_MISMATCH.with(
            format!("lease {lease} is at renew_revision {current}, which is not the value that was sent"),
            [("current", current.to_string())],
        ),
        Refusal::InUse { until } => {
            let state = if until.is_some() {
                "held: release it"
            } else {
                "in use by waiters, or is a paused job with runners: stop them"
            };
            LEASE_IN_USE.status(format!("lease {lease} is {state} first, or set force"))
        }
        Refusal::RequestMismatch => REQUEST_ID_REUSED.status(format!(
            "this request_id was already used for lease {lease}, with different parameters: give each request its own id"
        )),
        Refusal::NamespaceFull { limit } => NAMESPACE_FULL
            .with(format!("the namespace of {lease} is full ({limit} leases)"), [("limit", limit.to_string())]),
        Refusal::QueueFull { limit } => QUEUE_FULL
            .with(format!("the queue of lease {lease} is full ({limit} waiters)"), [("limit", limit.to_string())]),
        Refusal::TooManyEnded { retry_ms } => TOO_MANY_ENDED.retried_after(
            format!(
                "too many ownership periods ended in the namespace of {lease} within five minutes to track them all: \
                 retry when the oldest records have expired"
            ),
            [],
            ms(retry_ms.max(1)),
        ),
        Refusal::HeldByAnother { holder, token, left_ms } => HELD_BY_ANOTHER.with(
            if *holder == *tenure_lease::QUARANTINE_HOLDER {
                format!(
                    "nothing was changed: lease {lease} is in quarantine for up to {left_ms} ms, because a holder from \
                     before a deletion or a restore may still work"
                )
            } else {
                format!(
                    "nothing was changed: lease {lease} is held by {} for another {left_ms} ms unless it is renewed",
                    quoted(&holder)
                )
            },
            [
                ("holder", holder.as_ref().to_owned()),
                ("token", token.to_string()),
                ("expires_in_ms", left_ms.to_string()),
            ],
        ),
        Refusal::QuotaExceeded { scope, kind, limit } => {
            let (quota, things) = match kind {
                QuotaKind::Leases => ("leases", "leases"),
                QuotaKind::Bytes => ("lease_bytes", "bytes of leases"),
                QuotaKind::Waiters => ("waiters", "queue positions"),
            };
            let (scope, whose) = match scope {
                QuotaScope::Principal => ("principal", "you may have".to_owned()),
                QuotaScope::Namespace => ("namespace", format!("the namespace of {lease} may have")),
            };
            QUOTA_EXCEEDED.with(
                format!("nothing was changed: {whose} at most {limit} {things}"),
                [("scope", scope.to_owned()), ("quota", quota.to_owned()), ("limit", limit.to_string())],
            )
        }
        Refusal::WaitedFor { waiters } => LEASE_IN_USE.with(
            format!(
                "nothing was changed: lease {lease} has {waiters} waiters, which take precedence over a holder set by \
                 a put; acquire it with wait_for instead"
            ),
            [("waiters", waiters.to_string())],
        ),
    }
}

/// Makes the status of an acquire that names another number of shards than the one with which its lease is in use.
pub(super) fn shards_mismatch(asked: u32, in_use: u64, lease: &str) -> Status {
    let text = match (asked, in_use) {
        (_, 0) => {
            format!("lease {lease} is in use and is not a group of shards: use another name, or wait until it is free")
        }
        (0, _) => format!(
            "lease {lease} is a group of {in_use} shards, which only its workers can hold: join it, or use another name"
        ),
        _ => format!(
            "group {lease} has {in_use} shards, not {asked}: the number can change once all workers have stopped"
        ),
    };
    SHARDS_MISMATCH.with(text, [("shards", in_use.to_string())])
}

/// Makes the status of a put that declares a hold whose request has ended.
pub(crate) fn hold_ended(ended: &v1::Ended, lease: &str) -> Status {
    let reason = ended.reason().as_str_name();
    let text = match ended.token {
        0 if ended.reason() == v1::hold::EndReason::UnknownToken => format!(
            "nothing was changed: this request for lease {lease} is older than the requests that the cluster still \
             tracks for its client; send it with a new request_id"
        ),
        0 => format!("nothing was changed: this request for lease {lease} was cancelled before it arrived ({reason})"),
        token => format!(
            "nothing was changed by this retry: the request was already granted lease {lease} with token {token}, and \
             that ownership has ended ({reason})"
        ),
    };
    HOLD_ENDED.with(text, [("token", ended.token.to_string()), ("reason", reason.to_owned())])
}

/// Makes the status of a call for a lease that does not exist.
pub(crate) fn not_found(lease: &str) -> Status {
    LEASE_NOT_FOUND.status(format!("there is no lease {lease}"))
}

/// Makes the status of a change of the members that was not made, or may not have been.
pub(crate) fn membership(error: &MembershipError) -> Status {
    let reason = match error {
        MembershipError::NotLeader => RAFT_LEADER_CHANGED,
        MembershipError::NoRaftLeader(_) => NO_RAFT_LEADER,
        MembershipError::NotAMember(_) => MEMBER_NOT_FOUND,
        MembershipError::NewReplicaUnreachable(_) => NEW_REPLICA_UNREACHABLE,
        MembershipError::Refused(_) => MEMBERSHIP_REFUSED,
        MembershipError::OutcomeUnknown(_) => OUTCOME_UNKNOWN,
    };
    reason.status(error.to_string())
}

/// Makes the status of a command whose outcome is of another kind than the command.
pub(crate) fn unknown_answer() -> Status {
    UNKNOWN_ANSWER.status("the Raft leader sent a response that this replica does not understand")
}

pub(crate) fn unread_responses() -> Status {
    TOO_MANY_CALLS.status("too many responses are unread at this replica; read or cancel earlier calls")
}

pub(crate) fn unread_responses_after_write() -> Status {
    OUTCOME_UNKNOWN.status(
        "this may have been applied, but too many responses are unread at this replica; read or cancel earlier calls",
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use tenure_lease::LeaseTime;

    fn reason_of(status: &Status) -> Reason {
        let info = status.get_details_error_info().expect("every error has a reason");
        assert_eq!(info.domain, DOMAIN);
        *TABLE.iter().find(|reason| reason.name == info.reason).expect("every reason is in the table")
    }

    fn check<const N: usize>(cases: [(Status, Reason); N]) {
        for (status, reason) in cases {
            assert_eq!(reason_of(&status), reason);
            assert_eq!(status.code(), reason.code);
            assert_eq!(status.get_details_retry_info().is_some(), reason.retry_after.is_some(), "{}", reason.name);
            assert!(!status.message().is_empty());
        }
    }

    #[test]
    fn every_failure_has_its_reason_and_code() {
        let wait = Duration::from_secs(5);
        let cases = [
            (submit(&SubmitError::Overloaded), OVERLOADED),
            (submit(&SubmitError::NoLeader(wait)), NO_RAFT_LEADER),
            (submit(&SubmitError::Unknown), OUTCOME_UNKNOWN),
            (submit(&SubmitError::Cancelled), NO_RAFT_LEADER),
            (submit(&SubmitError::Stopping), SHUTTING_DOWN),
            (submit(&SubmitError::Removed), REMOVED_FROM_CLUSTER),
            (read(&ReadError::NoLeader(wait)), NO_RAFT_LEADER),
            (read(&ReadError::Behind(wait)), REPLICA_BEHIND),
            (read(&ReadError::Removed), REMOVED_FROM_CLUSTER),
            (read(&ReadError::Ahead { asked: 9, reached: 7 }), REVISION_UNKNOWN),
            (compacted(Compacted { floor: 7 }), REVISION_COMPACTED),
            (watch(WatchError::Future(9)), REPLICA_BEHIND),
            (
                watch(WatchError::LimitReached(WatchLimit { limit: 9, renewals: false, per_source: false })),
                TOO_MANY_WATCHES,
            ),
            (
                watch(WatchError::LimitReached(WatchLimit { limit: 9, renewals: true, per_source: true })),
                TOO_MANY_WATCHES,
            ),
            (too_many_lists(TooManyLists::InAll), TOO_MANY_LISTS),
            (too_many_lists(TooManyLists::OfSource), TOO_MANY_LISTS),
            (beginning_gone(), TOO_MANY_LISTS),
            (unread_responses(), TOO_MANY_CALLS),
            (unread_responses_after_write(), OUTCOME_UNKNOWN),
        ];
        check(cases);
    }

    #[test]
    fn every_refusal_has_its_reason_and_code() {
        let wait = Duration::from_secs(5);
        let cases = [
            (refusal_status(Refusal::Inert, "a/b"), RAFT_LEADER_CHANGED),
            (refusal_status(Refusal::NotBootstrapped, "a/b"), NOT_BOOTSTRAPPED),
            (refusal_status(Refusal::NotFound, "a/b"), LEASE_NOT_FOUND),
            (refusal_status(Refusal::AlreadyExists, "a/b"), LEASE_EXISTS),
            (refusal_status(Refusal::RevisionMismatch { current: 3 }, "a/b"), REVISION_MISMATCH),
            (refusal_status(Refusal::InUse { until: Some(LeaseTime(1)) }, "a/b"), LEASE_IN_USE),
            (refusal_status(Refusal::RequestMismatch, "a/b"), REQUEST_ID_REUSED),
            (refusal_status(Refusal::NamespaceFull { limit: 1 }, "a/b"), NAMESPACE_FULL),
            (refusal_status(Refusal::QueueFull { limit: 1 }, "a/b"), QUEUE_FULL),
            (refusal_status(Refusal::TooManyEnded { retry_ms: 20 }, "a/b"), TOO_MANY_ENDED),
            (
                refusal_status(Refusal::HeldByAnother { holder: "x".into(), token: 3, left_ms: 20 }, "a/b"),
                HELD_BY_ANOTHER,
            ),
            (refusal_status(Refusal::WaitedFor { waiters: 2 }, "a/b"), LEASE_IN_USE),
            (
                refusal_status(
                    Refusal::QuotaExceeded { scope: QuotaScope::Principal, kind: QuotaKind::Leases, limit: 2 },
                    "a/b",
                ),
                QUOTA_EXCEEDED,
            ),
            (reasoned(Status::internal("failed to decode Protobuf message")), INVALID_REQUEST),
            (reasoned(Status::unimplemented("")), UNKNOWN_CALL),
            (reasoned(Status::not_found("service not registered")), UNKNOWN_SERVICE),
            (reasoned(Status::unknown("it broke")), OUTCOME_UNKNOWN),
            (hold_ended(&v1::Ended { token: 3, reason: v1::hold::EndReason::Expired.into() }, "a/b"), HOLD_ENDED),
            (refused(peer::Refusal::default(), "a/b"), UNKNOWN_ANSWER),
            (membership(&MembershipError::NotLeader), RAFT_LEADER_CHANGED),
            (membership(&MembershipError::NoRaftLeader(wait)), NO_RAFT_LEADER),
            (membership(&MembershipError::NotAMember(4)), MEMBER_NOT_FOUND),
            (membership(&MembershipError::NewReplicaUnreachable("why".into())), NEW_REPLICA_UNREACHABLE),
            (membership(&MembershipError::Refused("why".into())), MEMBERSHIP_REFUSED),
            (membership(&MembershipError::OutcomeUnknown("why".into())), OUTCOME_UNKNOWN),
        ];
        check(cases);
    }

    #[test]
    fn numbers_that_a_client_needs_are_in_the_metadata() {
        let info = compacted(Compacted { floor: 7 }).get_details_error_info().unwrap();
        assert_eq!(info.metadata["floor"], "7");
        let info = refusal_status(Refusal::RevisionMismatch { current: 3 }, "a/b").get_details_error_info().unwrap();
        assert_eq!(info.metadata["current"], "3");
        let retry = refusal_status(Refusal::TooManyEnded { retry_ms: 20 }, "a/b").get_details_retry_info().unwrap();
        assert_eq!(retry.retry_delay, Some(Duration::from_millis(20)));
    }

    #[test]
    fn field_is_named_once() {
        let violation = |field: &str, text: &str| tonic_types::FieldViolation::new(field, text);
        let status = invalid(vec![
            violation("duration", "duration is 10ms; it must be 1s to 24h"),
            violation("name", "must be given"),
        ]);
        assert_eq!(status.message(), "duration is 10ms; it must be 1s to 24h; name: must be given");
    }

    #[test]
    fn many_violations_fit_into_a_header() {
        let violations =
            (0..50).map(|n| tonic_types::FieldViolation::new(format!("items[{n}].token"), "é".repeat(40))).collect();
        let status = invalid(violations);
        assert!(status.message().len() < 1_100);
        assert_eq!(reason_of(&status), INVALID_REQUEST);
    }
}
