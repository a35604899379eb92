//! A linearizability search over the operations of one lease: the algorithm of Wing and Gong, with Lowe's cache of
//! configurations that were already tried.
//!
//! The model knows the present token of the lease, and no revisions. Expiry is no operation: the search lets a hold
//! expire whenever an answer needs it, but not before the deadline that its holder was promised, the send of an Abandon
//! for its request, or that of a call which declares its holder dead. Any other revocation frees nothing. An operation
//! with an unknown outcome may take effect at any time after its send, or not at all.

use std::collections::{HashMap, HashSet};

use crate::{
    history::{Call, EndReason, HoldChange, LeaseState, LeaseView, Outcome, ReleaseOutcome},
    joined_history::{JoinedHistory, Op, is_client},
};

/// The result of a search.
#[derive(Clone, Copy, Debug)]
pub enum Verdict<'a, 'h> {
    /// Some order of the operations explains all answers.
    Explained,
    /// No order explains all answers.
    Impossible {
        /// The operation that does not fit behind the longest order that the search found.
        stuck: Option<&'a Op<'h>>,
        /// The number of operations that this order explains.
        explained: usize,
    },
    /// The search took too many steps.
    GivenUp,
}

/// The present holder of the lease in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Current {
    Nobody,
    Token(u64),
    /// The lease was deleted while this token held it. No read shows the hold, but it still keeps others out.
    Deleted(u64),
    /// The acquire at this place holds the lease, and no answer has shown its token yet.
    Unseen(usize),
}

/// The state of the model between two operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Model {
    current: Current,
    /// The largest token so far.
    largest: u64,
}

