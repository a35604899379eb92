//! The trace of a run: every message on the network, every applied entry, and every record. Two runs of one seed must
//! have the same trace, to the byte, except for the round trips in an answer about health.

use std::{
    fmt::Arguments,
    fs::File,
    io::{BufWriter, Write as _},
    path::Path,
};

use parking_lot::Mutex;

/// A hash of all lines, which can also go to a file.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    hash: u64,
    lines: u64,
    out: Option<BufWriter<File>>,
}

impl Trace {
    /// Creates a trace that writes every line to a file.
    pub(crate) fn to(path: &Path) -> std::io::Result<Self> {
        let out = Some(BufWriter::new(File::create(path)?));
        Ok(Self { inner: Mutex::new(Inner { out, ..Inner::default() }) })
    }

    /// Adds one line with its true time.
    pub(crate) fn line(&self, at: u64, line: Arguments<'_>) {
        let text = format!("{at} {line}\n");
        let mut inner = self.inner.lock();
        inner.lines += 1;
        // The hash is FNV-1a.
        let start = if inner.lines == 1 { 0xcbf2_9ce4_8422_2325 } else { inner.hash };
        inner.hash = text.bytes().fold(start, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
        if let Some(out) = &mut inner.out {
            // A trace with a missing line shows as too short.
            let _ = out.write_all(text.as_bytes());
        }
    }

    /// Writes everything out, and returns the number of lines and their hash.
    pub(crate) fn finish(&self) -> (u64, u64) {
        let mut inner = self.inner.lock();
        if let Some(out) = &mut inner.out {
            let _ = out.flush();
        }
        (inner.lines, inner.hash)
    }
}
