//! The timers of the naive table, which it finds by looking at everything.

use tenure_lease::EndReason;

use super::{DELETED, Detached, NaiveTable, NoticeSummary, namespace, sharing::parent};

/// The kinds of timers, in the order in which timers of the same time run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Lapse,
    Removal,
    Expiry,
    WaitEnd,
    Retention,
    Settling,
}

impl NaiveTable {
    /// Runs the timers that are due, always the earliest first, and forgets old requests.
    pub(super) fn run_timers(&mut self) {
        while let Some((_, kind, id, name)) = self.timers().into_iter().filter(|(at, ..)| self.clock > *at).min() {
            match kind {
                Kind::Lapse => self.lapse(id),
                Kind::Removal => {
                    if self.end_wait(&name, id, EndReason::Detached).request.terms.shards != 0 {
                        self.settle(&name, None);
                    }
                }
                Kind::WaitEnd => {
                    self.next_revision();
                    let session = self.remove_waiter(&name, id).session;
                    self.notices.push(NoticeSummary::Denied(session, id));
                    self.settle(&name, None);
                }
                Kind::Expiry => {
                    let hold = self.hold(&name);
                    let reason = match (hold.claim, hold.yield_at) {
                        (Some(_), _) => EndReason::Unclaimed,
                        (None, Some(time)) if time <= hold.deadline => EndReason::Preempted,
                        (None, _) => EndReason::Expired,
                    };
                    self.drop_silent_worker(&name);
                    self.end_hold(&name, reason, true);
                }
                Kind::Settling => self.settle(&name, None),
                Kind::Retention => {
                    let revision = self.next_revision();
                    self.leases.remove(&name);
                    self.events.push((revision, DELETED, name, None));
                }
            }
        }
        let now = self.clock;
        self.ended.retain(|ended| now <= ended.at + 300_000);
        self.floors.retain(|floor| now <= floor.at + 300_000);
    }

    /// Deletes the subleases whose lease is gone, in the order of their numbers.
    pub(super) fn remove_orphans(&mut self) {
        let is_orphan = |name: &&String| self.version >= 8 && !self.leases.contains_key(parent(name));
        let mut orphans: Vec<String> = self.leases.keys().filter(is_orphan).cloned().collect();
        orphans.sort_by_key(|name| (namespace(name), parent(name).to_owned(), name.len()));
        for name in orphans {
            let revision = self.next_revision();
            self.leases.remove(&name);
            self.events.push((revision, DELETED, name, None));
        }
    }

    /// Returns all timers: the time, the kind, the id by which equal timers are ordered, and the name of the lease.
    fn timers(&self) -> Vec<(u64, Kind, u64, String)> {
        let mut timers: Vec<(u64, Kind, u64, String)> = Vec::new();
        for (session, (last, lapsed)) in &self.sessions {
            if !lapsed {
                timers.push((last + 2000, Kind::Lapse, *session, String::new()));
            }
        }
        for (name, lease) in &self.leases {
            for waiter in &lease.waiters {
                if let Some(Detached { since, .. }) = waiter.detached {
                    timers.push((since + 10_000, Kind::Removal, waiter.id, name.clone()));
                }
                timers.push((waiter.until, Kind::WaitEnd, waiter.id, name.clone()));
            }
            if let Some(time) = self.preemption_time(name).or_else(|| self.balancing_time(name)) {
                // The other timers run after their time, and this one runs at it.
                timers.push((time.saturating_sub(1), Kind::Settling, lease.create_revision, name.clone()));
            }
            if let Some(hold) = lease.hold.as_ref().filter(|hold| !hold.is_placeholder) {
                timers.push((hold.deadline, Kind::Expiry, lease.token, name.clone()));
            }
            if let (None, true, Some(retention)) = (&lease.hold, lease.waiters.is_empty(), lease.kept_for()) {
                timers.push((lease.idle_since + retention, Kind::Retention, lease.create_revision, name.clone()));
            }
        }
        timers
    }

    fn lapse(&mut self, session: u64) {
        let now = self.clock;
        let waiters = self.leases.values_mut().flat_map(|lease| &mut lease.waiters);
        for waiter in waiters.filter(|waiter| waiter.session == session && waiter.detached.is_none()) {
            waiter.detached = Some(Detached { since: now, by_lapse: true });
        }
        if let Some((_, lapsed)) = self.sessions.get_mut(&session) {
            *lapsed = true;
        }
        self.settle_session(session);
    }
}
