//! The tracker with a real lease table, fed with encoded entries.

use tenure_lease::LeaseTime;
use tenure_proto::peer::v1::{self as peer, Command, command::Kind};
use v1::{ending::Cause, holder_report::Cause as Reported};

use super::*;
use crate::storage::wire::{
    entry::{decode_with_remarks, encode_entry},
    public::{duration_ms, timestamp_ms},
};

const START_MS: u64 = 1_000_000;

/// One replica, with node id 1.
struct Fixture {
    table: LeaseTable,
    tracker: Tracker,
    leader: RaftLeaderId,
    index: u64,
    stamp_ms: u64,
    wall_ms: u64,
    ended: Vec<Ended>,
    late_reports: Vec<Report>,
}

fn key() -> Option<peer::Key> {
    Some(peer::Key { namespace: "default".into(), name: "db".into() })
}

fn release(token: u64, cause: Reported) -> Kind {
    let report = v1::HolderReport { cause: cause.into(), ..Default::default() };
    Kind::Release(peer::Release { key: key(), token, report: Some(Box::new(report)), ..Default::default() })
}

fn by(principal: &'static str, kind: Kind) -> Command {
    Command { principal: principal.into(), client_address: "10.0.0.9".into(), ..kind.into() }
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self {
            table: LeaseTable::new(),
            tracker: Tracker::default(),
            leader: RaftLeaderId { term: 1, node: 1 },
            index: 0,
            stamp_ms: 0,
            wall_ms: START_MS,
            ended: Vec::new(),
            late_reports: Vec::new(),
        };
        fixture.tracker.report_after(1, 0);
        let bootstrap = peer::Bootstrap { counter_start: 1_000, leases_per_namespace: 100, waiters_per_lease: 100 };
        fixture.apply([Kind::Bootstrap(bootstrap).into()]);
        fixture
    }

    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) {
        self.index += 1;
        let commands = Vec::from_iter(commands);
        let wall = UnixMillis(self.wall_ms);
        let bytes = encode_entry(self.leader, LeaseTime(self.stamp_ms), wall, commands.iter(), 0);
        let mut remarks = Vec::new();
        let (entry, version) = decode_with_remarks(&bytes, &mut remarks).unwrap();
        self.table.use_version(version);
        let applied = self.table.apply(self.leader, entry, false);
        let entry = AppliedEntry { index: self.index, proposer: self.leader, wall, remarks };
        let endings = self.tracker.observe(entry, &self.table, &applied);
        self.ended.extend(endings.ended);
        self.late_reports.extend(endings.late_reports);
    }

    /// Lets time pass, with the ticks of a healthy cluster.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * 2 {
            self.stamp_ms += 500;
            self.wall_ms += 500;
            self.apply([]);
        }
    }

    /// Lets time pass without entries, after which another node leads.
    fn outage(&mut self, seconds: u64) {
        self.wall_ms += seconds * 1_000;
        self.leader = RaftLeaderId { term: self.leader.term + 1, node: self.leader.node % 3 + 1 };
        self.apply([]);
    }

    fn request(&self, holder: &str) -> peer::Acquire {
        peer::Acquire {
            key: key(),
            holder: holder.into(),
            duration_ms: 15_000,
            request_id: self.index.to_string(),
            retention_ms: 3_600_000,
            labels: [("tenure.dev/kind".into(), "election".into())].into(),
            ..Default::default()
        }
    }

    fn elect(&mut self, principal: &'static str) -> u64 {
        self.apply([by(principal, Kind::Acquire(self.request("a")))]);
        self.table.revision()
    }

    fn renew(&mut self, token: u64) {
        self.apply([Kind::Renew(peer::Renew { tokens: vec![token], ..Default::default() }).into()]);
    }

    fn last(&self) -> &v1::Ending {
        &self.ended.last().unwrap().ending
    }

    fn counted(&self, cause: Cause) -> u64 {
        self.tracker.stats.counters(LeaseUse::Election).ends[&cause]
    }
}

#[test]
fn a_release_records_the_last_renewal_and_only_the_holder_s_own_report() {
    let mut fixture = Fixture::new();
    let token = fixture.elect("user:a");
    fixture.wait(2);
    fixture.apply([by("user:a", Kind::Renew(peer::Renew { tokens: vec![token], ..Default::default() }))]);
    fixture.wait(3);
    fixture.apply([by("user:b", release(token, Reported::Failed)), by("user:a", release(token, Reported::Shutdown))]);
    let ending = fixture.last();
    assert_eq!(timestamp_ms(ending.last_renew_time), Some(START_MS + 2_000));
    assert_eq!(ending.report.as_ref().unwrap().cause(), Reported::Shutdown);
    assert!(ending.outage.is_none() && !ending.raft_leader_changed && !ending.incomplete);
    assert_eq!(fixture.late_reports, []);
}

#[test]
fn a_report_after_the_expiry_is_passed_on() {
    let mut fixture = Fixture::new();
    let token = fixture.elect("");
    fixture.wait(20);
    fixture.apply([release(token, Reported::Paused).into()]);
    assert_eq!((fixture.ended.len(), &fixture.last().report), (1, &None));
    assert_eq!(fixture.late_reports[0].token, token);
}

