//! The corpora: a committed one for each target, and the inputs that campaigns have found since, in the folder of build
//! results.
//!
//! The name of a file says what it is for. A target must accept a `valid-…` input forever. A `seen-…` input once
//! reached new code. Every other input once broke something.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::targets::Target;

/// One input with the name of its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    /// The name of the file.
    pub name: String,
    /// The content of the file.
    pub bytes: Vec<u8>,
}

/// Returns the folder of the committed corpus of a target.
#[must_use]
pub fn committed(target: &Target) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name)
}

/// Returns the folder in which campaigns save the inputs that they find.
#[must_use]
pub fn scratch(target: &Target) -> PathBuf {
    let exe = std::env::current_exe().unwrap_or_default();
    // Test binaries are in build/PACKAGE/HASH/out, below the folder of their build profile.
    let is_test = exe.parent().is_some_and(|folder| folder.ends_with("out"));
    let profile = exe.ancestors().nth(if is_test { 5 } else { 1 });
    profile.and_then(Path::parent).unwrap_or(Path::new("target")).join("fuzz-corpus").join(target.name)
}

/// Reads all inputs of a folder, sorted by name. Returns none if the folder does not exist.
///
/// # Errors
/// Fails if the folder or a file cannot be read.
pub fn load(folder: &Path) -> io::Result<Vec<Input>> {
    let mut inputs = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(inputs),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_file() {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            inputs.push(Input { name, bytes: fs::read(path)? });
        }
    }
    inputs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(inputs)
}

/// Writes an input into a folder, under a name made of its kind and a checksum. Returns its path.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save(folder: &Path, kind: &str, bytes: &[u8]) -> io::Result<PathBuf> {
    fs::create_dir_all(folder)?;
    let path = folder.join(format!("{kind}-{:08x}", crc32c::crc32c(bytes)));
    fs::write(&path, bytes)?;
    Ok(path)
}
