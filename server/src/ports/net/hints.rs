//! The file in the data directory that has the last good addresses of names, so that a replica can start while its
//! name server is silent.
//!
//! **Invariant**: the file is only a hint. Nothing fails because it is missing, damaged or wrong, and every answer of a
//! name server replaces what it says.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::IpAddr,
    path::Path,
};

use tenure_names::Names;

const FILE: &str = "addresses.json";
const UNFINISHED_FILE: &str = "addresses.json.new";
/// The largest file that is read.
const MAX_BYTES: u64 = 256 << 10;

/// The addresses of each name.
pub(crate) type Hints = BTreeMap<String, Vec<IpAddr>>;

/// Gives the addresses in the file to `names`, and returns them. Blocks the thread.
pub(crate) fn load(data_dir: &Path, names: &Names) -> Hints {
    let path = data_dir.join(FILE);
    if !path.is_file() {
        return Hints::new();
    }
    let read = || -> io::Result<Hints> {
        Ok(serde_json::from_reader(io::BufReader::new(File::open(&path)?.take(MAX_BYTES)))?)
    };
    let hints = read().unwrap_or_else(|error| {
        tracing::warn!(file = %path.display(), %error, "ignoring the stored addresses, and resolving them again");
        Hints::new()
    });
    hints.iter().for_each(|(host, addresses)| names.remember(host, addresses));
    hints
}

/// Replaces the file. The caller has locked the directory. Blocks the thread.
pub(super) fn store(data_dir: &Path, hints: &Hints) -> io::Result<()> {
    let unfinished = data_dir.join(UNFINISHED_FILE);
    let mut file = File::create(&unfinished)?;
    file.write_all(&serde_json::to_vec_pretty(hints)?)?;
    // The file is needed most after a loss of power, which the name server has suffered, too.
    file.sync_all()?;
    fs::rename(unfinished, data_dir.join(FILE))?;
    File::open(data_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_addresses_are_known_at_the_next_start_and_a_damaged_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(dir.path(), &Names::default()), Hints::new());
        let hints = Hints::from([("a".to_owned(), vec!["127.0.0.2".parse().unwrap(), "::1".parse().unwrap()])]);
        store(dir.path(), &hints).unwrap();
        let names = Names::default();
        assert_eq!(load(dir.path(), &names), hints);
        assert_eq!(names.known("a"), hints["a"]);
        for damaged in [&b""[..], b"{\"a\":[\"127.0", b"{\"a\":[\"x\"]}", b"[]", b"\0\xff"] {
            fs::write(dir.path().join(FILE), damaged).unwrap();
            assert_eq!(load(dir.path(), &Names::default()), Hints::new());
        }
    }
}
