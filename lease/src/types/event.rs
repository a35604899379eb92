//! The results of an entry besides its outcomes: events for watches and for the history, and notices for the streams
//! of waiters.

use std::sync::Arc;

use super::{
    command::{SessionId, WaiterId},
    end_reason::EndReason,
    key::Labels,
    outcome::Outcome,
    record::{Hold, Lease},
    time::{LeaseTime, UnixMillis},
    view::{LeaseView, View},
};

/// All results of one entry.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// One outcome for each command, in the order of the commands.
    pub outcomes: Vec<Outcome>,
    /// The changes of leases, in order of revision. Every revision occurs at most once. Renewals are included only if
    /// the caller of apply wanted them.
    pub events: Vec<EventView>,
    /// The news for streams that wait for an answer.
    pub notices: Vec<Notice>,
    /// True if more timers are due than one entry may run. The raft leader should then propose another tick at once.
    pub more_expiries: bool,
    /// The deadline of the first hold that expired in this entry, if one did.
    pub first_expired: Option<LeaseTime>,
    /// The holds that ended, in order of revision. The table keeps none of these details.
    pub closed: Vec<ClosedHold>,
    /// The tokens that were asked to yield because of a waiter's priority, each with that waiter's holder name.
    pub preemptions: Vec<(u64, Arc<str>)>,
}

/// The state of a hold just before it ended.
#[derive(Clone, Copy, Debug)]
pub struct ClosedHold {
    /// The fencing token.
    pub token: u64,
    /// The number of the change that ended the hold.
    pub end_revision: u64,
    /// The wall-clock time of the last grant or renewal.
    pub renew_time: UnixMillis,
    /// The duration of that grant or renewal in milliseconds.
    pub duration_ms: u32,
    /// True if the holder was asked to yield.
    pub was_asked_to_yield: bool,
    /// True if a [`crate::Command::Abandon`] ended the hold.
    pub process_died: bool,
}

/// One change of one lease.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// The number of the change.
    pub revision: u64,
    /// The kind of the change.
    pub kind: EventKind,
    /// The lease after the change; for [`EventKind::Deleted`], the lease before it.
    pub lease: Arc<Lease>,
    /// The hold that this change ended. On the wire, its holder is `previous_holder` and its end reason is `reason`.
    pub ended: Option<Hold>,
    /// The labels before the change, if the change replaced them. A watch with a selector needs them to report a lease
    /// that no longer matches.
    pub previous_labels: Option<Arc<Labels>>,
}

/// An event with the standing and the work of its lease.
pub type EventView = View<Event>;

impl EventView {
    /// Returns the lease of the event.
    #[must_use]
    pub fn lease(&self) -> LeaseView {
        self.clone().map(|event| event.lease.clone())
    }
}

/// The kind of an [`Event`]. The numbers are stored on disk, and are those of `tenure.v1.Event.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EventKind {
    /// A put or a replace created the lease without a holder.
    Created = 1,
    /// The lease was granted. If the grant also created the lease, `create_revision == revision`. If the lease went
    /// directly from one hold to the next, `ended` is the previous hold.
    Acquired = 2,
    /// The hold was renewed. Such events are never remembered for later watches.
    Renewed = 3,
    /// The hold ended other than by expiry, and the lease has no holder now.
    Released = 4,
    /// The hold expired, and the lease has no holder now.
    Expired = 5,
    /// The labels, the annotations, the retention, the attachment or the holder data changed. A replace may have
    /// renewed the hold, too.
    Updated = 6,
    /// The lease was deleted.
    Deleted = 7,
}

/// News for a stream that waits at a replica. Every replica sees all notices and acts on those of its own session.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    /// The session of the replica that has the stream.
    pub session: SessionId,
    /// The waiter.
    pub waiter: WaiterId,
    /// The news.
    pub kind: NoticeKind,
}

/// The content of a [`Notice`]. Every kind except `Offered` and `Moved` is the last notice that a session gets for the
/// waiter.
#[derive(Clone, Debug, PartialEq)]
pub enum NoticeKind {
    /// The waiter was granted the lease. The hold ends at the claim deadline unless it is renewed before.
    Granted(LeaseView),
    /// A worker was granted this shard, and keeps its place.
    Offered(LeaseView),
    /// The waiter did not get the lease: its wait ended, or the lease was deleted.
    Denied(LeaseView),
    /// The waiter was removed from the queue.
    Ended(EndReason),
    /// The waiter was reattached through another session, so this stream has nothing left to wait for.
    Moved,
}

impl Event {
    /// Returns the holder before this change, if the change ended a hold.
    #[must_use]
    pub fn previous_holder(&self) -> Option<&Arc<str>> {
        self.ended.as_ref().map(|hold| &hold.holder)
    }

    /// Returns the reason for which the previous hold ended, if the change ended one.
    #[must_use]
    pub fn reason(&self) -> Option<EndReason> {
        self.ended.as_ref().and_then(|hold| hold.end_reason)
    }

    /// Returns the time of the change by the raft leader's wall clock. `None` means that the time is not stored, which
    /// is so for edits and for deletions that ended no hold.
    #[must_use]
    pub fn time(&self) -> Option<UnixMillis> {
        match self.kind {
            EventKind::Created => Some(self.lease.create_time),
            EventKind::Acquired => self.lease.acquire_time,
            EventKind::Renewed => self.lease.renew_time,
            EventKind::Released | EventKind::Expired | EventKind::Updated | EventKind::Deleted => {
                self.ended.as_ref().and_then(|hold| hold.end_time)
            }
        }
    }
}
