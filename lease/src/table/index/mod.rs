//! The structures in which the table keeps and finds things. They know no rule about leases.

pub(crate) mod bid;
mod blocks;
pub(super) mod census;
pub(crate) mod ended;
pub(super) mod expiries;
pub(super) mod groups;
pub(crate) mod numbered;
pub(crate) mod past;
pub(super) mod promises;
pub(crate) mod slots;
pub(crate) mod tail;
pub(super) mod tokens;
pub(crate) mod troubles;
pub(super) mod workers;
