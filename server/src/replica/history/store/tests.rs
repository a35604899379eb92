//! Blocks and their index, and records that an earlier build wrote.

use super::*;

pub(in crate::replica::history) fn hold(n: u64) -> RecordedHold {
    let hold = Hold {
        holder: "h".into(),
        principal: n.is_multiple_of(2).then(|| "user:a".into()),
        token: n,
        acquire_time: UnixMillis(n),
        end_time: Some(UnixMillis(n)),
        end_reason: Some(EndReason::Expired),
        end_revision: 100 + n,
    };
    RecordedHold { hold, facts: Default::default(), note: Default::default(), ending: Some(Default::default()) }
}

fn key(name: &str) -> LeaseKey {
    LeaseKey::trusted("default", name)
}

fn record(store: &mut Store, holds: &[(&str, u64)]) {
    let marks = store.marks;
    store.record(holds.iter().map(|(name, n)| (key(name), hold(*n))), marks).unwrap();
}

fn tokens(store: &Store, name: &str, limit: usize) -> Vec<u64> {
    tokens_as_of(store, name, limit, u64::MAX)
}

fn tokens_as_of(store: &Store, name: &str, limit: usize, as_of: u64) -> Vec<u64> {
    Reader::new(store, 0).holds_until(&key(name), as_of, limit).unwrap().iter().map(RecordedHold::token).collect()
}

#[test]
fn preempted_hold_is_stored_with_the_number_6() {
    let mut preempted = hold(1);
    preempted.hold.end_reason = Some(EndReason::Preempted);
    let record = Record::of(&key("a"), preempted);
    assert_eq!(record.end_reason, 6);
    assert_eq!(record.hold().unwrap().hold.end_reason, Some(EndReason::Preempted));
}

#[test]
fn holds_of_a_lease_are_found_in_every_block_that_has_some() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    record(&mut store, &[("a", 1), ("b", 2), ("a", 3)]);
    record(&mut store, &[("b", 4)]);
    record(&mut store, &[("ab", 5), ("a", 6)]);
    assert_eq!(tokens(&store, "a", 10), [6, 3, 1]);
    assert_eq!(tokens(&store, "a", 2), [6, 3]);
    assert_eq!(tokens(&store, "b", 10), [4, 2]);
    assert_eq!(tokens(&store, "ab", 10), [5]);
    assert_eq!(tokens(&store, "", 10), [0; 0]);
    assert_eq!(store.verify().unwrap(), (6, 0));
}

#[test]
fn hold_that_ended_after_the_queried_revision_does_not_count_towards_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    record(&mut store, &[("a", 1), ("a", 2), ("a", 3)]);
    record(&mut store, &[("a", 4)]);
    assert_eq!(tokens_as_of(&store, "a", 2, 102), [2, 1]);
}

#[test]
fn oldest_blocks_are_pruned_first_and_the_gap_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    for n in [1, 3, 5] {
        record(&mut store, &[("a", n), ("b", n + 1)]);
    }
    store.prune(3).unwrap();
    assert_eq!(
        (store.marks.holds, store.marks.complete_since),
        (4, 102),
        "without the next block fewer than three would remain"
    );
    store.prune(2).unwrap();
    assert_eq!((store.marks.holds, store.marks.complete_since), (2, 104));
    assert_eq!((tokens(&store, "a", 10), tokens(&store, "b", 10)), (vec![5], vec![6]));
    assert_eq!(store.db.len(), 4, "a block, two leases, the marks: nothing else is left");
}

#[test]
fn holds_of_an_earlier_build_come_last_and_are_pruned_first() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let mut batch = sled::Batch::default();
    for n in [1_u64, 2] {
        let mut place = lease_prefix(b"h", "default", "a");
        place.extend(n.to_be_bytes());
        let record =
            Record { namespace: String::new(), name: String::new(), ending: None, ..Record::of(&key("a"), hold(n)) };
        batch.insert(revision_key(b"r", 100 + n), &place[..]);
        batch.insert(place, value(&record));
    }
    batch.insert(MARKS, value(&Marks { complete_since: 7, through: 102, holds: 2 }));
    store.db.apply_batch(batch).unwrap();
    drop(store);
    store = Store::open(dir.path()).unwrap();
    record(&mut store, &[("a", 3), ("a", 4)]);
    assert_eq!(tokens(&store, "a", 10), [4, 3, 2, 1]);
    assert_eq!(tokens(&store, "a", 3), [4, 3, 2]);
    assert_eq!(store.verify().unwrap(), (4, 7));
    assert_eq!(visited(&store, u64::MAX), ["a4", "a3", "a2", "a1"]);
    assert_eq!(visited(&store, 101), ["a1"]);
    store.prune(3).unwrap();
    assert_eq!(tokens(&store, "a", 10), [4, 3, 2]);
    assert_eq!((store.marks.holds, store.marks.complete_since), (3, 101));
    store.prune(0).unwrap();
    assert_eq!((tokens(&store, "a", 10), store.db.len()), (Vec::new(), 1));
}

