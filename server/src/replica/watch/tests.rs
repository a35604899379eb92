//! Watches on a real lease table.

use std::sync::Arc;

use super::*;
use crate::replica::applied::{AppliedState, Progress};
use futures::FutureExt as _;
use tenure_lease::{
    Acquire, Command, Entry, Labels, LeaseKey, LeaseTime, Limits, Put, RaftLeaderId, Renew, RenewItem, Scope,
    SessionId, Terms,
};

const QUEUE: usize = 1_024;

struct Fixture {
    applied_state: Arc<AppliedState>,
    hub: WatchHub,
    index: u64,
}

impl Fixture {
    fn new() -> Self {
        let hub = WatchHub::new(QUEUE);
        let applied_state =
            AppliedState::new(LeaseTable::new(), Progress::default(), vec![Box::new(hub.clone())], None);
        let mut fixture = Self { applied_state, hub, index: 0 };
        fixture.apply(vec![Command::Bootstrap { counter_start: 1_000, limits: Limits::default() }]);
        fixture
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.apply_only(commands);
        self.dispatch();
    }

    /// Applies commands, and leaves their events with the hub.
    fn apply_only(&mut self, commands: Vec<Command>) {
        self.index += 1;
        let entry = Entry { stamp: LeaseTime(self.index), commands, ..Entry::default() };
        self.applied_state.apply(self.index, RaftLeaderId::default(), Some(entry));
    }

    /// Puts the applied events into the queues. There are too few watches here for a pause.
    fn dispatch(&self) {
        while self.hub.shared.dispatch().now_or_never().expect("no pause") {}
    }

    fn put(&mut self, name: &str, labels: &[(&str, &str)]) {
        self.apply(vec![Self::putting(name, labels)]);
    }

    fn putting(name: &str, labels: &[(&str, &str)]) -> Command {
        let labels: Labels = labels.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect();
        Command::Put(Box::new(Put {
            key: LeaseKey::trusted("default", name),
            labels: Some(Arc::new(labels)),
            annotations: None,
            retention_ms: None,
            if_revision: None,
            must_not_exist: false,
            hold: None,
        }))
    }

    /// Has a holder acquire a lease, and returns the token.
    fn acquire(&mut self, name: &str) -> u64 {
        self.apply(vec![Command::Acquire(Box::new((
            Acquire {
                key: LeaseKey::trusted("default", name),
                holder: "h".into(),
                duration_ms: 60_000,
                request_id: "r".into(),
                wait_ms: 0,
                reclaim: false,
                holder_data: Arc::from(&b""[..]),
                session: SessionId(0),
                retention_ms: 1_000,
                labels: Arc::default(),
                annotations: Arc::default(),
            },
            Terms::default(),
        )))]);
        self.revision()
    }

    fn renew(&mut self, token: u64) {
        self.apply(vec![Command::Renew(Renew { items: vec![RenewItem { token, duration_ms: None, key: None }] })]);
    }

    fn revision(&self) -> u64 {
        self.applied_state.progress().revision
    }

    fn watch(&self, filter: Filter, start: Start) -> Subscription {
        self.hub.watch(&self.applied_state, filter, start, None).map_err(|error| format!("{error:?}")).unwrap()
    }

    /// Takes every event that the watch has now, as kind and name of the lease.
    fn seen(&self, watch: &mut Subscription) -> Vec<(EventKind, String)> {
        let mut seen = Vec::new();
        while let Some(batch) = watch.take(&self.applied_state, 100).unwrap() {
            seen.extend(batch.deliveries.iter().map(|delivery| (delivery.kind(), delivery.lease().name.to_string())));
        }
        seen
    }
}

fn everything() -> Filter {
    Filter { scope: Scope::All, name: None, selector: "".parse().unwrap(), renewals: false }
}

fn selecting(selector: &str) -> Filter {
    Filter { selector: selector.parse().unwrap(), ..everything() }
}

#[test]
fn leases_enter_and_leave_a_selector() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch(selecting("app=web"), Start::Now);
    fixture.put("a", &[("app", "db")]);
    assert_eq!(fixture.seen(&mut watch), []);
    fixture.put("a", &[("app", "web")]);
    fixture.put("a", &[("app", "web"), ("tier", "1")]);
    assert_eq!(fixture.seen(&mut watch), [(EventKind::Created, "a".into()), (EventKind::Updated, "a".into())]);
    fixture.put("a", &[("app", "db")]);
    let batch = watch.take(&fixture.applied_state, 10).unwrap().unwrap();
    assert_eq!(batch.deliveries[0].kind(), EventKind::Deleted);
    assert_eq!(&*batch.deliveries[0].lease().labels["app"], "web", "a deleted lease is shown as it was");
    fixture.put("a", &[("app", "queue")]);
    assert_eq!(fixture.seen(&mut watch), []);
}

