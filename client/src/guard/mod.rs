//! Registers requests with `tenure guard`, which ends them in the cluster once this process has died.

pub(crate) mod protocol;
pub(crate) mod registration;
pub(crate) mod registry;
mod socket;
