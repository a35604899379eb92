//! Jobs: leases that are held once for each scheduled time, with a record of what has become of each.
//!
//! The record is stored with the lease, in its `Work`, so that snapshots and events share it. Only this folder changes
//! it.

mod accounts;
mod actions;
mod attempts;
mod deleted_pauses;
mod record;
mod runs;
mod state;

pub(crate) use actions::check_action;
pub(crate) use deleted_pauses::DeletedPause;
pub(crate) use runs::{has_completed, has_runs, is_request_over};
pub(crate) use state::Jobs;
