//! Routes each command to its rules, and has the commands that are not part of the core.

mod abandon;
mod copies;
mod delete;
mod dispatch;
mod holder_data;
mod jobs;
mod put;
mod replace;
mod result;
mod semaphores;
mod shards;
mod yields;

pub(crate) use dispatch::{run, runs_before_timers};
