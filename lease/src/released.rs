//! The door between the released types and those of [`engine`]. Programs build and match the released ones field by
//! field, so they cannot grow, and newer meanings borrow their variants. The table knows nothing of that.

use std::sync::Arc;

use crate::{
    Applied, Command, Compacted, EndReason, Entry, Event, Lease, LeaseKey, LeaseTable, Notice, NoticeKind, Outcome,
    RaftLeaderId, Refusal, ReleaseOutcome, Scope, Selector, Standing, Terms, WaiterId,
    engine::{self, Complete, EventView, LeaseView, Yield},
    table::WITH_TERMS,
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

impl LeaseTable {
    /// Applies one committed entry. `committed_by` is the leader id of its log id. With `want_renewals`, the events
    /// include renewals.
    ///
    /// An entry that another raft leader proposed, or that is stamped more than [`crate::MAX_AHEAD_MS`] ahead of the
    /// lease clock, is inert: it changes nothing, and each of its commands is refused as [`Refusal::Inert`].
    ///
    /// Renewals, releases and session commands run first, then the timers that are due at the stamp, then all other
    /// commands. A renewal that reached the raft leader in time is therefore never overtaken by the expiry that it
    /// prevents.
    pub fn apply(&mut self, committed_by: RaftLeaderId, entry: Entry, want_renewals: bool) -> Applied {
        self.apply_with(committed_by, entry, Vec::new(), want_renewals)
    }

    /// Applies an entry like [`Self::apply`], with the options of its commands in their order. Options that are missing
    /// at the end are the default. Any other has the effect of [`Self::use_version`] with 7.
    pub fn apply_with(
        &mut self,
        committed_by: RaftLeaderId,
        entry: Entry,
        options: Vec<Options>,
        want_renewals: bool,
    ) -> Applied {
        let has_options = options.iter().any(|options| *options != Options::default());
        let entry = engine::Entry::from_released(entry, options);
        if has_options && !self.is_inert(committed_by, &entry) {
            self.use_version(WITH_TERMS);
        }
        self.execute(committed_by, entry, want_renewals).released()
    }

    /// Returns a lease as it is now, or `None` if it does not exist.
    #[must_use]
    pub fn get(&self, key: &LeaseKey) -> Option<Arc<Lease>> {
        self.view_of(key).map(LeaseView::released)
    }

    /// Returns the leases of a scope that match the selector, in the order of namespace and name. It visits every lease
    /// of the scope at once; for large scopes, [`crate::Leases`] lists page by page.
    #[must_use]
    pub fn list(&self, scope: &Scope, selector: &Selector) -> Vec<Arc<Lease>> {
        self.views(scope, selector).into_iter().map(LeaseView::released).collect()
    }

    /// Returns the events after `revision`, oldest first, without renewals.
    ///
    /// # Errors
    /// Returns [`Compacted`] if some of these events are no longer remembered.
    pub fn events_after(&self, revision: u64) -> Result<Vec<Arc<Event>>, Compacted> {
        self.event_views_after(revision).map(|events| released_events(&events))
    }

    /// Returns the shards that were granted to this place of a worker and are not claimed yet, oldest first. Those of an
    /// earlier place of the same holder are left out, because another process may know their tokens.
    #[must_use]
    pub fn offered(&self, key: &LeaseKey, id: WaiterId) -> Vec<Arc<Lease>> {
        self.offered_views(key, id).into_iter().map(LeaseView::released).collect()
    }
}

impl engine::Entry {
    /// Converts an entry with the options of its commands.
    #[must_use]
    pub fn from_released(entry: Entry, options: Vec<Options>) -> Self {
        let (Entry { proposer, stamp, wall, commands, senders }, mut options) = (entry, options.into_iter());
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
            Self::Renewed { results, .. } => Outcome::Renewed(results),
            Self::Granted { lease, must_renew } => Outcome::Granted { lease: lease.released(), must_renew },
            Self::Queued { position, waiter, lease } => Outcome::Queued { position, waiter, lease: lease.released() },
            Self::Denied { lease } | Self::NoSuchWaiter { lease } | Self::NotARun { lease } => {
                Outcome::Denied { lease: lease.released() }
            }
            Self::Ended { token, reason } => Outcome::Ended { token, reason },
            Self::Barred => Outcome::Ended { token: 0, reason: EndReason::Barred },
            Self::AlreadyDone => Outcome::Ended { token: 0, reason: EndReason::ALREADY_DONE },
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

fn released_notice(engine::Notice { session, waiter, kind }: engine::Notice) -> Notice {
    use engine::NoticeKind as Kind;
    let kind = match kind {
        Kind::Granted(lease) | Kind::Offered(lease) => NoticeKind::Granted(lease.released()),
        Kind::Denied(lease) => NoticeKind::Denied(lease.released()),
        Kind::Ended(reason) => NoticeKind::Ended(reason),
        Kind::AlreadyDone => NoticeKind::Ended(EndReason::ALREADY_DONE),
        Kind::Moved => NoticeKind::Moved,
    };
    Notice { session, waiter, kind }
}

/// Converts events. Neighbours share their annotations if these are the same, because a lease may have thousands.
fn released_events(views: &[EventView]) -> Vec<Arc<Event>> {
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
