//! Notices and positions, on a real lease table.

use super::*;
use crate::replica::applied::Progress;
use futures::FutureExt as _;
use tenure_lease::{Acquire, Command as Core, Entry, Limits, Outcome, RaftLeaderId, Release, ReleaseBy, Terms};

const HERE: SessionId = SessionId(7);
const ELSEWHERE: SessionId = SessionId(8);

/// A replica without Raft: a lease table, and the registry that follows it.
struct Fixture {
    applied_state: Arc<AppliedState>,
    waiters: WaiterRegistry,
    index: u64,
}

fn key() -> LeaseKey {
    LeaseKey::trusted("default", "db")
}

fn request() -> RequestName {
    RequestName { key: key(), holder: "b".into(), id: "r".into(), principal: None }
}

impl Fixture {
    fn new() -> Self {
        let waiters = WaiterRegistry::new(HERE);
        let applied_state =
            AppliedState::new(LeaseTable::new(), Progress::default(), vec![Box::new(waiters.clone())], None);
        let mut fixture = Self { applied_state, waiters, index: 0 };
        fixture.apply(Core::Bootstrap { counter_start: 1_000, limits: Limits::default() });
        fixture
    }

    fn apply(&mut self, command: Core) -> Outcome {
        self.index += 1;
        let entry = Entry { stamp: LeaseTime(self.index), commands: vec![command], ..Entry::default() };
        self.applied_state.apply(self.index, RaftLeaderId::default(), Some(entry)).outcomes.remove(0)
    }

    fn acquire(&mut self, holder: &str, session: SessionId) -> Outcome {
        self.apply(Core::Acquire(Box::new((
            Acquire {
                key: key(),
                holder: holder.into(),
                duration_ms: 60_000,
                request_id: "r".into(),
                wait_ms: 600_000,
                reclaim: false,
                holder_data: Arc::from(&b""[..]),
                session,
                retention_ms: 3_600_000,
                labels: Arc::default(),
                annotations: Arc::default(),
            },
            Terms::default(),
        ))))
    }

    /// Puts a holder into the queue of the lease, which another one holds. Returns its waiter id and position.
    fn queue(&mut self, holder: &str, session: SessionId) -> (WaiterId, u32) {
        let Outcome::Queued { position, waiter, .. } = self.acquire(holder, session) else {
            panic!("the lease is held")
        };
        (waiter, position)
    }

    fn release(&mut self, by: ReleaseBy) {
        self.apply(Core::Release { release: Box::new(Release { key: key(), by }), successor: None, result: None });
    }

    fn token(&self) -> u64 {
        self.applied_state.table.read().get(&key()).expect("the lease exists").token
    }
}

impl WaiterUpdates {
    /// Returns the update that is there now, if there is one.
    fn newest(&mut self) -> Option<WaiterUpdate> {
        self.next().now_or_never().flatten()
    }
}

fn new_holder(update: WaiterUpdate) -> String {
    let WaiterUpdate::Notice(NoticeKind::Granted(lease)) = update else { panic!("{update:?}") };
    lease.holder.as_deref().expect("held").to_owned()
}

#[test]
fn grant_reaches_the_stream_it_is_for_and_no_other() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, b_position) = fixture.queue("b", HERE);
    let (c, c_position) = fixture.queue("c", HERE);
    let (mut b_ticket, mut c_ticket) = (fixture.waiters.ticket(request()), fixture.waiters.ticket(request()));
    let mut b_updates = b_ticket.subscribe(b, b_position);
    let mut c_updates = c_ticket.subscribe(c, c_position);
    fixture.release(ReleaseBy::Token(fixture.token()));
    assert_eq!(new_holder(b_updates.newest().unwrap()), "b");
    assert!(c_updates.newest().is_none());
    fixture.waiters.send_positions_once(&fixture.applied_state);
    assert_eq!(c_updates.newest().unwrap(), WaiterUpdate::Position(1));
    fixture.waiters.send_positions_once(&fixture.applied_state);
    assert!(c_updates.newest().is_none(), "only changes are sent");
}

