//! Writes the metrics page in Prometheus's text format. A page of numbers needs no library, and almost nothing is
//! counted on the hot path for it.

use std::{fmt::Write as _, sync::Arc};

use crate::{
    access::Access, admission::Port, applied::AppliedState, consensus::Consensus, tls::PortTls, watch::WatchHub,
};

/// The sources of the numbers. They are read when the page is requested.
pub(crate) struct Sources {
    pub(crate) applied_state: Arc<AppliedState>,
    pub(crate) consensus: Consensus,
    pub(crate) watches: WatchHub,
    pub(crate) ports: Vec<Arc<Port>>,
    /// The certificates of the ports that have some.
    pub(crate) certificates: Vec<PortTls>,
    pub(crate) access: Option<Access>,
    /// Returns the number of files that the process has open, or `None` if that is not known.
    pub(crate) open_files: fn() -> Option<u64>,
    /// Returns the lengths of the queue of renewals and of the queue of all other commands.
    pub(crate) queue_depth: Box<dyn Fn() -> [usize; 2] + Send + Sync>,
}

impl Sources {
    /// Returns the metrics page.
    pub(crate) fn text(&self, ready: bool) -> String {
        let (totals, floor) = {
            let table = self.applied_state.table.read();
            (table.totals(), table.watch_floor())
        };
        let progress = self.applied_state.progress();
        let raft = self.consensus.progress();
        let leadership = self.consensus.leadership().borrow().clone();
        let leads = leadership.raft_leader == Some(self.consensus.node_id());
        let mut page = Page::default();
        page.gauge("build_info", "Always 1; the label has the version.", &[("version", env!("CARGO_PKG_VERSION"))], 1);
        page.plain("ready", "1 while clients may use this replica.", ready.into());
        page.plain("is_raft_leader", "1 if this replica is the raft leader.", leads.into());
        page.plain(
            "has_raft_leader",
            "1 while this replica knows of a raft leader.",
            leadership.raft_leader.is_some().into(),
        );
        page.plain("raft_term", "The present Raft term.", leadership.term);
        page.plain("log_last_index", "Index of the last entry in this replica's log.", raft.last_log_index);
        page.counter(
            "log_syncs_total",
            "Number of times that this replica has synced its log to disk since it was started.",
            raft.log_syncs,
        );
        page.plain("applied_index", "Index of the last entry that this replica has applied.", progress.index);
        page.plain("snapshot_index", "Index of the last entry in this replica's newest snapshot.", raft.snapshot_index);
        page.plain("revision", "Number of the newest change that this replica has applied.", progress.revision);
        page.plain("watch_floor_revision", "The oldest revision after which a watch can resume.", floor);
        page.number(
            "lease_clock_seconds",
            "The lease clock, which advances with the log.",
            &format!("{}.{:03}", progress.clock.0 / 1000, progress.clock.0 % 1000),
        );
        page.plain("leases", "Number of leases, held or not.", totals.leases);
        page.plain("leases_held", "Number of leases that are held.", totals.held);
        page.plain("waiters", "Number of waiters in all queues.", totals.waiters);
        page.plain(
            "requests_remembered",
            "Number of ended requests that are remembered, so that a repeat is not granted again.",
            totals.ended,
        );
        page.plain("watches", "Number of watches open on this replica.", self.watches.open_watches() as u64);
        page.head(
            "write_queue_depth",
            "Number of commands that wait to be proposed by this replica, by queue; 0 unless it is the raft leader.",
        );
        for (queue, depth) in ["renewals", "rest"].into_iter().zip((self.queue_depth)()) {
            page.line("write_queue_depth", &[("queue", queue)], &depth.to_string());
        }
        page.head("connections", "Number of connections open on a port.");
        for port in &self.ports {
            page.line("connections", &[("port", port.rules.port)], &port.open().to_string());
        }
        page.head("connections_limit", "Greatest number of connections of a port.");
        for port in &self.ports {
            page.line("connections_limit", &[("port", port.rules.port)], &port.rules.connections.to_string());
        }
        page.head("unfinished_request_bytes", "Bytes of requests that have arrived at a port only in part.");
        for port in &self.ports {
            page.line("unfinished_request_bytes", &[("port", port.rules.port)], &port.unfinished().to_string());
        }
        if !self.certificates.is_empty() {
            page.head(
                "certificate_expiry_seconds",
                "Time at which the certificate of a port ends, in seconds since 1970.",
            );
            for (tls, at) in self.certificates.iter().filter_map(|tls| Some((tls, tls.expires_at()?))) {
                let port = tls.section().trim_start_matches("security.");
                page.line("certificate_expiry_seconds", &[("port", port)], &at.to_string());
            }
            page.head(
                "revocation_list_expiry_seconds",
                "Time at which the revocation list of a port is to be replaced, in seconds since 1970.",
            );
            for (tls, at) in self.certificates.iter().filter_map(|tls| Some((tls, tls.next_revocation_list_at()?))) {
                let port = tls.section().trim_start_matches("security.");
                page.line("revocation_list_expiry_seconds", &[("port", port)], &at.to_string());
            }
        }
        page.plain(
            "clients_authenticated",
            "1 if this replica authenticates its clients.",
            self.access.is_some().into(),
        );
        if let Some(access) = &self.access {
            let digest = access.policy_digest();
            page.gauge("policy_info", "Always 1; the label has the digest of the policy.", &[("digest", &digest)], 1);
            page.plain(
                "key_sets_failing",
                "Number of issuers whose keys this replica could not fetch at its last attempt.",
                access.failing_key_sets() as u64,
            );
            page.counter(
                "audit_lost_total",
                "Number of records that the audit had no room for since this replica was started.",
                access.audit_lost(),
            );
        }
        if let Some(open) = (self.open_files)() {
            page.plain("open_files", "Number of file descriptors that this process has open.", open);
        }
        if leads {
            page.head(
                "peer_lag_entries",
                "Number of log entries that a peer is not known to have; only on the raft leader.",
            );
            for (id, peer) in &raft.peers {
                page.line(
                    "peer_lag_entries",
                    &[("node", &id.to_string())],
                    &raft.last_log_index.saturating_sub(peer.matched_index).to_string(),
                );
            }
            page.head(
                "peer_last_contact_seconds",
                "Seconds since a peer last answered; only on the raft leader, and absent if the peer never did.",
            );
            for (id, peer) in &raft.peers {
                if let Some(ms) = peer.last_contact_ms {
                    page.line(
                        "peer_last_contact_seconds",
                        &[("node", &id.to_string())],
                        &format!("{}.{:03}", ms / 1000, ms % 1000),
                    );
                }
            }
        }
        page.text
    }
}

