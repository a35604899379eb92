//! The one place where refusals and failures become `tonic::Status`.
//!
//! A client decides by the `google.rpc.ErrorInfo` reason (domain [`DOMAIN`]), not by the text. The table has the code
//! of each reason, what a caller may conclude from it and what it should do. Every reason but [`OUTCOME_UNKNOWN`] means
//! that the call changed nothing.

use std::{collections::HashMap, time::Duration};

use tenure_lease::{Compacted, QuotaKind, QuotaScope, Refusal, quoted};
use tenure_proto::{peer::v1 as peer, v1};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::list_slots::{MAX_LISTS, MAX_LISTS_OF_SOURCE, TooManyLists};
use crate::{
    members::MembershipError,
    read::ReadError,
    watch::{WatchError, WatchLimit},
    write::{SubmitError, rules::Violation},
};

/// The domain of every ErrorInfo.
pub(crate) const DOMAIN: &str = "tenure.dev";

/// One row of the table of reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reason {
    /// The reason in the ErrorInfo.
    pub(crate) name: &'static str,
    pub(crate) code: Code,
    /// A sentence that tells a client what to do.
    pub(crate) advice: &'static str,
    /// The delay in the RetryInfo. `None`: sending the same again does not help.
    pub(crate) retry_after: Option<Duration>,
}