#[test]
fn a_report_without_a_release_waits_for_the_expiry() {
    let mut fixture = Fixture::new();
    let token = fixture.elect("user:a");
    let report = |cause: Reported| {
        let report = v1::HolderReport { cause: cause.into(), ..Default::default() };
        Kind::Report(peer::Report { key: key(), token, report: Some(Box::new(report)), result: None })
    };
    fixture.apply([by("user:b", report(Reported::Shutdown)), by("user:a", report(Reported::Failed))]);
    assert_eq!((fixture.table.revision(), fixture.table.totals().held), (token, 1), "a report changes no lease");
    fixture.wait(16);
    assert_eq!(fixture.last().report.as_ref().unwrap().cause(), Reported::Failed);
    assert!(fixture.late_reports.is_empty() && fixture.tracker.early_reports.is_empty());
}

#[test]
fn an_outage_counts_even_if_a_delayed_renewal_follows_it() {
    let mut fixture = Fixture::new();
    let token = fixture.elect("");
    fixture.wait(1);
    fixture.outage(25);
    fixture.renew(token);
    fixture.apply([release(token, Reported::NoResponse).into()]);
    assert_eq!(duration_ms(fixture.last().outage.as_ref().unwrap().duration), 25_000);
    assert!(fixture.last().raft_leader_changed);
}

#[test]
fn neither_an_idle_time_nor_a_survived_outage_is_blamed() {
    let mut fixture = Fixture::new();
    fixture.outage(600);
    let token = fixture.elect("");
    fixture.apply([release(token, Reported::Shutdown).into()]);
    let token = fixture.elect("");
    fixture.outage(5);
    fixture.wait(3);
    fixture.renew(token);
    fixture.wait(16);
    let endings =
        Vec::from_iter(fixture.ended.iter().map(|it| (it.ending.outage.is_some(), it.ending.raft_leader_changed)));
    assert_eq!(endings, [(false, false); 2]);
}

#[test]
fn a_snapshot_since_the_last_renewal_makes_the_facts_incomplete() {
    let mut fixture = Fixture::new();
    fixture.elect("");
    fixture.tracker.skip_to_snapshot();
    fixture.wait(16);
    assert!(fixture.last().incomplete);
}

#[test]
fn whoever_interrupts_a_holder_is_recorded() {
    let mut fixture = Fixture::new();
    let who = |requester: &Option<Box<v1::Requester>>| {
        requester.as_ref().map(|by| format!("{} {}", by.principal, by.address))
    };
    let ask = |token| Kind::Yield(peer::Yield { key: key(), token, ..Default::default() });

    let token = fixture.elect("");
    fixture.apply([by("user:stale", ask(token - 1)), by("user:first", ask(token)), by("user:second", ask(token))]);
    fixture.apply([by("user:ops", Kind::Revoke(peer::Revoke { key: key(), token, waits: false }))]);
    assert_eq!(who(&fixture.last().yield_request).unwrap(), "user:first 10.0.0.9");
    assert_eq!(who(&fixture.last().revocation).unwrap(), "user:ops 10.0.0.9");
    assert!(fixture.tracker.yield_requests.is_empty());

    let token = fixture.elect("");
    fixture.apply([by("user:waits", Kind::Revoke(peer::Revoke { key: key(), token, waits: true }))]);
    fixture.apply([by("", Kind::Release(peer::Release { key: key(), token, ..Default::default() }))]);
    assert_eq!(who(&fixture.last().revocation).unwrap(), "user:waits 10.0.0.9");
    assert!(fixture.tracker.revokers.is_empty());

    fixture.elect("");
    fixture.apply([by("user:root", Kind::Delete(peer::Delete { key: key(), force: true, ..Default::default() }))]);
    assert_eq!(
        (who(&fixture.last().yield_request), who(&fixture.last().revocation)),
        (None, Some("user:root 10.0.0.9".into()))
    );
}

#[test]
fn a_preempting_waiter_is_recorded() {
    let mut fixture = Fixture::new();
    let terms = Some(peer::Terms { drain_ms: Some(1_000), ..Default::default() });
    fixture.apply([Kind::Acquire(peer::Acquire { terms, ..fixture.request("low") }).into()]);
    let token = fixture.table.revision();
    let terms = Some(peer::Terms { priority: 1, preempt_after_ms: Some(0), ..Default::default() });
    fixture
        .apply([Kind::Acquire(peer::Acquire { terms, wait_ms: 60_000, session: 7, ..fixture.request("high") }).into()]);
    fixture.apply([release(token, Reported::Yielded).into()]);
    assert_eq!(fixture.last().yield_request.as_ref().unwrap().waiter, "high");
}

#[test]
fn only_the_proposer_counts_an_ending_and_not_again_after_a_restart() {
    let mut fixture = Fixture::new();
    let lose = |fixture: &mut Fixture| {
        fixture.elect("");
        fixture.wait(16);
    };
    fixture.tracker.report_after(1, 35);
    lose(&mut fixture);
    assert_eq!(fixture.counted(Cause::Expired), 0, "a replay");
    fixture.wait(1);
    lose(&mut fixture);
    assert_eq!(fixture.counted(Cause::Expired), 1);
    fixture.outage(1);
    lose(&mut fixture);
    assert_eq!((fixture.counted(Cause::Expired), fixture.tracker.stats.counters(LeaseUse::Election).grants), (1, 1));

    let changes = |later_ms| fixture.tracker.stats.recent_changes(UnixMillis(fixture.wall_ms + later_ms));
    assert_eq!((changes(0)[0].unplanned, changes(0)[0].planned), (3, 0), "a new Raft leader knows the earlier ones");
    assert_eq!(changes(600_000), []);
}
