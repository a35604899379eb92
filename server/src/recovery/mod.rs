//! Backups, the check of a data directory, and the way from either to a new cluster.

pub(crate) mod backup;
pub mod check;
pub(crate) mod prepare;

pub use backup::Source;
pub use prepare::{Host, Prepared, Survivors, check_backup};

pub use crate::storage::quarantine::{Quarantine, Undecided};
