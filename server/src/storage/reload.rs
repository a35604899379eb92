//! Follows the files that an operator may replace while the replica runs: certificates, revocation lists, the policy,
//! tokens and key sets.
//!
//! **Invariant**: while a replica uses older content than a file has, because it rejected the file, [`RejectedFiles`]
//! lists that file.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::disk::{SharedDisk, run_blocking};

/// The time between two reads of the files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FileError {
    pub(crate) file: PathBuf,
    pub(crate) fault: Fault,
    /// The full explanation, which names the file.
    pub(crate) message: String,
}

/// The kind of a [`FileError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Missing,
    Unreadable,
    Invalid,
    /// A key does not belong to its certificate.
    KeyMismatch,
    /// A certificate is expired or has the wrong usage, or no trusted CA has signed a certificate or a list.
    Untrusted,
    /// The file lacks revocations of a CA that is still trusted, because its list is older or missing.
    Incomplete,
    /// The file is in use, but the data directory has no copy of it.
    NotStored,
}

impl Fault {
    /// Returns the value of the metric's label.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Unreadable => "unreadable",
            Self::Invalid => "invalid",
            Self::KeyMismatch => "key_mismatch",
            Self::Untrusted => "untrusted",
            Self::Incomplete => "incomplete",
            Self::NotStored => "not_stored",
        }
    }
}

impl FileError {
    pub(crate) fn new(file: &Path, fault: Fault, message: impl Into<String>) -> Self {
        Self { file: file.to_owned(), fault, message: message.into() }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for FileError {}

/// Attributes an error to the content of a file.
pub(crate) trait InFile<T> {
    fn in_file(self, file: &Path) -> Result<T, FileError>;
}

impl<T, E: Into<anyhow::Error>> InFile<T> for Result<T, E> {
    fn in_file(self, file: &Path) -> Result<T, FileError> {
        self.map_err(|error| FileError::new(file, Fault::Invalid, without_secrets(&format!("{:#}", error.into()))))
    }
}

/// Shortens the words of an error that may be a token or a key. Parsers quote what was pasted into a file by mistake,
/// and everybody who may read the cluster's status sees the error.
pub(crate) fn without_secrets(message: &str) -> String {
    const SECRET_CHARS: usize = 32;
    let is_of_secret = |c: char| c.is_ascii_alphanumeric() || "-_+=".contains(c);
    let mut shortened = String::new();
    let mut is_in_path = false;
    for piece in message.split_inclusive(|c| !is_of_secret(c)) {
        let word = piece.trim_end_matches(|c| !is_of_secret(c));
        let separator = &piece[word.len()..];
        if word.len() >= SECRET_CHARS && !is_in_path {
            shortened.extend([&word[..4], "...", separator]);
        } else {
            shortened.push_str(piece);
        }
        // Absolute paths stay whole.
        is_in_path = separator == "/" && word.is_empty() || is_in_path && ["/", "."].contains(&separator);
    }
    shortened
}

/// Reads a file with one of the functions of `tenure_text::file`.
pub(crate) fn read_with<T>(read: fn(&Path) -> io::Result<T>, file: &Path) -> Result<T, FileError> {
    read(file).map_err(|error| {
        let fault = if error.kind() == io::ErrorKind::NotFound { Fault::Missing } else { Fault::Unreadable };
        FileError::new(file, fault, format!("cannot read {}: {error}", file.display()))
    })
}

/// Turns the error of a missing file into `None`.
pub(crate) fn unless_missing<T>(read: Result<T, FileError>) -> Result<Option<T>, FileError> {
    match read {
        Err(error) if error.fault == Fault::Missing => Ok(None),
        read => read.map(Some),
    }
}

/// Something that is made from files. Both methods block.
pub(crate) trait Reloadable: Clone + Send + 'static {
    /// The content of files that are accepted or rejected together.
    type Part: PartialEq + Send + 'static;

    /// Reads all parts, always in the same order. A rejected part does not delay the others.
    fn read(&self) -> Vec<Result<Self::Part, FileError>>;

    /// Puts a part into use, unless it is in use already.
    fn apply(&self, part: &Self::Part) -> Result<(), FileError>;

    /// Logs what is wrong with the files in use. Time alone can change that.
    fn warn(&self) {}
}

/// The files that a replica has rejected. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RejectedFiles {
    /// The errors, by the number of the [`Reloadable`].
    errors: Arc<Mutex<BTreeMap<usize, Vec<FileError>>>>,
    followed: Arc<AtomicUsize>,
}

impl RejectedFiles {
    /// Returns each file once for each of its faults, although several ports may use it.
    pub(crate) fn list(&self) -> Vec<FileError> {
        let errors = self.errors.lock();
        let by_file = errors.values().flatten().map(|error| ((&error.file, error.fault), error.clone()));
        by_file.collect::<BTreeMap<_, _>>().into_values().collect()
    }
}

