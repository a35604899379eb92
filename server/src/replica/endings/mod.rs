//! Works out how each ownership period ended, from the log entries as they are applied.
//!
//! The result is not replicated state. Each replica derives it for its own history, metrics and log, and no decision
//! about a lease depends on it (docs/decisions/why.md).
//!
//! **Invariant**: the work for an entry does not grow with its number of renewals.

pub(crate) mod cause;
mod log;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::HashMap;

use tenure_lease::{
    Applied, ClosedHold, EndReason, EventKind, EventView, Hold, HoldFacts, Lease, LeaseKey, LeaseTable, RaftLeaderId,
    UnixMillis,
};
use tenure_proto::v1;

pub(crate) use self::timeline::BACKLOG_MS;
use self::{log::EndingLog, stats::Stats, timeline::Timeline};
use crate::storage::wire::{
    format::WITH_REPORTS,
    public::{duration_to_wire, timestamp_to_wire},
    remarks::{Remark, Report},
};

/// The greatest number of yield requests, of revocations and of reports that are remembered until their periods end.
const MAX_PENDING: usize = 10_000;

/// What a lease is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseUse {
    Election,
    Node,
    /// A lock, a job or a shard.
    Other,
}

impl LeaseUse {
    pub(crate) const ALL: [Self; 3] = [Self::Election, Self::Node, Self::Other];
    /// The namespaces of the SDKs' heartbeats and of kubelets.
    pub(crate) const NODE_NAMESPACES: [&str; 2] = ["nodes", "kube-node-lease"];

    pub(crate) fn of(lease: &Lease) -> Self {
        let has_label = lease.labels.get("tenure.dev/kind").is_some_and(|kind| &**kind == "election");
        if has_label {
            return Self::Election;
        }
        match Self::of_namespace(&lease.namespace) {
            Self::Other if lease.attachment.as_deref().is_some_and(tenure_kube::object::is_election) => Self::Election,
            by_namespace => by_namespace,
        }
    }

    /// Returns what is known about a lease that no longer exists.
    pub(crate) fn of_namespace(namespace: &str) -> Self {
        if Self::NODE_NAMESPACES.contains(&namespace) { Self::Node } else { Self::Other }
    }

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Node => "node",
            Self::Other => "other",
        }
    }
}

/// An ownership period that has ended.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    /// The change that ended it.
    pub(crate) event: EventView,
    pub(crate) facts: HoldFacts,
    /// The recorded facts, without the fields that are derived from them.
    pub(crate) ending: v1::Ending,
}

/// What one entry adds to the history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endings {
    pub(crate) ended: Vec<Ended>,
    /// The reports about periods that had ended before this entry.
    pub(crate) late_reports: Vec<Report>,
}

/// An entry that took effect.
#[derive(Debug)]
pub(crate) struct AppliedEntry {
    pub(crate) index: u64,
    pub(crate) proposer: RaftLeaderId,
    pub(crate) wall: UnixMillis,
    pub(crate) remarks: Vec<Remark>,
}

/// Follows the applied entries of one replica.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    timeline: Timeline,
    /// Who requested each pending yield, by token.
    yield_requests: HashMap<u64, v1::Requester>,
    /// Who revoked each hold that has not ended yet, by token.
    revokers: HashMap<u64, v1::Requester>,
    /// The reports of holders that let their leases expire, by token.
    early_reports: HashMap<u64, v1::HolderReport>,
    /// This replica's node id, and the last entry that it stored before it started. `None` outside a running replica.
    replica: Option<(u64, u64)>,
    log: EndingLog,
    pub(crate) stats: Stats,
}

impl Tracker {
    /// Starts logging and counting with the entry after `last_stored`. An earlier process has reported those before it.
    pub(crate) fn report_after(&mut self, node_id: u64, last_stored: u64) {
        self.replica = Some((node_id, last_stored));
    }

    /// Forgets what a snapshot makes uncertain.
    pub(crate) fn skip_to_snapshot(&mut self) {
        self.timeline = Timeline::default();
        self.yield_requests.clear();
        self.revokers.clear();
        self.early_reports.clear();
        self.stats.skip_to_snapshot();
    }

    /// Returns the endings of an entry. `table` is the state after it.
    pub(crate) fn observe(&mut self, entry: AppliedEntry, table: &LeaseTable, applied: &Applied) -> Endings {
        let AppliedEntry { index, proposer, wall, remarks } = entry;
        self.timeline.add(wall, proposer.node);
        let mut remarks = Remarks::sort(remarks, wall);
        for (token, waiter) in &applied.preemptions {
            let time = Some(timestamp_to_wire(wall));
            remarks.yields.push((*token, v1::Requester { waiter: waiter.to_string(), time, ..Default::default() }));
        }
        for (token, requester) in std::mem::take(&mut remarks.yields) {
            let took_effect = table.yield_at(token).is_some()
                || applied.closed.iter().any(|closed| closed.token == token && closed.was_asked_to_yield);
            if took_effect && self.yield_requests.len() < MAX_PENDING {
                self.yield_requests.entry(token).or_insert(requester);
            }
        }

        self.keep_revokers(&remarks, table);

        let live = self.replica.filter(|(_, last_stored)| index > *last_stored);
        // Only the proposer counts an entry, so that a sum over all replicas counts it once.
        let is_counted = live.is_some_and(|(node_id, _)| node_id == proposer.node);
        let mut ended = Vec::with_capacity(applied.closed.len());
        for event in applied.events.iter().filter(|event| event.kind != EventKind::Renewed) {
            let mut ending = None;
            if let Some(hold) = &event.ended {
                let mut facts = self.facts(hold, &event.lease, applied, &mut remarks);
                facts.incomplete |= table.version() < WITH_REPORTS;
                if live.is_some() {
                    self.log.write(&event.lease, hold, &facts, wall);
                }
                ending = Some(facts);
            }
            self.stats.add(event, ending.as_ref(), table, is_counted);
            if let Some((hold, ending)) = event.ended.as_ref().zip(ending) {
                let facts = table.hold_facts(&key_of(&event.lease), hold.token);
                ended.push(Ended { event: event.clone(), facts, ending });
            }
        }
        self.log.flush(wall);
        let mut late_reports = remarks.into_other_reports();
        late_reports.retain(|report| !self.keep_if_early(report, table));
        Endings { ended, late_reports }
    }

