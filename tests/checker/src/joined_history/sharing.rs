//! The records about shares, priorities, yields, runs and calls for several leases. The terms are those that the
//! clients have recorded, so a lease table that misreads them cannot hide it.

use std::collections::{BTreeMap, HashMap};

use super::parent;
use crate::history::{GroupSeen, History, HistoryEvent, JobSeen, Queue, Terms};

/// One call for several leases.
#[derive(Clone, Debug)]
pub struct SetCall<'h> {
    /// The time at which it began.
    pub sent: u64,
    /// The leases in the order of the caller.
    pub leases: &'h [String],
    /// The time at which it returned, and the leases that it returned; `None` if its process died.
    pub answer: Option<(u64, &'h [String])>,
}

/// The joined records about sharing and yielding. All times are true time in nanoseconds.
#[derive(Debug, Default)]
pub struct Sharing<'h> {
    /// The queues with their times, in the order of the log.
    pub queues: Vec<(u64, &'h Queue)>,
    /// The states of the job with a record, in the order of the log.
    pub job: Vec<(u64, &'h JobSeen)>,
    /// The states of the group with broken workers, in the order of the log.
    pub group: Vec<(u64, &'h GroupSeen)>,
    /// The first time at which a holder heard of a yield, by token.
    pub yields_heard: BTreeMap<u64, u64>,
    /// The runners that heard that their due time is done: time, lease and holder name.
    pub already_done: Vec<(u64, &'h str, &'h str)>,
    /// The calls for several leases, by holder name.
    pub sets: BTreeMap<&'h str, SetCall<'h>>,
    /// The terms, by lease and holder name.
    terms: HashMap<(&'h str, &'h str), Terms>,
    /// The first time at which each successor was named, by lease and holder name.
    successors: HashMap<(&'h str, &'h str), u64>,
}

impl<'h> Sharing<'h> {
    pub(super) fn of(history: &'h History) -> Self {
        let mut sharing = Self::default();
        for record in &history.records {
            let at = record.at;
            match &record.event {
                HistoryEvent::Terms { lease, holder, terms } => {
                    sharing.terms.insert((lease, holder), *terms);
                }
                HistoryEvent::Successor { lease, holder } => {
                    sharing.successors.entry((lease, holder)).or_insert(at);
                }
                HistoryEvent::Yielding { token } => {
                    sharing.yields_heard.entry(*token).or_insert(at);
                }
                HistoryEvent::Job(seen) => sharing.job.push((at, seen)),
                HistoryEvent::Group(seen) => sharing.group.push((at, seen)),
                HistoryEvent::AlreadyDone { lease, holder } => sharing.already_done.push((at, lease, holder)),
                HistoryEvent::AcquireAll { holder, leases } => {
                    sharing.sets.insert(holder, SetCall { sent: at, leases, answer: None });
                }
                HistoryEvent::AcquiredAll { holder, leases } => {
                    if let Some(call) = sharing.sets.get_mut(holder.as_str()) {
                        call.answer = Some((at, leases));
                    }
                }
                HistoryEvent::Queue(queue) => sharing.queues.push((at, queue)),
                _ => {}
            }
        }
        sharing.queues.sort_by_key(|(_, queue)| queue.entry);
        sharing
    }

    /// Returns the terms that a holder has recorded for a lease, or for the lease of a sublease.
    #[must_use]
    pub fn recorded_terms(&self, lease: &str, holder: &str) -> Option<Terms> {
        self.terms.get(&(parent(lease), holder)).copied()
    }

    /// Returns the terms of a holder. They are those of an ordinary request if it has recorded none.
    #[must_use]
    pub fn terms(&self, lease: &str, holder: &str) -> Terms {
        self.recorded_terms(lease, holder).unwrap_or_default()
    }

    /// Returns the holder names that have terms for a lease.
    pub fn holders(&self, lease: &str) -> impl Iterator<Item = &'h str> {
        self.terms.keys().filter(move |(its, _)| *its == lease).map(|(_, holder)| *holder)
    }

    /// Tells whether a holder has joined the lease as a worker. Its request keeps its place, and may have many grants.
    #[must_use]
    pub fn is_worker(&self, lease: &str, holder: &str) -> bool {
        self.terms(lease, holder).shards.is_some()
    }

    /// Tells whether a client had named this holder as the successor by a time.
    #[must_use]
    pub fn was_named(&self, lease: &str, holder: &str, by: u64) -> bool {
        self.successors.get(&(parent(lease), holder)).is_some_and(|named| *named <= by)
    }
}
