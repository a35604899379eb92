//! The ended requests, which are remembered for five minutes so that a repeated request is never granted again. There
//! are two kinds: ended holds, and bars. A bar stands for a request that was released before it was granted, or before
//! it arrived.
//!
//! An ended hold is never forgotten early: if a namespace has too many of them, its next acquires are refused. A client
//! can create bars at no cost, so bars never lead to refusals: the oldest bar of the same namespace is forgotten
//! instead. In both cases, a namespace can use up only its own share.
//!
//! The holds of numbered requests are kept apart (`numbered.rs`). Of those, only the floors take room, one for a client.
//!
//! The queues are replicated state. They are in the order in which the requests ended, and stored in copy-on-write
//! blocks. All indexes and counts are derived from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use super::{
    blocks::Blocks,
    numbered::{NumberedHolds, NumberedState},
    request::Ended,
};
use crate::types::{
    LeaseTime,
    digest::{NO_NAMESPACE, NamespaceKey, NumberMap, Numbered, RequestKey},
};

/// The time for which an ended request is remembered, in milliseconds of lease clock.
pub(crate) const REMEMBER_MS: u64 = 5 * 60 * 1000;
/// The largest number of ended holds to remember. One namespace alone may have two thirds of them.
const MAX_ENDED_HOLDS: usize = 3_000_000;
/// The largest number of bars to remember. One namespace alone may have two thirds of them.
const MAX_BARS: usize = 300_000;

/// Tells whether a namespace that has `own` of all `total` requests may have another. A namespace may have up to twice
/// as many as there are free places. One alone can thus take two thirds, which leaves room for others.
const fn has_room(own: usize, total: usize, capacity: usize) -> bool {
    own < 2 * capacity.saturating_sub(total)
}

/// All ended requests that are remembered.
#[derive(Debug)]
pub(crate) struct EndedRequests {
    holds: EndedQueue,
    /// The number of ended holds of each namespace.
    holds_of: NumberMap<NamespaceKey, usize>,
    /// The bars of each namespace that has any.
    bars_of: BTreeMap<NamespaceKey, EndedQueue>,
    bars: usize,
    /// The time of the oldest bar of each namespace.
    oldest_bars: BTreeSet<(LeaseTime, NamespaceKey)>,
    pub(crate) numbered: NumberedHolds,
    hold_capacity: usize,
    bar_capacity: usize,
}

impl Default for EndedRequests {
    fn default() -> Self {
        Self {
            holds: EndedQueue::default(),
            holds_of: NumberMap::default(),
            bars_of: BTreeMap::new(),
            bars: 0,
            oldest_bars: BTreeSet::new(),
            numbered: NumberedHolds::default(),
            hold_capacity: MAX_ENDED_HOLDS,
            bar_capacity: MAX_BARS,
        }
    }
}

impl EndedRequests {
    /// Sets the largest numbers of ended holds and of bars, so that tests can reach them.
    pub(crate) const fn set_capacity(&mut self, holds: usize, bars: usize) {
        (self.hold_capacity, self.bar_capacity) = (holds, bars);
    }

    /// Sets the largest number of holds of numbered requests to remember one by one, so that tests can reach it.
    pub(crate) const fn set_numbered_capacity(&mut self, holds: usize) {
        self.numbered.capacity = holds;
    }

    pub(crate) fn len(&self) -> usize {
        self.holds.len() + self.bars + self.numbered.len()
    }

    /// Tells whether the namespace of every request is known.
    pub(crate) fn knows_all_namespaces(&self) -> bool {
        self.holds_of.get(&NO_NAMESPACE).is_none_or(|count| *count == 0)
    }

    /// Tells whether another hold of this namespace may begin. Every hold must be remembered after its end.
    pub(crate) fn has_room(&self, namespace: NamespaceKey) -> bool {
        let (own_floors, floors) = self.numbered.floors(namespace);
        let own = self.holds_of.get(&namespace).copied().unwrap_or(0);
        has_room(own + own_floors, self.holds.len() + floors, self.hold_capacity)
    }

    /// Remembers a bar. If there is no room, it replaces the oldest bar of its namespace, or the oldest of all if its
    /// namespace has none.
    pub(crate) fn bar(&mut self, bar: Ended) {
        let own = self.bars_of.get(&bar.namespace).map_or(0, EndedQueue::len);
        if bar.is_bar() && !has_room(own, self.bars, self.bar_capacity) {
            let oldest = self.oldest_bars.first().map(|(_, namespace)| *namespace);
            if let Some(namespace) = if own > 0 { Some(bar.namespace) } else { oldest } {
                self.forget_bar(namespace);
            }
        }
        let new = self.remember(bar);
        assert!(new, "a request ends once");
    }

