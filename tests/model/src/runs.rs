//! The model of the runs of one job, around the real lease table.
//!
//! Machines ask for any due time in any order, wait as standbys, lose their streams and restart. A holder completes at
//! any moment or never, and its Complete may arrive after its hold has ended.

use std::sync::Arc;

use stateright::{Model, Property};
use tenure_lease::{
    Acquire, Applied, Command, Complete, Detach, EndReason, EventKind, LeaseTable, NoticeKind, Outcome, ReleaseBy,
    Terms, UnixMillis, WaiterId,
};

use crate::{
    replicated::key,
    stored::{SESSION, StoredTable, apply, apply_after, release, request},
    unseen::Unseen,
};

const DURATION_MS: u32 = 1;

/// The model of a scheduled job, with the limits of its exploration.
#[derive(Clone, Copy, Debug)]
pub struct Runs {
    /// The due times are the seconds from 1 to this one.
    pub due_times: u8,
    /// The largest number of waiters at one time.
    pub standbys: usize,
}

impl Runs {
    /// Bounds with earlier, equal and later due times on both sides of the holder's.
    pub const WIDE: Self = Self { due_times: 4, standbys: 3 };

    /// The name of the property that the lease remembers what is done.
    pub const REMEMBERED: &str = "done_until is the newest due time that was completed";
    /// The name of the property that nothing runs after it is done.
    pub const NOT_AGAIN: &str = "no due time up to done_until is granted";
}

/// A request for a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Runner {
    due: u8,
    is_attached: bool,
    has_completed: bool,
    /// The waiter, or from the grant on the token.
    id: Unseen<u64>,
    request: Unseen<Arc<Acquire>>,
}

/// The finding of the last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Finding {
    Forgotten,
    GrantedAgain,
    WrongCompletion,
    WrongWait,
    StandbyEnded,
    LateRepeat,
    Retried,
}

/// The state of the model [`Runs`], as the machines know it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RunsState {
    holder: Option<Runner>,
    /// The holder before the present one.
    former: Option<Runner>,
    standbys: Vec<Runner>,
    /// The newest due time that was completed, or 0.
    done_until: u8,
    findings: Vec<Finding>,
    table: Unseen<StoredTable>,
}

/// A step from one state to the next. Standbys are named by their places in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RunsAction {
    /// A new request for this due time arrives.
    Acquire(u8),
    /// The holder restarts, and reclaims the lease for this due time.
    Reclaim(u8),
    /// The holder completes.
    Complete,
    /// A Complete of the former holder arrives.
    CompleteLate,
    /// The holder releases.
    Release,
    /// The hold runs out.
    Expire,
    /// The stream of a standby ends.
    Detach(usize),
    /// A detached standby repeats its request.
    Return(usize),
}

