//! **P6, reads. An answer shows each lease exactly as the committed changes made it, at the revision that it names.**
//!
//! A read must show all leases that exist at its revision, and no others. Answers to other calls have no revision of
//! their own for the lease that they show, but that lease must have been in that state at some time.
//!
//! A replica that answers from half-applied entries would break it. So would pages of one list that come from different
//! revisions, and a denial that shows a holder who never held the lease.

use std::collections::HashMap;

use crate::{
    findings::{Findings, Property},
    history::{Call, Change, ChangeKind, LeaseState, LeaseView, Outcome},
    joined_history::{JoinedHistory, Op, namespace, sublease_number},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P6.reads",
    claim: "Answers show leases exactly as the committed changes made them, at their revision.",
    check,
};

/// The leases that exist at one revision.
#[derive(Default)]
struct ExistingLeases<'h> {
    /// The last change of each lease, and the last one that was not a renewal.
    leases: HashMap<&'h str, (&'h Change, &'h Change)>,
    /// The number of leases in each namespace, without the subleases, which lists leave out.
    counts: HashMap<&'h str, usize>,
}

impl<'h> ExistingLeases<'h> {
    fn apply(&mut self, change: &'h Change) {
        let (namespace, listed) = (namespace(&change.lease), usize::from(sublease_number(&change.lease).is_none()));
        if change.kind == ChangeKind::Deleted {
            if self.leases.remove(change.lease.as_str()).is_some() {
                *self.counts.entry(namespace).or_default() -= listed;
            }
            return;
        }
        let before = self.leases.get(change.lease.as_str()).map(|(_, change)| *change);
        let edit = if change.kind == ChangeKind::Renewed { before.unwrap_or(change) } else { change };
        if self.leases.insert(&change.lease, (change, edit)).is_none() {
            *self.counts.entry(namespace).or_default() += listed;
        }
    }
}

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    if !history.witness.is_recorded() {
        findings.note("no witness");
        return;
    }
    let is_read = |op: &&Op<'_>| matches!(op.outcome, Some(Outcome::Got { revision, .. } | Outcome::Listed { revision, .. }) if *revision > 0);
    let mut reads: Vec<&Op<'_>> = history.ops.iter().filter(is_read).collect();
    reads.sort_by_key(|op| op.revision());
    let mut existing = ExistingLeases::default();
    let mut next = 0;
    for read in reads {
        while let Some((_, committed)) = history.witness.changes.get(next)
            && committed.change.revision <= read.revision()
        {
            existing.apply(&committed.change);
            next += 1;
        }
        match read.outcome {
            Some(Outcome::Got { lease, .. }) => check_get(history, findings, &existing, read, lease.as_ref()),
            Some(Outcome::Listed { leases, .. }) => check_list(history, findings, &existing, read, leases),
            _ => {}
        }
    }
    for op in &history.ops {
        if !matches!(op.outcome, Some(Outcome::Got { .. } | Outcome::Listed { .. } | Outcome::Deleted { .. })) {
            for view in op.shown() {
                check_shown(history, findings, op, view);
            }
        }
    }
}

fn check_get(
    history: &JoinedHistory<'_>,
    findings: &mut Findings,
    existing: &ExistingLeases<'_>,
    read: &Op<'_>,
    view: Option<&LeaseView>,
) {
    let Some(lease) = read.lease().filter(|lease| history.witness.covers(lease, read.revision())) else { return };
    match (view, existing.leases.get(lease)) {
        (Some(view), Some(changes)) => check_view(history, findings, read, view, changes),
        (None, Some((_, last))) => findings.check(false, read.answered, lease, || {
            format!(
                "A read did not find {lease} at revision {}, although its last change before was {} ({}).",
                read.revision(),
                text::change(last),
                history.describe(read)
            )
        }),
        // The lease may have existed before the first change that the witness has.
        (Some(_), None) => {
            let surely_absent = history.witness.before(lease).presence.is_some()
                || history
                    .witness
                    .of_lease(lease)
                    .next()
                    .is_some_and(|(_, first)| first.change.revision <= read.revision());
            findings.check(!surely_absent, read.answered, lease, || {
                format!(
                    "A read found {lease} at revision {}, although it did not exist then ({}).",
                    read.revision(),
                    history.describe(read)
                )
            });
        }
        (None, None) => findings.checked += 1,
    }
}

fn check_list(
    history: &JoinedHistory<'_>,
    findings: &mut Findings,
    existing: &ExistingLeases<'_>,
    read: &Op<'_>,
    views: &[LeaseView],
) {
    let Call::List { namespace: wanted, selected, .. } = &read.invoke.call else { return };
    let Some(scope) = history.witness.scope_of_namespace(wanted.as_deref()) else { return };
    if read.revision() <= scope.after || read.revision() > scope.upto {
        return;
    }
    let mut known = 0;
    for view in views {
        if let Some(changes) = existing.leases.get(view.lease.as_str()) {
            known += 1;
            check_view(history, findings, read, view, changes);
        }
    }
    let all = wanted
        .as_deref()
        .map_or_else(|| existing.counts.values().sum(), |wanted| existing.counts.get(wanted).copied().unwrap_or(0));
    if !selected {
        findings.check(known == all, read.answered, "", || {
            let missing = existing.leases.keys().find(|lease| {
                wanted.as_deref().is_none_or(|wanted| namespace(lease) == wanted)
                    && sublease_number(lease).is_none()
                    && views.iter().all(|view| view.lease != **lease)
            });
            format!(
                "A list of {} that was answered at {} has {known} of the {all} leases that existed at revision {}. One that it lacks is {}.",
                read.invoke.client,
                history.time(read.answered),
                read.revision(),
                missing.unwrap_or(&"not known")
            )
        });
        findings.check(scope.after > 0 || known == views.len(), read.answered, "", || {
            format!(
                "A list of {} that was answered at {} has {} leases, although only {known} of them existed at revision {}.",
                read.invoke.client,
                history.time(read.answered),
                views.len(),
                read.revision()
            )
        });
    }
}

