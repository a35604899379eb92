//! Converts between the released types and those of [`engine`].
//!
//! Programs match on all variants of the released enums, so those cannot grow. A newer meaning therefore shares a
//! released variant with an older one. The table itself knows nothing of that.

use std::sync::Arc;

use super::{
    command::{Command, Entry},
    end_reason::EndReason,
    engine::{self, Complete, Yield},
    event::{Applied, Event, Notice, NoticeKind},
    outcome::{Lost, Outcome, Refusal, ReleaseOutcome, RenewResult},
    record::Lease,
    standing::Standing,
    terms::Terms,
    view::{EventView, LeaseView},
};

/// The further parameters of one command; see [`crate::LeaseTable::apply_with`]. Start from the default, and set fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The terms of an acquire. A yield reads only `drain_ms`.
    pub terms: Terms,
    /// The holder name of the waiter that a yield, or a release by token, puts before all others. An earlier successor
    /// goes back to its place.
    pub successor: Option<Arc<str>>,
    /// True to turn a [`crate::Command::Revoke`] into a yield: the hold can be renewed for the drain time, and then ends
    /// by its release or at its deadline. Without `drain_ms`, that of the holder counts, or else its duration.
    ///
    /// The outcome is [`crate::Outcome::Released`]. It says "released" if the hold yields, and "not holder" if the token
    /// is not live. It is [`crate::Outcome::Denied`], and nothing changes, if the successor is no attached waiter.
    pub yields: bool,
    /// True to turn a [`crate::Command::Revoke`] into the completion of a run: no request with the due time of the hold, or
    /// an earlier one, is granted any more. The hold goes on. This takes effect before the expiries of its entry.
    ///
    /// The outcome is [`crate::Outcome::Put`], also if one of the lease's recent holds has this token and was completed. It
    /// is [`crate::Outcome::Ended`] for any other token that is not live, and [`crate::Outcome::Denied`] for a hold without
    /// a due time.
    pub completes: bool,
}

impl engine::Entry {
    /// Converts an entry with the options of its commands.
    #[must_use]
    pub fn from_released(entry: Entry, options: Vec<Options>) -> Self {
        let Entry { proposer, stamp, wall, commands, senders } = entry;
        let mut options = options.into_iter();
        let convert = |command| engine::Command::from_released(command, options.next().unwrap_or_default());
        Self { proposer, stamp, wall, commands: commands.into_iter().map(convert).collect(), senders }
    }
}

impl engine::Command {
    /// Converts a command with its options.
    #[must_use]
    pub fn from_released(command: Command, Options { terms, successor, yields, completes }: Options) -> Self {
        match command {
            Command::Renew(it) => Self::Renew(it),
            Command::Release(release) => Self::Release { release, successor, result: None },
            Command::KeepSession { session, close } => Self::KeepSession { session, close },
            Command::Acquire(it) => Self::Acquire(Box::new((*it, terms))),
            Command::Detach(it) => Self::Detach(it),
            Command::Put(it) => Self::Put(it),
            Command::Replace(it) => Self::Replace(it),
            Command::Delete(it) => Self::Delete(it),
            Command::Revoke(it) if completes => {
                Self::Complete(Box::new(Complete { key: it.key, token: it.token, result: None, next: None }))
            }
            Command::Revoke(it) if yields => {
                Self::Yield(Box::new(Yield { key: it.key, token: it.token, drain_ms: terms.drain_ms, successor }))
            }
            Command::Revoke(it) => Self::Revoke(it),
            Command::SetData(it) => Self::SetData(it),
            Command::SetLimits { leases_per_namespace, waiters_per_lease } => {
                Self::SetLimits { leases_per_namespace, waiters_per_lease }
            }
            Command::Bootstrap { counter_start, limits } => Self::Bootstrap { counter_start, limits },
        }
    }
}

impl engine::Applied {
    /// Returns the released form.
    #[must_use]
    pub fn released(self) -> Applied {
        Applied {
            outcomes: self.outcomes.into_iter().map(engine::Outcome::released).collect(),
            events: released_events(&self.events),
            notices: self.notices.into_iter().map(released_notice).collect(),
            more_expiries: self.more_expiries,
            first_expired: self.first_expired,
        }
    }
}

