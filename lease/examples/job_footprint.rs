//! Measures the memory of a job in the lease table: with three runners, after a year without them, and with as many
//! records of left-out due times as a job keeps.
//!
//! `cargo run --release --example job_footprint`

use std::fs;

use tenure_lease::{
    Attend, Command, Entry, JobAction, LeaseKey, LeaseTable, LeftOut, LeftOutReason, Limits, NextRun, RaftLeaderId,
    UnixMillis,
};

const JOBS: usize = 40_000;
const YEAR_MS: u64 = 365 * 86_400_000;

fn apply(table: &mut LeaseTable, command: Command) {
    table.apply(RaftLeaderId::default(), Entry { commands: vec![command], ..Entry::default() }, false);
}

/// Makes a job that has missed every second of so many years, each as one record.
fn make_job(table: &mut LeaseTable, name: &str, years: u64) {
    let key = LeaseKey::trusted("default", name);
    let start_of = |year: u64| UnixMillis((1 + year) * YEAR_MS);
    let attend = |runner: u64, year: u64| Attend {
        runner: format!("runner-{runner:020}").into(),
        schedule_digest: 1,
        next: Some(NextRun { due_time: start_of(year), ..NextRun::default() }),
        ..Attend::default()
    };
    let update = |attend| Command::UpdateJob(Box::new((key.clone(), JobAction::Attend(attend))));
    for runner in 0..3 {
        let (schedules, time_zone) = (vec!["* * * * * *".into()], "Europe/Berlin".into());
        apply(table, update(Attend { schedules, time_zone, ..attend(runner, 0) }));
    }
    let if_period_revision = table.revision();
    for year in 0..years {
        let last = UnixMillis(start_of(year + 1).0 - 1_000);
        let left_out = Some(LeftOut::new(start_of(year), last, YEAR_MS / 1_000, LeftOutReason::NoRunner));
        let if_due_time = Some(start_of(year));
        apply(table, update(Attend { left_out, if_period_revision, if_due_time, ..attend(0, year + 1) }));
    }
    let missed = table.get(&key).and_then(|lease| Some(lease.work().account()?.missed));
    assert_eq!(missed, Some(years * YEAR_MS / 1_000));
}

fn resident_bytes() -> usize {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or(0) * 4096
}

fn main() {
    let mut table = LeaseTable::new();
    table.use_version(10);
    let limits = Limits { leases_per_namespace: 1_000_000, ..Limits::default() };
    apply(&mut table, Command::Bootstrap { counter_start: 1, limits });
    // The first jobs fill the table's memory of recent events, whose size does not depend on the number of jobs.
    (0..JOBS).for_each(|job| make_job(&mut table, &format!("warm-up-{job}"), 1));
    for years in [1, 12] {
        let before = resident_bytes();
        (0..JOBS).for_each(|job| make_job(&mut table, &format!("job-{years}-{job}"), years));
        let bytes = resident_bytes().saturating_sub(before) / JOBS;
        println!("{bytes} B resident for each job that has missed a year {years} times");
    }
}