macro_rules! reasons {
    ($($(#[doc = $meaning:literal])+ $name:ident: $code:ident, retry $retry:expr, $advice:literal;)+) => {
        $($(#[doc = $meaning])+ pub(crate) const $name: Reason =
            Reason { name: stringify!($name), code: Code::$code, advice: $advice, retry_after: $retry };)+

        /// Every reason there is.
        #[cfg(test)]
        pub(crate) const TABLE: &[Reason] = &[$($name),+];

        /// The doc comments of the reasons, in the order of [`TABLE`].
        #[cfg(test)]
        const MEANINGS: &[&str] = &[$(concat!($($meaning),+)),+];
    };
}

const fn ms(ms: u64) -> Option<Duration> {
    Some(Duration::from_millis(ms))
}

reasons! {
    /// A field breaks a rule (BadRequest names each one), or the message is too long or no request of this call.
    INVALID_REQUEST: InvalidArgument, retry None, "Correct the fields that BadRequest names, or else what the text says.";
    /// The same request id was used for this lease and holder with other parameters.
    REQUEST_ID_REUSED: InvalidArgument, retry None, "Use a new request_id for a new request; repeat the old one unchanged.";
    /// There is no such lease.
    LEASE_NOT_FOUND: NotFound, retry None, "Check namespace and name; Acquire and Put create leases.";
    /// The put has must_not_exist, and the lease exists.
    LEASE_EXISTS: AlreadyExists, retry None, "Get the lease, or leave must_not_exist unset.";
    /// The lease is at another revision than if_revision.
    REVISION_MISMATCH: Aborted, retry None, "Get the lease, decide anew, and send its revision (metadata: current).";
    /// The lease is held, or somebody waits for it.
    LEASE_IN_USE: FailedPrecondition, retry None, "Release it first, wait until it runs out, or set force.";
    /// The put declares a hold, and somebody else holds the lease.
    HELD_BY_ANOTHER: FailedPrecondition, retry None, "Nothing was changed. Wait until that hold is over (metadata: holder, token, expires_in_ms), or acquire with wait_for.";
    /// The put's request_id was granted once, or barred, and will not be granted again.
    HOLD_ENDED: FailedPrecondition, retry None, "Nothing was changed by this repeat. Get the lease; send a new request_id to ask anew (metadata: token, reason).";
    /// The namespace has as many leases as its limit allows.
    NAMESPACE_FULL: ResourceExhausted, retry None, "Delete leases, or give them a retention.";
    /// The lease has as many waiters as its limit allows.
    QUEUE_FULL: ResourceExhausted, retry ms(1_000), "Try again later.";
    /// The caller or the namespace has as much as its quota allows.
    QUOTA_EXCEEDED: ResourceExhausted, retry None, "Nothing was changed. Give up some of it, or ask the operator for a larger quota (metadata: scope, quota, limit).";
    /// More holds of this namespace ended within five minutes than can be remembered.
    TOO_MANY_ENDED: ResourceExhausted, retry ms(1_000), "Wait as RetryInfo says; acquire less often.";
    /// The raft leader's queue is full.
    OVERLOADED: ResourceExhausted, retry ms(100), "Not applied. Wait as RetryInfo says, doubling each time.";
    /// This replica is busy with as many calls from the client's address as it allows, or the caller has as many calls or
    /// connections as its quota allows.
    TOO_MANY_CALLS: ResourceExhausted, retry ms(500), "Not applied. Wait for answers before sending more, or ask another replica.";
    /// This replica has as many open watches as it allows, or the caller has as many as its quota allows.
    TOO_MANY_WATCHES: ResourceExhausted, retry ms(1_000), "Watch through another replica.";
    /// This replica is busy with as many lists as it allows, or had no room to keep the leases that a watch begins with
    /// until the client read them.
    TOO_MANY_LISTS: ResourceExhausted, retry ms(500), "Wait as RetryInfo says, or ask another replica; list fewer leases, or less often.";
    /// Requests that have arrived only in part use all the memory that such requests may use.
    TOO_MUCH_UNFINISHED: ResourceExhausted, retry ms(1_000), "Not applied. Send fewer large requests at a time; wait as RetryInfo says.";
    /// The request did not arrive whole in time.
    REQUEST_TOO_SLOW: ResourceExhausted, retry ms(1_000), "Not applied. Send the whole request at once; wait as RetryInfo says.";
    /// The caller sends more calls a second than its quota allows.
    TOO_MANY_REQUESTS: ResourceExhausted, retry ms(1_000), "Not applied. Wait as RetryInfo says; renewals and releases are never refused for this.";
    /// The replica authenticates its callers, and the call came without a certificate or token.
    CREDENTIALS_MISSING: Unauthenticated, retry None, "Show a client certificate of the cluster's authority, or send a token (authorization: Bearer ...).";
    /// The certificate or the token is not accepted here; the text says why.
    CREDENTIALS_INVALID: Unauthenticated, retry None, "Get other credentials from the operator of the cluster.";
    /// The token has expired.
    CREDENTIALS_EXPIRED: Unauthenticated, retry ms(100), "Not applied. Get another token and send the same again; begin streams anew.";
    /// The replica does not have the key of the token's issuer, and is fetching it.
    ISSUER_KEYS_MISSING: Unavailable, retry ms(500), "Not applied. Send the same again, to another replica first.";
    /// No role of the caller allows this.
    RIGHT_MISSING: PermissionDenied, retry None, "Ask the operator for a role that allows it (metadata: verb, namespace, name).";
    /// A browser has sent an HTTP request for a page of another origin, or under a host name that the replica does not know.
    FOREIGN_ORIGIN: PermissionDenied, retry None, "Serve the page and the API through one reverse proxy, or add the name to console.urls.";
    /// No raft leader was reached in time.
    NO_RAFT_LEADER: Unavailable, retry ms(200), "Not applied. Send the same again, to another replica first.";
    /// The replica has not applied in time what it was asked to show.
    REPLICA_BEHIND: Unavailable, retry ms(200), "Ask again, another replica first; check that the revision is of this cluster.";
    /// The replica is shutting down.
    SHUTTING_DOWN: Unavailable, retry ms(10), "Not applied. Send the same to another replica; resume watches and waits there.";
    /// The cluster has removed this replica, which still runs.
    REMOVED_FROM_CLUSTER: Unavailable, retry ms(10), "Not applied. Send the same to another replica, and take this one out of the client's endpoints.";
    /// The same request waits through another stream, or another replica.
    WAIT_MOVED: Aborted, retry None, "Follow the newer stream; this one gets no more answers.";
    /// The cluster has not been founded yet.
    NOT_BOOTSTRAPPED: Unavailable, retry ms(500), "Wait until the first members have found each other.";
    /// The raft leader changed before the call took effect.
    RAFT_LEADER_CHANGED: Unavailable, retry ms(50), "Not applied. Send the same again.";
    /// It is not known whether the change was made.
    OUTCOME_UNKNOWN: DeadlineExceeded, retry None, "Repeat Acquire with the same request_id, Renew and Release as they were; before repeating Put or Delete, Get the lease.";
    /// The replicas no longer keep all changes after that revision.
    REVISION_COMPACTED: OutOfRange, retry None, "List again and watch after the revision of that answer (metadata: floor).";
    /// The cluster has never had that revision, which is of another cluster, or of one that was founded anew.
    REVISION_UNKNOWN: OutOfRange, retry None, "List again and watch after the revision of that answer (metadata: reached).";
    /// The pages of this list are not kept any more, or the replica that keeps them does not answer.
    PAGE_TOKEN_EXPIRED: OutOfRange, retry None, "List again from the first page.";
    /// The members do not allow the change, or the new replica does not fit; the text says which.
    MEMBERSHIP_REFUSED: FailedPrecondition, retry None, "Do what the text says, then repeat the call.";
    /// No member has this node id.
    MEMBER_NOT_FOUND: NotFound, retry None, "Ask for the cluster's status: it lists the members.";
    /// No replica answers at the address of the one to add.
    NEW_REPLICA_UNREACHABLE: Unavailable, retry ms(500), "Not applied. Start it there, then send the same again.";
    /// The call needs a cluster version that a member does not support, or a member did not answer.
    CLUSTER_VERSION_TOO_OLD: FailedPrecondition, retry None, "Not applied. Upgrade or start the member that the text names.";
    /// The client took no piece of a backup for 30 s.
    BACKUP_NOT_READ: Aborted, retry None, "Discard what has arrived, and take another backup.";
    /// There is no such call, or not in that encoding.
    UNKNOWN_CALL: Unimplemented, retry None, "Correct the name of the call, or ask a newer replica.";
    /// Health or reflection does not know that service.
    UNKNOWN_SERVICE: NotFound, retry None, "Ask for a service that reflection lists.";
    /// The raft leader answered something that this replica does not understand.
    UNKNOWN_ANSWER: Internal, retry None, "Upgrade this replica.";
}

impl Reason {
    /// Makes a status with this reason.
    pub(crate) fn status(self, message: impl Into<String>) -> Status {
        self.with(message, [])
    }

    /// Makes a status with this reason and with metadata in its ErrorInfo.
    pub(crate) fn with<const N: usize>(self, message: impl Into<String>, metadata: [(&str, String); N]) -> Status {
        self.retried_after(message, metadata, self.retry_after)
    }

    pub(crate) fn retried_after<const N: usize>(
        self,
        message: impl Into<String>,
        metadata: [(&str, String); N],
        retry_after: Option<Duration>,
    ) -> Status {
        let metadata: HashMap<String, String> =
            metadata.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let mut details = ErrorDetails::with_error_info(self.name, DOMAIN, metadata);
        if retry_after.is_some() {
            details.set_retry_info(retry_after);
        }
        Status::with_error_details(self.code, message, details)
    }
}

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
        Refusal::ForeignOrigin => FOREIGN_ORIGIN.status("the pages of another origin may not call this API"),
        Refusal::BrokenAnswer => unknown_answer(),
    }
}

/// Refuses a call, or ends a stream, because this replica is shutting down.
pub(crate) fn shutting_down() -> Status {
    SHUTTING_DOWN.status("this replica is shutting down; another one takes the call")
}

/// Refuses a call, or ends a stream, because this replica was removed.
pub(crate) fn removed() -> Status {
    REMOVED_FROM_CLUSTER.status("the cluster has removed this replica: another one takes the call")
}

/// Makes the status of a command that has no outcome.
pub(crate) fn submit(error: &SubmitError) -> Status {
    match error {
        SubmitError::Overloaded => OVERLOADED.status("not applied: the raft leader's queue is full"),
        SubmitError::NoLeader(waited) => {
            NO_RAFT_LEADER.status(format!("not applied: no raft leader could be reached within {waited:?}"))
        }
        SubmitError::Unknown => {
            OUTCOME_UNKNOWN.status("it is not known whether this was applied: the raft leader did not answer in time")
        }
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
        (SubmitError::Unknown, true) => "this replica gives back what it may have been granted",
        (SubmitError::Unknown, false) => "repeat it with the same request_id, or release it",
        _ => return submit(error),
    };
    OUTCOME_UNKNOWN.with(
        format!("it is not known whether this was applied: the raft leader did not answer in time; {what_then}"),
        [("request_id", request_id)],
    )
}

/// Makes the status of a read that this replica cannot answer.
pub(crate) fn read(error: &ReadError) -> Status {
    match error {
        ReadError::NoLeader(waited) => {
            NO_RAFT_LEADER.status(format!("no raft leader could be reached within {waited:?}; set stale to be answered from what this replica has"))
        }
        ReadError::Removed => removed(),
        ReadError::Ahead { asked, reached } => REVISION_UNKNOWN.with(
            format!("this cluster has no revision {asked} yet, and is at {reached}: list again, and watch after the revision of that answer"),
            [("reached", reached.to_string())],
        ),
        ReadError::Behind(waited) => REPLICA_BEHIND.status(format!("this replica has not applied what was asked for within {waited:?}")),
    }
}

/// Makes the status of a watch that would miss changes.
pub(crate) fn compacted(compacted: Compacted) -> Status {
    REVISION_COMPACTED.with(
        format!("{compacted}: list again and watch after the revision of that answer (the oldest that can be watched after is {})", compacted.floor),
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
                false => format!("this replica has no room for more {watches} (limit: {limit})"),
                true => format!("this replica has no room for more {watches} of yours (limit: {limit})"),
            })
        }
    }
}

