//! A SplitMix64 generator. It is written out so that a seed gives the same commands with every lock file.

pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(parts: [u64; 3]) -> Self {
        let mut random = Self(0);
        for part in parts {
            random.0 = random.next() ^ part;
        }
        random
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub(crate) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }

    /// Picks one of the last few items, which are the most likely to have an effect still.
    pub(crate) fn recent<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        let window = if self.percent(90) { 6 } else { 60 };
        let recent = &all[all.len().saturating_sub(window)..];
        (!recent.is_empty()).then(|| self.pick(recent))
    }

    /// Picks an item with a chance in proportion to its weight.
    pub(crate) fn weighted<T: Copy>(&mut self, all: &[(T, u64)]) -> T {
        let mut left = self.below(all.iter().map(|(_, weight)| weight).sum());
        for &(item, weight) in all {
            if left < weight {
                return item;
            }
            left -= weight;
        }
        unreachable!("the number is below the sum of the weights")
    }
}
