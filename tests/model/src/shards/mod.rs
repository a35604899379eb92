//! The model of one group of workers, around the real lease table.
//!
//! Workers join, leave, restart, lose their streams and fall silent. They claim and release their shards at any moment,
//! or never. From every state that this reaches, the model also plays a calm future, in which the workers stay the same
//! and release what they are asked for.
//!
//! A step of time is longer than every pause, claim, drain time and duration, so a state needs no times.

mod calm;
mod state;

pub use state::{ShardsAction, ShardsState};
use stateright::{Model, Property};

/// The model of a group, with the limits of its exploration.
#[derive(Clone, Copy, Debug)]
pub struct Shards {
    /// The number of shards.
    pub shards: u32,
    /// The number of holder names.
    pub workers: u8,
    /// True if workers may claim late or never, lose their streams, restart and fall silent.
    pub faults: bool,
}

impl Shards {
    /// Bounds that explore the balance among workers that come and go.
    pub const BALANCE: Self = Self { shards: 4, workers: 3, faults: false };
    /// Bounds that explore the faults of workers.
    pub const FAULTS: Self = Self { shards: 3, workers: 2, faults: true };

    /// The name of the property that no shard is taken from a worker.
    pub const EXCLUSION: &str = "a shard is granted only when its last worker has given it up, with a larger token";
    /// The name of the property that a calm group becomes balanced.
    pub const BALANCED: &str = "in a calm group all shards are held, and the counts differ by at most 1";
    /// The name of the property that a balanced group moves no more than it must.
    pub const FEW_MOVES: &str = "a join moves only what the new worker gets, and a leave only what the worker had";
}

/// A situation that must occur; otherwise the exploration proves little.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Seen {
    Move,
    Reclaim,
    UnclaimedPlace,
    Preemption,
}

impl Model for Shards {
    type State = ShardsState;
    type Action = ShardsAction;

    fn init_states(&self) -> Vec<ShardsState> {
        vec![ShardsState::new(self.shards)]
    }

    fn actions(&self, state: &ShardsState, actions: &mut Vec<ShardsAction>) {
        state.actions(self, actions);
    }

    fn next_state(&self, state: &ShardsState, action: ShardsAction) -> Option<ShardsState> {
        Some(state.after(self, action))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(Self::EXCLUSION, |_, state: &ShardsState| !state.has_taken_a_shard),
            Property::always("only attached workers are granted shards", |_, state: &ShardsState| {
                !state.has_misdelivered
            }),
            Property::always(Self::BALANCED, |_, state: &ShardsState| state.becomes_balanced()),
            Property::always(Self::FEW_MOVES, |model: &Self, state: &ShardsState| state.moves_little(model.workers)),
            Property::sometimes("a release moves a shard that yields", |_, state: &ShardsState| state.saw(Seen::Move)),
            Property::sometimes("a stuck worker loses a shard", |_, state: &ShardsState| state.saw(Seen::Preemption)),
        ];
        if self.faults {
            properties.extend([
                Property::sometimes("a restart reclaims a shard", |_, state: &ShardsState| state.saw(Seen::Reclaim)),
                Property::sometimes("a worker that does not claim loses its place", |_, state: &ShardsState| {
                    state.saw(Seen::UnclaimedPlace)
                }),
            ]);
        }
        properties
    }
}
