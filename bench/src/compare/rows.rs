//! The goals as rows of a table. Each row names a measurement of Tenure and one beside it, the value to compare, and the
//! goal.

use std::time::Duration;

use crate::{
    cluster::Target,
    report::Goal,
    scenario::{Case, Fanout, Size, Succession, distance, holders, reconnect::Reconnect},
    tenure::contend::Claim,
};

/// The names of the groups of rows that are measured together. The last group has plots instead of rows.
pub(super) const GROUPS: [&str; 23] = [
    "tls-renew",
    "tls-pair",
    "tls-holders",
    "tls-failover",
    "succession",
    "renew",
    "batch",
    "pair",
    "contend",
    "holders",
    "most",
    "distance",
    "failover",
    "transfer",
    "storm",
    "expiry",
    "mass",
    "million",
    "watch",
    "reads",
    "reconnect",
    "endurance",
    "plots",
];
/// The groups whose measurements are so short that they are made in many pairs.
pub(super) const PAIRED: [&str; 5] = ["tls-renew", "tls-pair", "renew", "pair", "contend"];

/// The size of each measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    streams: usize,
    batchers: usize,
    clients: usize,
    waiters: usize,
    /// The number of connected holders whose cost is measured, and the largest number that is tried.
    holders: (usize, usize),
    /// The number of holders with mTLS, and the duration of their leases.
    tls_holders: (usize, Duration),
    /// The number of elected leaders that resign, and the duration of their leases.
    succession: (usize, Duration),
    /// The round trips between the members, in milliseconds.
    round_trips: &'static [f64],
    kills: usize,
    transfers: usize,
    expiries: usize,
    mass: usize,
    million: Size,
    fanout: Fanout,
    reads: usize,
    /// The number of clients that reconnect, and the duration of their leases.
    reconnect: (usize, Duration),
    /// The length of the long load of acquires and releases. `None` leaves it out.
    pub(super) endurance: Option<Duration>,
    /// The numbers of streams in the plots.
    pub(super) curve: &'static [usize],
}

impl Sizes {
    pub(super) const FULL: Self = Self {
        streams: 256,
        batchers: 16,
        clients: 64,
        waiters: 64,
        holders: (20_000, 50_000),
        // On two cores, etcd fails to grant 10,000 such leases. The group `reconnect` measures Tenure with that many.
        tls_holders: (5_000, Duration::from_secs(10)),
        succession: (54, Duration::from_secs(15)),
        round_trips: &[0.0, 0.5, 1.0, 2.0, 30.0, 80.0],
        kills: 20,
        transfers: 20,
        expiries: 500,
        mass: 100_000,
        million: Size {
            leases: 1_000_000,
            every: Duration::from_secs(10),
            steady: Duration::from_secs(60),
            until_snapshots: true,
        },
        fanout: Fanout { watchers: 10_000, of_everything: 0, rate: 1_000 },
        reads: 100_000,
        reconnect: (10_000, Duration::from_secs(10)),
        endurance: None,
        curve: &[1, 4, 16, 64, 256, 1024],
    };
    /// The sizes of `--quick`.
    pub(super) const QUICK: Self = Self {
        streams: 32,
        batchers: 4,
        clients: 8,
        waiters: 8,
        holders: (200, 20),
        tls_holders: (200, Duration::from_secs(3)),
        succession: (3, Duration::from_secs(5)),
        round_trips: &[10.0],
        kills: 1,
        transfers: 1,
        expiries: 20,
        mass: 1_000,
        million: Size {
            leases: 3_000,
            every: Duration::from_secs(1),
            steady: Duration::from_secs(1),
            until_snapshots: false,
        },
        fanout: Fanout { watchers: 100, of_everything: 2, rate: 100 },
        reads: 500,
        reconnect: (6, Duration::from_secs(3)),
        endurance: Some(Duration::from_millis(500)),
        curve: &[1, 8],
    };
}