#[test]
fn watches_see_their_scope_and_name_only() {
    let mut fixture = Fixture::new();
    let default = Scope::Namespace("default".into());
    let mut named =
        fixture.watch(Filter { scope: default.clone(), name: Some("b".into()), ..everything() }, Start::Now);
    let mut spaced = fixture.watch(Filter { scope: default, ..everything() }, Start::Now);
    let mut elsewhere = fixture.watch(Filter { scope: Scope::Namespace("other".into()), ..everything() }, Start::Now);
    fixture.put("a", &[]);
    fixture.put("b", &[]);
    assert_eq!(fixture.seen(&mut named), [(EventKind::Created, "b".into())]);
    assert_eq!(fixture.seen(&mut spaced).len(), 2);
    assert_eq!(fixture.seen(&mut elsewhere), []);
    assert_eq!(elsewhere.bookmark(), fixture.revision(), "silence has a bookmark too");
}

#[test]
fn renewals_are_shown_live_to_watches_that_want_them() {
    let mut fixture = Fixture::new();
    let token = fixture.acquire("a");
    assert!(!fixture.hub.wants_renewals());
    let mut plain = fixture.watch(everything(), Start::Now);
    let mut eager = fixture.watch(Filter { renewals: true, ..everything() }, Start::Now);
    assert!(fixture.hub.wants_renewals());
    let before = fixture.revision();
    fixture.renew(token);
    assert_eq!(fixture.seen(&mut eager), [(EventKind::Renewed, "a".into())]);
    assert_eq!(fixture.seen(&mut plain), []);
    let mut resumed = fixture.watch(Filter { renewals: true, ..everything() }, Start::After(before));
    assert_eq!(fixture.seen(&mut resumed), [], "a renewal is never replayed");
    drop((eager, resumed));
    assert!(!fixture.hub.wants_renewals());
    assert_eq!(fixture.hub.open_watches(), 1);
}

#[test]
fn resumed_watch_neither_misses_nor_repeats() {
    let mut fixture = Fixture::new();
    fixture.put("a", &[]);
    let seen = fixture.revision();
    fixture.put("b", &[]);
    fixture.put("c", &[]);
    let mut watch = fixture.watch(everything(), Start::After(seen));
    fixture.put("d", &[]);
    let names: Vec<String> = fixture.seen(&mut watch).into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, ["b", "c", "d"]);
    assert_eq!(watch.bookmark(), fixture.revision());
}

#[test]
fn watch_that_overflows_goes_on_from_the_tail_without_a_gap() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch(everything(), Start::Now);
    let n = QUEUE * 3 + 7;
    for i in 0..n {
        fixture.put(&format!("l{i:05}"), &[]);
    }
    let mut names = Vec::new();
    let mut last = 0;
    while let Some(batch) = watch.take(&fixture.applied_state, 100).unwrap() {
        for delivery in &batch.deliveries {
            assert!(delivery.event.revision > last, "in order and once");
            last = delivery.event.revision;
            names.push(delivery.lease().name.to_string());
        }
        assert!(batch.bookmark >= last);
        if names.len() == 200 {
            fixture.put("z-in-between", &[]);
        }
    }
    assert_eq!(names.len(), n + 1);
    assert_eq!(names[n], "z-in-between");
    assert!(names[..n].iter().enumerate().all(|(i, name)| *name == format!("l{i:05}")));
}

/// Makes changes until the table forgets the oldest.
fn compact(fixture: &mut Fixture) {
    while fixture.applied_state.table.read().watch_floor() <= 1_002 {
        let commands = (0..5_000).map(|i| {
            Command::Put(Box::new(Put {
                key: LeaseKey::trusted("default", "busy"),
                labels: Some(Arc::new([("n".into(), format!("{}-{i}", fixture.index).into())].into())),
                annotations: None,
                retention_ms: None,
                if_revision: None,
                must_not_exist: false,
                hold: None,
            }))
        });
        let commands = commands.collect();
        fixture.apply(commands);
    }
}

#[test]
fn watch_that_is_too_far_behind_ends_with_the_floor() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch(everything(), Start::Now);
    compact(&mut fixture);
    let floor = fixture.applied_state.table.read().watch_floor();
    let mut taken = 0;
    let error = loop {
        match watch.take(&fixture.applied_state, 1_000) {
            Ok(batch) => taken += batch.expect("an error ends it, not silence").deliveries.len(),
            Err(error) => break error,
        }
    };
    assert_eq!((taken, error.floor), (QUEUE, floor), "what was queued is still delivered");
    let late = fixture.hub.watch(&fixture.applied_state, everything(), Start::After(1_001), None).map(|_| ());
    assert_eq!(late.unwrap_err(), WatchError::Compacted(tenure_lease::Compacted { floor }));
}

