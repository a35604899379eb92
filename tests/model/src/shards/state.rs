//! The state of a group as its workers know it, and every step that can follow it.

use std::sync::Arc;

use tenure_lease::{
    Acquire, Applied, Command, Detach, EndReason, EventKind, EventView, LeaseTable, NoticeKind, Outcome, ReleaseBy,
    Renew, RenewItem, RenewResult, Terms, WaiterId,
};

use super::{Seen, Shards};
use crate::{
    replicated::key,
    stored::{SESSION, StoredTable, apply, apply_after, release, request},
    unseen::Unseen,
};

const STEP_MS: u64 = 11_000;
const DURATION_MS: u32 = 5000;
const DRAIN_MS: u32 = 1000;

/// A shard that a worker was granted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Hold {
    pub(super) number: u32,
    pub(super) worker: u8,
    pub(super) is_claimed: bool,
    pub(super) yields: bool,
    /// True until the worker releases the shard, restarts, or lets a step pass without a renewal.
    is_relied_on: bool,
    token: Unseen<u64>,
}

/// The place of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Place {
    pub(super) worker: u8,
    pub(super) is_attached: bool,
    id: Unseen<WaiterId>,
    request: Unseen<Arc<Acquire>>,
}

/// The state of the model [`Shards`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardsState {
    /// The holds, by worker and then in the order of their grants.
    pub(super) holds: Vec<Hold>,
    /// The places, the oldest first.
    pub(super) places: Vec<Place>,
    /// The last worker of each shard.
    pub(super) last_workers: Vec<Option<u8>>,
    /// True if somebody has joined since the last step of time, so that a pause may be running.
    pub(super) is_paused: bool,
    pub(super) has_taken_a_shard: bool,
    pub(super) has_misdelivered: bool,
    seen: Vec<Seen>,
    newest_token: Unseen<u64>,
    pub(super) table: Unseen<StoredTable>,
}

/// A step from one state to the next. Workers are named by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ShardsAction {
    /// Time advances by a step. All workers but this one renew what they have claimed.
    Tick(Option<u8>),
    /// A worker takes a new place, and leaves its shards as they are.
    Join(u8),
    /// A worker takes a new place with `reclaim`.
    Restart(u8),
    /// A worker ends its place.
    Leave(u8),
    /// The stream of a worker ends.
    Detach(u8),
    /// A detached worker repeats its request.
    Return(u8),
    /// A worker claims all that it was granted.
    Claim(u8),
    /// The shard with this number is released.
    Release(u32),
}

impl ShardsState {
    pub(super) fn new(shards: u32) -> Self {
        Self {
            holds: Vec::new(),
            places: Vec::new(),
            last_workers: vec![None; shards as usize],
            is_paused: false,
            has_taken_a_shard: false,
            has_misdelivered: false,
            seen: Vec::new(),
            newest_token: Unseen(0),
            table: Unseen(StoredTable::new()),
        }
    }

    pub(super) fn saw(&self, situation: Seen) -> bool {
        self.seen.contains(&situation)
    }

    pub(super) fn place(&self, worker: u8) -> Option<&Place> {
        self.places.iter().find(|place| place.worker == worker)
    }

    pub(super) fn shards_of(&self, worker: u8) -> impl Iterator<Item = &Hold> {
        self.holds.iter().filter(move |hold| hold.worker == worker)
    }

    pub(super) fn actions(&self, bounds: &Shards, actions: &mut Vec<ShardsAction>) {
        use ShardsAction as Action;
        actions.push(Action::Tick(None));
        let may_release = |hold: &&Hold| bounds.faults || hold.yields || self.place(hold.worker).is_none();
        actions.extend(self.holds.iter().filter(may_release).map(|hold| Action::Release(hold.number)));
        for worker in 0..bounds.workers {
            let place = self.place(worker);
            actions.push(if place.is_some() { Action::Leave(worker) } else { Action::Join(worker) });
            if !bounds.faults {
                continue;
            }
            actions
                .extend(place.map(|it| if it.is_attached { Action::Detach(worker) } else { Action::Return(worker) }));
            actions.extend(self.shards_of(worker).any(|hold| !hold.is_claimed).then_some(Action::Claim(worker)));
            if self.shards_of(worker).next().is_some() {
                actions.extend([Action::Restart(worker), Action::Tick(Some(worker))]);
            }
        }
    }

