//! The ended holds of numbered requests. Their memory grows with the clients, and not with the holds.
//!
//! The newest of them are remembered one by one, like other ended holds. When they are too many, an old one is folded
//! into the **floor** of its client: the highest number that was forgotten early. A request up to the floor that neither
//! holds, waits nor is remembered is never granted. A floor lasts as long as its newest hold would have been remembered.
//!
//! Holds and floors are replicated state. All indexes and counts are derived from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{blocks::Blocks, request::Ended};
use crate::types::{
    EndReason, LeaseTime,
    digest::{NamespaceKey, NumberMap, Numbered, RequestKey},
};

/// The largest number of holds to remember one by one.
const MAX_HOLDS: usize = 200_000;

/// The queue of a hold: its namespace, and whether it was released. The longest queue makes room, so a busy namespace
/// pushes out nothing of a quiet one, and releases do not push out the reasons of losses.
type QueueKey = (NamespaceKey, bool);

/// Floors by client, in parts by the highest bits of the client. The first change after a freeze copies one part.
type FloorParts = BTreeMap<u64, Arc<BTreeMap<u64, Floor>>>;

const fn part_of(client: u64) -> u64 {
    client >> 54
}

/// All that is left of the holds of one client that were forgotten early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) namespace: NamespaceKey,
    /// The client, and the highest number of these holds.
    pub(crate) highest: Numbered,
    /// The time at which the last of them ended.
    pub(crate) ended_at: LeaseTime,
}

/// The holds and the floors without their indexes. A clone shares its memory with the live table.
#[derive(Clone, Debug, Default)]
pub(crate) struct NumberedState {
    /// No queue is empty, and each is in the order in which its holds ended.
    queues: BTreeMap<QueueKey, Blocks<(Ended, Numbered)>>,
    floors: FloorParts,
}

impl NumberedState {
    /// Returns the holds, one queue after the other.
    pub(crate) fn holds(&self) -> impl Iterator<Item = &(Ended, Numbered)> {
        self.queues.values().flat_map(Blocks::iter)
    }

    /// Returns the floors in the order of their clients.
    pub(crate) fn floors(&self) -> impl Iterator<Item = &Floor> {
        self.floors.values().flat_map(|part| part.values())
    }
}

/// The holds and the floors of the live table.
#[derive(Debug)]
pub(crate) struct NumberedHolds {
    pub(super) state: NumberedState,
    pub(super) capacity: usize,
    token_of: NumberMap<RequestKey, u64>,
    /// The queue of each token, and its number there.
    place_of: NumberMap<u64, (QueueKey, u64)>,
    queues_by_length: BTreeSet<(usize, QueueKey)>,
    /// The time of the oldest hold of each queue.
    queues_by_age: BTreeSet<(LeaseTime, QueueKey)>,
    floors_by_age: BTreeSet<(LeaseTime, u64)>,
    floors_of: NumberMap<NamespaceKey, usize>,
}

impl Default for NumberedHolds {
    fn default() -> Self {
        Self {
            state: NumberedState::default(),
            capacity: MAX_HOLDS,
            token_of: NumberMap::default(),
            place_of: NumberMap::default(),
            queues_by_length: BTreeSet::new(),
            queues_by_age: BTreeSet::new(),
            floors_by_age: BTreeSet::new(),
            floors_of: NumberMap::default(),
        }
    }
}

/// Returns the queue of an ended hold.
pub(crate) fn queue_of(ended: &Ended) -> QueueKey {
    (ended.namespace, ended.reason == EndReason::Released)
}

impl NumberedHolds {
    /// Returns the number of holds and floors.
    pub(super) fn len(&self) -> usize {
        self.place_of.len() + self.floors_by_age.len()
    }

    /// Returns the number of floors: those of one namespace, and all.
    pub(super) fn floors(&self, namespace: NamespaceKey) -> (usize, usize) {
        (self.floors_of.get(&namespace).copied().unwrap_or(0), self.floors_by_age.len())
    }

    pub(super) fn by_request(&self, request: RequestKey) -> Option<&Ended> {
        self.by_token(*self.token_of.get(&request)?)
    }

    pub(super) fn by_token(&self, token: u64) -> Option<&Ended> {
        let (queue, number) = self.place_of.get(&token)?;
        Some(&self.state.queues[queue].at(*number).0)
    }

