//! The state of the model, and every step that can follow it. A state has the clocks, the messages on their way, the
//! raft leader's proposer, the replicated table and the holders.

use tenure_lease::{Applied, EndReason, Entry, EventKind, LeaseTime, Outcome, RenewResult, UnixMillis};

use crate::{
    Bug, Protocol,
    holder::{Holder, HolderState, MARGIN},
    messages::{Request, RequestMessage, Response, ResponseMessage, Wish, holder_number},
    replicated::{ReplicatedTable, key, raft_leader},
};

const HOLDERS: usize = 2;
/// The number of steps that a stamp may be ahead of the lease clock that was last applied.
const MAX_AHEAD: u64 = 3;
/// The clocks of the two replicas at the beginning. They differ because the replicas were started at different times.
const EPOCHS: [u64; 2] = [20, 0];

/// The entry that the raft leader has proposed and that is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingEntry {
    term: u64,
    stamp: u64,
    requests: Vec<RequestMessage>,
}

impl PendingEntry {
    fn entry(&self) -> Entry {
        Entry {
            proposer: raft_leader(self.term),
            stamp: LeaseTime(self.stamp),
            wall: UnixMillis(0),
            commands: self.requests.iter().map(RequestMessage::command).collect(),
            senders: Vec::new(),
        }
    }
}

/// The lease clock of the raft leader, which follows `server/src/replica/write/lease_clock.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LeaseClock {
    /// The difference between the lease clock and the raft leader's own clock.
    offset: i64,
    last: u64,
}

/// The newest grant of the lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Grant {
    /// The token; 0 before the first grant.
    token: u64,
    holder: usize,
    request: u8,
    term: u64,
}

/// The violations that have happened so far. The properties demand that there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct Violations {
    pub(crate) granted_early: bool,
    pub(crate) token_went_back: bool,
    pub(crate) lost_early: bool,
    pub(crate) inert_entry_worked: bool,
    pub(crate) granted_twice: bool,
}

/// The situations that the last step led to. Each must occur in some state; otherwise the exploration proves little.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct Coverage {
    pub(crate) expired_by_another: bool,
    pub(crate) renewed_late: bool,
    pub(crate) handed_over: bool,
    pub(crate) repeated: bool,
    pub(crate) both_held: bool,
    pub(crate) acted_before_claim: bool,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ModelState {
    true_time: u64,
    /// The number of steps that the raft leaders' clocks are ahead of true time. Only the dangerous direction is
    /// explored: the clock of a raft leader gains a step, and that of a holder loses one.
    leaders_ahead: u64,
    /// The number of steps that the clock of each holder is ahead of true time.
    holders_ahead: [u64; HOLDERS],
    term: u64,
    lease_clock: LeaseClock,
    table: ReplicatedTable,
    pending: Option<PendingEntry>,
    /// The requests on their way. They are sorted, because they can overtake each other.
    requests: Vec<RequestMessage>,
    /// The responses on their way. They are sorted, because they can overtake each other.
    responses: Vec<ResponseMessage>,
    holders: [Holder; HOLDERS],
    newest_grant: Grant,
    pub(crate) violations: Violations,
    pub(crate) coverage: Coverage,
}

/// A step from one state to the next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// True time advances by a step. One clock may deviate: that of a holder (by its number) stands still, or that of
    /// the raft leaders (the number after the holders) advances by two steps.
    Tick(Option<usize>),
    /// A holder requests the lease and is ready to wait.
    Acquire(usize),
    /// A holder renews the lease.
    Renew(usize),
    /// A holder releases the lease.
    Release(usize),
    /// The raft leader proposes an entry with some of the requests, one bit for each. An entry without any is a tick.
    Propose(u8),
    /// The entry is committed, and all its responses are sent.
    Commit,
    /// The entry is committed, but the raft leader fails before it can respond. The requests are sent again.
    CommitUnacknowledged,
    /// The raft leader fails, and its entry is lost. The requests are sent again.
    Elect,
    /// The entry is committed under the leader id of the next raft leader.
    CommitInert,
    /// A holder receives a response.
    Deliver(usize),
}