impl engine::Outcome {
    /// Returns the released form.
    #[must_use]
    pub fn released(self) -> Outcome {
        match self {
            Self::Renewed { results, .. } => {
                Outcome::Renewed(results.into_iter().map(engine::RenewResult::released).collect())
            }
            Self::Granted { lease, must_renew } => Outcome::Granted { lease: lease.released(), must_renew },
            Self::Queued { position, waiter, lease } => Outcome::Queued { position, waiter, lease: lease.released() },
            Self::Denied { lease } | Self::NoSuchWaiter { lease } | Self::NotARun { lease } => {
                Outcome::Denied { lease: lease.released() }
            }
            Self::Ended { token, reason } => Outcome::Ended { token, reason: reason.to_public() },
            Self::ShardsMismatch { in_use } => Outcome::Refused(Refusal::shards_mismatch(in_use)),
            Self::Released { outcome, lease } => Outcome::Released { outcome, lease: lease.map(LeaseView::released) },
            Self::Yielding { lease } => {
                Outcome::Released { outcome: ReleaseOutcome::Released, lease: Some(lease.released()) }
            }
            Self::Put { lease } | Self::Completed { lease } | Self::Job { lease, .. } => {
                Outcome::Put { lease: lease.released() }
            }
            Self::Deleted { lease } => Outcome::Deleted { lease: lease.released() },
            // No released command has the second outcome.
            Self::Done | Self::Abandoned(_) => Outcome::Done,
            Self::Refused(refusal) => Outcome::Refused(refusal),
        }
    }
}

impl engine::RenewResult {
    fn released(self) -> RenewResult {
        match self {
            Self::Renewed { duration_ms } => RenewResult::Renewed { duration_ms },
            Self::Lost(lost) => RenewResult::Lost(Box::new(lost.released())),
        }
    }
}

impl engine::Lost {
    pub(crate) fn released(self) -> Lost {
        Lost { reason: self.reason.to_public(), holder: self.holder, token: self.token }
    }
}

impl engine::EndReason {
    /// Returns the public form, whose numbers are also those in snapshots.
    #[must_use]
    pub const fn to_public(self) -> EndReason {
        match self {
            Self::Released => EndReason::Released,
            Self::Expired => EndReason::Expired,
            Self::Reclaimed => EndReason::Reclaimed,
            Self::Revoked => EndReason::Revoked,
            Self::Unclaimed => EndReason::Unclaimed,
            Self::Preempted => EndReason::PREEMPTED,
            Self::Barred => EndReason::Barred,
            Self::AlreadyDone => EndReason::ALREADY_DONE,
            Self::Detached => EndReason::Detached,
            Self::UnknownToken => EndReason::UnknownToken,
            Self::WrongLease => EndReason::WrongLease,
        }
    }

    /// Converts the reason of a [`crate::Hold`] or a remembered request. The token tells a preempted hold from a barred
    /// request, which has none. Nothing stores [`Self::AlreadyDone`].
    #[must_use]
    pub const fn from_public(reason: EndReason, token: u64) -> Self {
        match reason {
            EndReason::Released => Self::Released,
            EndReason::Expired => Self::Expired,
            EndReason::Reclaimed => Self::Reclaimed,
            EndReason::Revoked => Self::Revoked,
            EndReason::Unclaimed => Self::Unclaimed,
            EndReason::Barred if token == 0 => Self::Barred,
            EndReason::Barred => Self::Preempted,
            EndReason::Detached => Self::Detached,
            EndReason::UnknownToken => Self::UnknownToken,
            EndReason::WrongLease => Self::WrongLease,
        }
    }
}

fn released_notice(engine::Notice { session, waiter, kind }: engine::Notice) -> Notice {
    use engine::NoticeKind as Kind;
    let kind = match kind {
        Kind::Granted(lease) | Kind::Offered(lease) => NoticeKind::Granted(lease.released()),
        Kind::Denied(lease) => NoticeKind::Denied(lease.released()),
        Kind::Ended(reason) => NoticeKind::Ended(reason.to_public()),
        Kind::Moved => NoticeKind::Moved,
    };
    Notice { session, waiter, kind }
}

/// Converts events. Neighbours share their annotations if these are the same, because a lease may have thousands.
pub(crate) fn released_events(views: &[EventView]) -> Vec<Arc<Event>> {
    let is_alike = |a: &EventView, b: &EventView| {
        Arc::ptr_eq(&a.lease.annotations, &b.lease.annotations) && a.standing() == b.standing()
    };
    let mut events = Vec::with_capacity(views.len());
    for alike in views.chunk_by(is_alike) {
        let annotations = alike[0].standing().added_to(&alike[0].lease.annotations);
        events.extend(alike.iter().map(|view| {
            if view.standing() == Standing::default() {
                return view.plain.clone();
            }
            let lease = Arc::new(Lease { annotations: annotations.clone(), ..Lease::clone(&view.lease) });
            Arc::new(Event { lease, ..Event::clone(view) })
        }));
    }
    events
}
