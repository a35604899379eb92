//! The metrics of jobs and groups.

use std::collections::BTreeMap;

use prometheus_client::metrics::{family::Family, gauge::Gauge};
use tenure_lease::{JobState, LeaseView, UnixMillis};

use super::{Page, Sources};
use crate::api::access::{Need, Permissions, Verb};

/// The largest number of leases that one metric names.
pub(super) const MAX_NAMED: usize = 100;

/// The numbers of one lease that is in trouble, by state.
type Trouble = (LeaseView, Vec<(&'static str, u32)>);

const fn label(state: JobState) -> &'static str {
    match state {
        JobState::Failing => "failing",
        JobState::Overdue => "overdue",
        JobState::WithoutRunner => "without_runner",
        JobState::Paused => "paused",
        JobState::Running => "running",
        JobState::Idle => "idle",
    }
}

impl Sources {
    pub(super) fn work(&self, page: &mut Page<'_>, reader: Option<&Permissions>) {
        let (leases, counts) = {
            let table = self.applied_state.table.read();
            (table.jobs_and_groups(), table.counts())
        };
        let wall = UnixMillis(self.members.majority_unix_ms());
        let mut totals = BTreeMap::from(JobState::ALL.map(|state| (label(state), 0)));
        let (mut jobs, mut groups, mut failing) = (Vec::new(), Vec::new(), 0);
        for lease in leases {
            let states = lease.job_states(wall);
            states.iter().for_each(|state| *totals.entry(label(*state)).or_default() += 1);
            if states.first().is_some_and(|state| state.is_trouble()) {
                jobs.push((
                    lease.clone(),
                    states.into_iter().map(|state| (label(state), state.is_trouble().into())).collect(),
                ));
            }
            if let Some(it) = lease.group().filter(|it| it.failing > 0 || it.without_holder > 0 || it.left_out > 0) {
                failing += u64::from(it.failing);
                groups.push((
                    lease,
                    vec![("failing", it.failing), ("without_holder", it.without_holder), ("left_out", it.left_out)],
                ));
            }
        }
        page.by("jobs", "Number of jobs in each state", "state", totals);
        page.gauge("shards_failing", "Number of shards that have failed and have not yet recovered", failing);
        page.counter("run_failures", "Number of runs that have failed", counts.run_failures);
        page.counter("due_times_missed", "Number of scheduled runs that were missed unintentionally", counts.missed);
        page.counter("due_times_given_up", "Number of scheduled runs that started and were given up", counts.given_up);
        page.counter("due_times_skipped", "Number of scheduled runs that were skipped intentionally", counts.skipped);
        page.counter(
            "shard_failures",
            "Number of shard ownership periods that ended in failure",
            counts.shard_failures,
        );
        page.0.register("job_trouble", "Jobs that are failing, overdue or without a runner", self.named(jobs, reader));
        page.0.register(
            "group_trouble",
            "Shards that are failing or have no holder, and workers that are excluded",
            self.named(groups, reader),
        );
    }

    /// Tells whether the reader of the page may list the leases of a namespace. One without credentials sees only the
    /// names that the console would show.
    pub(super) fn may_list(&self, reader: Option<&Permissions>, namespace: &str) -> bool {
        let need = Need { verb: Verb::List, namespace: Some(namespace), name: None, holder: None };
        reader.map_or(self.access.is_none() && self.has_console, |reader| reader.allow(&need))
    }

    /// Names the first leases that the reader may list, and sums up the others under an empty name.
    fn named(
        &self,
        mut troubles: Vec<Trouble>,
        reader: Option<&Permissions>,
    ) -> Family<[(&'static str, String); 3], Gauge> {
        troubles
            .sort_unstable_by(|(one, _), (other, _)| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
        let family = Family::<_, Gauge>::default();
        let mut named = 0;
        for (lease, numbers) in troubles {
            let is_named = named < MAX_NAMED && self.may_list(reader, &lease.namespace);
            named += usize::from(is_named);
            let (namespace, name) = if is_named { (&*lease.namespace, &*lease.name) } else { ("", "") };
            for (state, number) in numbers.into_iter().filter(|(_, number)| *number > 0) {
                family
                    .get_or_create(&[("namespace", namespace.into()), ("name", name.into()), ("state", state.into())])
                    .inc_by(number.into());
            }
        }
        family
    }
}