/// Compares a lease in a read with its last change, and with its last change other than a renewal.
fn check_view(
    history: &JoinedHistory<'_>,
    findings: &mut Findings,
    read: &Op<'_>,
    view: &LeaseView,
    (last, edit): &(&Change, &Change),
) {
    let held = view.state == LeaseState::Held;
    let mut right = view.token == edit.token && view.holder == edit.holder && held != edit.holder.is_empty();
    right &= view.create_revision == 0 || edit.create_revision == 0 || view.create_revision == edit.create_revision;
    // If the first change in the witness is a renewal, the last other change is not known.
    right &= view.revision == 0 || edit.kind == ChangeKind::Renewed || view.revision == edit.revision;
    if history.witness.scope_of(&view.lease).is_some_and(|scope| scope.renewals) {
        right &= view.renew_revision == 0 || view.renew_revision == last.revision;
        right &= !held || view.duration_ms == 0 || last.duration_ms == 0 || view.duration_ms == last.duration_ms;
    }
    findings.check(right, read.answered, &view.lease, || {
        format!(
            "A read of {} that was answered at {} showed {view:?} at revision {}, but the lease was as {} had left it.",
            read.invoke.client,
            history.time(read.answered),
            read.revision(),
            text::change(last)
        )
    });
}

/// Checks a lease in an answer that names no revision of its own for it.
fn check_shown(history: &JoinedHistory<'_>, findings: &mut Findings, op: &Op<'_>, view: &LeaseView) {
    if view.revision == 0 || !history.witness.covers(&view.lease, view.revision) {
        return;
    }
    let change = history
        .witness
        .change(view.revision)
        .map(|(_, committed)| &committed.change)
        .filter(|change| change.lease == view.lease);
    let right = change.is_some_and(|change| change.token == view.token && change.holder == view.holder);
    findings.check(right, op.answered, &view.lease, || {
        let committed = change.map_or_else(
            || format!("no change {} of this lease was committed", view.revision),
            |change| format!("what was committed is {}", text::change(change)),
        );
        format!("An answer showed {} in a state that it never had: {committed} ({}).", view.lease, history.describe(op))
    });
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, ChangeKind, EndReason, LeaseView, Outcome},
        history_builder::{HistoryBuilder, LEASE, acquire, change, ended, state},
    };

    fn life() -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        history
            .committed(5, change(ChangeKind::Acquired, 1, "a", 1))
            .committed(15, change(ChangeKind::Renewed, 2, "a", 1))
            .committed(25, ended(ChangeKind::Deleted, 3, "", 1, "a", EndReason::Revoked))
            .witness(100, 9);
        history
    }

    fn at(revision: u64, renew_revision: u64) -> Option<LeaseView> {
        Some(LeaseView { revision, renew_revision, ..state("a", 1) })
    }

    #[test]
    fn read_that_shows_another_revision_is_found() {
        life().got(30, 40, at(1, 1), 1).got(30, 40, at(1, 2), 2).got(30, 40, None, 3).passes("P6.reads");
        life().got(30, 40, at(1, 1), 2).fails("P6.reads");
        life().got(30, 40, at(2, 2), 2).fails("P6.reads");
        life().got(30, 40, None, 2).fails("P6.reads");
        life().got(30, 40, at(1, 2), 3).fails("P6.reads");
        life().got(30, 40, Some(LeaseView { holder: "b".into(), ..at(1, 2).unwrap() }), 2).fails("P6.reads");
    }

    #[test]
    fn list_that_leaves_something_out_or_adds_something_is_found() {
        let list = |selected, leases, revision| {
            let mut history = life();
            let call = Call::List { namespace: Some("n".into()), selected, stale: false };
            history.op(30, 40, "r", call, Outcome::Listed { leases, revision });
            history
        };
        list(false, vec![at(1, 2).unwrap()], 2).passes("P6.reads");
        list(false, vec![], 2).fails("P6.reads");
        list(true, vec![], 2).find("P6.reads");
        list(false, vec![at(1, 2).unwrap()], 3).fails("P6.reads");
        let another = LeaseView { lease: "n/other".into(), ..at(1, 2).unwrap() };
        list(false, vec![at(1, 2).unwrap(), another], 2).fails("P6.reads");
    }

    #[test]
    fn denial_that_shows_a_holder_who_never_held_the_lease_is_found() {
        let denied =
            |holder: &str| Outcome::Denied { lease: LeaseView { revision: 1, ..state(holder, 1) }, revision: 2 };
        life().op(6, 20, "b", acquire("b"), denied("a")).passes("P6.reads");
        life().op(6, 20, "b", acquire("b"), denied("c")).fails("P6.reads");
        assert_eq!(
            life().op(6, 20, "b", acquire("b"), denied("c")).find("P6.replay").violated,
            0,
            "{LEASE}: only the reads tell"
        );
    }
}