/// The way in which the values of several rounds become one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Summary {
    Median,
    Max,
}

/// What a measurement runs on.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum System {
    Tenure,
    /// Tenure with mutual TLS and a policy.
    Secured,
    /// An earlier build of Tenure.
    Earlier,
    Etcd,
    /// etcd with mutual TLS.
    SecuredEtcd,
}

impl System {
    pub(super) fn target(self) -> Target {
        if matches!(self, Self::Etcd | Self::SecuredEtcd) { Target::Etcd } else { Target::Tenure }
    }

    pub(super) fn is_secured(self) -> bool {
        matches!(self, Self::Secured | Self::SecuredEtcd)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Tenure => "tenure",
            Self::Secured => "tenure with TLS",
            Self::Earlier => "earlier tenure",
            Self::Etcd => "etcd",
            Self::SecuredEtcd => "etcd with TLS",
        }
    }
}

/// A measurement of one system.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Side {
    pub(super) system: System,
    pub(super) case: Case,
}

/// A row of the table.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) group: &'static str,
    pub(super) title: String,
    pub(super) unit: &'static str,
    /// The name of the value in the results of both sides.
    pub(super) value: &'static str,
    pub(super) tenure: Side,
    /// What Tenure is compared with, which is etcd in most rows.
    pub(super) beside: Option<Side>,
    pub(super) summary: Summary,
    pub(super) goal: Goal,
}

impl Row {
    pub(super) fn sides(&self) -> impl Iterator<Item = &Side> {
        self.beside.iter().chain([&self.tenure])
    }
}

/// The number of connections of every load, the same for both targets.
pub(super) const CONNECTIONS: usize = 16;

/// Returns all rows. `round_trip` takes the place of the usual ones in the group `distance`.
pub(super) fn all(sizes: &Sizes, round_trip: Option<Duration>) -> Vec<Row> {
    let mut rows = with_tls(sizes);
    rows.extend(successions(sizes));
    rows.extend(renewals(sizes));
    rows.extend(holds(sizes));
    rows.extend(holders(sizes));
    match round_trip {
        Some(round_trip) => rows.extend(distances(round_trip)),
        None => rows.extend(sizes.round_trips.iter().flat_map(|ms| distances(Duration::from_secs_f64(ms / 1e3)))),
    }
    rows.extend(failovers(sizes));
    rows.extend(ends(sizes));
    rows.extend(many(sizes));
    rows.extend(readers(sizes));
    rows.extend(reconnections(sizes));
    rows.extend(sizes.endurance.map(|time| endurance(sizes, time)).unwrap_or_default());
    rows
}

/// Returns the load for the long run that counts elections.
pub(super) fn soak() -> Case {
    Case::Renew { streams: 1024, connections: CONNECTIONS, leases: 1 }
}

fn row(
    group: &'static str,
    title: String,
    (unit, value): (&'static str, &'static str),
    case: Case,
    etcd: Option<Case>,
    goal: Goal,
) -> Row {
    let (tenure, beside) =
        (Side { system: System::Tenure, case }, etcd.map(|case| Side { system: System::Etcd, case }));
    Row { group, title, unit, value, tenure, beside, summary: Summary::Median, goal }
}

const RATE: (&str, &str) = ("/s", "per_second");
const CPU: (&str, &str) = ("µs", "cpu_us");

/// Returns a row that runs one case on both systems, with mutual TLS.
fn tls_row(group: &'static str, title: &str, value: (&'static str, &'static str), case: Case, goal: Goal) -> Row {
    Row {
        tenure: Side { system: System::Secured, case: case.clone() },
        beside: Some(Side { system: System::SecuredEtcd, case: case.clone() }),
        ..row(group, format!("mTLS: {title}"), value, case, None, goal)
    }
}

/// Makes a row show the largest value of its rounds.
fn worst(row: Row) -> Row {
    Row { summary: Summary::Max, ..row }
}

