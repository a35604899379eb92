//! Clocks that jump while a process runs, by libfaketime.
//!
//! The library replaces libc's `clock_gettime`, which std's `SystemTime` and `Instant` use, and so tokio's timers and
//! openraft's elections. `tenured` and the SDK measure leases with CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW, which they
//! ask of the kernel directly (rustix). No library can fake those: a test needs a [`tenure_client::clock::Clock`] of
//! its own for that.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

/// The clocks of the processes that were started with [`Faketime::env`].
#[derive(Debug)]
pub struct Faketime {
    library: PathBuf,
    file: PathBuf,
}

/// The clocks that jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jumps {
    /// The wall clock, as when somebody sets it.
    Wall,
    /// CLOCK_MONOTONIC as well, so that every timer is due at once. No machine does that, but a broken hypervisor
    /// might.
    Timers,
}

/// Returns the path of the installed library.
pub fn library() -> anyhow::Result<PathBuf> {
    let folders = fs::read_dir("/usr/lib")?.filter_map(Result::ok).map(|entry| entry.path());
    let library = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1")).find(|library| library.exists());
    library.context("libfaketime is not installed (Debian: apt-get install faketime)")
}

impl Faketime {
    /// Creates clocks that show the right time at first. Fails when libfaketime is not installed.
    pub fn new(dir: &Path, name: &str) -> anyhow::Result<Self> {
        let faketime = Self { library: library()?, file: dir.join(format!("faketime-{name}")) };
        faketime.jump(0)?;
        Ok(faketime)
    }

    /// Returns the environment of the processes whose clocks are faked.
    #[must_use]
    pub fn env(&self, jumps: Jumps) -> Vec<(String, String)> {
        let monotonic = if jumps == Jumps::Wall { "1" } else { "0" };
        [
            ("LD_PRELOAD", self.library.to_string_lossy().as_ref()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.to_string_lossy().as_ref()),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", monotonic),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }

    /// Sets the clocks this number of seconds before or behind the true time.
    pub fn jump(&self, seconds: i64) -> anyhow::Result<()> {
        self.tell(&format!("{seconds:+}\n"))
    }

    /// Changes the rate of the clocks.
    pub fn rate(&self, rate: f64) -> anyhow::Result<()> {
        self.tell(&format!("+0 x{rate}\n"))
    }

    fn tell(&self, text: &str) -> anyhow::Result<()> {
        // The file is renamed into place, so that no process reads half of it.
        let fresh = self.file.with_extension("new");
        fs::write(&fresh, text)?;
        Ok(fs::rename(fresh, &self.file)?)
    }
}
