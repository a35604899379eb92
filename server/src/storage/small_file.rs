//! Replaces a file in a folder of the data directory, so that a crash leaves the old or the new content.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
};

/// Creates the file's folder if it is missing. Blocking.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir)?;
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(new, path)?;
    path.ancestors().skip(1).take(2).try_for_each(|dir| File::open(dir)?.sync_all())
}
