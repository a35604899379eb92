//! Shards: the subleases of a **group**, which the table divides among its workers. A **worker** is a persistent
//! waiter, which stays in the queue of the group after a grant.
//!
//! **Invariant**: a shard moves only after its hold has ended. The table asks for that with a yield, so it is as safe
//! as any other handover.

mod admission;
mod assignment;
mod healing;
mod health;
mod restore;
mod state;
mod workers;

pub(crate) use admission::{check_quotas, conflicting_count, count_in_use, placeholder};
pub(crate) use assignment::{Action, SearchBudget, Task, granted_to};
pub(crate) use health::{GroupHealth, Part, Phase, ShardHealth, WorkerHealth};
pub(crate) use state::Shards;