impl RunsState {
    fn note(&mut self, finding: Finding, is_found: bool) {
        if is_found && !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    fn step(&mut self, table: &mut LeaseTable, action: RunsAction) -> Applied {
        let plain = |table: &mut LeaseTable, command| apply(table, Some(command));
        let token = self.holder.as_ref().map_or(0, |holder| *holder.id);
        match action {
            RunsAction::Acquire(due) => self.acquire(table, due, None),
            RunsAction::Reclaim(due) => {
                self.acquire(table, due, self.holder.as_ref().map(|it| it.request.holder.clone()))
            }
            RunsAction::Complete => {
                let (applied, is_completed) = complete(table, token);
                let holder = self.holder.as_mut().expect("only a holder completes");
                let is_second = !std::mem::replace(&mut holder.has_completed, true) && holder.due <= self.done_until;
                self.done_until = self.done_until.max(holder.due);
                self.note(Finding::WrongCompletion, !is_completed || is_second);
                applied
            }
            RunsAction::CompleteLate => {
                let former = self.former.clone().expect("there is a former holder");
                let (applied, is_completed) = complete(table, *former.id);
                self.note(Finding::WrongCompletion, is_completed != former.has_completed);
                self.note(Finding::LateRepeat, is_completed);
                applied
            }
            RunsAction::Release => plain(table, release(key(), ReleaseBy::Token(token))),
            RunsAction::Expire => apply_after(table, u64::from(DURATION_MS) + 1, Vec::new()),
            RunsAction::Detach(at) => {
                self.standbys[at].is_attached = false;
                let waiter = WaiterId(*self.standbys[at].id);
                plain(table, Command::Detach(Box::new(Detach { key: key(), session: SESSION, waiter })))
            }
            RunsAction::Return(at) => {
                self.standbys[at].is_attached = true;
                send(table, &self.standbys[at])
            }
        }
    }

    /// Sends a new request. It counts as a standby until its grant is judged, even if that comes at once.
    fn acquire(&mut self, table: &mut LeaseTable, due: u8, reclaims_as: Option<Arc<str>>) -> Applied {
        let id = format!("r{}", table.revision());
        let plain = request(key(), reclaims_as.as_deref().unwrap_or(&id), &id, DURATION_MS);
        let request = Unseen(Arc::new(Acquire { reclaim: reclaims_as.is_some(), ..plain }));
        let mut runner = Runner { due, is_attached: true, has_completed: false, id: Unseen(0), request };
        let applied = send(table, &runner);
        match applied.outcomes[0] {
            Outcome::Ended { reason: EndReason::AlreadyDone, .. } => {
                self.note(Finding::WrongWait, due > self.done_until)
            }
            ref outcome => {
                runner.id = Unseen(if let Outcome::Queued { waiter, .. } = outcome { waiter.0 } else { 0 });
                self.standbys.push(runner);
            }
        }
        applied
    }

    fn judge(&mut self, applied: &Applied, table: &LeaseTable) {
        for event in &applied.events {
            if event.ended.is_some() {
                self.former = self.holder.take();
            }
            if event.kind == EventKind::Acquired {
                let at = self.standbys.iter().position(|it| Some(&it.request.holder) == event.lease.holder.as_ref());
                let runner = self.standbys.remove(at.expect("only a request is granted"));
                self.note(Finding::GrantedAgain, runner.due <= self.done_until);
                self.note(Finding::Retried, self.former.as_ref().is_some_and(|former| former.due == runner.due));
                self.holder = Some(Runner { id: Unseen(event.lease.token), ..runner });
            }
        }
        for notice in applied.notices.iter().filter(|notice| matches!(notice.kind, NoticeKind::Ended(_))) {
            let at = self.standbys.iter().position(|standby| *standby.id == notice.waiter.0);
            let due = self.standbys.remove(at.expect("only a waiter is told")).due;
            self.note(if due > self.done_until { Finding::WrongWait } else { Finding::StandbyEnded }, true);
        }
        let is_left_waiting = |it: &Runner| it.due <= self.done_until || (it.is_attached && self.holder.is_none());
        self.note(Finding::WrongWait, self.standbys.iter().any(is_left_waiting));
        let done_until = table.get(&key()).and_then(|lease| lease.standing().done_until);
        self.note(Finding::Forgotten, done_until != (self.done_until > 0).then(|| second(self.done_until)));
    }
}

fn second(due: u8) -> UnixMillis {
    UnixMillis(u64::from(due) * 1000)
}

fn send(table: &mut LeaseTable, runner: &Runner) -> Applied {
    let terms = Terms { due_time: Some(second(runner.due)), ..Terms::default() };
    apply(table, Some(Command::Acquire(Box::new((Acquire::clone(&runner.request), terms)))))
}

/// Sends a Complete, and tells whether it has succeeded.
fn complete(table: &mut LeaseTable, token: u64) -> (Applied, bool) {
    let complete = Complete { key: key(), token, result: None, next: None };
    let applied = apply(table, Some(Command::Complete(Box::new(complete))));
    let is_completed = matches!(applied.outcomes[0], Outcome::Completed { .. });
    (applied, is_completed)
}

impl Model for Runs {
    type State = RunsState;
    type Action = RunsAction;

    fn init_states(&self) -> Vec<RunsState> {
        let (standbys, findings, table) = (Vec::new(), Vec::new(), Unseen(StoredTable::new()));
        vec![RunsState { holder: None, former: None, standbys, done_until: 0, findings, table }]
    }

    fn actions(&self, state: &RunsState, actions: &mut Vec<RunsAction>) {
        if state.standbys.len() < self.standbys {
            actions.extend((1..=self.due_times).map(RunsAction::Acquire));
        }
        if state.holder.is_some() {
            actions.extend([RunsAction::Complete, RunsAction::Release, RunsAction::Expire]);
            actions.extend((1..=self.due_times).map(RunsAction::Reclaim));
        }
        actions.extend(state.former.is_some().then_some(RunsAction::CompleteLate));
        for (at, standby) in state.standbys.iter().enumerate() {
            actions.push(if standby.is_attached { RunsAction::Detach(at) } else { RunsAction::Return(at) });
        }
    }

    fn next_state(&self, state: &RunsState, action: RunsAction) -> Option<RunsState> {
        let mut table = state.table.table();
        let mut state = RunsState { findings: Vec::new(), ..state.clone() };
        let applied = state.step(&mut table, action);
        state.judge(&applied, &table);
        state.table = Unseen(StoredTable::of(&table));
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A property is a plain function, which cannot capture its finding.
        macro_rules! property {
            (never $finding:ident, $name:expr) => {
                Property::always($name, |_, state: &RunsState| !state.findings.contains(&Finding::$finding))
            };
            (sometimes $finding:ident, $name:expr) => {
                Property::sometimes($name, |_, state: &RunsState| state.findings.contains(&Finding::$finding))
            };
        }
        vec![
            property!(never Forgotten, Self::REMEMBERED),
            property!(never GrantedAgain, Self::NOT_AGAIN),
            property!(never WrongCompletion, "one token completes a due time, while it holds the lease"),
            property!(never WrongWait, "a request ends as done if it is done, and otherwise waits only for a holder"),
            property!(sometimes StandbyEnded, "a completion ends the wait of a standby"),
            property!(sometimes LateRepeat, "a completion is repeated after its hold"),
            property!(sometimes Retried, "a run that was not completed is granted again"),
        ]
    }
}
