//! The recorder with a real lease table and a real sled in a temporary folder.

use super::*;
use crate::replica::applied::{AppliedState, Progress};
use tenure_lease::{
    Acquire, Command, EndReason, Entry, Hold, LeaseKey, LeaseTime, Limits, Outcome, RaftLeaderId, Release, ReleaseBy,
    SessionId, Terms, UnixMillis,
};

struct Fixture {
    applied_state: Arc<AppliedState>,
    history: History,
    index: u64,
}

fn key() -> LeaseKey {
    LeaseKey::trusted("default", "db")
}

struct Known {
    holds: Vec<Hold>,
    complete_since: u64,
}

fn all(key: LeaseKey, limit: usize) -> impl FnOnce(&mut Reader<'_>) -> anyhow::Result<Known> {
    move |reader| {
        let holds = reader.holds_until(&key, u64::MAX, limit)?.into_iter().map(|recorded| recorded.hold).collect();
        Ok(Known { holds, complete_since: reader.complete_since })
    }
}

impl Fixture {
    /// Starts a replica with an empty table.
    fn start(dir: &Path) -> Self {
        let history = History::open(dir).unwrap();
        let table = LeaseTable::new();
        history.replaced(&table);
        let applied_state = AppliedState::new(table, Progress::default(), vec![Box::new(history.clone())], None);
        let mut fixture = Self { applied_state, history, index: 0 };
        fixture.apply(Command::Bootstrap { counter_start: 1_000, limits: Limits::default() });
        fixture
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let entry = Entry {
            stamp: LeaseTime(self.index),
            wall: UnixMillis(self.index * 1_000),
            commands: vec![command],
            ..Entry::default()
        };
        self.applied_state.apply(self.index, RaftLeaderId::default(), Some(entry)).outcomes.remove(0)
    }

    fn revision(&self) -> u64 {
        self.applied_state.table.read().revision()
    }

    /// Acquires and releases the lease as `holder`. Returns the token.
    fn hold(&mut self, holder: &str) -> u64 {
        self.hold_of(&key(), holder)
    }

    fn hold_of(&mut self, key: &LeaseKey, holder: &str) -> u64 {
        let acquire = Acquire {
            key: key.clone(),
            holder: holder.into(),
            duration_ms: 60_000,
            request_id: format!("{holder}-{}", self.index).into(),
            wait_ms: 0,
            reclaim: false,
            holder_data: Arc::from(&b""[..]),
            session: SessionId(0),
            retention_ms: 3_600_000,
            labels: Arc::default(),
            annotations: Arc::default(),
        };
        let Outcome::Granted { lease, .. } = self.apply(Command::Acquire(Box::new((acquire, Terms::default())))) else {
            panic!("the lease is free")
        };
        self.apply(Command::Release {
            release: Box::new(Release { key: key.clone(), by: ReleaseBy::Token(lease.token) }),
            successor: None,
            result: None,
        });
        lease.token
    }

    async fn holders(&self, limit: usize) -> Vec<String> {
        self.history
            .read(all(key(), limit))
            .await
            .unwrap()
            .holds
            .into_iter()
            .map(|hold| hold.holder.to_string())
            .collect()
    }
}

#[tokio::test]
async fn holds_come_newest_first_and_as_of_everything_applied() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    let tokens = ["a", "b", "c"].map(|holder| fixture.hold(holder));
    let known = fixture.history.read(all(key(), 10)).await.unwrap();
    assert_eq!(known.holds.iter().map(|hold| hold.token).collect::<Vec<_>>(), [tokens[2], tokens[1], tokens[0]]);
    assert_eq!(known.complete_since, 0);
    assert_eq!(known.holds[0].end_reason, Some(EndReason::Released));
    assert!(known.holds[0].end_time > Some(known.holds[0].acquire_time));
    assert_eq!(fixture.holders(2).await, ["c", "b"]);
    let other = fixture.history.read(all(LeaseKey::trusted("default", "d"), 10)).await.unwrap();
    assert_eq!(other.holds, [], "another lease, whose name is a prefix");
    fixture.history.close();
}

#[tokio::test]
async fn history_survives_a_restart_and_a_replay_records_nothing_twice() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    for holder in ["a", "b"] {
        fixture.hold(holder);
    }
    fixture.history.close();
    let mut again = Fixture::start(dir.path());
    assert_eq!(again.holders(10).await, ["b", "a"]);
    for holder in ["a", "b", "c"] {
        again.hold(holder);
    }
    assert_eq!(again.holders(10).await, ["c", "b", "a"]);
    assert_eq!(again.history.read(all(key(), 10)).await.unwrap().complete_since, 0, "a replay is no gap");
    again.history.close();
}

#[tokio::test]
async fn snapshot_that_skips_changes_leaves_a_reported_gap() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let (mut here, mut there) = (Fixture::start(dir.path()), Fixture::start(elsewhere.path()));
    here.hold("a");
    for holder in ["a", "b"] {
        there.hold(holder);
    }
    let mut bytes = Vec::new();
    there.applied_state.table.read().freeze().write_to(&mut bytes).unwrap();
    let table = LeaseTable::restore(&mut &bytes[..]).unwrap();
    let jumped_to = table.revision();
    here.applied_state.replace(there.index, RaftLeaderId::default(), table);
    here.index = there.index;
    here.hold("c");
    assert_eq!(here.holders(10).await, ["c", "a"]);
    assert_eq!(here.history.read(all(key(), 10)).await.unwrap().complete_since, jumped_to);
    here.history.close();
    there.history.close();
}

