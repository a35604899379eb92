//! A lease table with short methods for tests. It checks the invariants of the table after every entry.

use std::sync::Arc;

use tenure_lease::{
    Acquire, Applied, Command, Delete, Detach, Entry, HoldResult, Labels, LeaseKey, LeaseTable, LeaseTime, LeaseView,
    Limits, MAX_AHEAD_MS, NoticeKind, Outcome, Put, RaftLeaderId, Release, ReleaseBy, ReleaseOutcome, Renew, RenewItem,
    RenewResult, SessionId, Terms, UnixMillis, WaiterId,
};

pub(crate) const LEADER: RaftLeaderId = RaftLeaderId { term: 1, node: 1 };
pub(crate) const START: u64 = 1000;

pub(crate) struct Fixture {
    pub(crate) table: LeaseTable,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::with(Limits::default())
    }

    pub(crate) fn with(limits: Limits) -> Self {
        #[cfg(tenure_bugs)]
        if let Ok(bug) = std::env::var("TENURE_BUG") {
            tenure_lease::bugs::choose(bug.leak());
        }
        let mut fixture = Self { table: LeaseTable::new() };
        let applied = fixture.at(0, [Command::Bootstrap { counter_start: START, limits }]);
        assert_eq!(applied.outcomes, [Outcome::Done]);
        fixture
    }

    /// Applies one entry at `now`, after the ticks that a raft leader would have proposed until then.
    pub(crate) fn at(&mut self, now: u64, commands: impl IntoIterator<Item = Command>) -> Applied {
        for tick in ticks_before(self.table.clock(), now) {
            self.table.apply(LEADER, entry(tick, []), true);
        }
        let applied = upgrade_and_apply(&mut self.table, entry(now, commands), true);
        self.table.check_invariants();
        applied
    }

    pub(crate) fn of_version(version: u32) -> Self {
        let mut fixture = Self::new();
        fixture.table.use_version(version);
        fixture
    }

    /// Applies one entry at `now`, and goes on with a table that is restored from a snapshot.
    pub(crate) fn execute(&mut self, now: u64, commands: Vec<Command>) -> Applied {
        ticks_before(self.table.clock(), now).for_each(|tick| drop(self.tick(tick)));
        let applied = self.table.apply(LEADER, entry(now, commands), false);
        self.table.check_invariants();
        if !applied.events.is_empty() {
            let mut bytes = Vec::new();
            self.table.freeze().write_to(&mut bytes).expect("a vector takes all bytes");
            let restored = LeaseTable::restore(&mut &bytes[..]).expect("a written snapshot can be restored");
            restored.check_invariants();
            assert_eq!(restored.state_hash(), self.table.state_hash());
            assert_eq!(restored.events_after(START), self.table.events_after(START));
            self.table = restored;
        }
        applied
    }

    /// Applies an entry with one command and returns its outcome.
    pub(crate) fn one(&mut self, now: u64, command: Command) -> Outcome {
        self.at(now, [command]).outcomes.remove(0)
    }

    pub(crate) fn tick(&mut self, now: u64) -> Applied {
        self.at(now, [])
    }

    pub(crate) fn acquire(&mut self, now: u64, acquire: Acquire) -> Outcome {
        self.one(now, asking(acquire))
    }

    /// Acquires a free lease for a holder and returns the token.
    pub(crate) fn grant(&mut self, now: u64, name: &str, holder: &str) -> u64 {
        let request_id = format!("{holder}-{}", self.table.revision());
        granted(&self.acquire(now, acquire(name, holder, &request_id)))
    }

    /// Enqueues a waiter for a minute through session 1 and returns its id.
    pub(crate) fn enqueue(&mut self, now: u64, name: &str, holder: &str) -> WaiterId {
        queued(&self.acquire(now, waiting(name, holder, holder, 60_000, 1))).1
    }

    pub(crate) fn renew(&mut self, now: u64, token: u64) -> RenewResult {
        let Outcome::Renewed { mut results, .. } = self.one(now, renew(token)) else {
            panic!("a renewal has another outcome")
        };
        results.remove(0)
    }

    pub(crate) fn keep(&mut self, now: u64, session: u64) -> Applied {
        self.at(now, [keep(session)])
    }

    /// Moves the clock to `until` in steps of a second, keeps session 1 alive, and returns all notices.
    pub(crate) fn keep_until(&mut self, until: u64) -> Vec<(u64, u64, NoticeKind)> {
        let mut received = Vec::new();
        while self.table.clock().0 < until {
            let now = (self.table.clock().0 + 1000).min(until);
            received.extend(notices(&self.keep(now, 1)));
        }
        received
    }

    pub(crate) fn lease(&self, name: &str) -> LeaseView {
        self.table.get(&key(name)).expect("the lease exists")
    }

    pub(crate) fn holder(&self, name: &str) -> Option<String> {
        self.lease(name).holder.as_ref().map(ToString::to_string)
    }

    pub(crate) fn queue(&self, name: &str) -> Vec<(u64, bool)> {
        self.table.queue(&key(name)).into_iter().map(|(id, attached)| (id.0, attached)).collect()
    }
}

