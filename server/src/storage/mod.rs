//! The files of a data directory, and the formats of what is stored and sent.

pub(crate) mod backup_file;
pub mod disk;
pub(crate) mod identity;
pub(crate) mod log;
pub(crate) mod quarantine;
pub(crate) mod reload;
pub(crate) mod small_file;
pub(crate) mod wire;