fn with_tls(sizes: &Sizes) -> Vec<Row> {
    let streams = sizes.streams;
    let renew = |title: &str, value, goal| {
        let case = Case::Renew { streams, connections: CONNECTIONS, leases: 1 };
        tls_row("tls-renew", &format!("durable renewal, {streams} streams, {title}"), value, case, goal)
    };
    let keep_alive = Side { system: System::SecuredEtcd, case: Case::KeepAlive { streams, connections: CONNECTIONS } };
    let pair = |title: &str, value, clients| {
        let case = Case::Pair { clients, connections: CONNECTIONS };
        tls_row("tls-pair", &format!("acquire + release, {title}"), value, case, Goal::None)
    };
    let holders = |title: &str, value, goal| {
        let (count, lease) = sizes.tls_holders;
        let note = if holders::etcd_connections(count) == 1 { " (one connection each in etcd)" } else { "" };
        let title = format!("{count} holders with {lease:?} leases{note}: {title}");
        tls_row("tls-holders", &title, value, Case::Holders { count, lease }, goal)
    };
    let failover = |title: &str, value| {
        let title = format!("kill -9 of the Raft leader: time without a write, {title}");
        tls_row("tls-failover", &title, ("ms", value), Case::Failover { times: sizes.kills }, Goal::None)
    };
    vec![
        renew("beside compare + put", RATE, Goal::RatioAtLeast(7.0)),
        Row { beside: Some(keep_alive), ..renew("beside LeaseKeepAlive (not durable)", RATE, Goal::None) },
        renew("server CPU for each", CPU, Goal::None),
        pair("1 client, p50 of the pair", ("ms", "p50_ms"), 1),
        pair(&format!("{} clients", sizes.clients), RATE, sizes.clients),
        holders("server CPU", ("% of a core", "servers_cpu_percent"), Goal::RatioAtMost(0.5)),
        holders("server memory for each", ("KiB", "servers_kib_per_holder"), Goal::RatioAtMost(0.5)),
        // etcd's holders are not its real client, so their CPU says nothing about etcd.
        Row { beside: None, ..holders("client CPU", ("% of a core", "clients_cpu_percent"), Goal::None) },
        worst(holders("lost at kill -9 of the Raft leader", ("", "lost"), Goal::AtMost(0.0))),
        failover("median", "p50_ms"),
        worst(failover("worst", "max_ms")),
    ]
}

fn successions(sizes: &Sizes) -> Vec<Row> {
    let (elections, lease) = sizes.succession;
    let mut rows = Vec::new();
    for (setting, partition, require_leader) in [
        ("healthy cluster", false, false),
        ("follower partitioned", true, false),
        ("follower partitioned, etcd WithRequireLeader", true, true),
    ] {
        let case = Succession { elections, lease, partition, require_leader: false };
        let etcd = Side { system: System::SecuredEtcd, case: Case::Succession(Succession { require_leader, ..case }) };
        let of = |title: &str, value, goal| Row {
            beside: Some(etcd.clone()),
            ..tls_row("succession", &format!("{setting}: {title}"), value, Case::Succession(case), goal)
        };
        let limit = case.timeout();
        let missing = format!("elections of {} with no successor in {limit:?}", 2 * elections);
        rows.extend([
            of("resignation to successor, median", ("ms", "resign_p50_ms"), Goal::None),
            worst(of(&format!("resignation, worst, up to {limit:?}"), ("ms", "resign_max_ms"), Goal::None)),
            of(&format!("crash to successor, {lease:?} leases, median"), ("ms", "crash_p50_ms"), Goal::None),
            worst(of(&format!("crash, worst, up to {limit:?}"), ("ms", "crash_max_ms"), Goal::None)),
            worst(of(&missing, ("", "no_successor"), Goal::AtMost(0.0))),
            worst(of("leaders that lost their lease early", ("", "lost_early"), Goal::AtMost(0.0))),
            worst(of("elections with two leaders at once", ("", "overlaps"), Goal::AtMost(0.0))),
        ]);
    }
    rows
}

