//! Decides which requests the guard ends, and when. It has no clock and does no I/O.
//!
//! **Invariant**: a request becomes due only after the process that registered it has exited, and every connection
//! under that process's id has closed. Neither proves enough alone: a living process can close its socket, and a forked
//! child can outlive its parent. A request that protects work also waits until no descendant of the process is left.

mod pacing;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use self::pacing::{Crash, Pacing};

/// How long a process or its descendants may live on after it has closed its connections. An SDK that still has requests
/// reconnects sooner.
const MAX_WAIT_FOR_EXIT: Duration = Duration::from_secs(30);

/// Numbers the connections in the order in which they were accepted.
pub(super) type ConnectionId = u64;

/// An acquire request that a process has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) id: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) holder: String,
    /// False for a heartbeat.
    pub(super) protects_work: bool,
}

/// A request that is to be ended.
#[derive(Clone, Debug)]
pub(super) struct Due {
    pub(super) request: Request,
    /// The crash to remember if the request turns out to have held its lease.
    crash: Crash,
}

/// What the kernel has proved about a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Life {
    Running,
    Exited,
    /// It has exited, and so has every process that it has started.
    Gone,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) requests_per_process: usize,
    /// Includes the requests of dead processes, until they are finished.
    pub(super) requests: usize,
    pub(super) paced_leases: usize,
}

/// The limit that keeps a request from being registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Full {
    Process(usize),
    Guard(usize),
}

#[derive(Debug)]
struct Process {
    /// The only connection whose requests and exit count.
    newest: ConnectionId,
    open: BTreeSet<ConnectionId>,
    /// The time at which a connection was last closed.
    closed_at: Duration,
    first_seen: Duration,
    life: Life,
    requests: BTreeMap<String, Request>,
}

#[derive(Debug)]
pub(super) struct Policy {
    delay: Duration,
    limits: Limits,
    processes: HashMap<String, Process>,
    /// The requests of dead processes, by the time at which they are due.
    scheduled: BTreeMap<Duration, Vec<Due>>,
    pacing: Pacing,
    /// The number of requests that are registered, scheduled or being ended.
    count: usize,
}

impl Policy {
    pub(super) fn new(delay: Duration, limits: Limits) -> Self {
        let pacing = Pacing::new(limits.paced_leases);
        Self { delay, limits, processes: HashMap::new(), scheduled: BTreeMap::new(), pacing, count: 0 }
    }

    /// Adds a connection whose peer's exit can be observed. It replaces the requests of the process's earlier ones.
    pub(super) fn connect(&mut self, process: &str, connection: ConnectionId, now: Duration) {
        let new = || Process {
            newest: connection,
            open: BTreeSet::new(),
            closed_at: Duration::ZERO,
            first_seen: now,
            life: Life::Running,
            requests: BTreeMap::new(),
        };
        let process = self.processes.entry(process.to_owned()).or_insert_with(new);
        process.open.insert(connection);
        if connection > process.newest {
            process.newest = connection;
            process.life = Life::Running;
            self.count -= std::mem::take(&mut process.requests).len();
        }
    }

    pub(super) fn add(&mut self, process: &str, connection: ConnectionId, request: Request) -> Result<(), Full> {
        let Some(process) = self.processes.get_mut(process).filter(|it| it.newest == connection) else { return Ok(()) };
        if !process.requests.contains_key(&request.id) {
            if process.requests.len() >= self.limits.requests_per_process {
                return Err(Full::Process(self.limits.requests_per_process));
            }
            if self.count >= self.limits.requests {
                return Err(Full::Guard(self.limits.requests));
            }
            self.count += 1;
        }
        process.requests.insert(request.id.clone(), request);
        Ok(())
    }

    pub(super) fn remove(&mut self, process: &str, request_id: &str) {
        let removed = self.processes.get_mut(process).and_then(|process| process.requests.remove(request_id));
        self.count -= usize::from(removed.is_some());
    }

    /// Notes that every copy of the peer's end of a connection is closed.
    pub(super) fn closed(&mut self, process: &str, connection: ConnectionId, now: Duration) {
        if let Some(known) = self.processes.get_mut(process) {
            known.open.remove(&connection);
            known.closed_at = now;
        }
        self.check(process, now);
    }

    /// Notes that the process which opened a connection has exited, or that its descendants have too.
    pub(super) fn advance(&mut self, process: &str, connection: ConnectionId, life: Life, now: Duration) {
        if let Some(known) = self.processes.get_mut(process).filter(|it| it.newest == connection) {
            known.life = known.life.max(life);
        }
        self.check(process, now);
    }

    /// Forgets the requests of a process whose death can no longer be proved. They expire as usual.
    pub(super) fn lose_proof(&mut self, process: &str) {
        self.count -= self.processes.remove(process).map_or(0, |process| process.requests.len());
    }

    /// Tells whether to keep waiting for the exit of a closed connection's peer. It forgets a process that lives on for
    /// long, such as one whose worker thread has ended, so that those do not use up the guard's connections.
    pub(super) fn awaits_exit(&mut self, process: &str, connection: ConnectionId, now: Duration) -> bool {
        let lives_on = |it: &Process| it.open.is_empty() && now.saturating_sub(it.closed_at) >= MAX_WAIT_FOR_EXIT;
        if self.processes.get(process).is_some_and(lives_on) {
            self.lose_proof(process);
        }
        self.processes.get(process).is_some_and(|it| it.newest == connection && it.life != Life::Gone)
    }

    /// Schedules those requests of a process for which its death is proved.
    fn check(&mut self, id: &str, now: Duration) {
        let Some(process) = self.processes.get_mut(id).filter(|it| it.open.is_empty()) else { return };
        let life = process.life;
        let is_proved = |request: &Request| life >= if request.protects_work { Life::Gone } else { Life::Exited };
        for (_, request) in process.requests.extract_if(.., |_, request| is_proved(request)) {
            let crash = self.pacing.crash_of(&lease_of(&request), process.first_seen, now);
            let due = now.saturating_add(self.delay).saturating_add(crash.pause);
            self.scheduled.entry(due).or_default().push(Due { request, crash });
        }
        if process.requests.is_empty() {
            self.processes.remove(id);
        }
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.scheduled.keys().next().copied()
    }

    /// Returns the requests to end now. The caller must pass their number to [`Self::finish`] afterwards.
    pub(super) fn take_due(&mut self, now: Duration) -> Vec<Due> {
        let mut due = Vec::new();
        while let Some(first) = self.scheduled.first_entry().filter(|first| *first.key() <= now) {
            due.extend(first.remove());
        }
        due
    }

    /// Frees the room of `count` requests. Only those that have `held` their leases slow down later handovers.
    pub(super) fn finish(&mut self, count: usize, held: Vec<Due>) {
        held.into_iter().for_each(|due| self.pacing.remember(lease_of(&due.request), due.crash));
        self.count -= count;
    }
}

fn lease_of(request: &Request) -> pacing::Lease {
    (request.namespace.clone(), request.name.clone())
}