    /// Returns the state after a step.
    pub(super) fn after(&self, bounds: &Shards, action: ShardsAction) -> Self {
        let mut state = Self { seen: Vec::new(), ..self.clone() };
        let mut table = self.table.table();
        state.step(&mut table, action);
        if !bounds.faults {
            state.claim_all(&mut table);
        }
        state.table = Unseen(StoredTable::of(&table));
        state
    }

    pub(super) fn claim_all(&mut self, table: &mut LeaseTable) {
        while let Some(hold) = self.holds.iter().find(|hold| !hold.is_claimed) {
            self.step(table, ShardsAction::Claim(hold.worker));
        }
    }

    /// Applies the commands of a step, and notes what the workers hear of it.
    pub(super) fn step(&mut self, table: &mut LeaseTable, action: ShardsAction) {
        let plain = |table: &mut LeaseTable, command| apply(table, Some(command));
        let release = |table: &mut LeaseTable, by| plain(table, release(key(), by));
        let at = |worker| self.places.iter().position(|place| place.worker == worker).expect("the worker has a place");
        let deadline = |table: &LeaseTable, token| table.get(&table.key_of_token(token)?)?.deadline;
        let promised: Vec<_> = self.holds.iter().map(|hold| (*hold.token, deadline(table, *hold.token))).collect();
        let applied = match action {
            ShardsAction::Tick(silent) => self.tick(table, silent),
            ShardsAction::Join(worker) => self.join(table, worker, false),
            ShardsAction::Restart(worker) => self.join(table, worker, true),
            ShardsAction::Leave(worker) => {
                let at = at(worker);
                let Acquire { holder, request_id, .. } = Acquire::clone(&self.places.remove(at).request);
                release(table, ReleaseBy::Request { holder, request_id })
            }
            ShardsAction::Detach(worker) => {
                let at = at(worker);
                self.places[at].is_attached = false;
                plain(
                    table,
                    Command::Detach(Box::new(Detach { key: key(), session: SESSION, waiter: *self.places[at].id })),
                )
            }
            ShardsAction::Return(worker) => {
                let at = at(worker);
                self.places[at].is_attached = true;
                self.send(table, &self.places[at].request)
            }
            ShardsAction::Claim(worker) => {
                let claims = renewal(self.shards_of(worker).filter(|hold| !hold.is_claimed));
                self.holds.iter_mut().for_each(|hold| hold.is_claimed |= hold.worker == worker);
                plain(table, claims)
            }
            ShardsAction::Release(number) => {
                let hold = self.holds.iter_mut().find(|hold| hold.number == number).expect("the shard is held");
                hold.is_relied_on = false;
                release(table, ReleaseBy::Token(*hold.token))
            }
        };
        // A reclaim may be a late one of an earlier process, while the present one relies on its deadline.
        for event in applied.events.iter().filter(|event| event.reason() == Some(EndReason::Reclaimed)) {
            let before = promised.iter().find(|(token, _)| event.ended.as_ref().is_some_and(|it| it.token == *token));
            self.has_taken_a_shard |= before.is_some_and(|(_, deadline)| event.lease.deadline < *deadline);
        }
        self.hear(&applied);
    }

