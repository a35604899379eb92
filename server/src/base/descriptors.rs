//! File descriptors: the limit of this process, and the number that it has open.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit that every macOS accepts. Its default is 256.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The folder with an entry for each open descriptor.
const OPEN_FOLDER: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// The file descriptors that a replica may use, of this machine or of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Descriptors {
    /// The greatest number of descriptors that this replica may have open.
    pub limit: u64,
    /// Returns the number of descriptors that the process has open, or `None` if that is not known.
    pub open: fn() -> Option<u64>,
}

impl Descriptors {
    /// Raises this process's soft limit to its hard limit, and returns it. The usual soft limit, 1,024, is meant for
    /// programs that use `select`.
    #[must_use]
    pub fn raised() -> Self {
        let before = getrlimit(Resource::Nofile);
        let raise_to = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum: before.maximum });
        // Some systems refuse the value that they report as their hard limit. If both are refused, the soft limit stays.
        if raise_to(before.maximum).is_err() && before.current.is_some_and(|limit| limit < MACOS_OPEN_MAX) {
            let _ = raise_to(Some(MACOS_OPEN_MAX));
        }
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        Self { limit, open: || open_now().ok() }
    }

    /// Returns the share of one of several replicas in this process.
    #[must_use]
    pub fn shared_by(self, replicas: u64) -> Self {
        Self { limit: self.limit / replicas, ..self }
    }

    /// Returns descriptors without a limit, for simulations.
    #[must_use]
    pub fn boundless() -> Self {
        Self { limit: u64::MAX, open: || None }
    }
}

/// The descriptor that this function itself uses is not counted.
fn open_now() -> io::Result<u64> {
    Ok((std::fs::read_dir(OPEN_FOLDER)?.count() as u64).saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn soft_limit_is_raised_and_open_files_are_counted() {
        let descriptors = Descriptors::raised();
        assert_eq!(Some(descriptors.limit), getrlimit(Resource::Nofile).maximum.or(Some(u64::MAX)));
        let before = (descriptors.open)().expect("Linux says");
        assert!(before > 2 && before <= descriptors.limit);
        assert_eq!(descriptors.shared_by(2).limit, descriptors.limit / 2);
    }
}