    /// Remembers an ended request without checking the capacity, so that a snapshot can be restored. Returns false if
    /// the request or its token is remembered already.
    pub(crate) fn remember(&mut self, ended: Ended) -> bool {
        if self.knows(&ended) {
            return false;
        }
        if !ended.is_bar() {
            self.holds.push(ended);
            *self.holds_of.entry(ended.namespace).or_default() += 1;
            return true;
        }
        let bars = self.bars_of.entry(ended.namespace).or_default();
        if bars.len() == 0 {
            self.oldest_bars.insert((ended.ended_at, ended.namespace));
        }
        self.bars += 1;
        bars.push(ended);
        true
    }

    /// Remembers the ended hold of a numbered request, as [`Self::remember`] does for others.
    pub(crate) fn remember_numbered(&mut self, ended: Ended, numbered: Numbered) -> bool {
        let new = !self.knows(&ended);
        if new {
            self.numbered.push(ended, numbered);
        }
        new
    }

    fn knows(&self, ended: &Ended) -> bool {
        self.by_request(ended.namespace, ended.request).is_some() || self.by_token(ended.token).is_some()
    }

    pub(crate) fn by_request(&self, namespace: NamespaceKey, request: RequestKey) -> Option<&Ended> {
        let hold = self.holds.by_request(request).or_else(|| self.numbered.by_request(request));
        hold.or_else(|| self.bars_of.get(&namespace)?.by_request(request))
    }

    pub(crate) fn by_token(&self, token: u64) -> Option<&Ended> {
        self.holds.by_token(token).or_else(|| self.numbered.by_token(token))
    }

    /// Returns the time at which the oldest of the holds and floors that take room ended.
    pub(crate) fn oldest_hold(&self) -> Option<LeaseTime> {
        self.holds.oldest().map(|hold| hold.ended_at).into_iter().chain(self.numbered.oldest_floor()).min()
    }

    /// Returns the time at which the oldest of all remembered requests ended.
    pub(crate) fn oldest(&self) -> Option<LeaseTime> {
        [self.oldest_hold(), self.oldest_bars.first().map(|(at, _)| *at), self.numbered.oldest()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Forgets at most `limit` of the requests that ended before `horizon`. Returns whether more of them are left.
    pub(crate) fn forget_before(&mut self, horizon: LeaseTime, limit: usize) -> bool {
        for _ in 0..limit {
            if self.holds.oldest().is_some_and(|oldest| oldest.ended_at < horizon) {
                self.forget_hold();
            } else if let Some((_, namespace)) = self.oldest_bars.first().copied().filter(|(at, _)| *at < horizon) {
                self.forget_bar(namespace);
            } else if !self.numbered.forget_one_before(horizon) {
                return false;
            }
        }
        self.oldest().is_some_and(|oldest| oldest < horizon)
    }

    fn forget_hold(&mut self) {
        if let Some(hold) = self.holds.pop()
            && let Some(own) = self.holds_of.get_mut(&hold.namespace)
        {
            *own -= 1;
            if *own == 0 {
                self.holds_of.remove(&hold.namespace);
            }
        }
    }

    /// Forgets the oldest bar of a namespace that has at least one.
    fn forget_bar(&mut self, namespace: NamespaceKey) {
        let bars = self.bars_of.get_mut(&namespace).expect("the namespace has a bar");
        let forgotten = bars.pop().expect("no namespace has an empty queue of bars");
        self.bars -= 1;
        self.oldest_bars.remove(&(forgotten.ended_at, namespace));
        match bars.oldest().map(|next| next.ended_at) {
            Some(next) => {
                self.oldest_bars.insert((next, namespace));
            }
            None => {
                self.bars_of.remove(&namespace);
            }
        }
    }

    pub(crate) fn freeze(&self) -> FrozenEnded {
        FrozenEnded {
            holds: self.holds.blocks.clone(),
            bars: self.bars_of.values().map(|bars| bars.blocks.clone()).collect(),
            len: self.holds.len() + self.bars,
            numbered: self.numbered.state.clone(),
        }
    }
}

/// The queues of a frozen table, without indexes. They share their blocks with the live table.
#[derive(Debug, Default)]
pub(crate) struct FrozenEnded {
    holds: Blocks<Ended>,
    /// The bars of each namespace, in the order of the digests of the namespaces.
    bars: Vec<Blocks<Ended>>,
    /// The number of `holds` and `bars`.
    len: usize,
    pub(crate) numbered: NumberedState,
}

impl FrozenEnded {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns all ended requests in the order in which they ended. Among those that ended at the same time, holds come
    /// first, and bars are in the order of their namespaces.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Ended> {
        let mut bars: Vec<&Ended> = self.bars.iter().flat_map(Blocks::iter).collect();
        bars.sort_by_key(|bar| bar.ended_at);
        let (mut holds, mut bars) = (self.holds.iter().peekable(), bars.into_iter().peekable());
        iter::from_fn(move || match (holds.peek(), bars.peek()) {
            (Some(hold), Some(bar)) if hold.ended_at <= bar.ended_at => holds.next(),
            (_, Some(_)) => bars.next(),
            _ => holds.next(),
        })
    }
}

/// A queue of ended requests with indexes by request and by token.
#[derive(Debug, Default)]
struct EndedQueue {
    blocks: Blocks<Ended>,
    by_request: NumberMap<RequestKey, u64>,
    by_token: NumberMap<u64, u64>,
}

impl EndedQueue {
    const fn len(&self) -> usize {
        self.blocks.len()
    }