    fn tick(&mut self, table: &mut LeaseTable, silent: Option<u8>) -> Applied {
        let renews = |hold: &Hold| hold.is_claimed && Some(hold.worker) != silent;
        let commands = vec![
            renewal(self.holds.iter().filter(|hold| renews(hold))),
            Command::KeepSession { session: SESSION, close: false },
        ];
        let applied = apply_after(table, STEP_MS, commands);
        let Outcome::Renewed { results, .. } = &applied.outcomes[0] else {
            unreachable!("a renewal has no other outcome")
        };
        let mut results = results.iter();
        for hold in &mut self.holds {
            let is_renewed = renews(hold) && matches!(results.next(), Some(RenewResult::Renewed { .. }));
            self.has_taken_a_shard |= renews(hold) && !hold.yields && !is_renewed;
            hold.is_relied_on = is_renewed;
        }
        self.is_paused = false;
        applied
    }

    fn join(&mut self, table: &mut LeaseTable, worker: u8, reclaim: bool) -> Applied {
        let plain = request(key(), &worker.to_string(), &format!("r{}", table.revision()), DURATION_MS);
        let request = Acquire { reclaim, ..plain };
        for hold in self.holds.iter_mut().filter(|hold| reclaim && hold.worker == worker && !hold.yields) {
            hold.is_relied_on = false;
        }
        let applied = self.send(table, &request);
        let Outcome::Queued { waiter, .. } = applied.outcomes[0] else { panic!("no place: {:?}", applied.outcomes) };
        self.places.retain(|place| place.worker != worker);
        self.places.push(Place { worker, is_attached: true, id: Unseen(waiter), request: Unseen(request.into()) });
        self.is_paused = true;
        applied
    }

    fn send(&self, table: &mut LeaseTable, request: &Acquire) -> Applied {
        let terms = Terms { shards: self.last_workers.len() as u32, drain_ms: Some(DRAIN_MS), ..Terms::default() };
        apply(table, Some(Command::Acquire(Box::new((request.clone(), terms)))))
    }

    fn hear(&mut self, applied: &Applied) {
        applied.events.iter().for_each(|event| self.hear_event(event));
        for notice in &applied.notices {
            match &notice.kind {
                NoticeKind::Offered(shard) => {
                    let place = self.places.iter().find(|place| *place.id == notice.waiter);
                    let is_its_own = |place: &Place| shard.holder.as_ref() == Some(&place.request.holder);
                    self.has_misdelivered |= !place.is_some_and(|place| place.is_attached && is_its_own(place));
                }
                kind => {
                    self.places.retain(|place| *place.id != notice.waiter);
                    self.seen
                        .extend((*kind == NoticeKind::Ended(EndReason::Unclaimed)).then_some(Seen::UnclaimedPlace));
                }
            }
        }
        self.holds.sort_by_key(|hold| hold.worker);
        self.seen.dedup();
    }

    fn hear_event(&mut self, event: &EventView) {
        let Some(number) = event.lease.number() else { return };
        let at = self.holds.iter().position(|hold| hold.number == number);
        if let (EventKind::Updated, Some(at)) = (event.kind, at) {
            self.holds[at].yields = event.standing().yield_at.is_some();
            return;
        }
        if let Some(before) = at.map(|at| self.holds.remove(at)) {
            self.has_taken_a_shard |= before.is_relied_on;
            self.seen.extend(match event.ended.as_ref().and_then(|hold| hold.end_reason) {
                Some(EndReason::Released) if before.yields => Some(Seen::Move),
                Some(EndReason::Reclaimed) => Some(Seen::Reclaim),
                Some(EndReason::Preempted) => Some(Seen::Preemption),
                _ => None,
            });
        }
        let Some(holder) = &event.lease.holder else { return };
        let (worker, token) = (holder.parse().expect("the name of a worker is its number"), Unseen(event.lease.token));
        self.has_taken_a_shard |= *token <= *self.newest_token;
        self.newest_token = token.clone();
        self.last_workers[number as usize] = Some(worker);
        self.holds.push(Hold { number, worker, is_claimed: false, yields: false, is_relied_on: true, token });
    }
}

fn renewal<'a>(holds: impl Iterator<Item = &'a Hold>) -> Command {
    let items = holds.map(|hold| RenewItem { token: *hold.token, duration_ms: None, key: None }).collect();
    Command::Renew(Renew { items })
}
