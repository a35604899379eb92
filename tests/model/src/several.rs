//! The model of `acquire_all`, which takes several leases from the real lease table as the SDKs do.
//!
//! A call sorts its leases and asks for one after the other. It may give up at any moment, which stands for a denial, a
//! loss, a yield, the end of its time and a cancellation. It then releases everything, and may begin again. A request
//! takes any time on its way, so it can arrive after its own release. No time passes, so no expiry hides a fault.

use stateright::{Model, Property};
use tenure_lease::{Command, LeaseKey, LeaseTable, ReleaseBy, Scope, Selector, Share, Terms};

use crate::{
    stored::{StoredTable, apply, release, request},
    unseen::Unseen,
};

const LEASES: [&str; 3] = ["a", "b", "c"];

/// A lease that a caller wants: its place in [`LEASES`], and whether it asks for a sublease with a limit of 2.
type Wanted = (usize, bool);

/// The model of several calls of `acquire_all`, with the limits of its exploration.
#[derive(Clone, Copy, Debug)]
pub struct Several {
    /// The leases of each caller, in the order in which it names them.
    pub callers: &'static [&'static [Wanted]],
    /// The number of times that each call may begin.
    pub attempts: u8,
    /// The deliberate mistake, or `None` for the correct procedure.
    pub bug: Option<SeveralBug>,
}

impl Several {
    /// Three callers whose leases form a circle.
    pub const CIRCLE: Self = Self {
        callers: &[&[(0, false), (1, false)], &[(1, false), (2, false)], &[(2, false), (0, false)]],
        attempts: 1,
        bug: None,
    };
    /// Two callers that share one of their leases, and a writer of it, behind which the later of them must wait.
    pub const SHARED: Self =
        Self { callers: &[&[(0, true), (1, false)], &[(1, false), (0, true)], &[(0, false)]], ..Self::CIRCLE };
    /// Two callers that name the same leases in opposite orders, and begin again once.
    pub const AGAIN: Self =
        Self { callers: &[&[(0, true), (1, true)], &[(1, false), (0, true)]], attempts: 2, bug: None };
}

/// A deliberate mistake of the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeveralBug {
    /// The leases are acquired in the order in which the caller names them.
    Unsorted,
    /// A call that gives up releases its holds, but not the request that has no answer yet.
    ForgetsOpenRequest,
}

impl SeveralBug {
    /// All deliberate mistakes.
    pub const ALL: [Self; 2] = [Self::Unsorted, Self::ForgetsOpenRequest];
}

/// One attempt of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Attempt {
    caller: usize,
    number: u8,
}

impl Attempt {
    fn name(self) -> String {
        format!("{}-{}", self.caller, self.number)
    }

    fn named(name: &str) -> Option<Self> {
        let (caller, number) = name.split_once('-')?;
        Some(Self { caller: caller.parse().ok()?, number: number.parse().ok()? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The call has so many of its leases, and has asked for the next one if there is one.
    Has(usize),
    /// The call has so many requests left to release. With none it has ended.
    Releases(usize),
}

/// The holders of a lease and its waiters, as the table has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Users {
    holders: Vec<Attempt>,
    waiters: Vec<Attempt>,
}

/// A state of the model of `acquire_all`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SeveralState {
    calls: Vec<(Attempt, Phase)>,
    /// The requests on their way. They are sorted, because they can overtake each other.
    on_the_way: Vec<(Attempt, Wanted)>,
    leases: [Users; LEASES.len()],
    table: Unseen<StoredTable>,
}

/// A step from one state to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SeveralAction {
    /// A request reaches the table.
    Arrive(usize),
    /// A caller hears of its grant, and asks for its next lease.
    Hear(usize),
    /// A caller gives up, or has done its work. It releases its newest request.
    Stop(usize),
    /// A caller releases one more of its leases.
    Release(usize),
    /// A caller that has released everything begins again.
    Again(usize),
}

impl Several {
    /// Returns the lease for which a caller asks when it has so many.
    fn wanted(&self, caller: usize, has: usize) -> Option<Wanted> {
        let mut all = self.callers[caller].to_vec();
        if self.bug != Some(SeveralBug::Unsorted) {
            all.sort_unstable();
        }
        all.get(has).copied()
    }

    fn ask(&self, state: &mut SeveralState, attempt: Attempt, has: usize) {
        state.calls[attempt.caller] = (attempt, Phase::Has(has));
        state.on_the_way.extend(self.wanted(attempt.caller, has).map(|wanted| (attempt, wanted)));
        state.on_the_way.sort_unstable();
    }

    /// Releases the newest of the requests that a call has left.
    fn release(&self, state: &mut SeveralState, attempt: Attempt, left: usize) {
        state.calls[attempt.caller].1 = Phase::Releases(left.saturating_sub(1));
        if let Some((lease, _)) = left.checked_sub(1).and_then(|last| self.wanted(attempt.caller, last)) {
            let by = ReleaseBy::Request { holder: attempt.name().into(), request_id: attempt.name().into() };
            state.apply(release(key(lease), by));
        }
    }
}

impl SeveralState {
    fn apply(&mut self, command: Command) {
        let mut table = self.table.table();
        apply(&mut table, Some(command));
        self.leases = std::array::from_fn(|lease| users(&table, lease));
        self.table = Unseen(StoredTable::of(&table));
    }

