//! The calm futures of a state, in which the workers stay the same, claim at once, and release when they are asked.
//! Those without a place release everything, because the fair share of the others waits for their shards.

use tenure_lease::LeaseTable;

use super::{ShardsAction, ShardsState};

/// The number of steps of time after which a calm group must be at rest.
const CALM_STEPS: usize = 3;

impl ShardsState {
    /// Tells whether a calm future leaves no shard free and the attached workers with equal parts.
    pub(super) fn becomes_balanced(&self) -> bool {
        let calm = self.calm_after(&[]).0;
        calm.places.is_empty() || calm.is_balanced()
    }

    /// Tells whether each join and each leave moves no more than it must, if the group is balanced and at rest.
    pub(super) fn moves_little(&self, workers: u8) -> bool {
        let is_attached = |worker| self.place(worker).is_some_and(|place| place.is_attached);
        let is_at_rest = !self.is_paused && self.holds.iter().all(|hold| hold.is_claimed && is_attached(hold.worker));
        if !is_at_rest || !self.places.iter().all(|place| place.is_attached) || !self.is_balanced() {
            return true;
        }
        (0..workers).all(|worker| {
            let releases = self.shards_of(worker).map(|hold| ShardsAction::Release(hold.number));
            let (change, is_join) = match self.place(worker) {
                Some(_) => ([ShardsAction::Leave(worker)].into_iter().chain(releases).collect(), false),
                None => (vec![ShardsAction::Join(worker)], true),
            };
            let (calm, yields) = self.calm_after(&change);
            let gets = calm.shards_of(worker).count();
            let mut moves = self.last_workers.iter().zip(&calm.last_workers).filter(|(from, to)| from != to);
            moves.all(|(from, to)| *(if is_join { to } else { from }) == Some(worker))
                && yields == gets
                && (!is_join || gets == self.holds.len() / calm.places.len())
        })
    }

    fn is_balanced(&self) -> bool {
        let counts = || self.places.iter().map(|place| self.shards_of(place.worker).count());
        self.holds.len() == self.last_workers.len()
            && self.holds.iter().all(|hold| !hold.yields)
            && counts().max().zip(counts().min()).is_some_and(|(most, fewest)| most - fewest <= 1)
    }

    /// Returns the state after these steps and a calm time, and the number of shards that were asked for in that time.
    fn calm_after(&self, actions: &[ShardsAction]) -> (Self, usize) {
        let (mut state, mut table) = (self.clone(), self.table.table());
        actions.iter().for_each(|action| state.step(&mut table, *action));
        let mut yields = state.drain(&mut table);
        for _ in 0..CALM_STEPS {
            state.step(&mut table, ShardsAction::Tick(None));
            while let Some(hold) = state.holds.iter().find(|hold| state.place(hold.worker).is_none()) {
                state.step(&mut table, ShardsAction::Release(hold.number));
            }
            yields += state.drain(&mut table);
        }
        (state, yields)
    }

    /// Releases the shards that yield, and claims all others. Returns the number of releases. It gives up on a table
    /// that asks for ever.
    fn drain(&mut self, table: &mut LeaseTable) -> usize {
        let mut releases = 0;
        while let Some(hold) = self.holds.iter().find(|hold| hold.yields).filter(|_| releases < 2 * self.holds.len()) {
            self.step(table, ShardsAction::Release(hold.number));
            releases += 1;
        }
        self.claim_all(table);
        releases
    }
}
