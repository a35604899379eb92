//! Everything that is known of each hold: the promises that its holder got, and the first moment by which it was
//! certainly over.

use std::collections::{BTreeMap, HashMap};

use super::{JoinedHistory, Op, WatchMessage};
use crate::history::{Call, Change, ChangeKind, EndReason, HoldChange, LeaseState, LeaseView, Outcome, ReleaseOutcome};

/// One token of one lease. All times are true time in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct Hold<'h> {
    /// The name of the holder; empty if nothing named it.
    pub holder: &'h str,
    /// The acknowledged grants and renewals: the time of the send, and the duration in milliseconds that the answer
    /// promised. A grant that must be renewed promises no more than its `valid_for`.
    pub promises: Vec<(u64, u64)>,
    /// The renewals whose outcome is unknown: the time of the send, and the duration in milliseconds. They may have
    /// moved the deadline.
    pub unknown_renewals: Vec<(u64, u64)>,
    /// The latest deadline that the hold can have if no clock drifts: each duration counts from the time by which its
    /// grant or renewal certainly was committed.
    pub latest_deadline: u64,
    /// The first time by which the hold certainly was granted.
    pub granted_before: Option<u64>,
    /// The first time by which the hold certainly was over.
    pub ended_before: Option<u64>,
    /// The reason for the end, if anything named it.
    pub reason: Option<EndReason>,
    /// The first time by which its renewals certainly were rejected because of a revocation.
    pub revoked_before: Option<u64>,
    /// The first send of a call by which its holder may end the hold: a release, or a reclaim under the same name.
    pub end_requested: Option<u64>,
    /// The first send of a delete that may have removed the hold: a forced one, or any after a revocation.
    pub delete_requested: Option<u64>,
    /// The first send of a call that frees the lease without waiting for this holder.
    pub declared_dead: Option<u64>,
    /// True if a replace may have granted the hold.
    pub is_by_replace: bool,
    /// The first send of an Abandon that names the request of the hold.
    pub abandoned: Option<u64>,
    /// True if a client has acted as its holder.
    pub was_believed: bool,
}

impl Hold<'_> {
    /// Tells whether an Abandon had been sent by a time that explains an early end. It explains only an expiry, or the
    /// end of a revoked hold.
    #[must_use]
    pub fn was_abandoned(&self, by: u64) -> bool {
        self.abandoned.is_some_and(|sent| sent <= by)
            && matches!(self.reason, None | Some(EndReason::Expired | EndReason::Revoked))
    }

    /// Tells whether an operator had declared the holder dead by a time.
    #[must_use]
    pub fn was_declared_dead(&self, by: u64) -> bool {
        self.declared_dead.is_some_and(|sent| sent <= by)
    }

    /// Tells whether a client has acted on the hold or tried to renew it.
    pub(super) fn was_used(&self) -> bool {
        self.was_believed || !self.promises.is_empty() || !self.unknown_renewals.is_empty()
    }

    fn granted_by(&mut self, at: u64) {
        keep_earliest(&mut self.granted_before, at);
    }

    fn ended_by(&mut self, at: u64, reason: Option<EndReason>) {
        keep_earliest(&mut self.ended_before, at);
        self.reason = self.reason.or(reason);
    }

    /// Returns the first moment at which the hold may end by itself: the deadline that its holder may rely on. Returns
    /// 0 if the holder got no promise.
    #[must_use]
    pub fn earliest_end(&self, early_ppm: u64, early_ms: u64) -> u64 {
        let ends = self.promises.iter().map(|(sent, ms)| {
            let lasts = ms
                .saturating_mul(1_000_000_u64.saturating_sub(early_ppm))
                .saturating_sub(early_ms.saturating_mul(1_000_000));
            sent.saturating_add(lasts)
        });
        ends.max().unwrap_or(0)
    }
}

pub(super) fn keep_earliest(time: &mut Option<u64>, at: u64) {
    *time = Some(time.map_or(at, |before| before.min(at)));
}

pub(super) type Holds<'h> = HashMap<&'h str, BTreeMap<u64, Hold<'h>>>;

/// The tokens of granted requests, by lease, holder and request id.
type Requests<'h> = HashMap<(&'h str, &'h str, &'h str), u64>;