/// Returns the cluster version that a command needs: 7 for terms, successors, yields and completions, and otherwise 0.
pub(crate) fn version_for(command: &Command) -> u32 {
    match command {
        Command::Acquire(request) if request.1 != Terms::default() => 7,
        Command::Release { successor: Some(_), .. } | Command::Yield(_) | Command::Complete(_) => 7,
        _ => 0,
    }
}

/// Raises a table to the version that the commands of an entry need, and applies the entry.
pub(crate) fn upgrade_and_apply(table: &mut LeaseTable, entry: Entry, want_renewals: bool) -> Applied {
    table.use_version(entry.commands.iter().map(version_for).max().unwrap_or(0));
    table.apply(LEADER, entry, want_renewals)
}

/// Returns the stamps of the ticks before an entry at `now`. Without them, the entry could be stamped too far ahead of
/// the clock and would be inert.
pub(crate) fn ticks_before(clock: LeaseTime, now: u64) -> impl Iterator<Item = u64> {
    let ticks = now.saturating_sub(clock.0 + 1) / MAX_AHEAD_MS;
    (1..=ticks).rev().map(move |left| now - left * MAX_AHEAD_MS)
}

pub(crate) fn entry(now: u64, commands: impl IntoIterator<Item = Command>) -> Entry {
    Entry {
        proposer: LEADER,
        stamp: LeaseTime(now),
        wall: UnixMillis(1_700_000_000_000 + now),
        commands: commands.into_iter().collect(),
        senders: Vec::new(),
    }
}

pub(crate) fn key(name: &str) -> LeaseKey {
    LeaseKey::trusted(namespace(name), name)
}

/// Returns the namespace of a lease, which follows from its name in these tests.
pub(crate) fn namespace(name: &str) -> &'static str {
    if name.starts_with("other.") { "other" } else { "default" }
}

/// Returns a request for three seconds that does not wait.
pub(crate) fn acquire(name: &str, holder: &str, request_id: &str) -> Acquire {
    Acquire {
        key: key(name),
        holder: holder.into(),
        duration_ms: 3000,
        request_id: request_id.into(),
        wait_ms: 0,
        reclaim: false,
        holder_data: Arc::default(),
        session: SessionId(0),
        retention_ms: 3_600_000,
        labels: Arc::default(),
        annotations: Arc::default(),
    }
}

pub(crate) fn waiting(name: &str, holder: &str, request_id: &str, wait_ms: u64, session: u64) -> Acquire {
    Acquire { wait_ms, session: SessionId(session), ..acquire(name, holder, request_id) }
}

/// Returns the command for a request with the default terms.
pub(crate) fn asking(acquire: Acquire) -> Command {
    asking_with(acquire, Terms::default())
}