#[test]
fn notice_that_came_before_its_subscription_is_delivered() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", HERE);
    fixture.release(ReleaseBy::Token(fixture.token()));
    let mut ticket = fixture.waiters.ticket(request());
    assert_eq!(new_holder(ticket.subscribe(b, position).newest().unwrap()), "b");
    assert!(ticket.subscribe(b, position).newest().is_none(), "it is delivered once");
}

#[test]
fn notices_for_other_replicas_are_not_kept() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", ELSEWHERE);
    fixture.release(ReleaseBy::Token(fixture.token()));
    assert!(fixture.waiters.ticket(request()).subscribe(b, position).newest().is_none());
}

#[test]
fn notice_without_a_subscriber_is_forgotten() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", HERE);
    fixture.queue("c", HERE);
    fixture.release(ReleaseBy::Token(fixture.token()));
    fixture.index += EARLY_NOTICE_TTL_MS + 1;
    fixture.release(ReleaseBy::Request { holder: "c".into(), request_id: "r".into() });
    let mut ticket = fixture.waiters.ticket(request());
    let update = ticket.subscribe(b, position).newest();
    assert!(
        !matches!(update, Some(WaiterUpdate::Notice(NoticeKind::Granted(ref lease))) if lease.holder.as_deref() == Some("b")),
        "{update:?}"
    );
}

#[test]
fn snapshot_makes_waiting_streams_submit_again() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", HERE);
    let mut ticket = fixture.waiters.ticket(request());
    let mut updates = ticket.subscribe(b, position);
    fixture.applied_state.replace(99, RaftLeaderId::default(), LeaseTable::new());
    assert_eq!(updates.newest().unwrap(), WaiterUpdate::Resubmit);
}

#[test]
fn second_stream_of_a_request_takes_the_place_over() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", HERE);
    let (mut first, mut second) = (fixture.waiters.ticket(request()), fixture.waiters.ticket(request()));
    let mut old = first.subscribe(b, position);
    let mut new = second.subscribe(b, position);
    assert_eq!(old.next().now_or_never(), Some(None));
    drop((old, first));
    fixture.release(ReleaseBy::Token(fixture.token()));
    assert_eq!(new_holder(new.newest().unwrap()), "b");
}

#[test]
fn streams_are_forgotten_with_their_tickets() {
    let mut fixture = Fixture::new();
    fixture.acquire("a", SessionId(0));
    let (b, position) = fixture.queue("b", HERE);
    let mut ticket = fixture.waiters.ticket(request());
    drop(ticket.subscribe(b, position));
    drop(ticket);
    assert_eq!(fixture.waiters.shared.tickets.load(Ordering::Relaxed), 0);
    assert!(fixture.waiters.shared.streams.lock().by_waiter.is_empty() && fixture.waiters.shared.requests.is_empty());
}

/// Makes a stream that waits behind `ahead` others, which all wait at another replica.
fn stream_behind(fixture: &mut Fixture, ahead: u32) -> (QueueTicket, WaiterUpdates) {
    fixture.acquire("first", SessionId(0));
    for n in 1..=ahead {
        fixture.queue(&format!("ahead-{n}"), ELSEWHERE);
    }
    let (waiter, position) = fixture.queue("last", HERE);
    assert_eq!(position, ahead + 1);
    let mut ticket = fixture.waiters.ticket(request());
    let updates = ticket.subscribe(waiter, position);
    (ticket, updates)
}

#[test]
fn stream_that_does_not_read_keeps_only_its_newest_position() {
    let mut fixture = Fixture::new();
    let (_ticket, mut updates) = stream_behind(&mut fixture, 4);
    for _ in 0..3 {
        fixture.release(ReleaseBy::Token(fixture.token()));
        fixture.waiters.send_positions_once(&fixture.applied_state);
    }
    assert_eq!(updates.newest().unwrap(), WaiterUpdate::Position(2));
    assert!(updates.newest().is_none(), "there is one update, however many positions there were");
}