pub(super) fn hold<'a, 'h>(holds: &'a mut Holds<'h>, lease: &'h str, token: u64) -> &'a mut Hold<'h> {
    holds.entry(lease).or_default().entry(token).or_default()
}

/// Collects the holds from the witness, the watches and the operations of a history.
pub(super) fn of<'h>(joined: &JoinedHistory<'h>) -> Holds<'h> {
    let mut holds = Holds::new();
    for (at, committed) in &joined.witness.changes {
        learn_from_change(&mut holds, *at, &committed.change);
        if committed.change.kind == ChangeKind::Acquired || committed.renews() {
            let this = hold(&mut holds, &committed.change.lease, committed.change.token);
            let deadline = at.saturating_add(committed.change.duration_ms.saturating_mul(1_000_000));
            this.latest_deadline = this.latest_deadline.max(deadline);
        }
    }
    for watch in &joined.watches {
        for (at, message) in &watch.messages {
            if let WatchMessage::Change(change) = message {
                learn_from_change(&mut holds, *at, change);
            }
        }
    }
    let mut granted = Requests::new();
    for op in &joined.ops {
        learn_from_answer(&mut holds, &mut granted, op);
        learn_from_replace(&mut holds, op);
    }
    for op in &joined.ops {
        learn_from_unknown_replace(&mut holds, op);
    }
    for op in &joined.ops {
        learn_requested_end(&mut holds, &granted, op);
        for view in shown(op) {
            learn_from_view(&mut holds, op.answered, view);
        }
    }
    for of_lease in holds.values_mut() {
        let mut inherited = 0;
        for hold in of_lease.values_mut().filter(|hold| hold.latest_deadline != 0) {
            hold.latest_deadline = hold.latest_deadline.max(inherited);
            inherited = if hold.reason == Some(EndReason::Reclaimed) { hold.latest_deadline } else { 0 };
        }
        // A later token of the same lease proves that every earlier hold is over.
        let mut later: Option<u64> = None;
        for hold in of_lease.values_mut().rev() {
            if let Some(at) = later {
                keep_earliest(&mut hold.ended_before, at);
            }
            later = [later, hold.granted_before].into_iter().flatten().min();
        }
    }
    learn_from_deaths(&mut holds, joined);
    holds
}

fn learn_from_deaths<'h>(holds: &mut Holds<'h>, joined: &JoinedHistory<'h>) {
    for belief in joined.beliefs.iter().map(|interval| interval.belief) {
        if let Some(hold) = holds.get_mut(belief.lease.as_str()).and_then(|of_lease| of_lease.get_mut(&belief.token)) {
            hold.was_believed = true;
        }
    }
    for (lease, of_lease) in holds {
        for (token, hold) in of_lease {
            let is_worker = joined.sharing.is_worker(lease, hold.holder);
            hold.abandoned = joined.deaths.abandoned_at(lease, *token, hold, is_worker);
        }
    }
}

fn learn_from_change<'h>(holds: &mut Holds<'h>, at: u64, change: &'h Change) {
    if change.token == 0 {
        return;
    }
    let this = hold(holds, &change.lease, change.token);
    match change.kind {
        ChangeKind::Acquired | ChangeKind::Renewed | ChangeKind::Created | ChangeKind::Updated
            if !change.holder.is_empty() =>
        {
            this.holder = &change.holder;
            this.granted_by(at);
            if change.revoked {
                keep_earliest(&mut this.revoked_before, at);
            }
        }
        ChangeKind::Released | ChangeKind::Expired | ChangeKind::Deleted => {
            if !change.previous_holder.is_empty() {
                this.holder = &change.previous_holder;
            }
            this.ended_by(at, change.reason);
        }
        ChangeKind::Created | ChangeKind::Updated => this.ended_by(at, None),
        ChangeKind::Acquired | ChangeKind::Renewed => {}
    }
    if change.kind == ChangeKind::Acquired && change.reason.is_some() {
        // The change handed the lease over, so it ended the previous hold, whichever token that had.
        let token = change.token;
        if let Some((_, previous)) =
            holds.get_mut(change.lease.as_str()).and_then(|of_lease| of_lease.range_mut(..token).next_back())
            && (previous.holder.is_empty() || previous.holder == change.previous_holder)
        {
            previous.ended_by(at, change.reason);
        }
    }
}

