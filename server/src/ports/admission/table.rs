//! The connections of a port, with an index of those that a new one may replace.
//!
//! **Invariant**: no operation looks at all connections or all source addresses. The thread that turns newcomers away
//! also serves the renewals.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use super::{
    port::{ConnectionState, Totals},
    source::Source,
};

/// Whether a new connection may replace a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It has a call under way.
    Busy,
    /// It has no call, but is needed until this time, in nanoseconds.
    Spared(u64),
    /// It has been idle since this event.
    Idle(u64),
    /// It is a standby, which is replaced before any idle connection.
    Standby,
}

#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    connections: BTreeMap<u64, (Arc<ConnectionState>, Standing)>,
    sources: BTreeMap<Source, SourceConnections>,
    /// The ends of the times for which connections are spared, with their ids.
    spared: BTreeSet<(u64, u64)>,
    /// The source addresses that have an idle connection, the one with the most connections first.
    with_idle: BTreeSet<(Reverse<usize>, Source)>,
    /// The ids of the standbys.
    standbys: BTreeSet<u64>,
}

/// The connections of one source address.
#[derive(Debug, Default)]
struct SourceConnections {
    count: usize,
    /// The events since which connections have been idle, with their ids.
    idle: BTreeSet<(u64, u64)>,
    /// The ids of the standbys.
    standbys: BTreeSet<u64>,
    totals: Arc<Totals>,
}

impl ConnectionTable {
    pub(super) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(super) fn count_of(&self, source: &Source) -> usize {
        self.sources.get(source).map_or(0, |its| its.count)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &ConnectionState> {
        self.connections.values().map(|(connection, _)| &**connection)
    }

    /// Adds a busy connection, which `make` gives the totals of its source address.
    pub(super) fn insert(
        &mut self,
        source: &Source,
        make: impl FnOnce(Arc<Totals>) -> ConnectionState,
    ) -> Arc<ConnectionState> {
        let totals = self.change_source(source, |its| {
            its.count += 1;
            Arc::clone(&its.totals)
        });
        let connection = Arc::new(make(totals));
        self.connections.insert(connection.id, (Arc::clone(&connection), Standing::Busy));
        connection
    }

    /// Removes a connection, unless it is gone already.
    pub(super) fn remove(&mut self, id: u64) -> Option<Arc<ConnectionState>> {
        self.set_standing(id, Standing::Busy);
        let (connection, _) = self.connections.remove(&id)?;
        self.change_source(&connection.source, |its| its.count -= 1);
        Some(connection)
    }

    pub(super) fn set_standing(&mut self, id: u64, new: Standing) {
        let Some((connection, standing)) = self.connections.get_mut(&id) else { return };
        let old = std::mem::replace(standing, new);
        let source = connection.source.clone();
        match old {
            Standing::Busy => false,
            Standing::Spared(until) => self.spared.remove(&(until, id)),
            Standing::Idle(since) => self.change_source(&source, |its| its.idle.remove(&(since, id))),
            Standing::Standby => {
                self.standbys.remove(&id);
                self.change_source(&source, |its| its.standbys.remove(&id))
            }
        };
        match new {
            Standing::Busy => false,
            Standing::Spared(until) => self.spared.insert((until, id)),
            Standing::Idle(since) => self.change_source(&source, |its| its.idle.insert((since, id))),
            Standing::Standby => {
                self.standbys.insert(id);
                self.change_source(&source, |its| its.standbys.insert(id))
            }
        };
    }

    /// Makes the connections idle whose time to be spared is over.
    pub(super) fn advance(&mut self, now: u64) {
        while let Some(&(_, id)) = self.spared.first().filter(|(until, _)| *until <= now) {
            let since = self.connections[&id].0.last_busy.load(Ordering::Relaxed);
            self.set_standing(id, Standing::Idle(since));
        }
    }

    pub(super) fn standbys(&self) -> usize {
        self.standbys.len()
    }

    /// Returns the oldest standby of this source address.
    pub(super) fn standby_of(&self, source: &Source) -> Option<u64> {
        self.sources.get(source)?.standbys.first().copied()
    }

    /// Returns the oldest standby of the port.
    pub(super) fn standby_of_all(&self) -> Option<u64> {
        self.standbys.first().copied()
    }

    /// Returns the connection of this source address that has been idle longest.
    pub(super) fn idlest_of(&self, source: &Source) -> Option<u64> {
        self.sources.get(source)?.idle.first().map(|(_, id)| *id)
    }

    /// Returns the connection that a new one replaces. Of the source addresses that have an idle connection, the one
    /// with the most connections loses its idlest.
    pub(super) fn idlest_of_all(&self) -> Option<u64> {
        self.idlest_of(&self.with_idle.first()?.1)
    }

    /// Changes the connections of a source address, and its place in the index.
    fn change_source<T>(&mut self, source: &Source, change: impl FnOnce(&mut SourceConnections) -> T) -> T {
        let its = self.sources.entry(source.clone()).or_default();
        self.with_idle.remove(&(Reverse(its.count), source.clone()));
        let outcome = change(its);
        its.totals.connections.store(its.count - its.standbys.len(), Ordering::Relaxed);
        if its.count == 0 {
            self.sources.remove(source);
        } else if !its.idle.is_empty() {
            self.with_idle.insert((Reverse(its.count), source.clone()));
        }
        outcome
    }
}