#[tokio::test]
async fn damaged_history_is_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    fixture.hold("a");
    fixture.history.close();
    let conf = dir.path().join("history/conf");
    fs::write(&conf, b"not what sled wrote").unwrap();
    let mut again = Fixture::start(dir.path());
    assert!(dir.path().join("history.damaged-1").exists());
    again.hold("b");
    assert_eq!(again.holders(10).await, ["b"]);
    again.history.close();
}

/// Missing descriptors, space or rights are no damage.
#[tokio::test]
async fn history_that_the_disk_refuses_for_a_while_is_not_set_aside_and_goes_on_without_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    fixture.hold("a");
    fixture.history.close();
    let (history, elsewhere) = (dir.path().join("history"), dir.path().join("elsewhere"));
    fs::rename(&history, &elsewhere).unwrap();
    fs::write(&history, b"no directory can be made here").unwrap();
    let mut again = Fixture::start(dir.path());
    for holder in ["a", "b"] {
        again.hold(holder);
    }
    assert!(again.history.read(all(key(), 10)).await.is_err());
    // In one step, because the recorder may try again at any moment, and would make a new directory.
    rustix::fs::renameat_with(
        rustix::fs::CWD,
        &elsewhere,
        rustix::fs::CWD,
        &history,
        rustix::fs::RenameFlags::EXCHANGE,
    )
    .unwrap();
    // Each query makes the recorder try again.
    let opened = async { while again.history.read(all(key(), 10)).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(30), opened).await.unwrap();
    assert_eq!(again.holders(10).await, ["b", "a"]);
    assert_eq!(again.history.read(all(key(), 10)).await.unwrap().complete_since, 0);
    assert!(!dir.path().join("history.damaged-1").exists());
    again.history.close();
}

#[tokio::test]
async fn closed_history_answers_with_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start(dir.path());
    fixture.history.close();
    fixture.history.close();
    assert!(fixture.history.read(all(key(), 1)).await.is_err());
}

/// Changes one byte of an index key in a page that sled does not read when it opens. Returns the lease of that key.
fn damage_an_old_page(data_dir: &Path) -> LeaseKey {
    let dir = data_dir.join("history");
    let lease = |n: u64| LeaseKey::trusted("default", format!("{n:04}-{}-{n}z", "x".repeat(230)));
    let mut store = Store::open(&dir).unwrap();
    for block in 0..30 {
        let holds = (block * 100..(block + 1) * 100).map(|n| (lease(n), store::tests::hold(n)));
        store.record(holds, store.marks).unwrap();
    }
    store.flush().unwrap();
    drop(store);
    // This writes the snapshot of the page table, after which sled skips the old segments.
    drop(Store::open(&dir).unwrap());
    let whole = fs::read(dir.join("db")).unwrap();
    for n in (50..3_000).step_by(37) {
        let (mut bytes, end_of_key) = (whole.clone(), format!("-{n}z\0"));
        let copies = whole.windows(end_of_key.len()).enumerate().filter(|(_, it)| *it == end_of_key.as_bytes());
        copies.for_each(|(at, _)| bytes[at] = b'+');
        fs::write(dir.join("db"), bytes).unwrap();
        if inspect(data_dir).is_err_and(|error| format!("{error:#}").contains("a page is damaged")) {
            return lease(n);
        }
    }
    panic!("the check has found none of the damaged pages");
}

/// sled moves old pages while it works, and so may find the damage before the write or the read that needs the page.
/// The result must be the same.
#[tokio::test]
async fn damage_that_a_write_or_a_read_finds_costs_the_old_records_once() {
    for is_read_first in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let damaged = damage_an_old_page(dir.path());
        let mut fixture = Fixture::start(dir.path());
        // The revisions must follow those of the records.
        let mut ends = Vec::new();
        while fixture.revision() < 3_200 {
            fixture.hold("before");
            ends.push(fixture.revision());
        }
        let before = fixture.revision();
        // The first read makes the recorder write the holds so far. A read that finds the damage fails.
        let _ = fixture.history.read(all(key(), 1)).await;
        if is_read_first {
            let first = fixture.history.read(all(damaged.clone(), 10)).await;
            assert!(first.is_err() || fixture.history.resets() == 1, "a damaged page has given a result");
            let known = fixture.history.read(all(damaged.clone(), 10)).await.unwrap();
            assert_eq!((known.holds, fixture.history.resets()), (vec![], 1));
        }
        let token = fixture.hold_of(&damaged, "after");
        fixture.hold("after");
        ends.push(fixture.revision());

        let known = fixture.history.read(all(damaged, 10)).await.unwrap();
        assert_eq!(Vec::from_iter(known.holds.iter().map(|hold| hold.token)), [token]);
        assert_eq!(fixture.history.resets(), 1);
        let Known { holds, complete_since } = fixture.history.read(all(key(), ends.len())).await.unwrap();
        assert!(complete_since <= before, "the holds that met the damage are kept");
        let recorded = holds.iter().rev().map(|hold| hold.end_revision).filter(|end| *end > complete_since);
        ends.retain(|end| *end > complete_since);
        assert_eq!(Vec::from_iter(recorded), ends, "the gap covers every lost hold");
        fixture.history.close();
        let report = format!("{} holds, complete since change {complete_since}", holds.len() + 1);
        assert_eq!(inspect(dir.path()).unwrap(), report);
        assert!(dir.path().join("history.damaged-1").exists());
    }
}
