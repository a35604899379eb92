//! `tenured check`: verifies a data directory that no replica is using, and tells whether a replica would start from
//! it. It only reads: it repairs nothing, and never changes a byte.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};

use crate::{
    cluster::consensus,
    recovery::prepare,
    replica::{applied, history},
    storage::{backup_file::RESTORED, disk::SystemDisk, identity},
};

/// The findings about a data directory, part by part.
#[derive(Clone, Debug, Default)]
pub struct Report {
    findings: Vec<Finding>,
}

/// The state of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Sound,
    Damaged,
    /// The part is whole, and only a newer program reads it.
    Newer,
    /// A running replica uses the directory.
    Busy,
    /// There is nothing to verify.
    Nothing,
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Sound => "sound",
            Self::Damaged => "DAMAGED",
            Self::Newer => "NEWER",
            Self::Busy => "BUSY",
            Self::Nothing => "NONE",
        }
    }
}

#[derive(Clone, Debug)]
struct Finding {
    part: &'static str,
    state: State,
    /// True if a replica refuses to start when this part is damaged.
    needed: bool,
    text: String,
}

/// The conclusion from all findings, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// A replica would start from the directory, and nothing is damaged.
    Sound,
    /// A replica would start from the directory, because it does not need the damaged parts.
    Degraded,
    /// A replica would refuse to start from the directory.
    Refused,
    /// Nothing was verified, because no replica has kept data in the directory, or one is using it.
    Unknown,
}

impl Report {
    /// Returns the conclusion, which the worst finding decides.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let worst = self.findings.iter().map(|finding| match finding.state {
            State::Busy | State::Nothing => Verdict::Unknown,
            State::Damaged | State::Newer if finding.needed => Verdict::Refused,
            State::Damaged | State::Newer => Verdict::Degraded,
            State::Sound => Verdict::Sound,
        });
        worst.max().unwrap_or(Verdict::Unknown)
    }

    /// Adds a finding about a part that a replica can start without.
    fn add_dispensable(&mut self, part: &'static str, result: anyhow::Result<String>) {
        self.add(part, result);
        self.findings.iter_mut().last().expect("was just added").needed = false;
    }

    fn add(&mut self, part: &'static str, result: anyhow::Result<String>) {
        let state = match result.as_ref().map_err(anyhow::Error::downcast_ref) {
            Ok(_) => State::Sound,
            Err(Some(consensus::SnapshotError::NewerTable { .. })) => State::Newer,
            Err(_) => State::Damaged,
        };
        self.say(part, state, result.unwrap_or_else(|error| format!("{error:#}")));
    }

    fn say(&mut self, part: &'static str, state: State, text: String) {
        self.findings.push(Finding { part, state, needed: true, text });
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for finding in &self.findings {
            writeln!(f, "{:<10} {:<8} {}", finding.part, finding.state.word(), finding.text)?;
        }
        let (word, verdict) = match self.verdict() {
            Verdict::Sound => ("starts", "everything is sound"),
            Verdict::Degraded => ("starts", "a replica starts from it, because it does not need the damaged parts"),
            Verdict::Refused => ("REFUSED", "a replica would refuse to start from it"),
            Verdict::Unknown => ("unknown", "nothing was verified"),
        };
        writeln!(f, "{:<10} {word:<8} {verdict}", "verdict")
    }
}

/// Verifies everything in a data directory. One that a running replica uses is not looked at.
#[must_use]
pub fn data_dir(data_dir: &Path) -> Report {
    let mut report = Report::default();
    let (state, text) = directory(data_dir);
    report.say("directory", state, text);
    if state != State::Sound {
        return report;
    }
    let restored = data_dir.join(RESTORED);
    if restored.exists() {
        report.add("restored", prepare::check_backup(&restored));
    }
    let identity = identity::inspect(&SystemDisk, data_dir);
    // Without a readable identity the log is verified as strictly as that of a member.
    let member = identity.as_ref().map_or(true, |(_, member)| *member);
    report.add("identity", identity.map(|(text, _)| text));
    let mut snapshot_index = None;
    match consensus::inspect_snapshots(data_dir, |file| applied::read_table(file).map(drop)) {
        Ok(snapshots) if snapshots.is_empty() => report.add("snapshots", Ok("none yet".into())),
        Ok(mut snapshots) => {
            // The newest comes last. A replica starts without the older ones, and they are verified as well.
            let newest = snapshots.pop();
            for older in snapshots {
                report.add_dispensable("snapshot", older.map(|index| format!("up to entry {index}, not the newest")));
            }
            if let Some(newest) = newest {
                snapshot_index = newest.as_ref().ok().copied();
                report.add("snapshot", newest.map(|index| format!("up to entry {index}")));
            }
        }
        Err(error) => report.add("snapshots", Err(error)),
    }
    report.add("log", log(data_dir, member, snapshot_index));
    report.add_dispensable("history", history::inspect(data_dir));
    report
}

/// Tells whether there is a data directory to verify, with a text about it.
fn directory(data_dir: &Path) -> (State, String) {
    let shown = data_dir.display();
    let entries = match fs::read_dir(data_dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return (State::Nothing, format!("{shown} does not exist"));
        }
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return (State::Nothing, format!("{shown} is not a directory"));
        }
        Err(error) => return (State::Nothing, format!("cannot read {shown}: {error}")),
    };
    if identity::in_use(data_dir) {
        return (State::Busy, format!("{shown} is in use by a running tenured; stop that first"));
    }
    if has_replica_data(data_dir) {
        return (State::Sound, shown.to_string());
    }
    let mut below: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|path| has_replica_data(path)).collect();
    below.sort();
    let names: Vec<String> =
        below.iter().filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect();
    match below.first() {
        Some(first) => (
            State::Nothing,
            format!(
                "{shown}: no replica data here (subdirectories with data: {}; try --data-dir {})",
                names.join(", "),
                first.display()
            ),
        ),
        None => (State::Nothing, format!("{shown}: no replica data here")),
    }
}

/// Tells whether a replica has kept data there. The history is no sign of that, because it is never there alone.
fn has_replica_data(dir: &Path) -> bool {
    ["identity.json", "raft-log", "raft-log.synced", "snapshots", RESTORED].iter().any(|name| dir.join(name).exists())
}

fn log(data_dir: &Path, member: bool, snapshot_index: Option<u64>) -> anyhow::Result<String> {
    let found = crate::storage::log::inspect(data_dir, member, snapshot_index)?;
    let end = found.end();
    let last =
        end.last.map_or_else(|| "no entry".to_owned(), |last| format!("entry {} of term {}", last.index, last.term));
    let vote = end
        .vote
        .map_or_else(|| "no vote".to_owned(), |vote| format!("vote for node {} in term {}", vote.node, vote.term));
    let mut text = format!(
        "{} records in {} files, {} entries after the snapshot, ends at byte {} with {last} and {vote}",
        found.records, found.files, found.entries_after_snapshot, end.end
    );
    if found.torn_bytes > 0 {
        // No client was told that this write succeeded, and the next start removes it.
        text.push_str(&format!(", and {} bytes of an unfinished write at the end", found.torn_bytes));
    }
    if let Some(why) = found.contradiction() {
        text.push_str(&format!("; {why}. Start a replica of this version: it repairs that automatically"));
    }
    Ok(text)
}
