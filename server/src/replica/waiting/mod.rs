//! Streams at this replica that wait in the queue of a lease: keeps the replica's session alive for them, and brings
//! each the notices and positions that are for it.
//!
//! A call holds a [`QueueTicket`] for as long as it may wait here, and [`WaiterRegistry::run`] keeps the session alive
//! while there is any. Apply only hands over notices. Positions are looked up apart from it, a few times a second, and
//! sent only when they change. For a stream that does not read, one update is kept: the end of its wait, or else its
//! newest position. The stream of a worker gets no positions, and learns only that there are shards to look up.

mod abandoned;
mod turns;

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tenure_lease::{Applied, LeaseKey, LeaseTable, LeaseTime, NoticeKind, SessionId, WaiterId};
use tenure_proto::peer::v1::{Command, KeepSession, command};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use self::turns::Requests;
pub(crate) use self::turns::{RequestName, Turn, Turns};
use crate::replica::{
    applied::{AppliedState, OnApplied},
    endings::Endings,
    write::Router,
};

/// The time between two renewals of the session: a quarter of the time after which a silent session lapses.
const KEEP_SESSION_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two lookups of positions.
const POSITIONS_INTERVAL: Duration = Duration::from_millis(100);
/// The time, by the lease clock, for which a notice waits for its stream to subscribe.
const EARLY_NOTICE_TTL_MS: u64 = 5_000;
/// The largest number of notices that are kept for streams which have not subscribed yet.
const MAX_EARLY_NOTICES: usize = 10_000;

/// Knows every stream that waits at this replica. Cheap to clone.
#[derive(Clone)]
pub(crate) struct WaiterRegistry {
    shared: Arc<Shared>,
}

struct Shared {
    session: SessionId,
    /// The number of calls that wait, or may.
    tickets: AtomicUsize,
    first_ticket: Notify,
    requests: Requests,
    streams: Mutex<Streams>,
    /// True if a queue may have moved since the last lookup of positions.
    positions_outdated: AtomicBool,
    positions_due: Notify,
    /// The number of times that waiters have fallen back, as the table has counted them. With 0 none has.
    reorderings: AtomicU64,
}

#[derive(Default)]
struct Streams {
    by_waiter: HashMap<WaiterId, Stream>,
    /// Notices for streams that have not subscribed yet, with the lease clock of their arrival. Apply can be faster
    /// than the answer that gives a stream its place.
    early_notices: VecDeque<(LeaseTime, WaiterId, NoticeKind)>,
}

struct Stream {
    turns: Arc<Turns>,
    /// The position that the stream knows; `None` for a worker.
    position: Option<u32>,
    updates: watch::Sender<Option<WaiterUpdate>>,
}

/// Puts an update in the place of the one that the stream has not read. A notice stays, because it ends the wait. That
/// of a move does not, because it may be meant for an earlier stream.
fn send(updates: &watch::Sender<Option<WaiterUpdate>>, update: WaiterUpdate) {
    updates.send_if_modified(|newest| {
        let stays = match newest {
            Some(WaiterUpdate::Resubmit | WaiterUpdate::Notice(NoticeKind::Moved)) => {
                matches!(update, WaiterUpdate::Position(_) | WaiterUpdate::Offered)
            }
            Some(WaiterUpdate::Notice(_)) => true,
            Some(WaiterUpdate::Position(_) | WaiterUpdate::Offered) | None => false,
        };
        if !stays {
            *newest = Some(update);
        }
        !stays
    });
}

/// The updates for one waiting stream.
pub(crate) struct WaiterUpdates(watch::Receiver<Option<WaiterUpdate>>);

impl WaiterUpdates {
    /// Waits for the next update. `None`: a later stream of the request has taken over at this replica.
    pub(crate) async fn next(&mut self) -> Option<WaiterUpdate> {
        self.0.changed().await.ok()?;
        self.0.borrow_and_update().clone()
    }

    /// Tells whether a later stream of the request has taken over at this replica.
    pub(crate) fn is_replaced(&self) -> bool {
        self.0.has_changed().is_err()
    }
}

/// News for a waiting stream.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WaiterUpdate {
    /// The stream has a new position in the queue. 1 is next.
    Position(u32),
    /// The worker may have shards to claim.
    Offered,
    /// The wait is over. After a move, [`QueueTicket::has_moved`] tells whether it really is.
    Notice(NoticeKind),
    /// Notices may have been missed, so the stream must submit its request again, with the same request id.
    Resubmit,
}

