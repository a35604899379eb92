//! What the table keeps of an acquire request while it waits, while it holds, and after it has ended.

use std::cmp::Reverse;

use crate::types::{
    Acquire, EndReason, LeaseTime, Terms, WaiterId,
    digest::{self, ANY_FINGERPRINT, NO_NAMESPACE, NamespaceKey, Numbered, RequestKey},
};

/// The digests by which the table recognises a retry of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestId {
    /// The digest of the lease, the holder, the principal and the client's request id.
    pub(crate) key: RequestKey,
    /// The digest of the parameters. A retry must have the same.
    pub(crate) fingerprint: u64,
    /// The client and the sequence number, if the request id has that form.
    pub(crate) numbered: Option<Numbered>,
}

impl RequestId {
    /// Returns the id of a grant that no request has asked for. No client can retry it or release it by this id.
    pub(crate) fn of_token(token: u64) -> Self {
        Self { key: RequestKey::of_token(token), fingerprint: ANY_FINGERPRINT, numbered: None }
    }
}

/// The options of a request. They go with it from the queue into its hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestOptions {
    /// The options that the client has sent, such as its priority.
    pub(crate) terms: Terms,
    /// True if a yield or a release has put the request above all priorities.
    pub(crate) is_successor: bool,
    /// True if the request is that of a worker who takes over the shards that its holder name has from before.
    pub(crate) reclaims: bool,
    /// True if the request is only for a run that the record of the job has.
    pub(crate) follows_job: bool,
}

/// Whether a request is a successor, and its priority. The greatest comes first.
pub(crate) type Rank = (bool, i64);
/// The position of a waiter among others. The smallest comes first.
pub(crate) type Place = (Reverse<Rank>, WaiterId);

impl RequestOptions {
    pub(crate) const NONE: Self = Self { terms: Terms::NONE, is_successor: false, reclaims: false, follows_job: false };

    pub(crate) const fn is_run(&self) -> bool {
        self.follows_job || self.terms.due_time.is_some()
    }

    /// Tells whether the request stays in the queue after a grant. It never holds the lease itself: an extension offers
    /// it subleases. Only the workers of shards are persistent.
    pub(crate) const fn is_persistent(&self) -> bool {
        self.terms.shards != 0
    }

    pub(crate) const fn rank(&self) -> Rank {
        (self.is_successor, self.terms.priority)
    }

    pub(crate) const fn place(&self, id: WaiterId) -> Place {
        (Reverse(self.rank()), id)
    }

    /// Returns the [`RequestId::fingerprint`] of a request with these options.
    pub(crate) fn fingerprint(&self, acquire: &Acquire) -> u64 {
        digest::fingerprint(acquire, self.terms, self.follows_job)
    }
}

/// A request that will never be granted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) namespace: NamespaceKey,
    pub(crate) request: RequestKey,
    /// The token of the ended hold; 0 if the request was never granted.
    pub(crate) token: u64,
    pub(crate) reason: EndReason,
    pub(crate) fingerprint: u64,
    pub(crate) ended_at: LeaseTime,
}

impl Ended {
    /// Tells whether this is a bar. Requests that ended by the rules of the first release have no namespace and are
    /// kept with the ended holds, as that release does.
    pub(super) fn is_bar(&self) -> bool {
        self.token == 0 && self.namespace != NO_NAMESPACE
    }
}
