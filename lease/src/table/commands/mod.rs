//! The commands of callers. Each file applies one kind of them, with the rules that are beside this folder.

mod abandon;
pub(super) mod acquire;
pub(super) mod complete;
mod join;
mod put;
pub(super) mod release;
pub(super) mod renew;
pub(super) mod replace;
mod update_job;
mod yielding;