fn learn_from_answer<'h>(holds: &mut Holds<'h>, granted: &mut Requests<'h>, op: &Op<'h>) {
    match (&op.invoke.call, op.outcome) {
        // A hold whose time to yield has passed need not be over yet.
        (_, Some(Outcome::Lost { reason: EndReason::Preempted, .. })) => {}
        // Neither need a revoked one.
        (Call::Renew { lease, token, .. }, Some(Outcome::Lost { reason: EndReason::Revoked, .. })) => {
            keep_earliest(&mut hold(holds, lease, *token).revoked_before, op.answered);
        }
        (
            Call::Acquire { lease, holder, request_id, duration_ms, .. },
            Some(Outcome::Granted { lease: view, must_renew, valid_for_ms, .. }),
        ) => {
            let this = hold(holds, lease, view.token);
            this.holder = holder;
            this.granted_by(op.answered);
            let deadline = op.answered.saturating_add(duration_ms.saturating_mul(1_000_000));
            this.latest_deadline = this.latest_deadline.max(deadline);
            if !*must_renew {
                this.promises.push((op.sent, *duration_ms));
            } else if *valid_for_ms != 0 {
                this.promises.push((op.sent, *valid_for_ms));
            }
            granted.insert((lease, holder, request_id), view.token);
        }
        (Call::Acquire { lease, holder, request_id, .. }, Some(Outcome::Ended { token, reason })) if *token != 0 => {
            hold(holds, lease, *token).ended_by(op.answered, Some(*reason));
            granted.insert((lease, holder, request_id), *token);
        }
        (Call::Renew { lease, token, .. }, Some(Outcome::Renewed { duration_ms, .. })) => {
            let this = hold(holds, lease, *token);
            this.granted_by(op.answered);
            let deadline = op.answered.saturating_add(duration_ms.saturating_mul(1_000_000));
            this.latest_deadline = this.latest_deadline.max(deadline);
            this.promises.push((op.sent, *duration_ms));
        }
        (Call::Renew { lease, token, .. }, Some(Outcome::Lost { reason, .. })) => {
            let said =
                Some(*reason).filter(|reason| !matches!(reason, EndReason::UnknownToken | EndReason::WrongLease));
            if *reason != EndReason::WrongLease {
                hold(holds, lease, *token).ended_by(op.answered, said);
            }
        }
        (Call::Renew { lease, token, duration_ms }, None | Some(Outcome::Unknown { .. })) => {
            let this = hold(holds, lease, *token);
            let ms = duration_ms.unwrap_or_else(|| this.promises.iter().map(|(_, ms)| *ms).max().unwrap_or(0));
            this.unknown_renewals.push((op.sent, ms));
        }
        _ => {}
    }
}

/// Learns from the answer to a replace, which grants and renews like the calls for that.
fn learn_from_replace<'h>(holds: &mut Holds<'h>, op: &Op<'h>) {
    let Call::Replace { lease, hold: change, .. } = &op.invoke.call else { return };
    let (token, duration_ms) = match (change, op.outcome) {
        (HoldChange::Grant { duration_ms, .. }, Some(Outcome::Put { lease: view, .. })) => (view.token, *duration_ms),
        (HoldChange::Renew { token, duration_ms }, Some(Outcome::Put { .. })) => (*token, *duration_ms),
        (HoldChange::Renew { token, duration_ms }, None | Some(Outcome::Unknown { .. })) => {
            return hold(holds, lease, *token).unknown_renewals.push((op.sent, *duration_ms));
        }
        _ => return,
    };
    let this = hold(holds, lease, token);
    if let HoldChange::Grant { holder, .. } = change {
        this.holder = holder;
        this.is_by_replace = true;
    }
    this.granted_by(op.answered);
    let deadline = op.answered.saturating_add(duration_ms.saturating_mul(1_000_000));
    this.latest_deadline = this.latest_deadline.max(deadline);
    this.promises.push((op.sent, duration_ms));
}

/// Learns from a replace without an answer, which may have granted the first hold after the change that it has read.
fn learn_from_unknown_replace(holds: &mut Holds<'_>, op: &Op<'_>) {
    if let Call::Replace { lease, read, hold: HoldChange::Grant { holder, .. } } = &op.invoke.call
        && op.answered == u64::MAX
        && let Some(of_lease) = holds.get_mut(lease.as_str())
    {
        // The lease may not have existed more than once, and each time a sender would have read 0.
        let later =
            of_lease.iter_mut().filter(|(token, _)| *token > read).take(if *read == 0 { usize::MAX } else { 1 });
        later.for_each(|(_, hold)| hold.is_by_replace |= hold.holder == holder);
    }
}