pub(crate) fn asking_with(acquire: Acquire, terms: Terms) -> Command {
    Command::Acquire(Box::new((acquire, terms)))
}

pub(crate) fn renew(token: u64) -> Command {
    Command::Renew(Renew { items: vec![RenewItem { token, duration_ms: None, key: None }] })
}

pub(crate) fn renew_for(token: u64, duration_ms: u32) -> Command {
    Command::Renew(Renew { items: vec![RenewItem { token, duration_ms: Some(duration_ms), key: None }] })
}

pub(crate) fn release_by(name: &str, by: ReleaseBy) -> Command {
    Command::Release { release: Box::new(Release { key: key(name), by }), successor: None, result: None }
}

pub(crate) fn release_to(name: &str, token: u64, successor: &str) -> Command {
    let release = Box::new(Release { key: key(name), by: ReleaseBy::Token(token) });
    Command::Release { release, successor: Some(successor.into()), result: None }
}

pub(crate) fn release(name: &str, token: u64) -> Command {
    release_by(name, ReleaseBy::Token(token))
}

pub(crate) fn result(failed: bool) -> Option<Arc<HoldResult>> {
    Some(Arc::new(HoldResult { failed, code: 42, message: "why".into() }))
}

pub(crate) fn release_with(token: u64, result: Option<Arc<HoldResult>>) -> Command {
    Command::Release {
        release: Box::new(Release { key: key("a"), by: ReleaseBy::Token(token) }),
        successor: None,
        result,
    }
}

pub(crate) fn release_request(name: &str, holder: &str, request_id: &str) -> Command {
    release_by(name, ReleaseBy::Request { holder: holder.into(), request_id: request_id.into() })
}

pub(crate) fn keep(session: u64) -> Command {
    Command::KeepSession { session: SessionId(session), close: false }
}

pub(crate) fn close(session: u64) -> Command {
    Command::KeepSession { session: SessionId(session), close: true }
}

pub(crate) fn detach(name: &str, session: u64, waiter: WaiterId) -> Command {
    Command::Detach(Box::new(Detach { key: key(name), session: SessionId(session), waiter }))
}

pub(crate) fn put(name: &str) -> Put {
    Put {
        key: key(name),
        labels: None,
        annotations: None,
        retention_ms: None,
        if_revision: None,
        must_not_exist: false,
        hold: None,
    }
}

pub(crate) fn delete(name: &str, force: bool) -> Command {
    Command::Delete(Box::new(Delete { key: key(name), if_revision: None, if_renew_revision: None, force }))
}

pub(crate) fn labels(pairs: &[(&str, &str)]) -> Arc<Labels> {
    Arc::new(pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect())
}

#[track_caller]
pub(crate) fn granted(outcome: &Outcome) -> u64 {
    let Outcome::Granted { lease, .. } = outcome else { panic!("not granted: {outcome:?}") };
    lease.token
}

#[track_caller]
pub(crate) fn queued(outcome: &Outcome) -> (u32, WaiterId) {
    let Outcome::Queued { position, waiter, .. } = outcome else { panic!("not queued: {outcome:?}") };
    (*position, *waiter)
}

#[track_caller]
pub(crate) fn released(outcome: &Outcome) -> ReleaseOutcome {
    let Outcome::Released { outcome, .. } = outcome else { panic!("not released: {outcome:?}") };
    *outcome
}

pub(crate) fn notices(applied: &Applied) -> Vec<(u64, u64, NoticeKind)> {
    applied.notices.iter().map(|notice| (notice.session.0, notice.waiter.0, notice.kind.clone())).collect()
}

/// Returns the session, the waiter and the token of each grant among the notices.
pub(crate) fn grants(applied: &Applied) -> Vec<(u64, u64, u64)> {
    let grant = |(session, waiter, kind)| {
        if let NoticeKind::Granted(lease) = kind { Some((session, waiter, lease.token)) } else { None }
    };
    notices(applied).into_iter().filter_map(grant).collect()
}
