//! Measures the cost of shards in the lease table: the memory of each, and the time to grant them all to one worker for
//! each hundred.
//!
//! `cargo run --release --example shard_footprint -- 100000`
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::{
    fs,
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_lease::{
    Acquire, Applied, Command, Entry, LeaseKey, LeaseTable, LeaseTime, Limits, MAX_SHARDS, RaftLeaderId, Renew,
    RenewItem, SessionId, Terms, UnixMillis,
};

const SHARDS_PER_WORKER: u32 = 100;
const SESSION: SessionId = SessionId(1);
/// The number of shards that fill the table's memory of recent events, whose size does not depend on that of a group.
const WARM_UP_SHARDS: u32 = 40_000;

fn apply(table: &mut LeaseTable, later_ms: u64, command: Command) -> Applied {
    let now = table.clock().0 + later_ms;
    let commands = vec![command, Command::KeepSession { session: SESSION, close: false }];
    let entry = Entry { stamp: LeaseTime(now), wall: UnixMillis(now), commands, ..Entry::default() };
    table.apply(RaftLeaderId::default(), entry, false)
}

fn join(table: &mut LeaseTable, name: &str, shards: u32, worker: u32) {
    let acquire = Acquire {
        key: LeaseKey::trusted("default", name),
        holder: format!("worker-{worker:08}").into(),
        duration_ms: 40_000,
        request_id: "place".into(),
        wait_ms: 86_400_000,
        reclaim: false,
        holder_data: Arc::default(),
        session: SESSION,
        retention_ms: 3_600_000,
        labels: Arc::default(),
        annotations: Arc::default(),
    };
    apply(table, 0, Command::Acquire(Box::new((acquire, Terms { shards, ..Terms::default() }))));
}

/// Starts a group, whose workers claim each grant in the next entry. Returns the time that each entry took.
fn start_group(table: &mut LeaseTable, name: &str, shards: u32) -> Vec<Duration> {
    (0..shards.div_ceil(SHARDS_PER_WORKER)).for_each(|worker| join(table, name, shards, worker));
    let (mut items, mut times) = (Vec::new(), Vec::new());
    while times.is_empty() || !items.is_empty() {
        let (later_ms, start) = (if times.is_empty() { 2000 } else { 1 }, Instant::now());
        let applied = apply(table, later_ms, Command::Renew(Renew { items }));
        times.push(start.elapsed());
        let claim = |token| RenewItem { token, duration_ms: None, key: None };
        items = applied.events.iter().map(|event| claim(event.lease.token)).collect();
    }
    assert_eq!(table.shards_without_holder(), 0);
    times
}

fn resident_bytes() -> usize {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or(0) * 4096
}

fn main() -> ExitCode {
    let shards = std::env::args().nth(1).map_or(Ok(100_000), |count| count.parse());
    let Ok(shards @ 1..=MAX_SHARDS) = shards else {
        eprintln!("give the number of shards, from 1 to {MAX_SHARDS}");
        return ExitCode::from(2);
    };
    let mut table = LeaseTable::new();
    apply(&mut table, 0, Command::Bootstrap { counter_start: 1 << 50, limits: Limits::default() });
    start_group(&mut table, "warm-up", WARM_UP_SHARDS);
    assert!(table.watch_floor() > 1 << 50, "the memory of events is full");

    let before = resident_bytes();
    let times = start_group(&mut table, "mail", shards);
    let bytes = resident_bytes().saturating_sub(before) / shards as usize;
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let (all, longest) = (ms(times.iter().sum()), ms(times.iter().copied().max().unwrap_or_default()));
    println!("{shards} shards: {bytes} B resident each, with their workers");
    println!("granted and claimed in {all:.0} ms: {} entries, the longest {longest:.1} ms", times.len());
    ExitCode::SUCCESS
}