fn learn_requested_end<'h>(holds: &mut Holds<'h>, granted: &Requests<'h>, op: &Op<'h>) {
    let mut request_end =
        |lease: &'h str, token: u64| keep_earliest(&mut hold(holds, lease, token).end_requested, op.sent);
    match &op.invoke.call {
        Call::Release { lease, token, .. } if *token != 0 => {
            request_end(lease, *token);
            match op.outcome {
                Some(Outcome::Released { did: ReleaseOutcome::Released, .. }) => {
                    hold(holds, lease, *token).ended_by(op.answered, Some(EndReason::Released))
                }
                Some(Outcome::Released {
                    did: ReleaseOutcome::AlreadyReleased | ReleaseOutcome::NotHolder, ..
                }) => hold(holds, lease, *token).ended_by(op.answered, None),
                _ => {}
            }
        }
        Call::Release { lease, holder, request_id, .. } => {
            if let Some(token) = granted.get(&(lease.as_str(), holder.as_str(), request_id.as_str())) {
                request_end(lease, *token);
            } else {
                request_end_of_all(holds, lease, op.sent, |hold| hold.holder == holder);
            }
        }
        Call::Acquire { lease, holder, reclaim: true, .. } => {
            request_end_of_all(holds, lease, op.sent, |hold| hold.holder == holder);
        }
        // A replace speaks only for a holder that has its lease from a replace.
        Call::Replace { .. } if matches!(op.outcome, Some(Outcome::Refused { .. })) => {}
        Call::Replace { lease, read, hold: HoldChange::Grant { holder, .. } } => {
            // After a deletion, the sender has read nothing of the hold that it continues.
            let newest = if *read == 0 { op.revision().checked_sub(1).unwrap_or(u64::MAX) } else { *read };
            let earlier = holds.get_mut(lease.as_str()).into_iter().flat_map(|of_lease| of_lease.range_mut(..=newest));
            for (_, hold) in earlier.filter(|(_, hold)| hold.is_by_replace && hold.holder == holder) {
                keep_earliest(&mut hold.end_requested, op.sent);
            }
        }
        Call::Replace { lease, hold: HoldChange::Release { token }, .. } => {
            let this = hold(holds, lease, *token);
            if this.is_by_replace {
                keep_earliest(&mut this.end_requested, op.sent);
            }
            if let Some(Outcome::Put { .. }) = op.outcome {
                this.ended_by(op.answered, Some(EndReason::Released));
            }
        }
        _ => {}
    }
}

/// Returns the leases that an answer shows as they were between send and answer.
fn shown<'h>(op: &Op<'h>) -> impl Iterator<Item = &'h LeaseView> + use<'h> {
    let (one, many): (Option<&LeaseView>, &[LeaseView]) = match op.outcome {
        Some(Outcome::Denied { lease, .. } | Outcome::Put { lease, .. } | Outcome::Granted { lease, .. }) => {
            (Some(lease), &[])
        }
        Some(Outcome::Released { lease, .. } | Outcome::Got { lease, .. }) => (lease.as_ref(), &[]),
        Some(Outcome::Listed { leases, .. }) => (None, leases),
        _ => (None, &[]),
    };
    one.into_iter().chain(many)
}

fn learn_from_view<'h>(holds: &mut Holds<'h>, at: u64, view: &'h LeaseView) {
    if view.token == 0 || view.lease.is_empty() {
        return;
    }
    let this = hold(holds, &view.lease, view.token);
    if view.state == LeaseState::Held {
        this.holder = &view.holder;
        this.granted_by(at);
    } else {
        this.ended_by(at, None);
    }
}

/// Records that a call sent at `sent` may end all holds of a lease that match.
fn request_end_of_all(holds: &mut Holds<'_>, lease: &str, sent: u64, matches: impl Fn(&Hold<'_>) -> bool) {
    for hold in holds.get_mut(lease).into_iter().flat_map(BTreeMap::values_mut).filter(|hold| matches(hold)) {
        keep_earliest(&mut hold.end_requested, sent);
    }
}
