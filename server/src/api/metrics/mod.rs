//! The metrics page, in the text format of Prometheus. Most numbers are read from the parts of the replica when the page
//! is requested, so they cost nothing in between. Only those of `endings.rs` and `work.rs` have names that clients chose.

mod endings;
mod process;
mod work;

use std::sync::{Arc, atomic::AtomicU64};

use prometheus_client::{
    encoding::prometheus_text,
    metrics::{
        counter::ConstCounter,
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};

use crate::{
    api::access::{Access, Permissions},
    base::{
        log_queue,
        telemetry::{CallMetrics, Durations},
    },
    cluster::{consensus::Consensus, members::Members},
    ports::{admission::Port, tls::PortTls},
    recovery::backup::BackupMetrics,
    replica::{applied::AppliedState, history::History, watch::WatchHub, write::Proposer},
    storage::{reload::RejectedFiles, wire::format::VERSION},
};

/// The sources of the numbers.
pub(crate) struct Sources {
    pub(crate) applied_state: Arc<AppliedState>,
    pub(crate) consensus: Consensus,
    pub(crate) members: Members,
    pub(crate) proposer: Proposer,
    pub(crate) watches: WatchHub,
    pub(crate) ports: Vec<Arc<Port>>,
    pub(crate) calls: Arc<CallMetrics>,
    pub(crate) backups: BackupMetrics,
    /// The certificates of the ports that have some.
    pub(crate) certificates: Vec<PortTls>,
    pub(crate) access: Option<Access>,
    pub(crate) has_console: bool,
    pub(crate) rejected_files: RejectedFiles,
    pub(crate) history: Option<History>,
    /// Returns the number of files that the process has open, or `None` if that is not known.
    pub(crate) open_files: fn() -> Option<u64>,
}

impl Sources {
    /// Returns the metrics page. `reader` is `None` if the port asks nobody for credentials.
    pub(crate) fn text(&self, ready: bool, reader: Option<&Permissions>) -> String {
        let mut registry = Registry::default();
        let open_files = (self.open_files)();
        self.calls.register(&mut registry);
        process::register(&mut registry, open_files);
        let mut page = Page(registry.sub_registry_with_prefix("tenure"));
        page.by("build_info", "Always 1; the label has the version", "version", [(env!("CARGO_PKG_VERSION"), 1)]);
        page.gauge("supported_cluster_version", "The newest cluster version that this replica supports", VERSION);
        page.gauge("ready", "1 while this replica is ready to serve clients", ready);
        if let Some(open) = open_files {
            page.gauge("open_files", "Number of file descriptors that this process has open", open);
        }
        page.counter(
            "log_lines_lost",
            "Number of log lines that could not be written to standard error",
            log_queue::lost_lines(),
        );
        self.raft(&mut page);
        self.health(&mut page);
        self.writes(&mut page);
        self.leases(&mut page);
        self.endings(&mut page, reader);
        self.work(&mut page, reader);
        self.ports(&mut page);
        self.security(&mut page);
        self.files(&mut page);
        self.backups.register(page.0);
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(&mut text, &registry);
        text
    }

    fn raft(&self, page: &mut Page<'_>) {
        let (raft, known) = (self.consensus.progress(), self.consensus.leadership().current());
        let leads = known.raft_leader == Some(self.consensus.node_id());
        page.gauge("is_raft_leader", "1 if this replica is the Raft leader", leads);
        page.gauge("has_raft_leader", "1 while this replica knows of a Raft leader", known.raft_leader.is_some());
        page.counter(
            "raft_leader_changes",
            "Number of times that this replica has learned of a new Raft leader",
            known.changes,
        );
        page.gauge("raft_term", "The current Raft term", known.term);
        let voters = known.nodes.values().filter(|member| member.voter).count();
        page.gauge("voters", "Number of voting members", voters as u64);
        let is_voter = known.nodes.get(&self.consensus.node_id()).is_some_and(|member| member.voter);
        page.gauge("is_voter", "1 if this replica is a voting member", is_voter);
        page.gauge("log_last_index", "Index of the last entry in this replica's log", raft.last_log_index);
        page.gauge("snapshot_index", "Index of the last entry in this replica's newest snapshot", raft.snapshot_index);
        let syncs = self.consensus.log_syncs();
        page.counter("log_syncs", "Number of times that this replica has synced its log", syncs.count.get());
        page.durations("log_sync_duration_seconds", "Time that the disk took to write and sync the log", syncs);
        if leads {
            let lags = raft.peers.iter().map(|(id, peer)| (id, raft.last_log_index.saturating_sub(peer.matched_index)));
            page.by(
                "peer_lag_entries",
                "Number of log entries that a peer lacks; only on the Raft leader",
                "node",
                lags,
            );
            let contacts = Family::<[(&str, u64); 1], Gauge<f64, AtomicU64>>::default();
            for (id, ms) in raft.peers.iter().filter_map(|(id, peer)| Some((*id, peer.last_contact_ms?))) {
                contacts.get_or_create(&[("node", id)]).set(seconds(ms));
            }
            let help = "Seconds since a peer last responded; only on the Raft leader, and absent if the peer never did";
            page.0.register("peer_last_contact_seconds", help, contacts);
        }
    }

    fn health(&self, page: &mut Page<'_>) {
        let own = self.members.own_vitals();
        page.gauge("log_durable_index", "Index of the last entry that is on this replica's disk", own.durable_index);
        let age = ConstGauge::new(self.consensus.disk().0.oldest.as_secs_f64());
        page.0.register("log_sync_age_seconds", "Age of the oldest unfinished log sync, or 0", age);
        if let Some(free) = own.free_bytes {
            page.gauge("disk_free_bytes", "Free space on the disk of the data directory", free);
        }
        page.gauge("disk_needed_bytes", "Free space that the log and the next snapshot need", own.needed_bytes);
        let offset = ConstGauge::new(self.members.clock_offset_ms() as f64 / 1_000.0);
        page.0.register(
            "wall_clock_offset_seconds",
            "Time by which the wall clock is ahead of the clocks of a quorum",
            offset,
        );
        let help = "Number of times that a follower of this replica lacked entries that it had acknowledged";
        page.counter("log_reversions", help, self.consensus.log_reversions());
        if let Some(health) = self.members.progress_here() {
            let healthy = health.iter().map(|member| (member.node_id, member.problem.is_empty().into()));
            page.by("member_healthy", "1 if a member is healthy; only on the Raft leader", "node", healthy);
            let help = "Number of healthy voters beyond a quorum; only on the Raft leader";
            page.0.register("failure_tolerance", help, ConstGauge::new(self.members.failure_tolerance(&health)));
        }
    }

    fn writes(&self, page: &mut Page<'_>) {
        let depths = ["renewals", "rest"].into_iter().zip(self.proposer.queued().map(|depth| depth as u64));
        page.by("write_queue_depth", "Number of commands waiting to be proposed by this replica", "queue", depths);
        let entries = self.proposer.metrics();
        page.durations(
            "write_queue_duration_seconds",
            "Time that the oldest command of an entry waited",
            &entries.queue,
        );
        page.durations("commit_duration_seconds", "Time from proposing an entry to having applied it", &entries.commit);
        page.durations("apply_duration_seconds", "Time that it took to apply an entry", &self.applied_state.applies);
        let help = "Time from the earliest expiry that an entry processes until the Raft leader applied the entry";
        page.durations("lease_expiry_lateness_seconds", help, &entries.lateness);
        page.counter("proposals_failed", "Number of proposed entries that were not confirmed", entries.failed.get());
    }

    fn leases(&self, page: &mut Page<'_>) {
        let (totals, floor, limits, subleases, counts, unheld) = {
            let table = self.applied_state.table.read();
            let unheld = table.shards_without_holder();
            (table.totals(), table.watch_floor(), table.limits(), table.subleases_held(), table.counts(), unheld)
        };
        let progress = self.applied_state.progress();
        page.gauge("applied_index", "Index of the last entry that this replica has applied", progress.index);
        page.gauge("revision", "Revision of the newest change that this replica has applied", progress.revision);
        page.gauge("watch_floor_revision", "The oldest revision after which a watch can resume", floor);
        let clock = ConstGauge::new(seconds(progress.clock.0));
        page.0.register("lease_clock_seconds", "The lease clock, which advances with the log", clock);
        page.gauge("leases", "Number of leases, held or not", totals.leases);
        page.gauge("leases_held", "Number of leases that are held", totals.held);
        page.gauge(
            "leases_per_namespace_limit",
            "Greatest number of leases in a namespace",
            limits.leases_per_namespace,
        );
        page.gauge("subleases_held", "Number of subleases that are held", subleases);
        page.counter("yields", "Number of holders that were asked to yield", counts.yields);
        page.counter(
            "preemptions",
            "Number of holders that a waiter of higher priority asked to yield",
            counts.preemptions,
        );
        page.gauge(
            "shards_without_holder",
            "Number of shards without a holder, in groups that are in use or have lost all their workers",
            unheld,
        );
        page.counter("shard_moves", "Number of shards that moved to a different worker", counts.moves);
        page.counter("runs_completed", "Number of scheduled runs that were completed", counts.completions);
        page.gauge("waiters", "Number of waiters in all queues", totals.waiters);
        let unelected = self.applied_state.table.read().unelected();
        page.gauge("leases_unelected", "Number of leases that have waiters, none of which takes over", unelected);
        page.gauge(
            "requests_remembered",
            "Number of ended requests that are tracked so that a retry cannot grant them again",
            totals.ended,
        );
        page.gauge("watches", "Number of watches open on this replica", self.watches.open_watches() as u64);
    }

    fn ports(&self, page: &mut Page<'_>) {
        let mut by_port = |name, help, value: fn(&Port) -> usize| {
            page.by(name, help, "port", self.ports.iter().map(|port| (port.rules.port, value(port) as u64)));
        };
        by_port("connections", "Number of connections open on a port", Port::open);
        by_port("connections_standby", "Number of open standby connections on a port", Port::standbys);
        by_port("connections_limit", "Maximum number of connections on a port", |port| port.rules.connections);
        by_port("unfinished_request_bytes", "Bytes of partially received requests", Port::unfinished);
        let help =
            "Longest time for which requests have waited for the thread that serves clients, in the last 5 to 15 s";
        // Holders that are told of an overload end the delay for a while, which must not reset the alert.
        let delay = self.members.queue_delay.recent().max(self.members.queue_delay.common());
        page.0.register("queue_delay_seconds", help, ConstGauge::new(delay.as_secs_f64()));
    }

    fn files(&self, page: &mut Page<'_>) {
        let rejected = self.rejected_files.list();
        page.gauge("files_rejected", "Number of changed files that this replica has rejected", rejected.len() as u64);
        let files = Family::<[(&str, String); 2], Gauge>::default();
        for error in rejected {
            let file = error.file.display().to_string();
            files.get_or_create(&[("file", file), ("reason", error.fault.as_str().to_owned())]).set(1);
        }
        page.0.register(
            "file_rejected_info",
            "1 for each rejected file; the labels have its path and the reason",
            files,
        );
        let resets = self.history.as_ref().map_or(0, History::resets);
        page.counter("history_resets", "Number of times that a damaged history was set aside", resets);
    }

    fn security(&self, page: &mut Page<'_>) {
        let mut by_port = |name, help, time: fn(&PortTls) -> Option<u64>| {
            let port = |tls: &PortTls| tls.section().trim_start_matches("security.");
            page.by(name, help, "port", self.certificates.iter().filter_map(|tls| Some((port(tls), time(tls)?))));
        };
        let help = "Time at which the certificate of a port or one of its CAs expires, in seconds since 1970";
        // The second name is the earlier one, which alerts of users may still have.
        for name in ["certificate_expiry_timestamp_seconds", "certificate_expiry_seconds"] {
            by_port(name, help, PortTls::expires_at);
        }
        let help = "Time at which the certificate with that expiry became valid, in seconds since 1970";
        by_port("certificate_start_timestamp_seconds", help, PortTls::begins_at);
        let help = "Time at which the revocation list of a port is due for an update, in seconds since 1970";
        by_port("revocation_list_expiry_seconds", help, PortTls::next_revocation_list_at);
        page.gauge("clients_authenticated", "1 if this replica authenticates its clients", self.access.is_some());
        if let Some(access) = &self.access {
            let digest = [(access.policy_digest(), 1)];
            page.by("policy_info", "Always 1; the label has the digest of the policy", "digest", digest);
            let failing = access.failing_key_sets() as u64;
            page.gauge("key_sets_failing", "Number of issuers whose keys the last attempt did not fetch", failing);
            let help = "1 while changes are rejected because the audit log cannot be written";
            page.gauge("audit_failing", help, access.is_audit_failing());
            page.counter("audit_lost", "Number of audit records that were dropped", access.audit_lost());
        }
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

/// The part of the page whose names begin with `tenure_`.
struct Page<'a>(&'a mut Registry);

impl Page<'_> {
    fn gauge(&mut self, name: &str, help: &str, value: impl Into<u64>) {
        self.0.register(name, help, ConstGauge::new(value.into()));
    }

    /// Adds a gauge with one series for each value of a label.
    fn by(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        series: impl IntoIterator<Item = (impl ToString, u64)>,
    ) {
        let family = Family::<[(&str, String); 1], Gauge<u64, AtomicU64>>::default();
        for (text, value) in series {
            family.get_or_create(&[(label, text.to_string())]).set(value);
        }
        self.0.register(name, help, family);
    }

    /// Adds a number that only grows while the process lives. Its name gets the ending `_total`.
    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.0.register(name, help, ConstCounter::new(value));
    }

    fn durations(&mut self, name: &str, help: &str, durations: &Durations) {
        self.0.register(name, help, durations.histogram.clone());
    }
}
