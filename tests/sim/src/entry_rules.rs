//! The rules that a single log entry must keep, seen from outside of the lease table: the distance of its time stamp,
//! the order of grants from a queue, and that a renewal comes before the expiry that it prevents. A case that cannot be
//! decided without the commands of the entry passes.

use std::collections::BTreeMap;

use tenure_checker::joined_history::parent;
use tenure_lease::{
    Applied, EndReason, Event, LeaseKey, LeaseTable, LeaseTime, NoticeKind, Outcome, PROCESS_DIED, RenewResult, Scope,
    Selector, WaiterId,
};

/// The longest distance between the time stamp of an entry and the lease clock before it. See the server's lease clock.
pub(crate) const AHEAD_MS: u64 = 1_000;

/// The state before the next entry.
#[derive(Default)]
pub(crate) struct Before {
    clock: LeaseTime,
    /// The queues in order. The flag of a waiter tells whether it is attached.
    queues: BTreeMap<LeaseKey, Vec<(WaiterId, bool)>>,
}

impl Before {
    /// Returns the state of a table that no entry has produced, such as the first one of a restored cluster.
    pub(crate) fn of(table: &LeaseTable) -> Self {
        Self { clock: table.clock(), queues: queues(table) }
    }

    /// Checks the next entry in the order of the log. Returns each broken rule with a description. A run that
    /// `has_terms` has priorities, and leaves the order of its queues to the checker.
    pub(crate) fn next(
        &mut self,
        table: &LeaseTable,
        applied: &Applied,
        has_terms: bool,
    ) -> Vec<(&'static str, String)> {
        let mut wrong = Vec::new();
        let (from, to) = (self.clock, table.clock());
        if to < from || to.since(from) > AHEAD_MS {
            wrong.push(("clock", format!("the lease clock went from {} to {} in one entry", from.0, to.0)));
        }
        renewals_come_first(table, applied, &mut wrong);
        let queues = queues(table);
        self.grants_are_fair(&queues, applied, has_terms, &mut wrong);
        *self = Self { clock: to, queues };
        wrong
    }

    /// Checks that nobody is granted out of turn. Skips entries in which a waiter may have come back to its queue.
    fn grants_are_fair(
        &self,
        after: &BTreeMap<LeaseKey, Vec<(WaiterId, bool)>>,
        applied: &Applied,
        has_terms: bool,
        wrong: &mut Vec<(&'static str, String)>,
    ) {
        let may_come_back = |outcome: &Outcome| {
            matches!(
                outcome,
                Outcome::Done
                    | Outcome::Abandoned(_)
                    | Outcome::Queued { .. }
                    | Outcome::Granted { must_renew: true, .. }
            )
        };
        if applied.outcomes.iter().any(may_come_back) {
            return;
        }
        for notice in &applied.notices {
            let (NoticeKind::Granted(lease) | NoticeKind::Offered(lease)) = &notice.kind else { continue };
            let key = LeaseKey::trusted(lease.namespace.clone(), parent(&lease.name));
            let Some(before) = self.queues.get(&key) else { continue };
            if before.contains(&(notice.waiter, false)) {
                wrong.push(("queue", format!("{} was granted to {:?}, which was detached", lease.name, notice.waiter)));
            }
            let stays =
                |waiter: &&(WaiterId, bool)| waiter.1 && after.get(&key).is_some_and(|after| after.contains(waiter));
            if !has_terms
                && let Some(first) = before.iter().take_while(|(waiter, _)| *waiter < notice.waiter).find(stays)
            {
                wrong.push((
                    "queue",
                    format!("{} was granted to {:?}, although {:?} was before it", lease.name, notice.waiter, first.0),
                ));
            }
        }
    }
}

fn queues(table: &LeaseTable) -> BTreeMap<LeaseKey, Vec<(WaiterId, bool)>> {
    let waited_for = table.list(&Scope::All, &Selector::default()).into_iter().filter(|lease| lease.waiters > 0);
    let keys = waited_for.map(|lease| LeaseKey::trusted(lease.namespace.clone(), lease.name.clone()));
    keys.map(|key| (key.clone(), table.queue(&key))).collect()
}

/// Tells whether an event of the newest entry ends a hold by an Abandon. The checker judges whether one was sent.
pub(crate) fn is_death(table: &LeaseTable, event: &Event) -> bool {
    event.ended.as_ref().is_some_and(|hold| {
        let key = LeaseKey::trusted(event.lease.namespace.clone(), event.lease.name.clone());
        table.hold_note(&key, hold.token).result.is_some_and(|result| &*result.message == PROCESS_DIED)
    })
}

/// Checks that no hold runs out in the entry that renews it. The renewal of another principal is lost for another
/// reason, and prevents nothing. An Abandon may come before the last renewal of its dead process.
fn renewals_come_first(table: &LeaseTable, applied: &Applied, wrong: &mut Vec<(&'static str, String)>) {
    let ran_out = |token: u64| {
        let events = applied.events.iter().filter(|event| !is_death(table, event));
        events
            .filter_map(|event| event.ended.as_ref())
            .any(|hold| hold.token == token && hold.end_reason == Some(EndReason::Expired))
    };
    for result in applied
        .outcomes
        .iter()
        .filter_map(|outcome| if let Outcome::Renewed { results, .. } = outcome { Some(results) } else { None })
        .flatten()
    {
        if let RenewResult::Lost(lost) = result
            && lost.reason == EndReason::Expired
            && ran_out(lost.token)
        {
            wrong.push(("order", format!("token {} ran out in the entry that brought its renewal", lost.token)));
        }
    }
}