/// The effect of an operation on the model, or the state of the model that its answer proves.
#[derive(Clone, Copy, Debug)]
enum Transition<'h> {
    /// The lease was granted with this token.
    Grant { token: u64, repeat: bool, by_force: bool },
    /// The lease may have been granted to this holder.
    MaybeGrant { holder: &'h str, token: Option<u64>, by_force: bool },
    /// The answer shows that this token held the lease. An empty holder matches every name.
    Held { token: u64, holder: &'h str },
    /// The answer shows that this token did not hold the lease.
    NotHeld { token: u64 },
    /// The answer shows that nobody held the lease.
    Nobody,
    /// The release ended the hold with this token.
    Release { token: u64 },
    /// The release may have ended the hold with this token.
    MaybeRelease { token: u64 },
    /// The release was answered that the hold was over before. It may have ended the hold itself all the same: when the
    /// raft leader dies, the replica sends the release again and returns the answer to the second attempt.
    ReleaseOrOver { token: u64 },
    /// The release by request id ended a hold, or a place in the queue.
    ReleaseRequest { holder: &'h str, request: &'h str },
    /// A delete by force removed the lease, whatever hold there was.
    Delete,
    /// A delete without force removed the lease, which was free or revoked.
    PlainDelete,
}

/// The operations of one lease that the search must explain.
#[derive(Debug)]
pub struct Problem<'a, 'h> {
    ops: Vec<(&'a Op<'h>, Transition<'h>)>,
    /// The first moment at which each token may expire.
    earliest_ends: HashMap<u64, u64>,
    /// The holder and the request id of each token whose grant was answered.
    requests: HashMap<u64, (&'h str, &'h str)>,
    /// The holds that were revoked, each with the first send of a call that can have done it.
    revoked: HashMap<u64, u64>,
}

impl<'a, 'h> Problem<'a, 'h> {
    /// Collects the operations of a lease. Returns `None` if there is nothing to explain, or if the answers show tokens
    /// that no client of this history requested.
    #[must_use]
    pub fn of(history: &JoinedHistory<'h>, lease: &str, ops: &[&'a Op<'h>]) -> Option<Self> {
        let mut transitions = Vec::new();
        for op in ops {
            if let Some(transition) = transition(op) {
                transitions.push((*op, transition));
            }
        }
        let granted: HashSet<u64> = transitions
            .iter()
            .filter_map(
                |(_, transition)| if let Transition::Grant { token, .. } = transition { Some(*token) } else { None },
            )
            .collect();
        for (_, transition) in &mut transitions {
            // The operation repeats a request whose grant another answer showed, so it granted nothing itself.
            if let Transition::MaybeGrant { token: Some(token), .. } = *transition
                && granted.contains(&token)
            {
                *transition = Transition::NotHeld { token };
            }
        }
        let has_unknown_token = transitions
            .iter()
            .any(|(_, transition)| matches!(transition, Transition::Held { token, .. } if !granted.contains(token)));
        if transitions.len() < 2 || (has_unknown_token && !history.meta.all_clients_recorded) {
            return None;
        }
        let mut earliest_ends = HashMap::new();
        if let Some(holds) = history.holds.get(lease).filter(|_| history.meta.clocks_within_promise) {
            for (token, hold) in holds {
                let deadline = hold.earliest_end(history.meta.early_ppm, history.meta.early_ms);
                let deaths = [hold.abandoned, hold.declared_dead].into_iter().flatten();
                earliest_ends.insert(*token, deaths.fold(deadline, u64::min));
            }
        }
        let requests = ops.iter().filter_map(|op| match (&op.invoke.call, op.outcome) {
            (Call::Acquire { holder, request_id, .. }, Some(Outcome::Granted { lease, .. })) => {
                Some((lease.token, (holder.as_str(), request_id.as_str())))
            }
            _ => None,
        });
        let holds = history.holds.get(lease).into_iter().flatten();
        let first_call = |held: u64| {
            let is_for_it =
                |op: &Op<'_>| matches!(op.invoke.call, Call::Revoke { token, .. } if token == held || token == 0);
            Some((held, ops.iter().filter(|op| is_for_it(op)).map(|op| op.sent).min()?))
        };
        let revoked = holds.filter(|(_, hold)| hold.revoked_before.is_some());
        let revoked = revoked.filter_map(|(token, _)| first_call(*token)).collect();
        Some(Self { ops: transitions, earliest_ends, requests: requests.collect(), revoked })
    }

    /// Returns the number of operations, those with an unknown outcome included.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.ops.len()
    }

    /// Tells whether there is no operation. [`Problem::of`] never returns such a problem.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Searches for an order that explains all answers. Gives up after `max_steps`. Returns the result, and the number
    /// of steps that it took.
    #[must_use]
    pub fn solve(&self, max_steps: u64) -> (Verdict<'a, 'h>, u64) {
        let mut list = EventList::of(&self.ops);
        let mut unexplained = self.ops.iter().filter(|(op, _)| op.answered != u64::MAX).count();
        let mut model = Model { current: Current::Nobody, largest: 0 };
        let mut tried: HashSet<(u64, Model)> = HashSet::new();
        let mut chosen: Vec<(usize, Model)> = Vec::new();
        let mut chosen_hash = 0_u64;
        let mut steps = 0;
        let mut best = (0, None);
        let mut at = list.first();
        while unexplained > 0 {
            steps += 1;
            if steps > max_steps {
                return (Verdict::GivenUp, steps);
            }
            let op = list.op(at);
            if !list.is_send(at) {
                // This answer must come next, and no operation before it fits: undo the last choice.
                if chosen.len() >= best.0 {
                    best = (chosen.len(), op);
                }
                let Some((last, before)) = chosen.pop() else {
                    return (Verdict::Impossible { stuck: best.1.map(|op| self.ops[op].0), explained: best.0 }, steps);
                };
                list.put_back(last);
                chosen_hash ^= op_hash(last);
                unexplained += usize::from(self.ops[last].0.answered != u64::MAX);
                model = before;
                at = list.after_send(last);
                continue;
            }
            let Some(op) = op else { break };
            let next = self.apply(model, op).filter(|next| tried.insert((chosen_hash ^ op_hash(op), *next)));
            if let Some(next) = next {
                chosen.push((op, model));
                chosen_hash ^= op_hash(op);
                unexplained -= usize::from(self.ops[op].0.answered != u64::MAX);
                model = next;
                list.take(op);
                at = list.first();
            } else {
                at = list.after(at);
            }
        }
        (Verdict::Explained, steps)
    }

    /// Returns the model after an operation, or `None` if that operation cannot come next.
    fn apply(&self, model: Model, place: usize) -> Option<Model> {
        let (op, transition) = &self.ops[place];
        let Model { current, largest } = model;
        let may_expire = |token: u64| self.earliest_ends.get(&token).is_none_or(|may| *may <= op.answered);
        let free = match current {
            Current::Nobody | Current::Unseen(_) => true,
            Current::Token(token) | Current::Deleted(token) => may_expire(token),
        };
        let becomes = |current, token: u64| Some(Model { current, largest: largest.max(token) });
        match *transition {
            Transition::Grant { token, .. } if current == Current::Token(token) => {
                matches!(*transition, Transition::Grant { repeat: true, .. }).then_some(model)
            }
            Transition::Grant { token, by_force, .. } => {
                if token > largest && (free || by_force) {
                    becomes(Current::Token(token), token)
                } else {
                    None
                }
            }
            Transition::MaybeGrant { token: Some(token), by_force, .. } => match current {
                Current::Token(now) if now == token => {
                    may_expire(token).then_some(Model { current: Current::Nobody, largest })
                }
                // The operation repeats a request that an earlier operation granted, and that hold is over.
                _ if token <= largest => Some(model),
                _ if free || by_force => becomes(Current::Token(token), token),
                _ => None,
            },
            Transition::MaybeGrant { by_force, .. } => {
                if free || by_force {
                    becomes(Current::Unseen(place), 0)
                } else {
                    None
                }
            }
            Transition::Held { token, holder } => match current {
                Current::Token(now) if now == token => Some(model),
                Current::Unseen(grant)
                    if token > largest && (holder.is_empty() || self.holder(grant) == Some(holder)) =>
                {
                    becomes(Current::Token(token), token)
                }
                _ => None,
            },
            Transition::NotHeld { token } => match current {
                Current::Token(now) if now == token => {
                    may_expire(token).then_some(Model { current: Current::Nobody, largest })
                }
                _ => Some(model),
            },
            Transition::PlainDelete
                if let Current::Token(now) = current
                    && self.revoked.get(&now).is_some_and(|sent| *sent <= op.answered) =>
            {
                becomes(Current::Deleted(now), now)
            }
            Transition::Nobody | Transition::PlainDelete if matches!(current, Current::Deleted(_)) => Some(model),
            Transition::Nobody | Transition::PlainDelete => free.then_some(Model { current: Current::Nobody, largest }),
            Transition::Release { token } => match current {
                Current::Token(now) | Current::Deleted(now) if now == token => becomes(Current::Nobody, token),
                Current::Unseen(_) if token > largest => becomes(Current::Nobody, token),
                _ => None,
            },
            Transition::MaybeRelease { token } => match current {
                Current::Token(now) | Current::Deleted(now) if now == token => becomes(Current::Nobody, token),
                _ => None,
            },
            Transition::ReleaseOrOver { token } => match current {
                Current::Token(now) | Current::Deleted(now) if now == token => becomes(Current::Nobody, token),
                _ => Some(model),
            },
            Transition::ReleaseRequest { holder, request } => match current {
                Current::Token(now) | Current::Deleted(now)
                    if self.requests.get(&now).is_none_or(|known| *known == (holder, request)) =>
                {
                    becomes(Current::Nobody, now)
                }
                Current::Unseen(grant) if self.holder(grant) == Some(holder) => becomes(Current::Nobody, 0),
                // The request had no hold: it only waited in the queue.
                _ => Some(model),
            },
            Transition::Delete => match current {
                Current::Token(now) | Current::Deleted(now) => becomes(Current::Deleted(now), now),
                Current::Nobody | Current::Unseen(_) => becomes(Current::Nobody, 0),
            },
        }
    }

    fn holder(&self, grant: usize) -> Option<&'h str> {
        match self.ops.get(grant)?.1 {
            Transition::MaybeGrant { holder, .. } => Some(holder),
            _ => None,
        }
    }
}

