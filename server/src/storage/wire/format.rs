//! The formats of log entries, each named by what it adds. Users know a format as a cluster version.
//!
//! A format keeps its number for ever. Whatever changes the meaning of an entry takes the next one.

/// The only format that the first release reads. Its entries are applied by the rules of that release.
pub(crate) const FIRST_VERSION: u32 = 1;
/// A put may declare a hold.
pub(crate) const WITH_PUT_HOLD: u32 = 2;
/// A command may have a principal and quotas.
pub(super) const WITH_SENDER: u32 = 3;
/// A lease can be replaced, and a delete may compare a `renew_revision`.
pub(super) const WITH_REPLACE: u32 = 4;
/// The limits of the cluster can be changed.
pub(super) const WITH_SET_LIMITS: u32 = 5;
/// A hold can be revoked, and its data replaced.
pub(super) const WITH_REVOKE: u32 = 6;
/// A detach ends no hold, so that a waiter may act before its claim, and request ids may be numbered. These rules hold for
/// entries of any format once one had this.
pub(crate) const WITH_VALID_FOR: u32 = 7;
/// An acquire may have terms, a release may name a successor, and a holder can be asked to yield.
pub(super) const WITH_TERMS: u32 = 7;
/// A reclaim keeps the deadline, a group reserves its room, and more (docs/decisions/safeguards.md). These rules hold for
/// entries of any format once one had this.
///
/// A hold may also have a result, and a lease a job record. Such commands wait until the cluster uses this version.
pub(crate) const WITH_RESULTS: u32 = 8;
/// Every due time gets an outcome, and more (docs/decisions/due-times.md). These rules and commands begin like those of 8.
pub(crate) const WITH_ACCOUNTS: u32 = 9;
// Format 10 adds no command. It relaxes three rules of 9 for jobs and shards (docs/decisions/due-times.md).
/// A release may carry the holder's report, and a command its client's address (docs/decisions/why.md). Both are dropped
/// until the cluster uses this version.
pub(crate) const WITH_REPORTS: u32 = 11;
/// The requests of a dead process can be abandoned (docs/decisions/guard.md). The command waits until the cluster uses
/// this version.
pub(crate) const WITH_ABANDON: u32 = 11;

/// The newest format that this build reads and writes.
pub(crate) const VERSION: u32 = WITH_REPORTS;
/// The first format whose use the lease table remembers.
pub(crate) const FIRST_REMEMBERED_VERSION: u32 = WITH_REVOKE;
/// The format that every member reads once the cluster has left [`FIRST_VERSION`]: no release knows 2 and not this. A
/// command of a newer format is submitted only if the cluster uses that already, or if all members say that they read
/// it.
pub(crate) const COMMON_VERSION: u32 = WITH_REPLACE;
