//! The state of a shared lease as its clients know it, and every step that can follow it.

use std::sync::Arc;

use tenure_lease::{
    Acquire, Applied, Command, Detach, LeaseTable, Outcome, Release, ReleaseBy, Renew, RenewItem, RenewResult,
    WaiterId, Yield,
};

use super::{Kind, Rule, Seen, Sharing};
use crate::{
    replicated::key,
    stored::{SESSION, StoredTable, apply, release, request},
    unseen::Unseen,
};

/// The number of steps for which a grant or a renewal lasts beyond the present one.
pub(super) const DURATION: u8 = 1;

/// A hold on which its holder relies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Hold {
    pub(super) kind: Kind,
    pub(super) number: Option<u32>,
    /// The number of steps until the deadline. The holder relies on the hold while it is not negative.
    pub(super) left: i8,
    /// The number of steps until the time of the yield; -1 once that has passed.
    pub(super) yield_in: Option<i8>,
    pub(super) is_successor: bool,
    pub(super) token: Unseen<u64>,
    pub(super) request: Unseen<Arc<Acquire>>,
}

/// A request that has no grant yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiter {
    pub(super) kind: Kind,
    pub(super) is_attached: bool,
    pub(super) is_successor: bool,
    /// The number of steps until it may preempt.
    pub(super) preempts_in: Option<i8>,
    pub(super) id: Unseen<WaiterId>,
    pub(super) request: Unseen<Arc<Acquire>>,
}

/// A state of the model of a shared lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SharingState {
    /// The holds, in the order of their tokens, which is also that of their expiries at one time.
    pub(super) holds: Vec<Hold>,
    /// The waiters, in the order of their priorities and then of their arrival. A successor keeps its place here.
    pub(super) waiters: Vec<Waiter>,
    /// The rules that the last step broke.
    pub(super) broken: Vec<Rule>,
    /// The situations that the last step led to.
    pub(super) seen: Vec<Seen>,
    pub(super) newest_token: Unseen<u64>,
    table: Unseen<StoredTable>,
}

/// A step from one state to the next. Holds and waiters are named by their places in the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SharingAction {
    /// Time advances by a step.
    Tick,
    /// A new request arrives.
    Acquire(Kind),
    /// A waiter gives up.
    Leave(usize),
    /// The stream of a waiter ends.
    Detach(usize),
    /// A detached waiter repeats its request.
    Return(usize),
    /// The request of a holder arrives once more.
    Repeat(usize),
    /// A holder renews.
    Renew(usize),
    /// A holder releases, and may name a waiter as its successor.
    Release(usize, Option<usize>),
    /// A holder takes its lease over with a new request.
    Reclaim(usize),
    /// A holder is asked to yield after so many steps, perhaps to a waiter.
    Yield(usize, u8, Option<usize>),
}

impl SharingState {
    pub(super) fn new() -> Self {
        Self {
            holds: Vec::new(),
            waiters: Vec::new(),
            broken: Vec::new(),
            seen: Vec::new(),
            newest_token: Unseen(0),
            table: Unseen(StoredTable::new()),
        }
    }

    /// Adds the steps that can follow this state. None follows a broken rule.
    pub(super) fn actions(&self, bounds: &Sharing, actions: &mut Vec<SharingAction>) {
        use SharingAction as Action;
        if !self.broken.is_empty() {
            return;
        }
        if !self.holds.is_empty() || !self.waiters.is_empty() {
            actions.push(Action::Tick);
        }
        if self.holds.len() + self.waiters.len() < bounds.requests {
            actions.extend(bounds.kinds.iter().copied().map(Action::Acquire));
        }
        for (at, waiter) in self.waiters.iter().enumerate() {
            actions
                .extend([Action::Leave(at), if waiter.is_attached { Action::Detach(at) } else { Action::Return(at) }]);
        }
        for (at, hold) in self.holds.iter().enumerate() {
            actions.extend([Action::Repeat(at), Action::Renew(at), Action::Release(at, None)]);
            if bounds.yields {
                actions.extend([Action::Yield(at, 0, None), Action::Yield(at, 1, None)]);
                for next in (0..self.waiters.len()).filter(|next| self.waiters[*next].is_attached) {
                    actions.extend([Action::Yield(at, 0, Some(next)), Action::Release(at, Some(next))]);
                }
                actions.extend(hold.number.is_none().then_some(Action::Reclaim(at)));
            }
        }
    }

    /// Returns the state after a step.
    pub(super) fn after(&self, action: SharingAction) -> Self {
        let mut state = Self { seen: Vec::new(), ..self.clone() };
        let mut table = self.table.table();
        let applied = state.step(&mut table, action);
        state.judge_grants(&applied);
        state.judge_holds(&table);
        state.judge_queue();
        state.table = Unseen(StoredTable::of(&table));
        state
    }

