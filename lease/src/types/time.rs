//! Time as data. Nothing in this crate may read a clock.

/// The number of milliseconds that an entry's stamp may be ahead of the lease clock; an entry beyond it is inert. A
/// raft leader never stamps more than a second ahead of what it has applied, so such a stamp is not a raft leader's. A
/// single one could end every hold at once, or move the lease clock to its end.
pub const MAX_AHEAD_MS: u64 = 60_000;

/// A reading of the lease clock, in milliseconds. The lease clock is elapsed time as raft leaders measured it. It
/// starts at 0 when the cluster is bootstrapped and never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseTime(pub u64);

impl LeaseTime {
    /// Returns the time `ms` milliseconds after this one, or the largest time if the sum does not fit.
    #[must_use]
    pub const fn after(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds that have elapsed between `earlier` and this time; 0 if `earlier` is the later one.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the milliseconds that remain at `now` until this deadline; 0 if it has passed.
    #[must_use]
    pub const fn remaining_at(self, now: Self) -> u64 {
        self.since(now)
    }
}

/// Wall-clock time in milliseconds since 1970, stamped by the raft leader. It is shown to people; no decision depends
/// on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(pub u64);