    /// Tells whether callers wait for each other in a circle. A waiter waits for the holders and the waiters before it.
    fn has_circle(&self) -> bool {
        let mut edges: Vec<(Attempt, Attempt)> = Vec::new();
        for Users { holders, waiters } in &self.leases {
            for (at, waiter) in waiters.iter().enumerate() {
                edges.extend(holders.iter().chain(&waiters[..at]).map(|other| (*waiter, *other)));
            }
        }
        // An edge to a caller that waits for nobody is in no circle.
        while let Some(at) = edges.iter().position(|(_, to)| edges.iter().all(|(from, _)| from != to)) {
            edges.swap_remove(at);
        }
        !edges.is_empty()
    }

    /// Tells whether the table has a hold or a waiter of an attempt that has ended.
    fn has_leftovers(&self) -> bool {
        let mut users = self.leases.iter().flat_map(|lease| lease.holders.iter().chain(&lease.waiters));
        users.any(|user| self.calls[user.caller].0 != *user || self.calls[user.caller].1 == Phase::Releases(0))
    }
}

impl Model for Several {
    type State = SeveralState;
    type Action = SeveralAction;

    fn init_states(&self) -> Vec<SeveralState> {
        let attempts = (0..self.callers.len()).map(|caller| Attempt { caller, number: 1 });
        let mut state = SeveralState {
            calls: attempts.clone().map(|attempt| (attempt, Phase::Has(0))).collect(),
            on_the_way: Vec::new(),
            leases: Default::default(),
            table: Unseen(StoredTable::new()),
        };
        attempts.for_each(|attempt| self.ask(&mut state, attempt, 0));
        vec![state]
    }

    fn actions(&self, state: &SeveralState, actions: &mut Vec<SeveralAction>) {
        actions.extend((0..state.on_the_way.len()).map(SeveralAction::Arrive));
        for (caller, (attempt, phase)) in state.calls.iter().enumerate() {
            match *phase {
                Phase::Has(has) => {
                    if self.wanted(caller, has).is_some_and(|(lease, _)| state.leases[lease].holders.contains(attempt))
                    {
                        actions.push(SeveralAction::Hear(caller));
                    }
                    actions.push(SeveralAction::Stop(caller));
                }
                Phase::Releases(0) if attempt.number < self.attempts => actions.push(SeveralAction::Again(caller)),
                Phase::Releases(0) => {}
                Phase::Releases(_) => actions.push(SeveralAction::Release(caller)),
            }
        }
    }

    fn next_state(&self, state: &SeveralState, action: SeveralAction) -> Option<SeveralState> {
        let mut state = state.clone();
        let call = |state: &SeveralState, caller: usize| {
            let (attempt, Phase::Has(count) | Phase::Releases(count)) = state.calls[caller];
            (attempt, count)
        };
        match action {
            SeveralAction::Arrive(at) => {
                let (attempt, (lease, is_shared)) = state.on_the_way.remove(at);
                let terms = Terms { share: is_shared.then_some(Share { limit: 2, weight: 1 }), ..Terms::default() };
                let acquire = request(key(lease), &attempt.name(), &attempt.name(), 1);
                state.apply(Command::Acquire(Box::new((acquire, terms))));
            }
            SeveralAction::Hear(caller) => {
                let (attempt, has) = call(&state, caller);
                self.ask(&mut state, attempt, has + 1);
            }
            SeveralAction::Stop(caller) => {
                let (attempt, has) = call(&state, caller);
                let is_open = has < self.callers[caller].len() && self.bug != Some(SeveralBug::ForgetsOpenRequest);
                self.release(&mut state, attempt, has + usize::from(is_open));
            }
            SeveralAction::Release(caller) => {
                let (attempt, left) = call(&state, caller);
                self.release(&mut state, attempt, left);
            }
            SeveralAction::Again(caller) => {
                let (attempt, _) = call(&state, caller);
                self.ask(&mut state, Attempt { number: attempt.number + 1, ..attempt }, 0);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("callers never wait for each other in a circle", |_, state: &SeveralState| {
                !state.has_circle()
            }),
            Property::always("a call that has ended leaves no hold and no waiter", |_, state: &SeveralState| {
                !state.has_leftovers()
            }),
            Property::sometimes("a call has all of its leases", |model: &Self, state: &SeveralState| {
                state.calls[0].1 == Phase::Has(model.callers[0].len())
            }),
            Property::sometimes("a request arrives after its call has ended", |_, state: &SeveralState| {
                state.on_the_way.iter().any(|(attempt, _)| state.calls[attempt.caller].1 == Phase::Releases(0))
            }),
            Property::sometimes("a caller waits while it holds a lease", |_, state: &SeveralState| {
                let mut waiters = state.leases.iter().flat_map(|lease| &lease.waiters);
                waiters.any(|waiter| state.leases.iter().any(|lease| lease.holders.contains(waiter)))
            }),
        ]
    }
}

fn key(lease: usize) -> LeaseKey {
    LeaseKey::trusted("default", LEASES[lease])
}

fn users(table: &LeaseTable, lease: usize) -> Users {
    let subleases = table.list(&Scope::All, &Selector::default().with_subleases_of(LEASES[lease]));
    let held = table.get(&key(lease)).into_iter().chain(subleases);
    let mut holders: Vec<_> = held.filter_map(|lease| Attempt::named(lease.holder.as_ref()?)).collect();
    holders.sort_unstable();
    let waiters = table.first_waiters(&key(lease), usize::MAX);
    Users { holders, waiters: waiters.iter().filter_map(|place| Attempt::named(&place.holder)).collect() }
}