/// Returns the transition of an operation, or `None` if the operation says nothing about the holder.
fn transition<'h>(op: &Op<'h>) -> Option<Transition<'h>> {
    let unknown = op.answered == u64::MAX;
    match (&op.invoke.call, op.outcome) {
        // A hold that is revoked, or whose time to yield has passed, may be over or not yet.
        (Call::Renew { .. }, Some(Outcome::Lost { reason: EndReason::Preempted | EndReason::Revoked, .. })) => None,
        (Call::Acquire { holder, reclaim, .. }, outcome) => match outcome {
            Some(Outcome::Granted { lease, must_renew, .. }) => {
                Some(Transition::Grant { token: lease.token, repeat: *must_renew, by_force: *reclaim })
            }
            Some(Outcome::Ended { token, .. }) if *token > 0 => {
                Some(Transition::MaybeGrant { holder, token: Some(*token), by_force: *reclaim })
            }
            Some(Outcome::Denied { lease, .. }) => held(lease),
            None | Some(Outcome::Unknown { .. }) => {
                Some(Transition::MaybeGrant { holder, token: None, by_force: *reclaim })
            }
            _ => None,
        },
        (Call::Renew { token, .. }, Some(Outcome::Renewed { .. })) => {
            Some(Transition::Held { token: *token, holder: "" })
        }
        (Call::Renew { token, .. }, Some(Outcome::Lost { reason, .. })) if *reason != EndReason::WrongLease => {
            Some(Transition::NotHeld { token: *token })
        }
        (
            Call::Release { token: 0, holder, request_id, .. },
            Some(Outcome::Released { did: ReleaseOutcome::Released, .. }),
        ) => Some(Transition::ReleaseRequest { holder, request: request_id }),
        (Call::Release { token: 0, holder, request_id, .. }, _) if unknown => {
            Some(Transition::ReleaseRequest { holder, request: request_id })
        }
        (Call::Release { token: 0, .. }, _) => None,
        (Call::Release { token, .. }, Some(Outcome::Released { did, .. })) => Some(match did {
            ReleaseOutcome::Released => Transition::Release { token: *token },
            _ => Transition::ReleaseOrOver { token: *token },
        }),
        (Call::Revoke { token: token @ 1.., holder_is_dead: true, .. }, Some(Outcome::Released { .. })) => {
            Some(Transition::ReleaseOrOver { token: *token })
        }
        (Call::Release { token, .. }, _) if unknown => Some(Transition::MaybeRelease { token: *token }),
        (Call::Get { stale: false, .. }, Some(Outcome::Got { lease: Some(state), .. })) => {
            held(state).or(Some(Transition::Nobody))
        }
        (Call::Get { stale: false, .. }, Some(Outcome::Got { lease: None, .. })) => Some(Transition::Nobody),
        (Call::Replace { hold, .. }, Some(Outcome::Put { lease, .. })) => match hold {
            // The holder of the same name may take the lease over from itself.
            HoldChange::Grant { .. } => Some(Transition::Grant { token: lease.token, repeat: false, by_force: true }),
            HoldChange::Renew { token, .. } => Some(Transition::Held { token: *token, holder: "" }),
            HoldChange::Release { token } => Some(Transition::Release { token: *token }),
            HoldChange::Keep => held(lease),
        },
        (Call::Replace { hold: HoldChange::Grant { holder, .. }, .. }, _) if unknown => {
            Some(Transition::MaybeGrant { holder, token: None, by_force: false })
        }
        (Call::Replace { hold: HoldChange::Release { token }, .. }, _) if unknown => {
            Some(Transition::MaybeRelease { token: *token })
        }
        (Call::Delete { force: true, .. }, Some(Outcome::Deleted { .. })) => Some(Transition::Delete),
        (Call::Delete { force: true, .. }, _) if unknown => Some(Transition::Delete),
        (Call::Delete { force: false, .. }, Some(Outcome::Deleted { .. })) => Some(Transition::PlainDelete),
        (Call::Delete { force: false, .. }, _) if unknown => Some(Transition::PlainDelete),
        _ => None,
    }
}