fn visited(store: &Store, until: u64) -> Vec<String> {
    let mut seen = Vec::new();
    let visit = |key: LeaseKey, hold: RecordedHold| {
        seen.push(format!("{}{}", key.name, hold.token()));
        std::ops::ControlFlow::Continue(())
    };
    Reader::new(store, 0).visit_until(until, visit).unwrap();
    seen
}

#[test]
fn holds_are_found_by_time_and_revision_across_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    assert_eq!(Reader::new(&store, 0).revision_at(UnixMillis(5)).unwrap(), 0);
    record(&mut store, &[("a", 10), ("b", 20), ("a", 30)]);
    record(&mut store, &[("b", 40)]);
    record(&mut store, &[("b", 50), ("a", 60)]);
    let mut reader = Reader::new(&store, 0);
    let revisions = [9, 10, 29, 30, 45, 50, 99].map(|ms| reader.revision_at(UnixMillis(ms)).unwrap());
    assert_eq!(revisions, [0, 110, 120, 130, 140, 150, 160]);
    let after = reader.holds_after(&key("a"), 110, 2).unwrap();
    assert_eq!(Vec::from_iter(after.iter().map(RecordedHold::token)), [30, 60]);
    assert_eq!(visited(&store, 155), ["b50", "b40", "a30", "b20", "a10"]);
    assert_eq!(visited(&store, 120), ["b20", "a10"]);
}

#[test]
fn only_the_first_late_report_of_a_hold_s_own_user_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    record(&mut store, &[("a", 1), ("b", 3)]);
    record(&mut store, &[("a", 4)]);
    let report = |name, token, principal: &str, message: &str| Report {
        key: key(name),
        token,
        principal: principal.into(),
        report: v1::HolderReport { message: message.into(), ..Default::default() },
    };
    let reports = vec![
        report("a", 4, "user:b", "another user"),
        report("a", 4, "", "no user"),
        report("b", 4, "user:a", "another lease"),
        report("a", 9, "user:a", "an unknown token"),
        report("a", 4, "user:a", "first"),
        report("a", 4, "user:a", "second"),
    ];
    store.add_reports(reports).unwrap();
    store.add_reports(vec![report("a", 4, "user:a", "third")]).unwrap();
    let messages = |name| {
        let holds = Reader::new(&store, 0).holds_until(&key(name), u64::MAX, 9).unwrap();
        Vec::from_iter(holds.into_iter().map(|hold| hold.ending.unwrap().report.map(|report| report.message)))
    };
    assert_eq!((messages("a"), messages("b")), (vec![Some("first".into()), None], vec![None]));
}

/// The source of the figures in docs/limits.md. `TENURE_TEST_BLOCK` sets the number of holds that end together.
#[test]
#[ignore = "it is a measurement that takes minutes and gigabytes"]
fn size_at_the_limit() {
    let block: u64 = std::env::var("TENURE_TEST_BLOCK").map_or(1, |text| text.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    // A tenth more than the limit, so that pruning has run for a while.
    for first in (0..KEPT_HOLDS / 10 * 11).step_by(block as usize) {
        let holds = (first..first + block).map(|n| {
            let mut recorded = hold(1_800_000_000_000 + n);
            recorded.hold.holder = format!("worker-7d9f8b6c5d-{:05}", n % 1_000).into();
            recorded.hold.principal = Some("user:payments".into());
            recorded.ending = Some(v1::Ending {
                cause: v1::ending::Cause::Released.into(),
                last_renew_time: Some(timestamp_to_wire(recorded.hold.acquire_time)),
                duration: Some(prost_types::Duration { seconds: 15, nanos: 0 }),
                ..Default::default()
            });
            (key(&format!("orders-lock-{:05}", n * 7_919 % 10_000)), recorded)
        });
        store.record(holds, store.marks).unwrap();
        store.prune(KEPT_HOLDS).unwrap();
    }
    store.flush().unwrap();
    assert!((KEPT_HOLDS..=KEPT_HOLDS + block).contains(&store.marks.holds));
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let memory: Vec<_> = status.lines().filter(|line| line.starts_with("VmRSS") || line.starts_with("VmHWM")).collect();
    println!("disk: {} MB, memory: {memory:?}", store.db.size_on_disk().unwrap() / 1_000_000);
}

#[test]
fn opening_waits_for_the_lock_of_a_closed_database_but_not_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let lock = std::fs::File::create(dir.path().join("db")).unwrap();
    lock.lock().unwrap();
    let error = Store::open(dir.path()).err().expect("the lock is held");
    assert!(is_disk_error(&error), "a held lock is no damage: {error:#}");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(200));
            lock.unlock().unwrap();
        });
        Store::open(dir.path()).unwrap();
    });
}
