//! Lets a command run only while its leases are held, for `exec`, `shards` and `cron`.

#[cfg(target_os = "linux")]
pub(crate) mod attend;
#[cfg(target_os = "linux")]
pub(crate) mod leases;
#[cfg(target_os = "linux")]
mod policy;
#[cfg(target_os = "linux")]
pub(crate) mod results;
#[cfg(target_os = "linux")]
pub(crate) mod roster;
pub(crate) mod rules;
#[cfg(target_os = "linux")]
pub(crate) mod survivors;
#[cfg(target_os = "linux")]
pub(crate) mod waiting;
#[cfg(target_os = "linux")]
pub(crate) mod watchdog;

#[cfg(not(target_os = "linux"))]
use crate::base::fail::{Failed, exec_code};

/// Reports that `exec`, `shards` or `cron` cannot run here.
#[cfg(not(target_os = "linux"))]
pub(crate) fn needs_linux(command: &str) -> Failed {
    let text = format!(
        "`tenure {command}` needs Linux, to stop all processes of the command when the lease ends: run it in a \
         container, or use `tenure acquire` or an SDK"
    );
    Failed::Usage(text).with_code(exec_code::NOT_RUN)
}
