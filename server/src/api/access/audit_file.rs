//! The file of the audit log.
//!
//! **Invariant**: a line goes to the file that the configured path names at that moment, or its write fails. So a tool
//! may rename, delete or truncate the file without telling the replica.

use std::{
    fs::{self, File, Metadata, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use rustix::fs::{Access, access};

/// The size at which a file is renamed to FILE.1, and the older ones to FILE.2 and so on.
const MAX_FILE_BYTES: u64 = 128 << 20;
/// The number of renamed files that are kept.
const KEPT_FILES: u32 = 9;

pub(super) struct AuditFile {
    path: PathBuf,
    file: File,
    /// The device and the inode of the open file.
    id: (u64, u64),
    /// True if the last write failed, and may have left a part of its line.
    has_failed: bool,
}

impl AuditFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        Ok(Self { path: path.to_owned(), id: id_of(&file.metadata()?), file, has_failed: false })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn append(&mut self, line: &str) -> io::Result<()> {
        self.prepare()?;
        self.write(&format!("{line}\n"))
    }

    /// Makes the file ready for the next line. After a failed write, the line break shows whether writing works again.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        match fs::metadata(&self.path).ok().filter(|found| id_of(found) == self.id) {
            Some(found) if found.is_file() && found.len() > MAX_FILE_BYTES => {
                self.rotate()?;
                self.reopen()?;
            }
            Some(_) => {}
            None => self.reopen()?,
        }
        if self.has_failed { self.write("\n") } else { Ok(()) }
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        let written = self.file.write_all(text.as_bytes());
        self.has_failed = written.is_err();
        written
    }

    fn reopen(&mut self) -> io::Result<()> {
        *self = Self { has_failed: self.has_failed, ..Self::open(&self.path)? };
        Ok(())
    }

    fn rotate(&self) -> io::Result<()> {
        let numbered = |n: u32| {
            let mut name = self.path.clone().into_os_string();
            name.push(format!(".{n}"));
            PathBuf::from(name)
        };
        for n in (1..KEPT_FILES).rev() {
            match fs::rename(numbered(n), numbered(n + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, numbered(1))
    }
}

fn id_of(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Checks that the file could be opened, without creating it.
pub(super) fn check_writable(path: &Path) -> anyhow::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let allowed = match fs::metadata(path) {
        Ok(found) if found.is_dir() => Err(rustix::io::Errno::ISDIR),
        Ok(_) => access(path, Access::WRITE_OK),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Err(rustix::io::Errno::NOTDIR),
        Err(_) => access(dir, Access::WRITE_OK | Access::EXEC_OK),
    };
    allowed.map_err(io::Error::from).with_context(|| format!("cannot write the audit log to {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_line_goes_to_the_path_after_a_rename_a_deletion_or_a_truncation() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let (path, old) = (dir.path().join("audit.json"), dir.path().join("old.json"));
        let mut file = AuditFile::open(&path)?;
        let changes: [&dyn Fn() -> io::Result<()>; 4] = [
            &|| fs::rename(&path, &old),
            &|| fs::rename(&path, &old).and_then(|()| fs::write(&path, "")),
            &|| fs::remove_file(&path),
            &|| fs::write(&path, ""),
        ];
        for change in changes {
            file.append("before")?;
            change()?;
            file.append("after")?;
            assert_eq!(fs::read_to_string(&path)?, "after\n");
        }
        Ok(())
    }

    #[test]
    fn large_files_are_renamed() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let mut file = AuditFile::open(&dir.path().join("audit.json"))?;
        for _ in 0..KEPT_FILES + 3 {
            file.file.set_len(MAX_FILE_BYTES + 1)?;
            file.append("x")?;
        }
        assert_eq!(fs::read_dir(dir.path())?.count(), KEPT_FILES as usize + 1);
        assert_eq!(fs::read_to_string(file.path())?, "x\n");
        Ok(())
    }
}
