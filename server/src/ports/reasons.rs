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
    /// Subleases of the lease are held, so it has no hold of its own that could be ended.
    LEASE_IS_SHARED: FailedPrecondition, retry None, "Nothing was changed. List its subleases with subleases_of, and revoke each or ask it to yield.";
    /// The lease is in use with another number of shards than the request names, or with none.
    SHARDS_MISMATCH: FailedPrecondition, retry None, "Nothing was changed. Name the number that is in use (metadata: shards, 0 for none), or use another lease. To change it, first stop all who use the lease.";
    /// Nobody of the successor's name waits for the lease, or it is disconnected, or several users have that name.
    NO_SUCH_WAITER: FailedPrecondition, retry None, "Nothing was changed. Start the successor (metadata: successor), see it in the queue, and ask again.";
    /// The put declares a hold, and somebody else holds the lease.
    HELD_BY_ANOTHER: FailedPrecondition, retry None, "Nothing was changed. Wait until that hold is over (metadata: holder, token, expires_in_ms), or acquire with wait_for.";
    /// The put's request_id was granted once, or barred, and will not be granted again. Or a hold has ended before its run was completed.
    HOLD_ENDED: FailedPrecondition, retry None, "Nothing was changed by this repeat. Get the lease; send a new request_id to ask anew (metadata: token, reason).";
    /// The namespace has as many leases as its limit allows, with the shards that its groups have yet to create.
    NAMESPACE_FULL: ResourceExhausted, retry None, "Delete leases, or give them a retention.";
    /// The lease has as many waiters as its limit allows.
    QUEUE_FULL: ResourceExhausted, retry ms(1_000), "Try again later.";
    /// The caller or the namespace has as much as its quota allows.
    QUOTA_EXCEEDED: ResourceExhausted, retry None, "Nothing was changed. Give up some of it, or ask the operator for a larger quota (metadata: scope, quota, limit).";
    /// More holds of this namespace ended within five minutes than can be remembered.
    TOO_MANY_ENDED: ResourceExhausted, retry ms(1_000), "Wait as RetryInfo says; use numbered request ids, as the SDKs do.";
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
    /// The port requires TLS, and the connection has none.
    TLS_REQUIRED: Unavailable, retry None, "Not applied. Connect with TLS, and trust the certificate of the cluster's authority.";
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
    WAIT_MOVED: Aborted, retry None, "Follow the newer stream. If you have none, repeat the request.";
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