#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn head(&mut self, name: &str, help: &str) {
        self.head_of("gauge", name, help);
    }

    fn head_of(&mut self, kind: &str, name: &str, help: &str) {
        // Writing to a String cannot fail.
        let _ = write!(self.text, "# HELP tenure_{name} {help}\n# TYPE tenure_{name} {kind}\n");
    }

    /// Label values are numbers and versions, so nothing in them needs escaping.
    fn line(&mut self, name: &str, labels: &[(&str, &str)], value: &str) {
        let labels: Vec<String> = labels.iter().map(|(label, value)| format!("{label}=\"{value}\"")).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.text, "tenure_{name}{labels} {value}");
    }

    fn gauge(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: u64) {
        self.head(name, help);
        self.line(name, labels, &value.to_string());
    }

    fn plain(&mut self, name: &str, help: &str, value: u64) {
        self.gauge(name, help, &[], value);
    }

    /// Adds a counter, which only grows while the process lives.
    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.head_of("counter", name, help);
        self.line(name, &[], &value.to_string());
    }

    fn number(&mut self, name: &str, help: &str, value: &str) {
        self.head(name, help);
        self.line(name, &[], value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sample_has_help_and_type_and_labels_are_quoted() {
        let mut page = Page::default();
        page.plain("leases", "Leases.", 3);
        page.gauge("build_info", "Build.", &[("version", "1.2.3")], 1);
        page.number("lease_clock_seconds", "Clock.", "1.500");
        page.counter("log_syncs_total", "Syncs.", 9);
        assert_eq!(
            page.text,
            "# HELP tenure_leases Leases.\n# TYPE tenure_leases gauge\ntenure_leases 3\n\
             # HELP tenure_build_info Build.\n# TYPE tenure_build_info gauge\ntenure_build_info{version=\"1.2.3\"} 1\n\
             # HELP tenure_lease_clock_seconds Clock.\n# TYPE tenure_lease_clock_seconds gauge\ntenure_lease_clock_seconds 1.500\n\
             # HELP tenure_log_syncs_total Syncs.\n# TYPE tenure_log_syncs_total counter\ntenure_log_syncs_total 9\n"
        );
    }
}
