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

/// The reason why a fenced write was not done.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum FencedError {
    /// A holder with a larger token has written before. The lease behind this token is over, whatever its holder
    /// believes.
    #[error("token {token} is of the past: token {seen} was here before")]
    Stale {
        /// The token of this write.
        token: u64,
        /// The largest token so far.
        seen: u64,
    },
    /// The file `PATH.token` does not hold a number. Nothing is written, because nothing can be compared.
    #[error("{0} does not hold a token")]
    Unreadable(PathBuf),
    /// The file system failed. Whether the new content is in place is not known, but smaller tokens are refused all the
    /// same.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A file that holders of one lease replace as a whole. It is on one machine, or on a file system with a working
/// `flock`.
///
/// The largest token is kept in `PATH.token`, on disk before the content is. Every write must go through this type.
/// Writers lock the file one after the other: a writer that is paused in the middle of a write keeps the others
/// waiting.
#[derive(Debug)]
pub struct FencedWriter {
    path: PathBuf,
    token_path: PathBuf,
}

impl FencedWriter {
    /// Names the file. Touches nothing yet.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let token_path = beside(&path, ".token");
        Self { path, token_path }
    }

    /// Replaces the content, unless a larger token was seen before. A reader sees the old content or the new, and never
    /// a part. The new content is on disk when the call returns. Blocks the thread.
    ///
    /// # Errors
    /// [`FencedError::Stale`] if somebody else holds the lease, or has held it since: stop the work.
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

    /// Returns the largest token so far; 0 if there was none.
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