impl WaiterRegistry {
    /// Makes the registry of a replica that waits under `session`.
    pub(crate) fn new(session: SessionId) -> Self {
        let shared = Shared {
            session,
            tickets: AtomicUsize::new(0),
            first_ticket: Notify::new(),
            requests: Requests::default(),
            streams: Mutex::new(Streams::default()),
            positions_outdated: AtomicBool::new(false),
            positions_due: Notify::new(),
            reorderings: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the session under which this replica's streams wait.
    pub(crate) fn session(&self) -> SessionId {
        self.shared.session
    }

    /// Returns a ticket for a call that may wait. The call takes it before it sends the command that may queue.
    pub(crate) fn ticket(&self, request: RequestName) -> QueueTicket {
        if self.shared.tickets.fetch_add(1, Ordering::Relaxed) == 0 {
            self.shared.first_ticket.notify_one();
        }
        QueueTicket { shared: self.shared.clone(), turns: self.shared.requests.turns_of(request), waiter: None }
    }

    /// Tells whether a stream at this replica reads the updates for a waiter.
    pub(crate) fn has_stream(&self, waiter: WaiterId) -> bool {
        self.shared.streams.lock().by_waiter.get(&waiter).is_some_and(|stream| !stream.updates.is_closed())
    }

    /// Keeps the session alive while any call waits here, sends positions, and detaches abandoned waiters. Closes the
    /// session at `stopping`; spawn it once.
    pub(crate) async fn run(&self, router: Router, applied_state: Arc<AppliedState>, stopping: CancellationToken) {
        tokio::select! {
            () = self.keep_session_alive(&router) => {}
            () = self.send_positions(&applied_state) => {}
            () = self.detach_abandoned(&router, &applied_state) => {}
            () = stopping.cancelled() => {}
        }
        if self.shared.tickets.load(Ordering::Relaxed) > 0
            && let Err(error) = router.submit(self.keep_session(true), KEEP_SESSION_INTERVAL).await
        {
            tracing::debug!(%error, "the session was not closed: its waiters are detached when it expires");
        }
    }

    async fn keep_session_alive(&self, router: &Router) {
        loop {
            // The acquire that waits has started the session itself, or renewed it.
            tokio::time::sleep(KEEP_SESSION_INTERVAL).await;
            while self.shared.tickets.load(Ordering::Relaxed) == 0 {
                self.shared.first_ticket.notified().await;
            }
            if let Err(error) = router.submit(self.keep_session(false), KEEP_SESSION_INTERVAL * 4).await {
                tracing::warn!(%error, "the session of this replica's waiters was not kept alive");
            }
        }
    }

    fn keep_session(&self, close: bool) -> Command {
        Command::from(command::Kind::KeepSession(KeepSession { session: self.shared.session.0, close }))
    }

    async fn send_positions(&self, applied_state: &AppliedState) {
        loop {
            self.shared.positions_due.notified().await;
            // A lease is changing hands. The new holder's notice goes first, and the new positions of the others
            // follow.
            tokio::time::sleep(POSITIONS_INTERVAL).await;
            self.shared.positions_outdated.store(false, Ordering::Relaxed);
            self.send_positions_once(applied_state);
        }
    }

    fn send_positions_once(&self, applied_state: &AppliedState) {
        let may_fall_back = self.shared.reorderings.load(Ordering::Relaxed) > 0;
        // Unless it falls back, a stream at position 1 gets a notice next.
        let keys: HashSet<LeaseKey> = self
            .shared
            .streams
            .lock()
            .by_waiter
            .values()
            .filter(|stream| stream.position.is_some_and(|position| position > 1 || may_fall_back))
            .map(|stream| stream.turns.key().clone())
            .collect();
        for key in keys {
            let queue = applied_state.table.read().queue(&key);
            let mut streams = self.shared.streams.lock();
            for (position, (waiter, _)) in (1..).zip(queue) {
                // If no waiter falls back, a larger number is an older one. The stream can have a newer one
                // from a raft leader that had applied more than this replica.
                if let Some(stream) = streams.by_waiter.get_mut(&waiter)
                    && stream.position.is_some_and(|known| known > position || (may_fall_back && known < position))
                {
                    stream.position = Some(position);
                    send(&stream.updates, WaiterUpdate::Position(position));
                }
            }
        }
    }
}

/// The right of a call to wait at this replica. A call gives it up by dropping it.
pub(crate) struct QueueTicket {
    shared: Arc<Shared>,
    pub(crate) turns: Arc<Turns>,
    waiter: Option<WaiterId>,
}

impl QueueTicket {
    /// Tells whether the notice of a move, which `updates` has just brought, ends the stream. Otherwise the stream reads on.
    /// The table must have the entry that gave the stream its place.
    pub(crate) fn has_moved(&self, table: &LeaseTable, updates: &WaiterUpdates) -> bool {
        let streams = self.shared.streams.lock();
        let own = self.waiter.and_then(|waiter| streams.by_waiter.get_key_value(&waiter));
        // Whatever has come since decides.
        let (Some((waiter, stream)), Ok(false)) = (own, updates.0.has_changed()) else { return false };
        // The notice has kept these updates back.
        stream.updates.send_replace(Some(stream.position.map_or(WaiterUpdate::Offered, WaiterUpdate::Position)));
        table.session_of(self.turns.key(), *waiter) != Some(self.shared.session)
    }

    /// Returns the updates for a waiter that has a position in the queue. Ends the previous subscription with
    /// this ticket.
    pub(crate) fn subscribe(&mut self, waiter: WaiterId, position: u32) -> WaiterUpdates {
        self.add_stream(waiter, Some(position))
    }

    /// Returns the updates for a worker, like [`Self::subscribe`]. The first is an offer, because it may have shards already.
    pub(crate) fn subscribe_worker(&mut self, waiter: WaiterId) -> WaiterUpdates {
        self.add_stream(waiter, None)
    }

    fn add_stream(&mut self, waiter: WaiterId, position: Option<u32>) -> WaiterUpdates {
        let (updates, receiver) = watch::channel(None);
        if position.is_none() {
            send(&updates, WaiterUpdate::Offered);
        }
        let mut streams = self.shared.streams.lock();
        if let Some(before) = self.waiter.replace(waiter) {
            streams.by_waiter.remove(&before);
        }
        streams.early_notices.retain(|(_, addressee, kind)| {
            if *addressee == waiter {
                send(&updates, WaiterUpdate::Notice(kind.clone()));
            }
            *addressee != waiter
        });
        // This ends the updates of an earlier stream of the request.
        streams.by_waiter.insert(waiter, Stream { turns: self.turns.clone(), position, updates });
        drop(streams);
        self.shared.schedule_positions();
        WaiterUpdates(receiver)
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter {
            let mut streams = self.shared.streams.lock();
            // If another stream has taken the place over, that stream still reads its updates, and the entry is its
            // own.
            if streams.by_waiter.get(&waiter).is_some_and(|stream| stream.updates.is_closed()) {
                streams.by_waiter.remove(&waiter);
            }
        }
        self.shared.tickets.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    fn schedule_positions(&self) {
        if !self.positions_outdated.swap(true, Ordering::Relaxed) {
            self.positions_due.notify_one();
        }
    }
}

impl OnApplied for WaiterRegistry {
    fn applied(&self, table: &LeaseTable, applied: &Applied, _: &Endings) {
        let reorderings = table.counts().reorderings;
        let is_reordered = self.shared.reorderings.swap(reorderings, Ordering::Relaxed) != reorderings;
        if applied.notices.is_empty() && !is_reordered {
            return;
        }
        let mut streams = self.shared.streams.lock();
        let now = table.clock();
        while streams.early_notices.front().is_some_and(|(at, ..)| at.after(EARLY_NOTICE_TTL_MS) < now)
            || streams.early_notices.len() > MAX_EARLY_NOTICES
        {
            streams.early_notices.pop_front();
        }
        for notice in applied.notices.iter().filter(|notice| notice.session == self.shared.session) {
            let is_offer = matches!(&notice.kind, NoticeKind::Offered(_));
            let stream = streams.by_waiter.get(&notice.waiter);
            if let Some(stream) = stream {
                send(
                    &stream.updates,
                    if is_offer { WaiterUpdate::Offered } else { WaiterUpdate::Notice(notice.kind.clone()) },
                );
            }
            // A call that has the turn may be about to take the place of that stream.
            if !is_offer && stream.is_none_or(|stream| stream.turns.is_taken()) {
                streams.early_notices.push_back((now, notice.waiter, notice.kind.clone()));
            }
        }
        let has_streams = !streams.by_waiter.is_empty();
        drop(streams);
        // Every notice but an offer is for a waiter that left a queue, at this replica or another one.
        if has_streams {
            self.shared.schedule_positions();
        }
    }

    fn replaced(&self, table: &LeaseTable) {
        let streams = self.shared.streams.lock();
        for (waiter, stream) in &streams.by_waiter {
            // An old stream must not take the place back from a newer one.
            let is_elsewhere =
                table.session_of(stream.turns.key(), *waiter).is_some_and(|it| it != self.shared.session);
            send(
                &stream.updates,
                if is_elsewhere { WaiterUpdate::Notice(NoticeKind::Moved) } else { WaiterUpdate::Resubmit },
            );
        }
    }
}

#[cfg(test)]
mod tests;