    /// Remembers who has revoked the holds that go on until their release or their deadline.
    fn keep_revokers(&mut self, remarks: &Remarks, table: &LeaseTable) {
        for (&token, by) in &remarks.revokers {
            if table.is_revoked(token) && self.revokers.len() < MAX_PENDING {
                self.revokers.entry(token).or_insert_with(|| by.clone());
            }
        }
    }

    /// Tells whether a report is about a period that has not ended. If so, it is kept until then.
    fn keep_if_early(&mut self, report: &Report, table: &LeaseTable) -> bool {
        let current = table.recent_holds(&report.key).into_iter().find(|hold| hold.end_time.is_none());
        let Some(hold) = current.filter(|hold| hold.token == report.token) else { return false };
        if report.is_from(hold.principal.as_deref().unwrap_or_default()) && self.early_reports.len() < MAX_PENDING {
            self.early_reports.entry(hold.token).or_insert_with(|| report.report.clone());
        }
        true
    }

    fn facts(&mut self, hold: &Hold, lease: &Lease, applied: &Applied, remarks: &mut Remarks) -> v1::Ending {
        let requester = self.yield_requests.remove(&hold.token);
        let revoker = self.revokers.remove(&hold.token);
        let early_report = self.early_reports.remove(&hold.token);
        let Some(closed) = find_closed(applied, hold) else {
            return v1::Ending { incomplete: true, ..Default::default() };
        };
        let mut ending = v1::Ending {
            last_renew_time: Some(timestamp_to_wire(closed.renew_time)),
            duration: Some(duration_to_wire(closed.duration_ms.into())),
            report: early_report.or(remarks.take_report(hold)),
            yield_request: closed.was_asked_to_yield.then(|| Box::new(requester.unwrap_or_default())),
            process_died: closed.process_died,
            ..Default::default()
        };
        if hold.end_reason == Some(EndReason::Revoked) {
            ending.revocation = Some(Box::new(revoker.unwrap_or_else(|| remarks.revoker(hold, lease))));
        }
        self.timeline.describe(&mut ending, hold.acquire_time, closed.renew_time);
        ending
    }
}

fn find_closed<'a>(applied: &'a Applied, hold: &Hold) -> Option<&'a ClosedHold> {
    let at = applied.closed.binary_search_by_key(&hold.end_revision, |closed| closed.end_revision).ok()?;
    applied.closed.get(at)
}

fn key_of(lease: &Lease) -> LeaseKey {
    LeaseKey::trusted(lease.namespace.clone(), lease.name.clone())
}

/// The remarks of one entry, by their subject.
#[derive(Debug, Default)]
struct Remarks {
    /// The reports by token, in the order of their commands.
    reports: HashMap<u64, Vec<Report>>,
    yields: Vec<(u64, v1::Requester)>,
    revokers: HashMap<u64, v1::Requester>,
    deleters: Vec<(LeaseKey, v1::Requester)>,
}

impl Remarks {
    fn sort(remarks: Vec<Remark>, wall: UnixMillis) -> Self {
        let timed = |by| v1::Requester { time: Some(timestamp_to_wire(wall)), ..by };
        let mut sorted = Self::default();
        for remark in remarks {
            match remark {
                Remark::Report(report) => sorted.reports.entry(report.token).or_default().push(report),
                Remark::Yield { token, by } => sorted.yields.push((token, timed(by))),
                Remark::Revoke { token, by } => drop(sorted.revokers.entry(token).or_insert(timed(by))),
                Remark::ForcedDelete { key, by } => sorted.deleters.push((key, timed(by))),
            }
        }
        sorted
    }

    fn take_report(&mut self, hold: &Hold) -> Option<v1::HolderReport> {
        let owner = hold.principal.as_deref().unwrap_or_default();
        let reports = self.reports.remove(&hold.token)?;
        reports.into_iter().find(|report| report.is_from(owner)).map(|report| report.report)
    }

    fn revoker(&mut self, hold: &Hold, lease: &Lease) -> v1::Requester {
        // Deleting a lease also revokes its subleases.
        let name = tenure_lease::split_sublease(&lease.name).map_or(&*lease.name, |(whole, _)| whole);
        let is_deleted =
            |key: &LeaseKey| key.namespace == lease.namespace && (key.name == lease.name || &*key.name == name);
        let deleter = || self.deleters.iter().find(|(key, _)| is_deleted(key)).map(|(_, by)| by.clone());
        self.revokers.remove(&hold.token).or_else(deleter).unwrap_or_default()
    }

    fn into_other_reports(self) -> Vec<Report> {
        let mut reports: Vec<Report> = self.reports.into_values().flatten().collect();
        reports.sort_by_key(|report| report.token);
        reports
    }
}
