//! The model of one lease with subleases, priorities and yields, around the real lease table.
//!
//! Requests come, wait, leave, lose their streams and are repeated. Holders renew, release, reclaim, fall silent and
//! are asked to yield. Each holder relies on its hold until the last moment that the table has promised, even after a
//! refused renewal. [`crate::Protocol`] shows that no holder with a drifting clock or a late response relies on more.
//!
//! A state has only times relative to the present, so any number of steps and of successive requests is covered.

mod judge;
mod state;

pub use state::{SharingAction, SharingState};
use stateright::{Model, Property};
use tenure_lease::{Share, Terms};

/// The terms on which a request may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Kind {
    /// The limit and the weight, if the request asks for a sublease.
    share: Option<(u32, u32)>,
    priority: i8,
    preempt_after: Option<u8>,
    drain: Option<u8>,
}

impl Kind {
    const WRITER: Self = Self { share: None, priority: 0, preempt_after: None, drain: None };
    const READER: Self = Self { share: Some((0, 1)), ..Self::WRITER };
    const ONE_OF_TWO: Self = Self { share: Some((2, 1)), ..Self::WRITER };
    const TWO_OF_THREE: Self = Self { share: Some((3, 2)), ..Self::WRITER };
    const CONSENTING: Self = Self { drain: Some(1), ..Self::WRITER };
    const PREEMPTING: Self = Self { priority: 1, preempt_after: Some(1), drain: Some(0), ..Self::WRITER };
    const URGENT_READER: Self = Self { priority: 1, preempt_after: Some(0), ..Self::READER };

    fn terms(self) -> Terms {
        Terms {
            share: self.share.map(|(limit, weight)| Share { limit, weight }),
            priority: self.priority.into(),
            preempt_after_ms: self.preempt_after.map(u32::from),
            drain_ms: self.drain.map(u32::from),
            ..Terms::default()
        }
    }
}

/// The model of a shared lease, with the limits of its exploration.
#[derive(Clone, Copy, Debug)]
pub struct Sharing {
    /// The terms among which each request chooses.
    pub kinds: &'static [Kind],
    /// The largest number of holders and waiters at one time.
    pub requests: usize,
    /// True if holders may be asked to yield, may name a successor, and may reclaim.
    pub yields: bool,
}

impl Sharing {
    /// Bounds that explore subleases: writers, readers, and semaphores with different limits and weights.
    pub const SHARES: Self =
        Self { kinds: &[Kind::WRITER, Kind::READER, Kind::ONE_OF_TWO, Kind::TWO_OF_THREE], requests: 5, yields: false };
    /// Bounds that explore candidates for the whole lease: priorities, preemption, yields, successors and reclaims.
    pub const RANKS: Self =
        Self { kinds: &[Kind::WRITER, Kind::CONSENTING, Kind::PREEMPTING], requests: 4, yields: true };
    /// Bounds that explore the same beside readers, which yield and preempt too.
    pub const MIXED: Self = Self {
        kinds: &[Kind::WRITER, Kind::CONSENTING, Kind::PREEMPTING, Kind::URGENT_READER],
        requests: 3,
        yields: true,
    };
}

/// A rule that no step may break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// No sublease is held together with an exclusive hold, nor two exclusive holds together.
    Exclusion,
    /// The weights are within the limit of every holder.
    Limits,
    /// A grant has the lowest free number, and a token above all earlier ones of the lease and its subleases.
    Numbers,
    /// A request is granted at most once.
    GrantedOnce,
    /// No grant passes an attached waiter that is earlier in the order.
    Order,
    /// No waiter is left waiting that could be granted, and no holder that must yield is left unasked.
    Settled,
    /// A hold lasts until its deadline and no longer, whether it yields or not.
    Deadlines,
    /// Renewals and reclaims succeed until the time of a yield, and never after it.
    Renewals,
    /// A yield is never withdrawn or postponed, and the table asks for one only if both sides agreed.
    Consent,
}

impl Rule {
    /// Returns the name of the property that checks this rule.
    #[must_use]
    pub const fn claim(self) -> &'static str {
        match self {
            Self::Exclusion => "nobody holds beside an exclusive holder",
            Self::Limits => "the weights are within the limit of every holder",
            Self::Numbers => "a grant has the lowest free number and the largest token",
            Self::GrantedOnce => "a request is granted at most once",
            Self::Order => "no grant passes an attached waiter that is earlier in the order",
            Self::Settled => "nothing is left to grant or to ask after an entry",
            Self::Deadlines => "a hold ends at its deadline, and no yield moves that",
            Self::Renewals => "renewals succeed until the time of a yield, and never after it",
            Self::Consent => "a holder yields only as it was asked or has agreed",
        }
    }
}

/// A situation that must occur; otherwise the exploration proves little.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Seen {
    SeveralGrants,
    WriterAfterReaders,
    LimitOfAnother,
    Preemption,
    SuccessorGranted,
    RefusedRenewal,
    InheritedYield,
}

impl Model for Sharing {
    type State = SharingState;
    type Action = SharingAction;

    fn init_states(&self) -> Vec<SharingState> {
        vec![SharingState::new()]
    }

    fn actions(&self, state: &SharingState, actions: &mut Vec<SharingAction>) {
        state.actions(self, actions);
    }

    fn next_state(&self, state: &SharingState, action: SharingAction) -> Option<SharingState> {
        Some(state.after(action))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A property is a plain function, which cannot capture its rule.
        macro_rules! always {
            ($($rule:ident),*) => {
                vec![$(Property::always(Rule::$rule.claim(), |_, state: &SharingState| {
                    !state.broken.contains(&Rule::$rule)
                })),*]
            };
        }
        macro_rules! sometimes {
            ($seen:ident, $name:literal) => {
                Property::sometimes($name, |_, state: &SharingState| state.seen.contains(&Seen::$seen))
            };
        }
        let mut properties: Vec<Property<Self>> =
            always![Exclusion, Limits, Numbers, GrantedOnce, Order, Settled, Deadlines, Renewals, Consent];
        let (shares, has_queue) = (self.kinds.iter().any(|kind| kind.share.is_some()), self.requests > 2);
        let situations = [
            (shares && has_queue, sometimes!(SeveralGrants, "one entry grants several subleases")),
            (shares, sometimes!(WriterAfterReaders, "the last sublease hands over to a writer")),
            (!self.yields, sometimes!(LimitOfAnother, "a request waits only because of the limit of another")),
            (self.yields, sometimes!(Preemption, "a waiter makes the holder yield")),
            (self.yields && has_queue, sometimes!(SuccessorGranted, "a successor passes a waiter of higher priority")),
            (self.yields, sometimes!(RefusedRenewal, "a renewal is refused while the hold lasts")),
            (self.yields, sometimes!(InheritedYield, "a reclaim inherits a yield")),
        ];
        properties.extend(situations.into_iter().filter(|(can_occur, _)| *can_occur).map(|(_, property)| property));
        properties
    }
}