fn held(state: &LeaseView) -> Option<Transition<'_>> {
    // A placeholder or a quarantine shows that no client holds the whole lease.
    if !is_client(&state.holder) {
        return Some(Transition::Nobody);
    }
    (state.state == LeaseState::Held).then_some(Transition::Held { token: state.token, holder: &state.holder })
}

/// Returns a pseudo-random number for an operation. The exclusive or of these numbers identifies a set of operations
/// (Zobrist hashing).
const fn op_hash(op: usize) -> u64 {
    let mut z = (op as u64).wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// The sends and answers in the order of time, as a linked list from which an operation can be taken and put back.
struct EventList {
    /// The operation of each event, and whether the event is its send. Place 0 is the head of the list, and the last
    /// place is its end.
    events: Vec<(Option<usize>, bool)>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The place of each operation's send.
    send: Vec<usize>,
    /// The place of each operation's answer.
    answer: Vec<Option<usize>>,
}

impl EventList {
    fn of(ops: &[(&Op<'_>, Transition<'_>)]) -> Self {
        let mut order: Vec<(u64, bool, usize)> = Vec::with_capacity(ops.len() * 2);
        for (place, (op, _)) in ops.iter().enumerate() {
            order.push((op.sent, false, place));
            if op.answered != u64::MAX {
                order.push((op.answered, true, place));
            }
        }
        order.sort_unstable();
        let mut this = Self {
            events: vec![(None, true)],
            next: Vec::new(),
            previous: Vec::new(),
            send: vec![0; ops.len()],
            answer: vec![None; ops.len()],
        };
        for (_, answered, op) in order {
            if answered {
                this.answer[op] = Some(this.events.len());
            } else {
                this.send[op] = this.events.len();
            }
            this.events.push((Some(op), !answered));
        }
        this.events.push((None, false));
        let count = this.events.len();
        this.next = (1..=count).collect();
        this.previous = (0..count).map(|place| place.saturating_sub(1)).collect();
        this
    }

    fn first(&self) -> usize {
        self.next[0]
    }

    fn after(&self, place: usize) -> usize {
        self.next[place]
    }

    fn after_send(&self, op: usize) -> usize {
        self.next[self.send[op]]
    }

    fn op(&self, place: usize) -> Option<usize> {
        self.events[place].0
    }

    fn is_send(&self, place: usize) -> bool {
        self.events[place].1
    }

    fn take(&mut self, op: usize) {
        self.unlink(self.send[op]);
        if let Some(answer) = self.answer[op] {
            self.unlink(answer);
        }
    }

    /// Puts an operation back. Operations must be put back in the opposite order of [`Self::take`].
    fn put_back(&mut self, op: usize) {
        if let Some(answer) = self.answer[op] {
            self.link(answer);
        }
        self.link(self.send[op]);
    }

    fn unlink(&mut self, place: usize) {
        let (before, after) = (self.previous[place], self.next[place]);
        self.next[before] = after;
        self.previous[after] = before;
    }

    fn link(&mut self, place: usize) {
        let (before, after) = (self.previous[place], self.next[place]);
        self.next[before] = place;
        self.previous[after] = place;
    }
}
