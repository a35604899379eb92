//! Priorities for the lines that systemd's journal reads from standard error.

use std::{borrow::Cow, sync::OnceLock};

/// The priorities of syslog that Tenure uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Something has failed.
    Error = 3,
    /// Something needs attention.
    Warning = 4,
    /// The priority of a line without a prefix.
    Info = 6,
    /// Details for developers.
    Debug = 7,
}

/// Puts the priority before each line if standard error is the journal, which removes that prefix again.
#[must_use]
pub fn with_priority(priority: Priority, lines: &str) -> Cow<'_, str> {
    static IS_JOURNAL: OnceLock<bool> = OnceLock::new();
    if priority == Priority::Info || !IS_JOURNAL.get_or_init(is_stderr_the_journal) {
        return lines.into();
    }
    lines.split_inclusive('\n').map(|line| format!("<{}>{line}", priority as u8)).collect()
}

/// Child processes inherit the variable, so only the device and the inode in it tell whether it means this stream.
#[cfg(unix)]
fn is_stderr_the_journal() -> bool {
    use std::os::{fd::AsFd as _, unix::fs::MetadataExt as _};

    std::env::var("JOURNAL_STREAM").is_ok_and(|journal| {
        let stderr = std::io::stderr().as_fd().try_clone_to_owned().and_then(|fd| std::fs::File::from(fd).metadata());
        stderr.is_ok_and(|stderr| journal == format!("{}:{}", stderr.dev(), stderr.ino()))
    })
}

#[cfg(not(unix))]
fn is_stderr_the_journal() -> bool {
    false
}
