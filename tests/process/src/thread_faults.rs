//! Faults of one thread of a replica, by a library that is loaded into it. The threads are `raft` and `clients`.

use std::fs;

use crate::{preload, replica::Replica};

/// Lets these faults take effect from the next start of a replica on. It needs a C compiler.
pub fn install(replica: &mut Replica) -> anyhow::Result<()> {
    let prefix = replica.config.with_extension("");
    preload::install(replica, "thread_faults.c", "THREAD_FAULTS", &prefix)
}

/// Stops a thread for good, as a deadlock would.
pub fn freeze(replica: &Replica, thread: &str) -> anyhow::Result<()> {
    Ok(fs::write(replica.config.with_extension(format!("freeze-{thread}")), "")?)
}

/// Makes the next task of a thread panic that reads the wall clock.
pub fn panic_once(replica: &Replica, thread: &str) -> anyhow::Result<()> {
    Ok(fs::write(replica.config.with_extension(format!("panic-{thread}")), "")?)
}
