//! The reasons for which a replica refuses or fails a call, in one table.
//!
//! A client decides by the `google.rpc.ErrorInfo` reason (domain [`DOMAIN`]), not by the text. The table has the code
//! of each reason, what a caller may conclude from it and what it should do. Every reason but [`OUTCOME_UNKNOWN`] means
//! that the call changed nothing.

use std::{collections::HashMap, time::Duration};

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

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

pub(crate) const fn ms(ms: u64) -> Option<Duration> {
    Some(Duration::from_millis(ms))
}

reasons! {
    /// A field is invalid, or the message is too large or of the wrong type for this call.
    INVALID_REQUEST: InvalidArgument, retry None, "Correct the fields that BadRequest lists, or follow the error message.";
    /// The request id was already used for this lease with different parameters.
    REQUEST_ID_REUSED: InvalidArgument, retry None, "Use a new request_id for a new request. Send retries unchanged.";
    /// The lease does not exist.
    LEASE_NOT_FOUND: NotFound, retry None, "Check the namespace and name. Acquire and Put create leases.";
    /// The Put sets must_not_exist, but the lease exists.
    LEASE_EXISTS: AlreadyExists, retry None, "Get the lease, or omit must_not_exist.";
    /// The lease's revision differs from if_revision.
    REVISION_MISMATCH: Aborted, retry None, "Get the lease, and retry with its revision if the change is still needed (metadata: current).";
    /// The lease has a holder or waiters, or deleting a paused job would let its runners resume it.
    LEASE_IN_USE: FailedPrecondition, retry None, "Release the lease or wait until it is unused, or set force.";
    /// The lease has no single holder, because clients hold its permits, read locks or shards.
    LEASE_IS_SHARED: FailedPrecondition, retry None, "List them with subleases_of, and call Revoke or Yield on each.";
    /// The lease is in use with a different shard count, or without shards.
    SHARDS_MISMATCH: FailedPrecondition, retry None, "Specify the current count (metadata: shards, 0 for none), or use another lease. To change the count, first stop all clients of the lease.";
    /// The successor is not in the queue or is disconnected, or several users wait under that name.
    NO_SUCH_WAITER: FailedPrecondition, retry None, "Start the successor (metadata: successor), check that it is in the queue, and retry.";
    /// The Put specifies a holder, but the lease is held or in quarantine.
    HELD_BY_ANOTHER: FailedPrecondition, retry None, "Wait until the lease is free (metadata: holder, token, expires_in_ms), or call Acquire with wait_for.";
    /// The Put's request_id was already granted or released, or the lease was lost before its run was completed.
    HOLD_ENDED: FailedPrecondition, retry None, "Get the lease. To request it again, use a new request_id (metadata: token, reason).";
    /// The namespace has reached its lease limit, counting shards that its groups have yet to create.
    NAMESPACE_FULL: ResourceExhausted, retry None, "Delete leases, or set a retention on them.";
    /// The lease has reached its waiter limit.
    QUEUE_FULL: ResourceExhausted, retry ms(1_000), "Retry later.";
    /// The caller or the namespace has reached a quota.
    QUOTA_EXCEEDED: ResourceExhausted, retry None, "Reduce usage, or ask the operator for a larger quota (metadata: scope, quota, limit).";
    /// More grants ended in this namespace within five minutes than the cluster can remember.
    TOO_MANY_ENDED: ResourceExhausted, retry ms(1_000), "Retry after the RetryInfo delay. Use numbered request ids, as the SDKs do.";
    /// The Raft leader's queue is full.
    OVERLOADED: ResourceExhausted, retry ms(100), "Retry after the RetryInfo delay, doubling it each time.";
    /// The client's address has too many calls or unread responses, or the caller is at its call or connection quota.
    TOO_MANY_CALLS: ResourceExhausted, retry ms(500), "Wait for responses before sending more calls, or use another replica.";
    /// The replica has reached its watch limit, or the caller has reached its watch quota.
    TOO_MANY_WATCHES: ResourceExhausted, retry ms(1_000), "Watch on another replica.";
    /// The replica is serving too many lists, or had no room to buffer a watch's initial state for the client.
    TOO_MANY_LISTS: ResourceExhausted, retry ms(500), "Retry after the RetryInfo delay, or use another replica. List fewer leases, or list less often.";
    /// Partially received requests have reached their memory limit.
    TOO_MUCH_UNFINISHED: ResourceExhausted, retry ms(1_000), "Retry after the RetryInfo delay. Send fewer large requests concurrently.";
    /// The complete request did not arrive in time.
    REQUEST_TOO_SLOW: ResourceExhausted, retry ms(1_000), "Retry after the RetryInfo delay, and send the request without pauses.";
    /// The caller has exceeded its quota of calls per second.
    TOO_MANY_REQUESTS: ResourceExhausted, retry ms(1_000), "Retry after the RetryInfo delay. Renewals and releases are exempt from this quota.";
    /// The port requires TLS, but the connection is plaintext.
    TLS_REQUIRED: Unavailable, retry None, "Connect with TLS, and trust the cluster's CA certificate.";
    /// The replica requires authentication, but the call has no certificate or bearer token.
    CREDENTIALS_MISSING: Unauthenticated, retry None, "Present a client certificate signed by the cluster's CA, or send a token (authorization: Bearer ...).";
    /// The certificate or bearer token was rejected. The error message explains why.
    CREDENTIALS_INVALID: Unauthenticated, retry None, "Get valid credentials from the cluster operator.";
    /// The bearer token has expired.
    CREDENTIALS_EXPIRED: Unauthenticated, retry ms(100), "Get a new token, retry the call, and reopen streams.";
    /// The replica is still fetching the token issuer's key.
    ISSUER_KEYS_MISSING: Unavailable, retry ms(500), "Retry, preferably on another replica.";
    /// None of the caller's roles permits this call.
    RIGHT_MISSING: PermissionDenied, retry None, "Ask the operator for a role with this permission (metadata: verb, namespace, name).";
    /// A browser sent a cross-origin request, or used a host name that the replica does not know.
    FOREIGN_ORIGIN: PermissionDenied, retry None, "Serve the page and the API through one reverse proxy, or add the name to console.urls.";
    /// The replica could not reach a Raft leader in time.
    NO_RAFT_LEADER: Unavailable, retry ms(200), "Retry, preferably on another replica.";
    /// The replica did not catch up to the required revision in time.
    REPLICA_BEHIND: Unavailable, retry ms(200), "Retry, preferably on another replica. Check that the revision comes from this cluster.";
    /// The replica is shutting down.
    SHUTTING_DOWN: Unavailable, retry ms(10), "Retry on another replica, and resume watches and waits there.";
    /// The replica is still running, but has been removed from the cluster.
    REMOVED_FROM_CLUSTER: Unavailable, retry ms(10), "Retry on another replica, and remove this replica from the client's endpoints.";
    /// The same request is now waiting on another stream or replica.
    WAIT_MOVED: Aborted, retry None, "Read the newer stream. If you have none, retry the request.";
    /// The cluster has not been bootstrapped yet.
    NOT_BOOTSTRAPPED: Unavailable, retry ms(500), "Start all initial members, and run `tenure cluster init` if they wait for it.";
    /// The Raft leader changed before the call took effect.
    RAFT_LEADER_CHANGED: Unavailable, retry ms(50), "Retry.";
    /// The change may or may not have been applied.
    OUTCOME_UNKNOWN: DeadlineExceeded, retry None, "Retry Renew, Release and any request with a request_id unchanged. Otherwise, get the lease before you retry.";
    /// The replicas no longer retain all changes after that revision.
    REVISION_COMPACTED: OutOfRange, retry None, "List again, and watch after the revision of the list (metadata: floor).";
    /// The revision comes from another cluster, or from before this cluster was bootstrapped again.
    REVISION_UNKNOWN: OutOfRange, retry None, "List again, and watch after the revision of the list (metadata: reached).";
    /// The list's pages have expired, or the replica that stores them is not responding.
    PAGE_TOKEN_EXPIRED: OutOfRange, retry None, "List again from the first page.";
    /// The replica is configured to keep no history.
    HISTORY_DISABLED: FailedPrecondition, retry None, "Use a replica that keeps a history, or set history = true and restart this one.";
    /// The replica's history is busy or cannot be read.
    HISTORY_UNAVAILABLE: Unavailable, retry ms(500), "Retry, preferably on another replica.";
    /// The current membership does not allow the change, the new replica is incompatible, or the bootstrap is not safe.
    MEMBERSHIP_REFUSED: FailedPrecondition, retry None, "Follow the error message, then retry.";
    /// No member has this node id.
    MEMBER_NOT_FOUND: NotFound, retry None, "Check the member list in the cluster status.";
    /// No replica responds at the new member's address.
    NEW_REPLICA_UNREACHABLE: Unavailable, retry ms(500), "Start the replica at that address, then retry.";
    /// A member does not support the cluster version that the call needs, or did not respond.
    CLUSTER_VERSION_TOO_OLD: FailedPrecondition, retry None, "Upgrade or start the member listed in the error message.";
    /// The client read nothing from the backup stream for 30 s.
    BACKUP_NOT_READ: Aborted, retry None, "Discard the partial backup, and take a new one.";
    /// The method does not exist, or the encoding is not supported.
    UNKNOWN_CALL: Unimplemented, retry None, "Correct the method name, or use a newer replica.";
    /// A health or reflection request specified an unknown service.
    UNKNOWN_SERVICE: NotFound, retry None, "Specify a service that reflection lists.";
    /// This replica does not understand the Raft leader's response.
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