impl ModelState {
    /// Creates the first state. Holder 0 has already sent its request: exploring both orders would add nothing.
    pub(crate) fn new() -> Self {
        let mut state = Self {
            true_time: 0,
            leaders_ahead: 0,
            holders_ahead: [1; HOLDERS],
            term: 1,
            lease_clock: LeaseClock { offset: -signed(EPOCHS[1]), last: 0 },
            table: ReplicatedTable::new(),
            pending: None,
            requests: Vec::new(),
            responses: Vec::new(),
            holders: [Holder::new(), Holder::new()],
            newest_grant: Grant::default(),
            violations: Violations::default(),
            coverage: Coverage::default(),
        };
        state.acquire(0, false);
        state
    }

    fn acquire(&mut self, holder: usize, replaces: bool) {
        self.holders[holder].attempts += 1;
        self.holders[holder].state = HolderState::Acquiring;
        let request = self.holders[holder].attempts;
        self.send(holder, if replaces { self.replace(Wish::Grant) } else { Request::Acquire { request } });
    }

    /// Returns the request to replace the lease as it is now.
    fn replace(&self, wish: Wish) -> Request {
        Request::Replace { read: self.table.table().get(&key()).map_or(0, |lease| lease.renew_revision), wish }
    }

    fn holder_clock(&self, holder: usize) -> u64 {
        self.true_time + self.holders_ahead[holder]
    }

    fn leader_clock(&self) -> u64 {
        self.true_time + self.leaders_ahead + EPOCHS[usize::from(self.term % 2 == 1)]
    }

    /// Returns the number of holders that believe to hold the lease.
    pub(crate) fn believing_holders(&self) -> usize {
        (0..HOLDERS).filter(|holder| self.holders[*holder].believes(self.holder_clock(*holder))).count()
    }

    /// Adds the steps that can follow this state.
    pub(crate) fn actions(&self, protocol: &Protocol, actions: &mut Vec<Action>) {
        let bounds = protocol.bounds;
        if self.true_time < bounds.horizon {
            actions.push(Action::Tick(None));
            if bounds.drift {
                actions.extend(
                    (0..HOLDERS).filter(|clock| self.holders_ahead[*clock] > 0).map(|clock| Action::Tick(Some(clock))),
                );
            }
            if bounds.drift && self.leaders_ahead == 0 {
                actions.push(Action::Tick(Some(HOLDERS)));
            }
        }
        for (at, holder) in self.holders.iter().enumerate() {
            match holder.state {
                HolderState::Holding { renewing, .. } if holder.believes(self.holder_clock(at)) => {
                    if !renewing && holder.renewals < bounds.renewals {
                        actions.push(Action::Renew(at));
                    }
                    if bounds.releases {
                        actions.push(Action::Release(at));
                    }
                }
                HolderState::Idle | HolderState::Holding { .. } if holder.attempts < bounds.attempts => {
                    actions.push(Action::Acquire(at))
                }
                _ => {}
            }
        }
        if self.pending.is_none() {
            // An entry without requests is only proposed if it moves the lease clock.
            let first = u8::from(self.stamp().0 <= self.table.clock.0);
            actions.extend((first..1 << self.requests.len()).map(Action::Propose));
        } else {
            actions.push(Action::Commit);
            if self.term < bounds.terms {
                actions.extend([Action::CommitUnacknowledged, Action::Elect, Action::CommitInert]);
            }
        }
        if self.pending.is_none() && self.term < bounds.terms {
            actions.push(Action::Elect);
        }
        actions.extend((0..self.responses.len()).map(Action::Deliver));
    }

    /// Returns the state after a step.
    pub(crate) fn after(&self, protocol: &Protocol, action: Action) -> Self {
        let mut state = self.clone();
        state.coverage = Coverage::default();
        let replaces = |holder| protocol.bounds.replaces && holder == 1;
        match action {
            Action::Tick(deviating) => state.tick(protocol.bug, deviating),
            Action::Acquire(holder) => state.acquire(holder, replaces(holder)),
            Action::Renew(holder) => {
                state.holders[holder].renewals += 1;
                if let HolderState::Holding { token, renewing, .. } = &mut state.holders[holder].state {
                    *renewing = true;
                    let token = *token;
                    let renewal = Request::Renew { token };
                    state.send(holder, if replaces(holder) { self.replace(Wish::Renew { token }) } else { renewal });
                }
            }
            Action::Release(holder) => {
                if let Some(token) = state.holders[holder].believed_token(state.holder_clock(holder)) {
                    state.holders[holder].state = HolderState::Idle;
                    let release = Request::Release { token };
                    state.send(holder, if replaces(holder) { self.replace(Wish::Release) } else { release });
                }
            }
            Action::Propose(chosen) => state.propose(chosen),
            Action::Commit => state.commit(true),
            Action::CommitUnacknowledged => {
                state.commit(false);
                state.elect(protocol.bug);
            }
            Action::Elect => {
                let lost = state.pending.take();
                state.requests.extend(lost.map(|entry| entry.requests).unwrap_or_default());
                state.elect(protocol.bug);
            }
            Action::CommitInert => state.commit_inert(protocol.bug),
            Action::Deliver(at) => {
                let message = state.responses.remove(at);
                state.deliver(protocol.bug, message);
            }
        }
        state.normalize();
        state
    }

