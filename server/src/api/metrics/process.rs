//! The metrics of the process, under the names that the client libraries of Prometheus give them. Those that the
//! machine does not tell are left out.

use std::sync::OnceLock;

use prometheus_client::{
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use rustix::{
    param::{clock_ticks_per_second, page_size},
    process::{Resource, getrlimit},
};

use crate::base::clock::{Clock as _, SystemClock};

pub(super) fn register(registry: &mut Registry, open_files: Option<u64>) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The fields have the numbers of proc_pid_stat(5). The second one is the program's name, which may have spaces.
    let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse::<u64>().ok();
    if let Some((user, system)) = field(14).zip(field(15)) {
        let seconds = ConstCounter::new((user + system) as f64 / clock_ticks_per_second() as f64);
        registry.register("process_cpu_seconds", "Processor time that the process has used", seconds);
    }
    for (name, help, value) in [
        ("threads", "Number of threads", field(20)),
        ("start_time_seconds", "Time at which the process started, in seconds since 1970", field(22).map(start_time)),
        ("virtual_memory_bytes", "Size of the address space", field(23)),
        ("resident_memory_bytes", "Memory in use", field(24).map(|pages| pages * page_size() as u64)),
        ("open_fds", "Number of open file descriptors", open_files),
        ("max_fds", "Maximum number of open file descriptors", getrlimit(Resource::Nofile).current),
    ] {
        if let Some(value) = value {
            registry.register(format!("process_{name}"), help, ConstGauge::new(value));
        }
    }
}

/// Returns the start of the process in seconds since 1970. It is computed once, because a change counts as a restart.
fn start_time(ticks_after_boot: u64) -> u64 {
    static START: OnceLock<u64> = OnceLock::new();
    *START.get_or_init(|| {
        let boot_ms = SystemClock.wall_unix_ms().saturating_sub(SystemClock.readings().boottime_ns / 1_000_000);
        (boot_ms + ticks_after_boot * 1_000 / clock_ticks_per_second()) / 1_000
    })
}