fn renewals(sizes: &Sizes) -> Vec<Row> {
    let &Sizes { streams, batchers, .. } = sizes;
    let renew = |leases| Case::Renew { streams, connections: CONNECTIONS, leases };
    let batch = |leases| Case::Renew { streams: batchers, connections: CONNECTIONS, leases };
    let keep_alive = Case::KeepAlive { streams, connections: CONNECTIONS };
    let one = format!("durable renewal, one lease a message, {streams} streams");
    let on = |system| Side { system, case: renew(1) };
    let of_two = |title: &str, value, tenure, beside, goal| Row {
        tenure: on(tenure),
        beside: Some(on(beside)),
        ..row("renew", title.to_owned(), value, renew(1), None, goal)
    };
    vec![
        row("renew", format!("{one}, beside compare + put"), RATE, renew(1), Some(renew(1)), Goal::RatioAtLeast(8.0)),
        of_two("the same, beside an earlier tenured", RATE, System::Tenure, System::Earlier, Goal::RatioAtLeast(0.98)),
        of_two(
            "the same with mutual TLS and a policy, beside plain",
            RATE,
            System::Secured,
            System::Tenure,
            Goal::None,
        ),
        of_two(
            "server CPU of such a renewal, beside plain",
            CPU,
            System::Secured,
            System::Tenure,
            Goal::RatioAtMost(1.15),
        ),
        row(
            "renew",
            format!("{one}, beside LeaseKeepAlive (not durable)"),
            RATE,
            renew(1),
            Some(keep_alive),
            Goal::RatioAtLeast(2.5),
        ),
        row(
            "renew",
            "server CPU of such a renewal, all three together".to_owned(),
            CPU,
            renew(1),
            Some(renew(1)),
            Goal::RatioAtMost(0.11),
        ),
        row(
            "batch",
            format!("durable renewal, 100 leases a message, {batchers} streams"),
            RATE,
            batch(100),
            Some(batch(100)),
            Goal::AtLeast(300_000.0),
        ),
        row(
            "batch",
            format!("durable renewal, 1,000 leases a message, {batchers} streams"),
            RATE,
            batch(1000),
            None,
            Goal::AtLeast(400_000.0),
        ),
    ]
}

fn holds(sizes: &Sizes) -> Vec<Row> {
    let &Sizes { clients, waiters, .. } = sizes;
    let pair = |clients| Case::Pair { clients, connections: CONNECTIONS };
    let contend = |claim| Case::Contend { waiters, connections: CONNECTIONS, claim };
    let both = |case: Case| (case.clone(), Some(case));
    let ((one, one_etcd), (many, many_etcd), (hand, hand_etcd)) =
        (both(pair(1)), both(pair(clients)), both(contend(Claim::IfLate)));
    let unclaimed = format!("without renewing it first, which no holder should do, {waiters} waiters");
    vec![
        row(
            "pair",
            "acquire + release, 1 client, p50 of the pair".to_owned(),
            ("ms", "p50_ms"),
            one,
            one_etcd,
            Goal::RatioAtMost(0.6),
        ),
        row("pair", format!("acquire + release, {clients} clients"), RATE, many, many_etcd, Goal::RatioAtLeast(3.0)),
        row(
            "contend",
            format!("hand-over with its claim, as the SDKs make it by default, {waiters} waiters"),
            RATE,
            contend(Claim::First),
            hand_etcd.clone(),
            Goal::RatioAtLeast(2.0),
        ),
        row(
            "contend",
            format!("contended hand-over, {waiters} waiters"),
            RATE,
            hand,
            hand_etcd.clone(),
            Goal::RatioAtLeast(3.5),
        ),
        row("contend", unclaimed, RATE, contend(Claim::Never), hand_etcd, Goal::None),
    ]
}