    fn tick(&mut self, bug: Option<Bug>, deviating: Option<usize>) {
        self.true_time += 1;
        if bug == Some(Bug::UnboundedDrift) {
            self.leaders_ahead += 2;
        }
        match deviating {
            Some(HOLDERS) => self.leaders_ahead += 1,
            Some(holder) => self.holders_ahead[holder] -= 1,
            None => {}
        }
    }

    /// Removes everything that can have no effect any more, so that states which differ only in that become equal.
    fn normalize(&mut self) {
        for holder in 0..HOLDERS {
            let now = self.holder_clock(holder);
            if matches!(self.holders[holder].state, HolderState::Holding { deadline, .. } if now >= deadline) {
                self.holders[holder].state = HolderState::Idle;
            }
        }
        let holders = &self.holders;
        self.responses.retain(|message| match (message.response, &holders[message.to].state) {
            (Response::Granted { .. } | Response::Valid { .. } | Response::Denied, state) => {
                *state == HolderState::Acquiring
            }
            (
                Response::Renewed { token } | Response::Lost { token },
                HolderState::Holding { token: held, .. } | HolderState::Claiming { token: held },
            ) => token == *held,
            _ => false,
        });
        self.requests.sort_unstable();
        self.responses.sort_unstable();
    }

    fn send(&mut self, from: usize, request: Request) {
        self.requests.push(RequestMessage { from, sent: self.holder_clock(from), request });
    }

    /// Returns the stamp of an entry that is proposed now, and the lease clock after it.
    fn stamp(&self) -> (u64, LeaseClock) {
        let (now, applied) = (self.leader_clock(), self.table.clock.0);
        let mut clock = self.lease_clock.clone();
        let mut time = now.saturating_add_signed(clock.offset);
        if time > applied + MAX_AHEAD {
            time = applied + MAX_AHEAD;
            clock.offset = signed(time) - signed(now);
        }
        clock.last = time.max(applied).max(clock.last);
        (clock.last, clock)
    }

    /// Proposes an entry with the requests whose bits are set in `chosen`.
    fn propose(&mut self, chosen: u8) {
        let (stamp, clock) = self.stamp();
        self.lease_clock = clock;
        let mut requests = Vec::new();
        for (at, message) in std::mem::take(&mut self.requests).into_iter().enumerate() {
            if chosen >> at & 1 == 1 { requests.push(message) } else { self.requests.push(message) }
        }
        self.pending = Some(PendingEntry { term: self.term, stamp, requests });
    }

    /// Commits and applies the pending entry. If it is not `acknowledged`, the requests are sent again.
    fn commit(&mut self, acknowledged: bool) {
        let Some(pending) = self.pending.take() else { return };
        let deadline = self.table.table().get(&key()).and_then(|lease| lease.deadline);
        let (table, applied) = self.table.apply(raft_leader(pending.term), pending.entry());
        self.table = table;
        self.check(&applied, pending.term, deadline.is_some_and(|deadline| deadline.0 < pending.stamp));
        if acknowledged {
            let outcomes = pending.requests.iter().zip(&applied.outcomes);
            for (message, _) in outcomes.clone().filter(|(_, outcome)| matches!(outcome, Outcome::Queued { .. })) {
                self.holders[message.from].queued = Some((message.sent, pending.stamp));
            }
            self.responses.extend(outcomes.filter_map(|(message, outcome)| message.response(outcome)));
        } else {
            self.requests.extend(pending.requests);
        }
        self.responses
            .extend(applied.notices.iter().map(|notice| ResponseMessage::of_notice(notice, &mut self.holders)));
    }

