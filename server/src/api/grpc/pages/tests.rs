use tenure_lease::{Command, Entry, LeaseKey, LeaseTable, LeaseTime, Limits, Put, RaftLeaderId, Scope, Selector};

use super::*;
use crate::replica::applied::Progress;

struct Fixture {
    applied_state: Arc<AppliedState>,
    pages: Pages,
    index: u64,
}

impl Fixture {
    fn new() -> Self {
        let applied_state = AppliedState::new(LeaseTable::new(), Progress::default(), Vec::new(), None);
        let mut fixture = Self { applied_state, pages: Pages::new(Arc::new(RandomIds::new(7))), index: 0 };
        fixture.apply(Command::Bootstrap { counter_start: 1_000, limits: Limits::default() });
        fixture
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = Entry { stamp: LeaseTime(self.index), commands: vec![command], ..Entry::default() };
        self.applied_state.apply(self.index, RaftLeaderId::default(), Some(entry));
    }

    /// Makes a new revision, and replaces an annotation of the length `note` that only older tables hold.
    fn note(&mut self, note: usize) {
        let text = format!("{:0>note$}", self.index);
        self.apply(Command::Put(Box::new(Put {
            key: LeaseKey::trusted("default", "a"),
            labels: None,
            annotations: Some(Arc::new([(Arc::from("note"), Arc::from(text))].into())),
            retention_ms: None,
            if_revision: None,
            must_not_exist: false,
            hold: None,
        })));
    }

    /// Makes a new revision and keeps a table of it for this source.
    fn list(&mut self, source: &Source) -> PageId {
        self.note(1);
        self.keep(source)
    }

    /// Keeps the present table for this source.
    fn keep(&self, source: &Source) -> PageId {
        self.pages.keep(&self.pages.frozen_after(self.pages.arrival(), &self.applied_state), Some(source))
    }

    fn revision(&self, id: PageId) -> Option<u64> {
        self.pages.find(id).map(|leases| leases.revision())
    }

    fn drop_unused_once(&self, max_bytes: usize) {
        self.pages.drop_unused_once(&self.applied_state.table.read().leases(), max_bytes);
    }
}

fn source(n: usize) -> Source {
    Source::of(&format!("10.0.0.{n}:1"))
}

fn query() -> Query {
    Query { scope: Scope::All, selector: Selector::default() }
}

fn reason(error: &Status) -> String {
    tonic_types::StatusExt::get_details_error_info(error).expect("every error has a reason").reason
}

#[test]
fn lists_that_arrive_before_a_table_is_frozen_share_it() {
    let mut fixture = Fixture::new();
    let (first, second) = (fixture.pages.arrival(), fixture.pages.arrival());
    let table = fixture.pages.frozen_after(first, &fixture.applied_state);
    assert!(Arc::ptr_eq(&table, &fixture.pages.frozen_after(second, &fixture.applied_state)));
    fixture.note(1);
    assert!(
        Arc::ptr_eq(&table, &fixture.pages.frozen_after(second, &fixture.applied_state)),
        "it shows everything that was applied when they arrived"
    );
    let later = fixture.pages.frozen_after(fixture.pages.arrival(), &fixture.applied_state);
    assert_eq!(later.revision(), table.revision() + 1, "a later list sees what was applied in between");
    let ids = [1, 2, 1].map(|n| fixture.pages.keep(&table, Some(&source(n))));
    assert_eq!((ids[0], fixture.pages.kept.lock().tables.len()), (ids[2], 1));
    assert_ne!(ids[0], ids[1], "tokens of different sources have nothing in common");
}

#[test]
fn table_is_kept_until_it_has_been_idle_for_a_minute() {
    let mut fixture = Fixture::new();
    let id = fixture.list(&source(1));
    let revision = fixture.revision(id).expect("kept");
    for _ in 0..5 {
        for _ in 0..MAX_IDLE_SECONDS {
            fixture.drop_unused_once(MAX_BYTES);
        }
        assert_eq!(fixture.revision(id), Some(revision), "a page can be asked for again");
    }
    for _ in 0..=MAX_IDLE_SECONDS {
        fixture.drop_unused_once(MAX_BYTES);
    }
    assert_eq!(fixture.revision(id), None);
    assert!(fixture.pages.kept.lock().tables.is_empty());
}

#[test]
fn source_with_many_lists_evicts_only_its_own_tables() {
    let mut fixture = Fixture::new();
    let (busy, quiet) = (source(1), source(2));
    let of_quiet = fixture.list(&quiet);
    let of_busy: Vec<PageId> = (0..2 * MAX_TABLES).map(|_| fixture.list(&busy)).collect();
    assert!(fixture.revision(of_quiet).is_some());
    let kept = of_busy.iter().filter(|id| fixture.revision(**id).is_some()).count();
    assert_eq!(kept, MAX_TABLES_OF_SOURCE);
    assert!(fixture.revision(of_busy[of_busy.len() - MAX_TABLES_OF_SOURCE]).is_some(), "the newest are kept");
}

#[test]
fn tables_are_bounded_in_all_and_the_one_longest_unused_goes() {
    let mut fixture = Fixture::new();
    let ids: Vec<PageId> = (0..MAX_TABLES).map(|n| fixture.list(&source(n))).collect();
    assert!(fixture.revision(ids[0]).is_some());
    fixture.list(&source(MAX_TABLES));
    assert_eq!(fixture.pages.kept.lock().tables.len(), MAX_TABLES);
    assert!(fixture.revision(ids[0]).is_some(), "it was just used");
    assert_eq!(fixture.revision(ids[1]), None);
}

#[test]
fn tables_are_bounded_by_the_memory_that_only_they_hold() {
    let mut fixture = Fixture::new();
    let source = source(1);
    let ids: Vec<PageId> = (0..3)
        .map(|_| {
            fixture.note(10_000);
            fixture.keep(&source)
        })
        .collect();
    fixture.drop_unused_once(1 << 20);
    assert!(ids.iter().all(|id| fixture.revision(*id).is_some()));
    fixture.drop_unused_once(50_000);
    assert_eq!(ids.iter().map(|id| fixture.revision(*id).is_some()).collect::<Vec<_>>(), [false, true, true]);
}

#[test]
fn table_is_not_found_after_a_restart() {
    let id = Fixture::new().list(&source(1));
    assert_eq!(Fixture::new().revision(id), None);
}

#[test]
fn token_for_another_list_or_nonsense_is_invalid() {
    let token = PageToken::new(2, PageId(7), 5, &query());
    assert_eq!(PageToken::for_call(&token.to_string(), &query()).expect("its own"), token);
    let other = Query { scope: Scope::Namespace("x".into()), selector: Selector::default() };
    let refused = |text: &str, query: &Query| reason(&PageToken::for_call(text, query).expect_err("not its own"));
    assert_eq!(refused(&token.to_string(), &other), "INVALID_REQUEST");
    for nonsense in [
        "x",
        &token.to_string().replacen('0', "+", 1),
        &token.to_string().to_uppercase(),
        &"é".repeat(32),
        &"z".repeat(64),
        &"0".repeat(56),
    ] {
        assert_eq!(refused(nonsense, &query()), "INVALID_REQUEST", "{nonsense}");
    }
}
