//! The reasons for which holds and waits end.

/// Why a hold or a wait ended, or why a token cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EndReason {
    /// The holder released the lease, or the waiter withdrew its request.
    Released,
    /// The lease clock passed the deadline, or the holder's process died.
    Expired,
    /// The same holder name acquired the lease again.
    Reclaimed,
    /// Another client revoked the hold, or deleted the lease by force.
    Revoked,
    /// The lease was granted from the queue, and the waiter did not renew it in time.
    Unclaimed,
    /// The holder was asked to yield, and its drain time has passed.
    Preempted,
    /// The release of the request arrived before the request.
    Barred,
    /// The request is for a scheduled run that is over.
    AlreadyDone,
    /// The waiter's stream was disconnected for too long.
    Detached,
    /// The token does not exist, is no longer remembered, or belongs to another principal.
    UnknownToken,
    /// The token holds another lease than the one that the request names.
    WrongLease,
}
