//! A queue in copy-on-write blocks, which a frozen table shares with the live one.

use std::{collections::VecDeque, sync::Arc};

/// The number of items in a block. The first change after a freeze copies one block.
const BLOCK: usize = 512;

/// A queue whose items keep the numbers that they got when they were appended.
#[derive(Clone, Debug)]
pub(super) struct Blocks<T> {
    blocks: VecDeque<Arc<Vec<T>>>,
    /// The number of items at the beginning of the first block that are gone.
    skip: usize,
    /// The number of the oldest item.
    first: u64,
    next: u64,
}

impl<T> Default for Blocks<T> {
    fn default() -> Self {
        Self { blocks: VecDeque::new(), skip: 0, first: 0, next: 0 }
    }
}

impl<T: Copy> Blocks<T> {
    pub(super) const fn len(&self) -> usize {
        (self.next - self.first) as usize
    }

    /// Appends an item, and returns its number.
    pub(super) fn push(&mut self, item: T) -> u64 {
        match self.blocks.back_mut() {
            Some(block) if block.len() < BLOCK => Arc::make_mut(block).push(item),
            // The block grows as needed, because most clusters end few requests within five minutes.
            _ => self.blocks.push_back(Arc::new(vec![item])),
        }
        self.next += 1;
        self.next - 1
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let oldest = *self.oldest()?;
        self.first += 1;
        self.skip += 1;
        // Every block but the last is full, so that positions can be computed.
        if self.blocks.front().is_some_and(|block| self.skip >= block.len()) {
            self.blocks.pop_front();
            self.skip = 0;
        }
        Some(oldest)
    }

    /// Returns the item with this number, which must be in the queue.
    pub(super) fn at(&self, number: u64) -> &T {
        let at = (number - self.first) as usize + self.skip;
        &self.blocks[at / BLOCK][at % BLOCK]
    }

    pub(super) fn oldest(&self) -> Option<&T> {
        self.blocks.front().and_then(|block| block.get(self.skip))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.blocks.iter().flat_map(|block| block.iter()).skip(self.skip)
    }
}