#[test]
fn watch_from_the_future_is_refused() {
    let fixture = Fixture::new();
    let early =
        fixture.hub.watch(&fixture.applied_state, everything(), Start::After(fixture.revision() + 1), None).map(|_| ());
    assert_eq!(early.unwrap_err(), WatchError::Future(fixture.revision() + 1));
}

#[test]
fn snapshot_makes_watches_resume_from_the_tail_that_came_with_it() {
    let mut ahead = Fixture::new();
    let mut behind = Fixture::new();
    for fixture in [&mut ahead, &mut behind] {
        fixture.put("a", &[]);
    }
    let mut watch = behind.watch(everything(), Start::Now);
    behind.put("b", &[]);
    ahead.put("b", &[]);
    ahead.put("c", &[]);
    let mut bytes = Vec::new();
    ahead.applied_state.table.read().freeze().write_to(&mut bytes).unwrap();
    behind.applied_state.replace(9, RaftLeaderId::default(), LeaseTable::restore(&mut &bytes[..]).unwrap());
    behind.put("d", &[]);
    let names: Vec<String> = behind.seen(&mut watch).into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, ["b", "c", "d"]);
}

#[tokio::test]
async fn next_waits_for_an_event_and_dropping_it_loses_none() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch(everything(), Start::Now);
    assert!(futures::poll!(std::pin::pin!(watch.next(&fixture.applied_state, 10))).is_pending());
    fixture.put("a", &[]);
    let batch = watch.next(&fixture.applied_state, 10).await.unwrap();
    assert_eq!((batch.deliveries.len(), batch.bookmark), (1, fixture.revision()));
}

#[test]
fn apply_hands_events_over_once_for_all_watches() {
    let mut fixture = Fixture::new();
    let mut watches: Vec<Subscription> = (0..10).map(|_| fixture.watch(everything(), Start::Now)).collect();
    fixture.apply_only(vec![Fixture::putting("a", &[])]);
    assert_eq!(fixture.hub.shared.pending.lock().events.len(), 1);
    let begun_after = watches[0].begins_after();
    assert!(
        watches
            .iter_mut()
            .all(|watch| watch.take(&fixture.applied_state, 10).unwrap().is_none() && watch.bookmark() == begun_after)
    );
    fixture.dispatch();
    for watch in &mut watches {
        assert_eq!(fixture.seen(watch), [(EventKind::Created, "a".into())]);
        assert_eq!(watch.bookmark(), fixture.revision());
    }
}

#[test]
fn watch_that_begins_while_events_are_pending_sees_none_of_them_twice() {
    let mut fixture = Fixture::new();
    let _first = fixture.watch(everything(), Start::Now);
    let before = fixture.revision();
    fixture.apply_only(vec![Fixture::putting("a", &[])]);
    let mut resumed = fixture.watch(everything(), Start::After(before));
    let mut fresh = fixture.watch(everything(), Start::Now);
    assert_eq!(fixture.seen(&mut resumed), [(EventKind::Created, "a".into())], "from the tail");
    fixture.dispatch();
    assert_eq!(fixture.seen(&mut resumed), []);
    assert_eq!(fixture.seen(&mut fresh), []);
}

#[test]
fn too_many_pending_events_make_watches_read_the_tail() {
    let mut fixture = Fixture::new();
    let mut watch = fixture.watch(everything(), Start::Now);
    let mut of_other_scope =
        fixture.watch(Filter { scope: Scope::Namespace("other".into()), ..everything() }, Start::Now);
    for round in 0..=MAX_PENDING / 4_096 {
        fixture.apply_only((0..4_096).map(|i| Fixture::putting(&format!("l{}", round * 4_096 + i), &[])).collect());
        assert!(fixture.hub.shared.pending.lock().events.len() <= MAX_PENDING);
    }
    fixture.dispatch();
    assert!(
        matches!(watch.take(&fixture.applied_state, 10), Err(tenure_lease::Compacted { .. })),
        "the tail is as long as what may be pending"
    );
    assert!(matches!(of_other_scope.take(&fixture.applied_state, 10), Err(tenure_lease::Compacted { .. })));
    let mut later = fixture.watch(everything(), Start::Now);
    fixture.put("after", &[]);
    assert_eq!(fixture.seen(&mut later), [(EventKind::Created, "after".into())]);
}