fn holders(sizes: &Sizes) -> Vec<Row> {
    let (count, most) = sizes.holders;
    let case = Case::Holders { count, lease: holders::DURATION };
    let of = |title: &str, value, goal| {
        let title = format!("{count} holders with their own connections: {title}");
        row("holders", title, value, case.clone(), Some(case.clone()), goal)
    };
    let cpu = ("% of a core", "servers_cpu_percent");
    let earlier = Some(Side { system: System::Earlier, case: case.clone() });
    let survivors = format!("holders that all survive kill -9 of the raft leader, up to {most} or the descriptors");
    let search = Case::MostHolders { most, lease: holders::DURATION };
    vec![
        of("server CPU, beside LeaseKeepAlive (not durable)", cpu, Goal::RatioAtMost(1.0)),
        Row { beside: earlier, ..of("server CPU, beside an earlier tenured", cpu, Goal::None) },
        of("server memory for each", ("KiB", "servers_kib_per_holder"), Goal::None),
        Row { summary: Summary::Max, ..of("lost at kill -9 of the raft leader", ("", "lost"), Goal::AtMost(0.0)) },
        row("most", survivors, ("", "most_holders"), search.clone(), Some(search), Goal::RatioAtLeast(1.0)),
    ]
}

fn distances(round_trip: Duration) -> impl Iterator<Item = Row> {
    let (case, ms) = (Case::Distance(round_trip), round_trip.as_secs_f64() * 1e3);
    distance::LOADS.into_iter().map(move |load| {
        let goal = match ms {
            30.0.. => Goal::AtMost(load.goal * ms),
            // Below that, disks and CPU take a large part of the time.
            _ if load.reads => Goal::None,
            _ => Goal::RatioAtMost(1.0),
        };
        let title = format!("round trip of {ms} ms: {}, p50", load.title);
        row("distance", title, ("ms", load.value), case.clone(), Some(case.clone()), goal)
    })
}

fn failovers(sizes: &Sizes) -> Vec<Row> {
    let (kill, transfer) = (Case::Failover { times: sizes.kills }, Case::Transfer { times: sizes.transfers });
    let gap = |title: &str, value, goal| {
        row("failover", title.to_owned(), ("ms", value), kill.clone(), Some(kill.clone()), goal)
    };
    let planned = |title: &str, value, goal| {
        row("transfer", title.to_owned(), ("ms", value), transfer.clone(), Some(transfer.clone()), goal)
    };
    vec![
        gap("kill -9 of the raft leader: time without a write, median", "p50_ms", Goal::RatioAtMost(0.3)),
        Row { summary: Summary::Max, ..gap("the same, worst", "max_ms", Goal::RatioAtMost(0.6)) },
        planned("planned transfer: time without a write, median", "p50_ms", Goal::RatioAtMost(1.0)),
        Row { summary: Summary::Max, ..planned("the same, worst", "max_ms", Goal::None) },
    ]
}

fn ends(sizes: &Sizes) -> Vec<Row> {
    let (one, mass, leases) = (Case::Expiry { times: sizes.expiries }, Case::Mass { leases: sizes.mass }, sizes.mass);
    // etcd would need minutes for more.
    let (few, fewer) = (Case::Mass { leases: leases / 10 }, leases / 10);
    let storm = Case::Storm { leases };
    let all = format!("{leases} leases that end in one moment: until the last end");
    let others = "renewals of other holders meanwhile, p99".to_owned();
    vec![
        row("storm", format!("{leases} new leases"), RATE, storm.clone(), Some(storm), Goal::None),
        row(
            "expiry",
            "lateness of an expiry, idle, p99 (grant and delivery included)".to_owned(),
            ("ms", "p99_ms"),
            one.clone(),
            Some(one),
            Goal::AtMost(10.0),
        ),
        row("mass", all, ("ms", "all_ended_ms"), mass.clone(), None, Goal::AtMost(1_000.0)),
        row("mass", others, ("ms", "p99_ms"), mass.clone(), None, Goal::AtMost(250.0)),
        row(
            "mass",
            format!("ends a second then; etcd: {fewer} leases"),
            ("/s", "ended_per_second"),
            mass,
            Some(few),
            Goal::None,
        ),
    ]
}

