//! A file that refuses the writes of earlier holders. A holder that was paused may write after its lease went to
//! somebody else. Only the resource can notice this, and only if every write carries the token.
//!
//! **Invariant**: no write is done with a token smaller than the largest one ever seen, also after a crash.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};

/// The reason why a fenced write failed.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum FencedError {
    /// A holder with a larger token has already written. This token's holder no longer owns the lease, even if it has
    /// not noticed yet.
    #[error("token {token} is stale: the file has already seen token {seen}")]
    Stale {
        /// The token of this write.
        token: u64,
        /// The largest token seen so far.
        seen: u64,
    },
    /// The file `PATH.token` does not contain a number. Nothing is written, because the token cannot be checked.
    #[error("{0} does not contain a token")]
    Unreadable(PathBuf),
    /// A file system operation failed. The new content may or may not have been written, but smaller tokens are still
    /// rejected.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Replaces a whole file on behalf of a lease's holders, and rejects writes with a stale fencing token. All writers
/// must be on one machine, or use a file system that supports `flock`.
///
/// The largest token is stored in `PATH.token`, and reaches the disk before the content does. Every write must go
/// through this type. Writers take an exclusive lock, so a writer that is paused during a write blocks the others.
#[derive(Debug)]
pub struct FencedWriter {
    path: PathBuf,
    token_path: PathBuf,
}

impl FencedWriter {
    /// Creates a writer for this path. It does not access the file yet.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let token_path = beside(&path, ".token");
        Self { path, token_path }
    }

    /// Replaces the content, unless a larger token has been seen. Readers see either the old or the new content, never
    /// a partial write. The new content is on disk when the call returns. This call blocks the thread.
    ///
    /// # Errors
    /// [`FencedError::Stale`] if a later holder has already written to the file. Stop your work in that case.
    pub fn write(&self, token: u64, content: &[u8]) -> Result<(), FencedError> {
        // The lock lasts until the end, so that no other writer comes between the comparison and the write.
        let _locked = self.admit(token)?;
        let fresh = beside(&self.path, ".new");
        let mut file = File::create(&fresh)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&fresh, &self.path)?;
        sync_folder(&self.path)?;
        Ok(())
    }

    /// Returns the largest token seen so far, or 0 if there is none.
    ///
    /// # Errors
    /// [`FencedError::Io`] or [`FencedError::Unreadable`] if `PATH.token` cannot be read.
    pub fn seen(&self) -> Result<u64, FencedError> {
        match File::open(&self.token_path) {
            Ok(mut file) => self.parse(&mut file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    fn admit(&self, token: u64) -> Result<File, FencedError> {
        let mut file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&self.token_path)?;
        flock(&file, FlockOperation::LockExclusive).map_err(io::Error::from)?;
        let seen = self.parse(&mut file)?;
        if token < seen {
            return Err(FencedError::Stale { token, seen });
        }
        if token > seen {
            file.seek(SeekFrom::Start(0))?;
            // The length is always the same, so that a torn write cannot pass for another number.
            file.write_all(format!("{token:020}\n").as_bytes())?;
            file.sync_all()?;
            sync_folder(&self.token_path)?;
        }
        Ok(file)
    }

    fn parse(&self, file: &mut File) -> Result<u64, FencedError> {
        let mut text = String::new();
        file.read_to_string(&mut text).map_err(|_| FencedError::Unreadable(self.token_path.clone()))?;
        if text.is_empty() {
            return Ok(0);
        }
        let whole = text.len() == 21 && text.ends_with('\n');
        whole
            .then(|| text.trim_end().parse().ok())
            .flatten()
            .ok_or_else(|| FencedError::Unreadable(self.token_path.clone()))
    }
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn sync_folder(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_write_of_a_paused_holder_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let writer = FencedWriter::new(dir.path().join("report"));
        writer.write(33, b"first").unwrap();
        writer.write(34, b"second").unwrap();
        let error = writer.write(33, b"late").unwrap_err();
        assert!(matches!(error, FencedError::Stale { token: 33, seen: 34 }), "{error}");
        assert_eq!(fs::read(dir.path().join("report")).unwrap(), b"second");
        // Another writer stands for the process after a restart.
        let writer = FencedWriter::new(dir.path().join("report"));
        assert_eq!(writer.seen().unwrap(), 34);
        writer.write(34, b"third").unwrap();
        assert_eq!(fs::read(dir.path().join("report")).unwrap(), b"third");
    }

    #[test]
    fn without_a_readable_token_nothing_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let writer = FencedWriter::new(dir.path().join("report"));
        fs::write(dir.path().join("report.token"), "12").unwrap();
        assert!(matches!(writer.write(99, b"x"), Err(FencedError::Unreadable(_))));
        assert!(!dir.path().join("report").exists());
    }
}
