//! Disks whose syncs take long or hang, by a library that is loaded into a replica.

use std::{fs::File, path::PathBuf, time::Duration};

use crate::{preload, replica::Replica};

/// A delay that outlasts every test.
pub const HANGS: Duration = Duration::from_secs(3_600);

fn delay_file(replica: &Replica) -> PathBuf {
    replica.config.with_extension("delay")
}

/// Lets [`delay_syncs`] take effect from the next start of a replica on. It needs a C compiler.
pub fn install(replica: &mut Replica) -> anyhow::Result<()> {
    let control = delay_file(replica);
    preload::install(replica, "slow_disk.c", "SLOW_DISK_FILE", &control)
}

/// Sets the time that each sync takes, also those that are under way.
pub fn delay_syncs(replica: &Replica, delay: Duration) -> anyhow::Result<()> {
    Ok(File::options().create(true).append(true).open(delay_file(replica))?.set_len(delay.as_millis().try_into()?)?)
}
