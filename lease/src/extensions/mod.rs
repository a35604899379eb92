//! The only way from the core to jobs and shards.
//!
//! `hooks.rs` has the points at which the core calls them. An extension may read the store, and write its own state and
//! its own fields of a lease. It never calls the core: to have a sublease granted or a holder asked to yield, it
//! returns an [`Action`].

mod hooks;
mod state;

pub(crate) use hooks::{Action, Task};
pub(crate) use state::Extensions;