/// Reloads files. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Reloader {
    disk: SharedDisk,
    /// Notified when the operator asks for a reload.
    requests: Arc<Notify>,
    pub(crate) rejected: RejectedFiles,
}

impl Reloader {
    pub(crate) fn new(disk: SharedDisk, requests: Arc<Notify>) -> Self {
        Self { disk, requests, rejected: RejectedFiles::default() }
    }

    /// Keeps `target` up to date with its files, and never returns. A rejected part is tried again at each read, because
    /// time or another file can make it valid.
    pub(crate) async fn follow<R: Reloadable>(self, target: R) {
        let number = self.rejected.followed.fetch_add(1, Ordering::Relaxed);
        let mut parts = Vec::new();
        let mut request = Box::pin(self.requests.notified());
        // A start accepts some files that a reload reports, so the first read comes at once.
        let mut is_requested = true;
        loop {
            let reloaded = target.clone();
            // Long revocation lists and policies take some time, so this runs beside Raft.
            let reloading = run_blocking(&*self.disk, move || reload(&reloaded, parts, is_requested));
            parts = reloading.await.unwrap_or_default();
            let errors = parts.iter().filter_map(|part| part.error.clone()).collect();
            self.rejected.errors.lock().insert(number, errors);
            target.warn();
            is_requested = tokio::time::timeout(RELOAD_INTERVAL, &mut request).await.is_ok();
            if is_requested {
                // From here on, a request that comes while the files are being read is not lost.
                request.set(self.requests.notified());
            }
        }
    }
}

/// The state of a part after it was read.
struct PartState<P> {
    content: Result<P, FileError>,
    error: Option<FileError>,
}

fn reload<R: Reloadable>(target: &R, before: Vec<PartState<R::Part>>, is_requested: bool) -> Vec<PartState<R::Part>> {
    let mut before = before.into_iter();
    let next_state = |content: Result<R::Part, FileError>| {
        let before = before.next();
        // Half of a file that is being written may be valid, so two reads must agree.
        let is_settled = is_requested || before.as_ref().is_some_and(|before| before.content == content);
        let known_error = before.and_then(|before| before.error);
        if !is_settled {
            return PartState { content, error: known_error };
        }
        let error = content.as_ref().map_err(FileError::clone).and_then(|part| target.apply(part)).err();
        if let Some(new) = error.as_ref().filter(|_| is_requested || error != known_error) {
            let file = new.file.display();
            tracing::error!(%file, error = %new, "a changed file was rejected, so the previous one remains in use");
        }
        PartState { content, error }
    };
    target.read().into_iter().map(next_state).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two files, each of which must hold a number.
    #[derive(Clone, Default)]
    struct Numbers {
        files: Arc<Mutex<[&'static str; 2]>>,
        in_use: Arc<Mutex<[u8; 2]>>,
    }

    impl Reloadable for Numbers {
        type Part = (usize, &'static str);

        fn read(&self) -> Vec<Result<Self::Part, FileError>> {
            self.files.lock().iter().copied().enumerate().map(Ok).collect()
        }

        fn apply(&self, (index, text): &Self::Part) -> Result<(), FileError> {
            self.in_use.lock()[*index] = text.parse().in_file(Path::new("numbers"))?;
            Ok(())
        }
    }

    #[test]
    fn long_words_are_shortened_except_in_paths() {
        let long = "tnr_0123456789-0123456789_0123456789";
        assert_eq!(
            without_secrets(&format!("/a/{long}.toml, `{long}`: \"ü.{long}")),
            format!("/a/{long}.toml, `tnr_...`: \"ü.tnr_...")
        );
    }

    #[test]
    fn part_is_applied_when_two_reads_agree_and_a_rejected_one_delays_no_other() {
        let numbers = Numbers::default();
        let mut parts = Vec::new();
        for (files, is_requested, in_use, rejected) in [
            (["1", "2"], false, [0, 0], [false, false]),
            (["1", "23"], false, [1, 0], [false, false]),
            (["x", "23"], false, [1, 23], [false, false]),
            (["x", "4"], false, [1, 23], [true, false]),
            (["y", "4"], false, [1, 4], [true, false]),
            (["5", "z"], true, [5, 4], [false, true]),
        ] {
            *numbers.files.lock() = files;
            parts = reload(&numbers, parts, is_requested);
            assert_eq!(*numbers.in_use.lock(), in_use, "{files:?}");
            assert_eq!(Vec::from_iter(parts.iter().map(|part| part.error.is_some())), rejected, "{files:?}");
        }
    }
}
