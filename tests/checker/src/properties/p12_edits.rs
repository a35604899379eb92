//! **P12. A put or a delete makes at most one change, none after its response, and none if it was refused.**
//!
//! Puts and deletes have no request id. So a client may conclude something from their outcome only if the service never
//! repeats them by itself, and never carries one out after it was answered.
//!
//! The same holds for a call of the SDK with `strict_writes`, so an abandoned attempt never undoes a write that
//! follows the call's response.
//!
//! A replica that forwards a write a second time after a failover would break it, because the first attempt may have
//! been committed. A put is recognized by a text that only it writes, and a delete by the time at which it was under
//! way.

use std::collections::{BTreeMap, HashMap};

use crate::{
    findings::{Findings, Property},
    history::{Call, ChangeKind, Outcome},
    joined_history::{JoinedHistory, Op},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P12",
    claim: "A put or a delete makes at most one change, none after its response, and none if it was refused.",
    check,
};

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    check_puts(history, findings);
    if history.meta.all_edits_recorded {
        check_deletes(history, findings);
    }
}

fn is_refused(op: &Op<'_>) -> bool {
    matches!(op.outcome, Some(Outcome::Refused { .. }))
}

fn check_puts(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut puts: HashMap<(&str, &str), &Op<'_>> = HashMap::new();
    for op in &history.ops {
        if let Call::Put { lease, edit, .. } = &op.invoke.call
            && !edit.is_empty()
        {
            puts.insert((lease, edit), op);
        }
    }
    let mut made: HashMap<(&str, &str), u64> = HashMap::new();
    for (at, committed) in history.witness.changes.iter().filter(|(_, committed)| !committed.edit.is_empty()) {
        let change = &committed.change;
        if !matches!(change.kind, ChangeKind::Created | ChangeKind::Updated) {
            continue;
        }
        let Some(op) = puts.get(&(change.lease.as_str(), committed.edit.as_str())) else { continue };
        let first = made.entry((&change.lease, &committed.edit)).or_insert(change.revision);
        findings.check(*first == change.revision, *at, &change.lease, || {
            format!(
                "One put made two changes of {}, {first} and {} ({}).",
                change.lease,
                change.revision,
                history.describe(op)
            )
        });
        findings.check(!is_refused(op), *at, &change.lease, || {
            format!(
                "A put was refused, but it changed {} by {} ({}).",
                change.lease,
                text::change(change),
                history.describe(op)
            )
        });
        findings.check((op.sent..=op.answered).contains(at), *at, &change.lease, || {
            format!(
                "A put changed {} at {}, when it was not under way ({}).",
                change.lease,
                history.time(*at),
                history.describe(op)
            )
        });
    }
}

/// Checks that each committed delete has a call of its own that was under way. If several were, the check uses the call
/// that ended first, because the others may still explain a later change.
fn check_deletes(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut calls: HashMap<&str, Vec<(u64, u64)>> = HashMap::new();
    for op in &history.ops {
        if let Call::Delete { lease, .. } = &op.invoke.call
            && !is_refused(op)
        {
            calls.entry(lease).or_default().push((op.sent, op.answered));
        }
    }
    for lease in history.witness.by_lease.keys() {
        let calls = calls.get(lease).map_or(&[][..], Vec::as_slice);
        let (mut next, mut open) = (0, BTreeMap::new());
        for (at, committed) in
            history.witness.of_lease(lease).filter(|(_, committed)| committed.change.kind == ChangeKind::Deleted)
        {
            while let Some((sent, answered)) = calls.get(next).filter(|(sent, _)| *sent <= at) {
                open.insert((*answered, *sent, next), ());
                next += 1;
            }
            open.retain(|(answered, ..), ()| *answered >= at);
            findings.check(open.pop_first().is_some(), at, lease, || {
                format!(
                    "{lease} was deleted at {} by change {}, but no delete was under way that had not already made its change.",
                    history.time(at),
                    committed.change.revision
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, ChangeKind, Committed, HistoryEvent, Meta, Outcome},
        history_builder::{HistoryBuilder, LEASE, change, state},
    };

    fn put(history: &mut HistoryBuilder, from: u64, to: u64, edit: &str, outcome: Outcome) {
        history.op(
            from,
            to,
            edit,
            Call::Put { lease: LEASE.into(), must_not_exist: false, edit: edit.into() },
            outcome,
        );
    }

    fn made(history: &mut HistoryBuilder, at: u64, kind: ChangeKind, revision: u64, edit: &str) {
        let committed = Committed { change: change(kind, revision, "", 0), edit: edit.into(), ..Committed::default() };
        history.at(at, HistoryEvent::Committed(committed));
    }

    fn unknown() -> Outcome {
        Outcome::Unknown { error: String::new() }
    }

    #[test]
    fn put_that_makes_two_changes_is_found() {
        let mut history = HistoryBuilder::default();
        put(&mut history, 0, 100, "a", unknown());
        put(&mut history, 0, 50, "b", Outcome::Put { lease: state("", 0), revision: 2 });
        made(&mut history, 10, ChangeKind::Created, 1, "a");
        made(&mut history, 20, ChangeKind::Updated, 2, "b");
        history.passes("P12");
        made(&mut history, 30, ChangeKind::Updated, 3, "a");
        history.fails("P12");
    }

    #[test]
    fn refused_put_and_late_put_that_take_effect_are_found() {
        let with = |outcome, at| {
            let mut history = HistoryBuilder::default();
            put(&mut history, 5, 50, "a", outcome);
            made(&mut history, at, ChangeKind::Created, 1, "a");
            history
        };
        let acknowledged = || Outcome::Put { lease: state("", 0), revision: 1 };
        with(acknowledged(), 10).passes("P12");
        with(acknowledged(), 51).fails("P12");
        with(acknowledged(), 4).fails("P12");
        with(unknown(), 51).passes("P12");
        with(Outcome::Refused { reason: "NOT_FOUND".into() }, 10).fails("P12");
    }

    fn deleted(history: &mut HistoryBuilder, at: u64, revision: u64) {
        history.committed(at, change(ChangeKind::Deleted, revision, "", 0));
    }

    fn delete(history: &mut HistoryBuilder, from: u64, to: u64, outcome: Outcome) {
        history.op(from, to, "d", Call::Delete { lease: LEASE.into(), force: false }, outcome);
    }

    #[test]
    fn delete_that_takes_effect_twice_is_found() {
        let done = || Outcome::Deleted { lease: state("", 0), revision: 0 };
        let mut history = HistoryBuilder::default();
        history.meta(Meta { all_edits_recorded: true, ..Meta::default() });
        delete(&mut history, 0, 30, done());
        deleted(&mut history, 10, 1);
        history.passes("P12");
        // The first delete is over, and the second one is not sent yet.
        let mut late = history.clone();
        deleted(&mut late, 20, 2);
        delete(&mut late, 21, 40, unknown());
        late.fails("P12");
        let mut under_way = history.clone();
        delete(&mut under_way, 11, 25, done());
        deleted(&mut under_way, 20, 2);
        under_way.passes("P12");
        delete(&mut history, 11, 25, Outcome::Refused { reason: "LEASE_NOT_FOUND".into() });
        deleted(&mut history, 20, 2);
        history.fails("P12");
    }

    #[test]
    fn deletes_are_not_judged_if_some_are_not_recorded() {
        let mut history = HistoryBuilder::default();
        deleted(&mut history, 10, 1);
        assert_eq!(history.find("P12").violated, 0);
    }
}