    fn commit_inert(&mut self, bug: Option<Bug>) {
        let Some(pending) = self.pending.take() else { return };
        let (table, _) = self.table.apply(raft_leader(self.term + 1), pending.entry());
        self.violations.inert_entry_worked |= table != self.table;
        self.requests.extend(pending.requests);
        self.elect(bug);
    }

    /// Elects the next raft leader, which continues from the lease clock that was last applied.
    fn elect(&mut self, bug: Option<Bug>) {
        self.term += 1;
        let (applied, now) = (self.table.clock.0, self.leader_clock());
        let anchor = if bug == Some(Bug::NewLeaderRunsAhead) { applied.max(now) } else { applied };
        self.lease_clock = LeaseClock { offset: signed(anchor) - signed(now), last: applied };
    }

    /// Records the violations and situations in the results of an entry. `was_late` tells whether the deadline of the
    /// hold had passed at the stamp of the entry.
    fn check(&mut self, applied: &Applied, term: u64, was_late: bool) {
        for event in &applied.events {
            let end_reason = event.reason();
            if event.kind == EventKind::Expired || end_reason == Some(EndReason::Expired) {
                self.coverage.expired_by_another |= self.newest_grant.term != term;
            }
            if let Some(ended) = &event.ended {
                let loser = holder_number(&ended.holder);
                self.violations.lost_early |= end_reason != Some(EndReason::Released)
                    && self.holders[loser].believed_token(self.holder_clock(loser)) == Some(ended.token);
            }
            if event.kind == EventKind::Acquired
                && let Some(holder) = &event.lease.holder
            {
                let holder = holder_number(holder);
                let grant = Grant { token: event.lease.token, holder, request: self.holders[holder].attempts, term };
                let before = std::mem::replace(&mut self.newest_grant, grant.clone());
                self.coverage.both_held |= before.token != 0 && before.holder != holder;
                self.coverage.handed_over |= end_reason == Some(EndReason::Released);
                self.violations.token_went_back |= grant.token <= before.token;
                self.violations.granted_early |=
                    (0..HOLDERS).any(|other| other != holder && self.holders[other].believes(self.holder_clock(other)));
                self.violations.granted_twice |=
                    before.token != 0 && (before.holder, before.request) == (holder, grant.request);
            }
        }
        for outcome in &applied.outcomes {
            match outcome {
                Outcome::Renewed { results, .. } => {
                    self.coverage.renewed_late |= was_late && matches!(results[..], [RenewResult::Renewed { .. }])
                }
                Outcome::Granted { must_renew, .. } => self.coverage.repeated |= *must_renew,
                _ => {}
            }
        }
    }

    /// Delivers a response to a holder.
    fn deliver(&mut self, bug: Option<Bug>, ResponseMessage { to, sent, response }: ResponseMessage) {
        let now = self.holder_clock(to);
        let holder = &mut self.holders[to];
        match (response, &holder.state) {
            (Response::Granted { token, must_renew: false }, HolderState::Acquiring) => {
                holder.extend(bug, token, sent, now)
            }
            (Response::Valid { token, valid_for }, HolderState::Acquiring) if now + MARGIN < sent + valid_for => {
                holder.state = HolderState::Holding { token, deadline: sent + valid_for - MARGIN, renewing: false };
                self.coverage.acted_before_claim = true;
            }
            (Response::Granted { token, must_renew: true } | Response::Valid { token, .. }, HolderState::Acquiring) => {
                if bug == Some(Bug::BelievesUnclaimed) {
                    holder.extend(bug, token, now, now);
                } else {
                    holder.state = HolderState::Claiming { token };
                    self.send(to, Request::Renew { token });
                }
            }
            (
                Response::Renewed { token },
                HolderState::Holding { token: held, .. } | HolderState::Claiming { token: held },
            ) if token == *held => holder.extend(bug, token, sent, now),
            (
                Response::Lost { token },
                HolderState::Holding { token: held, .. } | HolderState::Claiming { token: held },
            ) if token == *held => holder.state = HolderState::Idle,
            (Response::Denied, HolderState::Acquiring) => holder.state = HolderState::Idle,
            // The request or the hold has ended for this holder in the meantime.
            _ => {}
        }
    }
}

fn signed(time: u64) -> i64 {
    i64::try_from(time).expect("times of the model are small")
}
