//! Describes what a table returns, in a form that does not depend on the names of its hidden types.

use std::{fmt, hash::Hasher as _};

use siphasher::sip128::{Hasher128 as _, SipHasher13};
use tenure_lease::{
    LeaseKey, LeaseTable, Scope,
    engine::{Applied, LeaseView, NoticeKind, Outcome},
};

use crate::{commands::PRINCIPALS, reasons};

pub(crate) struct Transcript {
    hasher: SipHasher13,
    line: String,
    is_printed: bool,
}

impl Transcript {
    pub(crate) fn hashed() -> Self {
        Self { hasher: SipHasher13::new(), line: String::new(), is_printed: false }
    }

    pub(crate) fn printed() -> Self {
        Self { is_printed: true, ..Self::hashed() }
    }

    pub(crate) fn digest(&self) -> u128 {
        self.hasher.finish128().as_u128()
    }

    /// Prints the input of the table for the reader of a difference. It is not part of the digest.
    pub(crate) fn input(&self, input: &dyn fmt::Debug) {
        if self.is_printed {
            println!("> {input:?}");
        }
    }

    pub(crate) fn add(&mut self, label: &str, value: &dyn fmt::Debug) {
        self.line.clear();
        fmt::write(&mut self.line, format_args!("{label}: {value:?}")).expect("a string takes any text");
        self.hasher.write(self.line.as_bytes());
        if self.is_printed {
            println!("{}", self.line);
        }
    }

    pub(crate) fn snapshot(&mut self, bytes: &[u8]) {
        self.add("snapshot", &(bytes.len(), SipHasher13::new().hash(bytes).as_u128()));
    }

    #[cfg_attr(feature = "release-0-1-5", expect(unused_variables))]
    pub(crate) fn applied(&mut self, applied: Applied, version: u32) {
        for outcome in &applied.outcomes {
            self.hidden_part_of(outcome);
            self.add("reasons", &reasons::of_outcome(outcome));
        }
        for event in &applied.events {
            self.add("work in event", &event.lease().work_bytes());
        }
        for notice in &applied.notices {
            self.add("is offer", &matches!(notice.kind, NoticeKind::Offered(_)));
            self.add("reason", &reasons::of_notice(&notice.kind));
        }
        #[cfg(not(feature = "release-0-1-5"))]
        if version >= 11 {
            self.add("closed", &applied.closed);
            self.add("preemptions", &applied.preemptions);
        }
        let released = applied.released();
        for outcome in &released.outcomes {
            self.add("outcome", outcome);
        }
        for event in &released.events {
            self.add("event", event);
        }
        for notice in &released.notices {
            self.add("notice", notice);
        }
        self.add("timers", &(released.more_expiries, released.first_expired));
    }

    /// Adds what the conversion of an outcome to its released form drops.
    fn hidden_part_of(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Renewed { yields, .. } => self.add("yields", yields),
            Outcome::Granted { lease, .. } => self.work("granted", lease),
            Outcome::Queued { lease, .. } => self.work("queued", lease),
            Outcome::Denied { lease } => self.work("denied", lease),
            Outcome::Released { lease: Some(lease), .. } => self.work("released", lease),
            Outcome::Yielding { lease } => self.work("yielding", lease),
            Outcome::NoSuchWaiter { lease } => self.work("no such waiter", lease),
            Outcome::Completed { lease } => self.work("completed", lease),
            Outcome::NotARun { lease } => self.work("not a run", lease),
            Outcome::Put { lease } => self.work("put", lease),
            Outcome::Deleted { lease } => self.work("deleted", lease),
            Outcome::Job { lease, changed: true } => self.work("job changed", lease),
            Outcome::Job { lease, changed: false } => self.work("job unchanged", lease),
            Outcome::ShardsMismatch { in_use } => self.add("shards in use", in_use),
            #[cfg(not(feature = "release-0-1-5"))]
            Outcome::Abandoned(outcomes) => self.add("abandoned", outcomes),
            _ => {}
        }
    }

    fn work(&mut self, label: &str, lease: &LeaseView) {
        self.add(label, &lease.work_bytes());
    }

    /// Adds the cheap reads of the whole table.
    pub(crate) fn summary(&mut self, table: &LeaseTable) {
        self.add("summary", &(table.revision(), table.next_timer(), table.totals(), table.has_yields()));
    }

    /// Adds the other reads of the whole table, and those of one lease.
    pub(crate) fn reads(&mut self, table: &LeaseTable, key: &LeaseKey) {
        self.add("counts", &table.counts());
        self.add("sizes", &(table.count(&Scope::All), table.subleases_held(), table.shards_without_holder()));
        self.add("state", &(table.unelected(), table.watch_floor(), table.limits(), table.has_comparable_hash()));
        let mut watched: Vec<_> = table.jobs_and_groups().map(|lease| lease.create_revision).collect();
        watched.sort_unstable();
        self.add("jobs and groups", &watched);

        self.add("events", &table.events_after(table.revision().saturating_sub(2)));
        self.add("lease", &table.get(key));
        self.add("waiters", &(table.first_waiters(key, 5), table.waiter_terms(key, 5), table.are_left_out(key, 5)));
        self.add("missed claims", &table.missed_claims(key).collect::<Vec<_>>());
        for (id, is_attached) in table.queue(key).into_iter().take(5) {
            let offered: Vec<_> = table.offered(key, id).iter().map(|shard| shard.token).collect();
            self.add("waiter", &(id, is_attached, table.session_of(key, id), offered));
        }
        for hold in table.recent_holds(key) {
            let token = hold.token;
            self.add("hold", &(hold, table.hold_facts(key, token), table.hold_note(key, token)));
            self.add("token", &(table.key_of_token(token), table.time_left_ms(token), table.yield_at(token)));
            let principal = PRINCIPALS[0];
            let lost = table.lost(token, Some(key), Some(&principal.into()));
            self.add("owner", &(lost, table.is_of_another(key, token, principal)));
        }
        self.add("usage", &PRINCIPALS.map(|principal| table.usage_of(principal)));
    }
}