    /// Tells whether this request may have had a hold that was forgotten early.
    pub(crate) fn may_be_forgotten(&self, request: Numbered) -> bool {
        self.floor(request.client).is_some_and(|floor| request.number <= floor.highest.number)
    }

    fn floor(&self, client: u64) -> Option<Floor> {
        self.state.floors.get(&part_of(client))?.get(&client).copied()
    }

    /// Appends a hold whose request and token are new, without a look at the capacity.
    pub(super) fn push(&mut self, ended: Ended, numbered: Numbered) {
        let key = queue_of(&ended);
        let queue = self.state.queues.entry(key).or_default();
        if !self.queues_by_length.remove(&(queue.len(), key)) {
            self.queues_by_age.insert((ended.ended_at, key));
        }
        self.place_of.insert(ended.token, (key, queue.push((ended, numbered))));
        self.token_of.insert(ended.request, ended.token);
        self.queues_by_length.insert((queue.len(), key));
    }

    /// Folds the oldest holds of the longest queue into floors, while there are too many holds.
    pub(crate) fn keep_to_capacity(&mut self) {
        while self.place_of.len() > self.capacity
            && let Some((_, longest)) = self.queues_by_length.last().copied()
        {
            let (Ended { namespace, ended_at, .. }, highest) = self.pop(longest);
            // bug_no_floor: a bounded table of known requests drops its oldest without a trace, so that a late copy
            // counts as new.
            if !bug!("bug_no_floor") {
                self.raise(Floor { namespace, highest, ended_at });
            }
        }
    }

    /// Removes the oldest hold of a queue.
    fn pop(&mut self, key: QueueKey) -> (Ended, Numbered) {
        let queue = self.state.queues.get_mut(&key).expect("the indexes name only queues that exist");
        self.queues_by_length.remove(&(queue.len(), key));
        let (ended, numbered) = queue.pop().expect("no queue is empty");
        self.queues_by_age.remove(&(ended.ended_at, key));
        self.place_of.remove(&ended.token);
        self.token_of.remove(&ended.request);
        if let Some((next, _)) = queue.oldest() {
            self.queues_by_age.insert((next.ended_at, key));
            self.queues_by_length.insert((queue.len(), key));
        } else {
            self.state.queues.remove(&key);
        }
        (ended, numbered)
    }

    /// Makes the floor of a client at least as high and as new as this one.
    pub(crate) fn raise(&mut self, new: Floor) {
        let client = new.highest.client;
        let part = Arc::make_mut(self.state.floors.entry(part_of(client)).or_default());
        let floor = part.entry(client).or_insert(new);
        if !self.floors_by_age.remove(&(floor.ended_at, client)) {
            *self.floors_of.entry(new.namespace).or_default() += 1;
        }
        floor.highest.number = floor.highest.number.max(new.highest.number);
        floor.ended_at = floor.ended_at.max(new.ended_at);
        self.floors_by_age.insert((floor.ended_at, client));
    }

    pub(super) fn oldest_floor(&self) -> Option<LeaseTime> {
        self.floors_by_age.first().map(|(at, _)| *at)
    }

    /// Returns the time of the oldest hold or floor.
    pub(super) fn oldest(&self) -> Option<LeaseTime> {
        self.queues_by_age.first().map(|(at, _)| *at).into_iter().chain(self.oldest_floor()).min()
    }

    /// Forgets one floor or hold from before `horizon`. Returns false if there is none.
    pub(super) fn forget_one_before(&mut self, horizon: LeaseTime) -> bool {
        if let Some(oldest) = self.floors_by_age.first().copied().filter(|(at, _)| *at < horizon) {
            self.floors_by_age.remove(&oldest);
            self.remove_floor(oldest.1);
        } else if let Some((_, queue)) = self.queues_by_age.first().copied().filter(|(at, _)| *at < horizon) {
            self.pop(queue);
        } else {
            return false;
        }
        true
    }

    fn remove_floor(&mut self, client: u64) {
        let part = self.state.floors.get_mut(&part_of(client)).and_then(|part| Arc::make_mut(part).remove(&client));
        let namespace = part.expect("the index names only floors that exist").namespace;
        let own = self.floors_of.get_mut(&namespace).expect("every floor is counted");
        *own -= 1;
        if *own == 0 {
            self.floors_of.remove(&namespace);
        }
    }
}