    /// Appends an ended request that is new to the queue.
    fn push(&mut self, ended: Ended) {
        let number = self.blocks.push(ended);
        self.by_request.insert(ended.request, number);
        if ended.token != 0 {
            self.by_token.insert(ended.token, number);
        }
    }

    fn pop(&mut self) -> Option<Ended> {
        let oldest = self.blocks.pop()?;
        self.by_request.remove(&oldest.request);
        self.by_token.remove(&oldest.token);
        Some(oldest)
    }

    fn by_request(&self, request: RequestKey) -> Option<&Ended> {
        self.by_request.get(&request).map(|number| self.blocks.at(*number))
    }

    fn by_token(&self, token: u64) -> Option<&Ended> {
        self.by_token.get(&token).map(|number| self.blocks.at(*number))
    }

    fn oldest(&self) -> Option<&Ended> {
        self.blocks.oldest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::EndReason;

    const ONE: NamespaceKey = NamespaceKey(1);
    const OTHER: NamespaceKey = NamespaceKey(2);

    fn hold(namespace: NamespaceKey, number: u64) -> Ended {
        let request = RequestKey([number, number]);
        Ended {
            namespace,
            request,
            token: number,
            reason: EndReason::Released,
            fingerprint: 1,
            ended_at: LeaseTime(number),
        }
    }

    fn bar(namespace: NamespaceKey, number: u64) -> Ended {
        Ended { token: 0, reason: EndReason::Barred, ..hold(namespace, number) }
    }

    fn is_barred(table: &EndedRequests, namespace: NamespaceKey, number: u64) -> bool {
        table.by_request(namespace, RequestKey([number, number])).is_some()
    }

    #[test]
    fn remembered_requests_are_found_until_they_are_forgotten_in_order() {
        let mut table = EndedRequests::default();
        for number in 1..=2000 {
            let ended = if number % 3 == 0 { bar(ONE, number) } else { hold(ONE, number) };
            assert!(table.remember(ended));
            assert!(!table.remember(ended), "none twice");
        }
        assert!(table.forget_before(LeaseTime(1500), 1000), "more are left");
        assert!(!table.forget_before(LeaseTime(1500), 1000));
        assert_eq!((table.len(), table.oldest()), (501, Some(LeaseTime(1500))));
        let frozen = table.freeze();
        assert_eq!((frozen.len(), frozen.iter().count()), (501, 501));
        assert!(frozen.iter().map(|ended| ended.ended_at.0).eq(1500..=2000), "holds and bars are merged in order");
        assert_eq!(table.by_token(1499), None);
        for number in 1500..=2000 {
            assert!(is_barred(&table, ONE, number));
            assert_eq!(table.by_token(number).is_some(), number % 3 != 0);
        }
        assert!(!table.forget_before(LeaseTime(u64::MAX), 1000));
        assert_eq!((table.len(), table.oldest()), (0, None));
        assert!(table.remember(hold(ONE, 7)), "what was forgotten may come again");
        assert!(table.by_token(7).is_some());
    }

    #[test]
    fn ended_holds_of_one_namespace_leave_room_for_those_of_others() {
        let mut table = EndedRequests::default();
        table.set_capacity(9, 9);
        let mut number = 0;
        let mut fill = |table: &mut EndedRequests, namespace| {
            let before = number;
            while table.has_room(namespace) {
                number += 1;
                table.remember(hold(namespace, number));
            }
            number - before
        };
        assert_eq!((fill(&mut table, ONE), fill(&mut table, OTHER)), (6, 2));
        assert!(!table.forget_before(LeaseTime(4), 10) && table.has_room(ONE), "room comes with time");
    }

    #[test]
    fn bars_beyond_a_namespaces_share_push_out_its_own_oldest_and_no_hold() {
        let mut table = EndedRequests::default();
        table.set_capacity(9, 9);
        table.bar(bar(OTHER, 1));
        for number in 2..100 {
            table.bar(bar(ONE, number));
        }
        assert!(is_barred(&table, OTHER, 1) && is_barred(&table, ONE, 99) && !is_barred(&table, ONE, 2));
        assert_eq!(table.len(), 7);
        assert!(table.has_room(ONE), "bars take no room from holds");
    }

    #[test]
    fn bars_of_any_number_of_namespaces_are_bounded_in_all() {
        let mut table = EndedRequests::default();
        table.set_capacity(9, 9);
        for number in 1..100 {
            table.bar(bar(NamespaceKey(number), number));
        }
        assert_eq!(
            (table.len(), table.oldest()),
            (9, Some(LeaseTime(91))),
            "the oldest of all makes room where a namespace has none of its own"
        );
        assert!(!table.forget_before(LeaseTime(u64::MAX), 100));
        assert_eq!((table.len(), table.bars_of.len()), (0, 0));
    }
}
