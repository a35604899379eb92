//! The metrics of grants, endings and times without a holder.
//!
//! Only the Raft leader counts an event or exports a gauge, so a sum over all replicas has everything once.

use std::cmp::Reverse;

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram};
use tenure_lease::{Scope, UnixMillis};

use super::{Page, Sources, work::MAX_NAMED};
use crate::{
    api::access::Permissions,
    replica::endings::{LeaseUse, stats::RecentChanges},
};

impl Sources {
    pub(super) fn endings(&self, page: &mut Page<'_>, reader: Option<&Permissions>) {
        let now = UnixMillis(self.members.majority_unix_ms());
        let (counters, changes) = {
            let tracker = self.applied_state.endings.lock();
            (
                LeaseUse::ALL.map(|usage| (usage, tracker.stats.counters(usage).clone())),
                tracker.stats.recent_changes(now),
            )
        };
        let grants = Family::<[(&str, &str); 1], Counter>::default();
        let ends = Family::<[(&str, String); 2], Counter>::default();
        for (usage, counters) in counters {
            let kind = usage.label();
            grants.get_or_create(&[("kind", kind)]).inc_by(counters.grants);
            for (cause, count) in counters.ends {
                let cause = cause.as_str_name().to_ascii_lowercase();
                ends.get_or_create(&[("kind", kind.to_owned()), ("cause", cause)]).inc_by(count);
            }
            register_gaps(page, usage, counters.gaps);
        }
        page.0.register("lease_grants", "Number of grants that this replica proposed as Raft leader", grants);
        page.0.register(
            "lease_ends",
            "Number of ownership periods that ended while this replica was Raft leader",
            ends,
        );
        if self.consensus.leadership().current().raft_leader != Some(self.consensus.node_id()) {
            return;
        }
        let help = "Number of times that an election lost its leader in the last 10 minutes; only on the Raft leader";
        page.0.register("election_recent_changes", help, self.named_elections(changes, reader));
        let nodes = {
            let table = self.applied_state.table.read();
            LeaseUse::NODE_NAMESPACES.map(|namespace| table.count(&Scope::Namespace(namespace.into())))
        };
        let help = "Number of node leases, held or not; only on the Raft leader";
        page.gauge("nodes", help, nodes.iter().sum::<u64>());
    }

    /// Names the least stable elections that the reader may list. The empty name has the maximum of all others.
    fn named_elections(
        &self,
        mut elections: Vec<RecentChanges>,
        reader: Option<&Permissions>,
    ) -> Family<[(&'static str, String); 3], Gauge> {
        elections.sort_by_key(|election| Reverse((election.unplanned, election.planned)));
        let family = Family::<_, Gauge>::default();
        let mut named = 0;
        for RecentChanges { key, planned, unplanned } in elections {
            let is_named = named < MAX_NAMED && self.may_list(reader, &key.namespace);
            named += usize::from(is_named);
            let (namespace, name) = if is_named { (&*key.namespace, &*key.name) } else { ("", "") };
            for (is_planned, count) in [(true, planned), (false, unplanned)] {
                let labels =
                    [("namespace", namespace.into()), ("name", name.into()), ("planned", is_planned.to_string())];
                let gauge = family.get_or_create(&labels);
                gauge.set(gauge.get().max(count.into()));
            }
        }
        family
    }
}

fn register_gaps(page: &mut Page<'_>, usage: LeaseUse, gaps: Histogram) {
    match usage {
        LeaseUse::Election => {
            let help = "Time from when an election's leader stopped until the next was elected";
            page.0.register("election_without_leader_seconds", help, gaps);
        }
        LeaseUse::Node => page.0.register("node_away_seconds", "Time from when a node stopped until it was back", gaps),
        LeaseUse::Other => {}
    }
}