#[test]
fn one_source_has_a_quarter_of_all_watches() {
    let fixture = Fixture::new();
    for (renewals, limit) in [(false, MAX_WATCHES / SOURCE_SHARE), (true, MAX_RENEWAL_WATCHES / SOURCE_SHARE)] {
        let of = |source: &str, renewals| {
            let filter = Filter { renewals, ..everything() };
            fixture.hub.watch(&fixture.applied_state, filter, Start::Now, Some(Source::Name(source.into())))
        };
        let mut greedy: Vec<Subscription> =
            (0..limit).map(|_| of("greedy", renewals).map_err(|error| format!("{error:?}")).unwrap()).collect();
        assert_eq!(
            of("greedy", renewals).map(|_| ()).unwrap_err(),
            WatchError::LimitReached(WatchLimit { limit, renewals, per_source: true })
        );
        assert!(of("modest", renewals).is_ok());
        assert_eq!(of("greedy", false).is_ok(), renewals, "those without renewals have room of their own");
        greedy.pop();
        assert!(of("greedy", renewals).is_ok(), "its place is free again");
    }
    assert!(fixture.hub.shared.registry.lock().by_source.is_empty());
}

#[test]
fn watches_of_one_lease_and_a_modest_source_find_room_beside_all_watches_of_renewals() {
    let fixture = Fixture::new();
    let of = |source: usize, name: Option<&str>| {
        let (scope, name) = (tenure_lease::Scope::Namespace("default".into()), name.map(Arc::from));
        let filter = Filter { renewals: true, scope, name, ..everything() };
        fixture.hub.watch(&fixture.applied_state, filter, Start::Now, Some(Source::Name(source.to_string()))).ok()
    };
    let fill = |source| std::iter::from_fn(|| of(source, None)).collect::<Vec<_>>();
    let greedy: Vec<_> = (0..SOURCE_SHARE).map(fill).collect();
    assert_eq!(greedy.iter().map(Vec::len).sum::<usize>(), MAX_RENEWAL_WATCHES);
    assert!(of(0, Some("job")).is_some());
    let modest: Vec<_> = (SOURCE_SHARE..100).map(fill).collect();
    assert_eq!(modest[0].len(), FEW_WATCHES);
    assert_eq!(modest.iter().map(Vec::len).sum::<usize>(), MAX_RENEWAL_WATCHES / SOURCE_SHARE);
}

#[tokio::test]
async fn queues_of_all_watches_together_are_bounded_and_filled_in_batches() {
    let mut fixture = Fixture::new();
    let unread: Vec<Subscription> =
        (0..MAX_QUEUED / QUEUE + 10).map(|_| fixture.watch(everything(), Start::Now)).collect();
    fixture.apply_only((0..QUEUE).map(|i| Fixture::putting(&format!("l{i}"), &[])).collect());
    let shared = Arc::clone(&fixture.hub.shared);
    let mut dispatching = std::pin::pin!(shared.dispatch());
    assert!(futures::poll!(&mut dispatching).is_pending(), "other calls have their turn");
    assert_eq!(shared.queued.load(Ordering::Relaxed), DISPATCH_BATCH * QUEUE);
    fixture.apply_only((0..QUEUE).map(|i| Fixture::putting(&format!("m{i}"), &[])).collect());
    assert!(dispatching.await);
    while fixture.hub.shared.dispatch().await {}
    assert_eq!(fixture.hub.shared.queued.load(Ordering::Relaxed), MAX_QUEUED);
    for mut watch in unread {
        let names: Vec<String> = fixture.seen(&mut watch).into_iter().map(|(_, name)| name).collect();
        assert_eq!(names.len(), 2 * QUEUE, "what found no room is in the tail");
    }
    assert_eq!(fixture.hub.shared.queued.load(Ordering::Relaxed), 0);
}

/// Takes the news that a watch has now, with the renewals that it has missed.
fn news(fixture: &Fixture, watch: &mut Subscription) -> Option<(Batch, Option<MissedRenewals>)> {
    watch.next_with_missed(&fixture.applied_state).now_or_never().map(|news| news.expect("it is remembered"))
}

#[test]
fn watch_that_catches_up_says_which_renewals_it_has_not_seen() {
    let mut fixture = Fixture::new();
    let token = fixture.acquire("a");
    fixture.renew(token);
    fixture.put("b", &[]);
    let newest = fixture.revision();
    let mut watch = fixture.watch(Filter { renewals: true, ..everything() }, Start::After(token));
    let (batch, missed) = news(&fixture, &mut watch).expect("there is news");
    assert_eq!(batch.deliveries.len(), 1, "the tail has no renewals");
    assert_eq!(missed, Some(MissedRenewals { after: token, through: newest }));
    assert!(news(&fixture, &mut watch).is_none(), "everything is known");
    fixture.renew(token);
    let (batch, missed) = news(&fixture, &mut watch).expect("there is news");
    assert_eq!((batch.deliveries[0].kind(), missed), (EventKind::Renewed, None));

    let mut idle = fixture.watch(Filter { renewals: true, ..everything() }, Start::After(newest));
    let (batch, missed) = news(&fixture, &mut idle).expect("there is news");
    assert_eq!((batch.deliveries.len(), missed), (0, Some(MissedRenewals { after: newest, through: newest + 1 })));
}
