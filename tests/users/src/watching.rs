//! Watches that end and are resumed, by the SDK and by hand, and readers that read badly.

use std::time::Duration;

use rand::RngExt as _;
use tenure_checker::history::{HistoryEvent, WatchEnd, WatchOpen};
use tenure_client::{Error, WatchStream, v1};

use crate::{
    Environment, User, from_wire,
    terms::{GROUP, POOL},
};

/// One watch, from its opening to its end.
#[derive(Clone, Copy, Debug, Default)]
struct WatchPlan {
    after_revision: u64,
    /// The number of the watch that this one goes on with.
    resumes: Option<u64>,
    send_initial: bool,
    include_renewals: bool,
    /// The lease whose subleases are watched, in place of all leases.
    subleases_of: Option<&'static str>,
    /// The time for which the reader reads nothing at first.
    silent: Duration,
    /// The shortest and the longest time for which it reads, in milliseconds.
    lasts_ms: (u64, u64),
}

impl<E: Environment> User<E> {
    /// Watches all leases until the run ends. Closes the watch now and then, and resumes it where it was.
    pub async fn watch(self) {
        self.keep_watching(None).await;
    }

    /// Watches the subleases of the semaphore as [`Self::watch`] watches all leases.
    pub async fn watch_subleases(self) {
        self.keep_watching(Some(POOL)).await;
    }

    /// Watches the shards of the group as [`Self::watch`] watches all leases.
    pub async fn watch_shards(self) {
        self.keep_watching(Some(GROUP)).await;
    }

    async fn keep_watching(mut self, subleases_of: Option<&'static str>) {
        let include_renewals = self.rng.random_bool(0.5);
        let (mut seen, mut last) = (0, None);
        while !self.environment.is_ending() {
            let after_revision = if self.rng.random_bool(0.8) { seen } else { 0 };
            let plan = WatchPlan {
                after_revision,
                resumes: if after_revision == 0 { None } else { last },
                send_initial: after_revision == 0 && self.rng.random_bool(0.3),
                include_renewals,
                subleases_of,
                silent: Duration::ZERO,
                lasts_ms: (200, 9_000),
            };
            let (number, end) = self.watch_once(plan, &mut seen).await;
            if matches!(end, WatchEnd::Compacted { .. }) {
                seen = 0;
            }
            last = Some(number);
            self.pause(500).await;
        }
    }

    /// Watches all leases until the run ends as a careless reader does: stops reading, and asks for changes that are
    /// forgotten or have not happened yet. Whatever it receives must be complete and in order, or end with an error.
    pub async fn watch_badly(mut self) {
        let (mut seen, mut first) = (0, 0);
        while !self.environment.is_ending() {
            let (after_revision, send_initial) = match self.rng.random_range(0..5) {
                // Older than everything that the cluster remembers.
                0 => (1, false),
                // In the future.
                1 if seen > 0 => (seen + self.rng.random_range(20..520), false),
                // All that the cluster remembers.
                2 if first > 0 => (first, false),
                3 => (0, true),
                _ => (seen, false),
            };
            let silent = self.between(0, 2_500);
            let lasts_ms = (500, 3_000);
            let plan = WatchPlan { after_revision, send_initial, silent, lasts_ms, ..WatchPlan::default() };
            let mut reached = after_revision;
            self.watch_once(plan, &mut reached).await;
            seen = seen.max(if after_revision > seen { seen } else { reached });
            first = if first == 0 { seen } else { first };
        }
    }

    /// Opens a watch and follows it to its end. Returns its number, and how it ended.
    async fn watch_once(&mut self, plan: WatchPlan, seen: &mut u64) -> (u64, WatchEnd) {
        let WatchPlan { after_revision, resumes, send_initial, include_renewals, subleases_of, silent, lasts_ms } =
            plan;
        let (number, namespace) = (self.environment.next_id(), self.habits.namespace.clone());
        let open = WatchOpen {
            watch: number,
            client: self.name.clone(),
            namespace: Some(namespace.clone()),
            after_revision,
            send_initial,
            include_renewals,
            resumes,
            subleases_of: subleases_of.map(str::to_owned),
            ..WatchOpen::default()
        };
        self.environment.record(HistoryEvent::WatchOpen(open));
        let request = v1::WatchRequest {
            namespace,
            after_revision,
            send_initial,
            include_renewals,
            subleases_of: subleases_of.unwrap_or_default().to_owned(),
            ..v1::WatchRequest::default()
        };
        let end = match self.client.raw().watch(request).await {
            Err(error) => ended(&error),
            Ok(watch) => {
                if resumes.is_some() {
                    self.environment.covered("watch resumed by hand");
                }
                if !silent.is_zero() {
                    self.environment.rest(silent).await;
                }
                let how_long = self.between(lasts_ms.0, lasts_ms.1);
                self.follow(number, watch, how_long, seen).await
            }
        };
        self.environment.record(HistoryEvent::WatchEnd { watch: number, end: end.clone() });
        (number, end)
    }

    async fn follow(&self, number: u64, mut watch: WatchStream, how_long: Duration, seen: &mut u64) -> WatchEnd {
        let environment = &self.environment;
        let until = environment.now() + u64::try_from(how_long.as_nanos()).unwrap_or(0);
        let mut server = 0;
        while environment.now() < until && !environment.is_ending() {
            let Ok(next) = tokio::time::timeout(Duration::from_millis(300), watch.next()).await else { continue };
            let answer = match next {
                Ok(answer) => answer,
                Err(error) => return ended(&error),
            };
            let served_by = answer.header.as_ref().map_or(0, |header| header.served_by);
            if served_by != 0 && std::mem::replace(&mut server, served_by) != served_by && *seen != 0 {
                environment.covered("watch resumed");
            }
            for change in answer.events.iter().filter_map(from_wire::change) {
                environment.record(HistoryEvent::WatchEvent { watch: number, change });
            }
            if answer.bookmark != 0 {
                environment.record(HistoryEvent::WatchBookmark { watch: number, revision: answer.bookmark });
            }
            *seen = watch.revision();
        }
        WatchEnd::Closed
    }
}

fn ended(error: &Error) -> WatchEnd {
    match error {
        Error::Relist(_) => WatchEnd::Compacted { floor: 0 },
        error => WatchEnd::Failed { error: error.to_string() },
    }
}