    /// Applies the command of a step, and notes what its sender knows. Returns the results that are left to judge.
    fn step(&mut self, table: &mut LeaseTable, action: SharingAction) -> Applied {
        let plain = |table: &mut LeaseTable, command| apply(table, Some(command));
        match action {
            SharingAction::Tick => {
                self.tick();
                apply(table, None)
            }
            SharingAction::Acquire(kind) => self.acquire(table, kind),
            SharingAction::Leave(at) => {
                let Acquire { holder, request_id, .. } = Acquire::clone(&self.waiters.remove(at).request);
                plain(table, release(key(), ReleaseBy::Request { holder, request_id }))
            }
            SharingAction::Detach(at) => {
                self.waiters[at].is_attached = false;
                let detach = Detach { key: key(), session: SESSION, waiter: *self.waiters[at].id };
                plain(table, Command::Detach(Box::new(detach)))
            }
            SharingAction::Return(at) => {
                self.waiters[at].is_attached = true;
                send(table, &self.waiters[at].request, self.waiters[at].kind)
            }
            SharingAction::Repeat(at) => {
                let applied = send(table, &self.holds[at].request, self.holds[at].kind);
                let token = *self.holds[at].token;
                let is_same = matches!(&applied.outcomes[0], Outcome::Granted { lease, .. } if lease.token == token);
                self.demand(Rule::GrantedOnce, is_same || self.holds[at].yield_in == Some(-1));
                applied
            }
            SharingAction::Renew(at) => self.renew(table, at),
            SharingAction::Release(at, next) => {
                let by = ReleaseBy::Token(*self.holds.remove(at).token);
                let (release, successor) = (Box::new(Release { key: key(), by }), self.name_successor(next));
                apply(table, Some(Command::Release { release, successor, result: None }))
            }
            SharingAction::Reclaim(at) => self.reclaim(table, at),
            SharingAction::Yield(at, drain, next) => {
                let (successor, drain_ms) = (self.name_successor(next), Some(drain.into()));
                let hold = &mut self.holds[at];
                hold.yield_in = Some(hold.yield_in.unwrap_or(i8::MAX).min(drain.cast_signed()));
                apply(
                    table,
                    Some(Command::Yield(Box::new(Yield { key: key(), token: *hold.token, drain_ms, successor }))),
                )
            }
        }
    }

    fn tick(&mut self) {
        let count_down = |steps: &mut Option<i8>, last: i8| *steps = steps.map(|steps| (steps - 1).max(last));
        for hold in &mut self.holds {
            hold.left -= 1;
            count_down(&mut hold.yield_in, -1);
        }
        self.waiters.iter_mut().for_each(|waiter| count_down(&mut waiter.preempts_in, 0));
    }

    /// Sends a new request. It counts as a waiter until its grant is judged, even if that comes at once.
    fn acquire(&mut self, table: &mut LeaseTable, kind: Kind) -> Applied {
        let name = format!("h{}", table.revision());
        let request = Arc::new(request(key(), &name, &name, DURATION.into()));
        let applied = send(table, &request, kind);
        let id = if let Outcome::Queued { waiter, .. } = applied.outcomes[0] { waiter } else { WaiterId(0) };
        let waiter = Waiter {
            kind,
            is_attached: true,
            is_successor: false,
            preempts_in: kind.preempt_after.map(u8::cast_signed),
            id: Unseen(id),
            request: Unseen(request),
        };
        self.waiters.insert(self.waiters.partition_point(|other| other.kind.priority >= kind.priority), waiter);
        applied
    }

    fn renew(&mut self, table: &mut LeaseTable, at: usize) -> Applied {
        let item = RenewItem { token: *self.holds[at].token, duration_ms: None, key: Some(Box::new(key())) };
        let applied = apply(table, Some(Command::Renew(Renew { items: vec![item] })));
        let is_renewed = matches!(&applied.outcomes[0], Outcome::Renewed { results, .. }
            if matches!(results[..], [RenewResult::Renewed { .. }]));
        self.demand(Rule::Renewals, is_renewed == (self.holds[at].yield_in != Some(-1)));
        if is_renewed {
            self.holds[at].left = DURATION.cast_signed();
        } else {
            self.seen.push(Seen::RefusedRenewal);
        }
        applied
    }

    /// Sends a reclaim. Its grant continues the hold under a new token, so nothing else is left to judge.
    fn reclaim(&mut self, table: &mut LeaseTable, at: usize) -> Applied {
        let request_id = format!("r{}", table.revision()).into();
        let request = Acquire { request_id, reclaim: true, wait_ms: 0, ..Acquire::clone(&self.holds[at].request) };
        let applied = send(table, &request, self.holds[at].kind);
        let token = if let Outcome::Granted { lease, .. } = &applied.outcomes[0] { Some(lease.token) } else { None };
        self.demand(Rule::Renewals, token.is_some() == (self.holds[at].yield_in != Some(-1)));
        if let Some(token) = token {
            self.demand(Rule::Numbers, token > *self.newest_token);
            self.newest_token = Unseen(token);
            let hold = &mut self.holds[at];
            (hold.token, hold.request, hold.left) = (Unseen(token), Unseen(request.into()), DURATION.cast_signed());
            self.seen.extend(hold.yield_in.map(|_| Seen::InheritedYield));
        }
        Applied::default()
    }

    /// Makes a waiter the only successor, and returns its name.
    fn name_successor(&mut self, next: Option<usize>) -> Option<Arc<str>> {
        let next = next?;
        self.waiters.iter_mut().enumerate().for_each(|(at, waiter)| waiter.is_successor = at == next);
        Some(self.waiters[next].request.holder.clone())
    }
}

fn send(table: &mut LeaseTable, request: &Acquire, kind: Kind) -> Applied {
    apply(table, Some(Command::Acquire(Box::new((request.clone(), kind.terms())))))
}