/// Makes the status of a list that would be one too many.
pub(crate) fn too_many_lists(error: TooManyLists) -> Status {
    TOO_MANY_LISTS.status(match error {
        TooManyLists::InAll => format!("this replica is busy with other lists (limit: {MAX_LISTS})"),
        TooManyLists::OfSource => {
            format!("this replica is busy with other lists of yours (limit: {MAX_LISTS_OF_SOURCE})")
        }
    })
}

/// Makes the status of a watch whose initial leases were dropped before the client had read them all.
pub(crate) fn beginning_gone() -> Status {
    TOO_MANY_LISTS.status("this replica dropped the leases that the watch begins with, because they were read too slowly or others needed the room: watch again")
}

/// Makes the status of a command that the lease table refused. The text names the lease as `lease` does.
pub(crate) fn refused(refusal: peer::Refusal, lease: &str) -> Status {
    match crate::wire::outcome::refusal_from_wire(refusal) {
        Some(refusal) => refusal_status(refusal, lease),
        None => UNKNOWN_ANSWER.status("the raft leader refused this for a reason that this replica does not know"),
    }
}

pub(super) fn refusal_status(refusal: Refusal, lease: &str) -> Status {
    match refusal {
        Refusal::Inert => RAFT_LEADER_CHANGED.status("not applied: the raft leader changed"),
        Refusal::NotBootstrapped => NOT_BOOTSTRAPPED.status("the cluster has not been founded yet"),
        Refusal::NotFound => not_found(lease),
        Refusal::AlreadyExists => LEASE_EXISTS.status(format!("lease {lease} exists already, and must_not_exist was set")),
        Refusal::RevisionMismatch { current } => REVISION_MISMATCH
            .with(format!("lease {lease} is at revision {current}, which is not the if_revision that was sent"), [("current", current.to_string())]),
        Refusal::Changed { current } => REVISION_MISMATCH
            .with(format!("lease {lease} is at renew_revision {current}, which is not the one that was sent"), [("current", current.to_string())]),
        Refusal::InUse { until } => {
            LEASE_IN_USE.status(format!("lease {lease} is {}: release it first, or set force", if until.is_some() { "held by somebody" } else { "waited for" }))
        }
        Refusal::RequestMismatch => {
            REQUEST_ID_REUSED.status(format!("this request_id was sent before for lease {lease} and this holder, with other parameters"))
        }
        Refusal::NamespaceFull { limit } => {
            NAMESPACE_FULL.with(format!("the namespace of {lease} is full ({limit} leases)"), [("limit", limit.to_string())])
        }
        Refusal::QueueFull { limit } => QUEUE_FULL.with(format!("the queue of lease {lease} is full ({limit} waiters)"), [("limit", limit.to_string())]),
        Refusal::TooManyEnded { retry_ms } => TOO_MANY_ENDED.retried_after(
            format!("more holds ended in the namespace of {lease} within five minutes than can be remembered: there is room again when the oldest are forgotten"),
            [],
            ms(retry_ms.max(1)),
        ),
        Refusal::HeldByAnother { holder, token, left_ms } => HELD_BY_ANOTHER.with(
            format!("nothing was changed: lease {lease} is held by {} for another {left_ms} ms unless it is renewed", quoted(&holder)),
            [("holder", holder.as_ref().to_owned()), ("token", token.to_string()), ("expires_in_ms", left_ms.to_string())],
        ),
        Refusal::QuotaExceeded { scope, kind, limit } => {
            let (quota, things) = match kind {
                QuotaKind::Leases => ("leases", "leases"),
                QuotaKind::Bytes => ("lease_bytes", "bytes of leases"),
                QuotaKind::Waiters => ("waiters", "places in queues"),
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
            format!("nothing was changed: {waiters} others wait for lease {lease}, and each of them comes before a holder that a put declares; acquire it with wait_for instead"),
            [("waiters", waiters.to_string())],
        ),
    }
}

/// Makes the status of a put that declares a hold whose request has ended.
pub(crate) fn hold_ended(ended: &v1::Ended, lease: &str) -> Status {
    let reason = ended.reason().as_str_name();
    let text = match ended.token {
        0 => format!("nothing was changed: this request for lease {lease} was given up before it arrived ({reason})"),
        token => format!(
            "nothing was changed by this repeat: the request was granted lease {lease} with token {token} once, and that hold is over ({reason})"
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
    UNKNOWN_ANSWER.status("the raft leader answered something that this replica does not understand")
}

#[cfg(test)]
mod tests {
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
    fn reasons_are_distinct_and_say_what_to_do() {
        for (n, reason) in TABLE.iter().enumerate() {
            assert!(TABLE[..n].iter().all(|other| other.name != reason.name));
            assert!(reason.advice.ends_with('.'), "{}", reason.name);
        }
    }

    #[test]
    fn documentation_has_every_reason_and_no_other() {
        let page = include_str!("../../../docs/errors.md");
        let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
        assert_eq!(rows.len(), TABLE.len());
        for (reason, meaning) in TABLE.iter().zip(MEANINGS) {
            let code = format!("{:?}", reason.code).chars().fold(String::new(), |mut text, c| {
                if c.is_ascii_uppercase() && !text.is_empty() {
                    text.push('_');
                }
                text.push(c.to_ascii_uppercase());
                text
            });
            let begins = format!("| `{}` | {code} | ", reason.name);
            let ends = format!(" |{meaning} | {} |", reason.advice);
            assert!(
                rows.iter().any(|row| row.starts_with(&begins) && row.ends_with(&ends)),
                "docs/errors.md: {begins}…{ends}"
            );
        }
    }

    #[test]
    fn only_an_unknown_outcome_leaves_the_caller_in_doubt() {
        let doubtful: Vec<_> = TABLE
            .iter()
            .filter(|reason| reason.code == Code::DeadlineExceeded || reason.code == Code::Unknown)
            .collect();
        assert_eq!(doubtful, [&OUTCOME_UNKNOWN]);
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