fn many(sizes: &Sizes) -> Vec<Row> {
    let Size { leases, every, .. } = sizes.million;
    let rate = leases as f64 / every.as_secs_f64();
    let of = |title: &str, unit, value, goal| {
        row("million", format!("{leases} leases: {title}"), (unit, value), Case::Million(sizes.million), None, goal)
    };
    vec![
        // The measured time may begin and end between two messages, so the value can be slightly below the rate.
        of(
            &format!("renewals when each is renewed every {} s", every.as_secs()),
            "/s",
            "renewed_per_second",
            Goal::AtLeast(rate * 0.99),
        ),
        of("such a message, from when it was due, p99", "ms", "p99_ms", Goal::AtMost(100.0)),
        of("memory of a lease and replica", "bytes", "rss_bytes_per_lease", Goal::AtMost(500.0)),
        of("server CPU of a renewal, compared with 1,000 leases", "×", "cost_ratio", Goal::AtMost(1.5)),
        of("restart after kill -9 of all, until all are ready", "s", "restart_s", Goal::AtMost(10.0)),
        of("longest wait of a small renewal while snapshots are taken", "ms", "stall_ms", Goal::AtMost(100.0)),
    ]
}

fn readers(sizes: &Sizes) -> Vec<Row> {
    let (watch, reads, leases) = (Case::Fanout(sizes.fanout), Case::Reads { leases: sizes.reads }, sizes.reads);
    let Fanout { watchers, rate, .. } = sizes.fanout;
    let behind = format!("{watchers} watchers, each of one namespace in a thousand, {rate} changes/s: furthest behind");
    let kept = "renewals then, as a share of those without watchers".to_owned();
    let get = format!("get, among {leases} leases");
    let list = format!("all {leases} leases listed, in pages of 1,000, p50");
    vec![
        row("watch", behind, ("ms", "max_ms"), watch.clone(), Some(watch.clone()), Goal::AtMost(1_000.0)),
        row("watch", kept, ("×", "renewals_kept"), watch.clone(), Some(watch), Goal::AtLeast(0.8)),
        row("reads", get, RATE, reads.clone(), Some(reads.clone()), Goal::None),
        row("reads", list, ("ms", "list_p50_ms"), reads.clone(), Some(reads), Goal::None),
    ]
}

fn reconnections(sizes: &Sizes) -> Vec<Row> {
    let (clients, lease) = sizes.reconnect;
    let of = |title: String, value, goal| Row {
        summary: Summary::Max,
        ..row(
            "reconnect",
            title,
            value,
            Case::Reconnect(Reconnect { clients, lease, standby: true, learners: 0 }),
            None,
            goal,
        )
    };
    let lost = format!("kill -9 of the raft leader under {clients} TLS clients: leases of {lease:?} that are lost");
    vec![
        of(lost, ("", "lost"), Goal::AtMost(0.0)),
        of("time until the last of them has renewed again".to_owned(), ("ms", "max_ms"), Goal::None),
    ]
}

fn endurance(sizes: &Sizes, time: Duration) -> Vec<Row> {
    let case = Case::Endurance { clients: sizes.clients, connections: CONNECTIONS, time };
    let of = |title: &str, value, goal| row("endurance", title.to_owned(), value, case.clone(), None, goal);
    vec![
        of(&format!("acquire + release for {time:?}, {} clients", sizes.clients), RATE, Goal::None),
        of("refusals in that time", ("", "refusals"), Goal::AtMost(0.0)),
        of("largest growth of a replica's memory in the second half", ("MiB", "rss_growth_mib"), Goal::AtMost(20.0)),
    ]
}