#[test]
fn outdated_position_is_not_sent() {
    let mut fixture = Fixture::new();
    let (mut ticket, _) = stream_behind(&mut fixture, 4);
    let waiter = ticket.waiter.expect("it subscribed");
    // The position comes from a raft leader that has applied more than this replica.
    let mut updates = ticket.subscribe(waiter, 3);
    fixture.waiters.send_positions_once(&fixture.applied_state);
    assert!(updates.newest().is_none(), "no waiter falls back in a queue");
    for _ in 0..3 {
        fixture.release(ReleaseBy::Token(fixture.token()));
    }
    fixture.waiters.send_positions_once(&fixture.applied_state);
    assert_eq!(updates.newest().unwrap(), WaiterUpdate::Position(2));
}

#[test]
fn end_of_a_wait_is_not_replaced_by_later_updates() {
    let mut fixture = Fixture::new();
    let (_ticket, mut updates) = stream_behind(&mut fixture, 0);
    fixture.release(ReleaseBy::Token(fixture.token()));
    fixture.applied_state.replace(99, RaftLeaderId::default(), LeaseTable::new());
    assert_eq!(new_holder(updates.newest().unwrap()), "last");
    assert!(updates.newest().is_none());
}

#[test]
fn notice_of_a_move_ends_only_a_stream_whose_place_is_elsewhere() {
    let mut fixture = Fixture::new();
    let (ticket, mut updates) = stream_behind(&mut fixture, 0);
    for (sessions, has_moved) in [(&[ELSEWHERE, HERE][..], false), (&[ELSEWHERE], true)] {
        for session in sessions {
            fixture.queue("last", *session);
        }
        assert_eq!(updates.newest().unwrap(), WaiterUpdate::Notice(NoticeKind::Moved));
        assert_eq!(ticket.has_moved(&fixture.applied_state.table.read(), &updates), has_moved);
    }
    fixture.waiters.replaced(&fixture.applied_state.table.read());
    assert_eq!(updates.newest().unwrap(), WaiterUpdate::Notice(NoticeKind::Moved), "a snapshot takes no place back");
    fixture.queue("last", HERE);
    fixture.release(ReleaseBy::Token(fixture.token()));
    assert!(!ticket.has_moved(&fixture.applied_state.table.read(), &updates));
    assert_eq!(new_holder(updates.newest().unwrap()), "last");
}

#[test]
fn grant_that_an_old_stream_has_got_also_reaches_the_call_that_takes_its_place() {
    let mut fixture = Fixture::new();
    let old = stream_behind(&mut fixture, 0);
    let mut ticket = fixture.waiters.ticket(request());
    let _turn = ticket.turns.take().now_or_never().unwrap();
    let (waiter, position) = fixture.queue("last", HERE);
    fixture.release(ReleaseBy::Token(fixture.token()));
    drop(old);
    assert_eq!(new_holder(ticket.subscribe(waiter, position).newest().unwrap()), "last");
}

#[tokio::test]
async fn waiter_is_abandoned_only_while_it_is_attached_here_without_a_call() {
    let mut fixture = Fixture::new();
    let detachable = |fixture: &Fixture| {
        let found = fixture.waiters.find_abandoned(&fixture.applied_state.table.read());
        Vec::from_iter(found.iter().filter(|it| fixture.waiters.turn_to_detach(it).is_some()).map(|it| it.waiter))
    };
    fixture.acquire("a", SessionId(0));
    fixture.queue("c", ELSEWHERE);
    let mut ticket = fixture.waiters.ticket(request());
    let turn = ticket.turns.take().await;
    let (waiter, position) = fixture.queue("b", HERE);
    assert_eq!(detachable(&fixture), [], "the call has not subscribed yet");
    let found_early = fixture.waiters.find_abandoned(&fixture.applied_state.table.read());
    let updates = ticket.subscribe(waiter, position);
    drop(turn);
    assert!(fixture.waiters.turn_to_detach(&found_early[0]).is_none(), "the call has subscribed since the search");
    assert_eq!(detachable(&fixture), []);

    drop((updates, ticket, found_early));
    assert_eq!(detachable(&fixture), [waiter]);
    fixture.apply(Core::Detach(Box::new(tenure_lease::Detach { key: key(), session: HERE, waiter })));
    assert_eq!(detachable(&fixture), []);
    assert!(fixture.waiters.shared.requests.is_empty());
}
