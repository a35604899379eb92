//! The verdict on a history: how often each property was put to the test, and which violations it found.

use std::fmt;

use serde::Serialize;

use crate::{
    findings::{Findings, Violation},
    history::History,
    joined_history::JoinedHistory,
    lapsed_requests,
    properties::ALL,
    sublease_names,
};

/// The verdict on a history.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The name of the run.
    pub name: String,
    /// The seed that repeats the run; 0 if there is none.
    pub seed: u64,
    /// The number of operations in the history.
    pub operations: usize,
    /// The number of operations whose outcome is unknown.
    pub unknown: usize,
    /// The number of committed changes in the witness.
    pub changes: usize,
    /// The number of faults.
    pub faults: usize,
    /// The findings about each property.
    pub lines: Vec<ReportLine>,
}

/// The findings about one property.
#[derive(Clone, Debug, Serialize)]
pub struct ReportLine {
    /// The short name of the property.
    pub id: &'static str,
    /// The claim of the property.
    pub claim: &'static str,
    /// The number of checks, and the violations.
    #[serde(flatten)]
    pub findings: Findings,
}

/// Checks a history against every property.
#[must_use]
pub fn judge(history: &History) -> Report {
    let history = lapsed_requests::rename(history);
    let history = sublease_names::resolve(&history);
    let joined = JoinedHistory::of(&history);
    let lines = ALL.iter().map(|property| {
        let mut findings = Findings::default();
        (property.check)(&joined, &mut findings);
        ReportLine { id: property.id, claim: property.claim, findings }
    });
    Report {
        lines: lines.collect(),
        operations: joined.ops.len(),
        unknown: joined.ops.iter().filter(|op| op.answered == u64::MAX).count(),
        changes: joined.witness.changes.len(),
        faults: joined.faults.len(),
        name: joined.meta.name,
        seed: joined.meta.seed,
    }
}

impl Report {
    /// Returns the number of all violations.
    #[must_use]
    pub fn violations(&self) -> u64 {
        self.lines.iter().map(|line| line.findings.violated).sum()
    }

    /// Returns the number of times that any property was put to the test.
    #[must_use]
    pub fn checked(&self) -> u64 {
        self.lines.iter().map(|line| line.findings.checked).sum()
    }

    /// Returns the number of times that this property was put to the test. Returns 0 for an unknown property.
    #[must_use]
    pub fn checked_of(&self, id: &str) -> u64 {
        self.lines.iter().filter(|line| line.id == id).map(|line| line.findings.checked).sum()
    }

    /// Returns the violations that are described in words, each with the short name of its property.
    pub fn described_violations(&self) -> impl Iterator<Item = (&'static str, &Violation)> {
        self.lines.iter().flat_map(|line| line.findings.violations.iter().map(|violation| (line.id, violation)))
    }

    /// Formats the report as JSON.
    #[must_use]
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report is plain data with string keys")
    }
}

/// Prints the table of properties, the violations in words, and a last line with counts.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            let Findings { checked, violated, note, .. } = &line.findings;
            let verdict = match (checked, violated) {
                (_, 1..) => format!("{violated} VIOLATED"),
                (0, 0) => {
                    format!("nothing to check{}", note.as_ref().map(|note| format!(" ({note})")).unwrap_or_default())
                }
                _ => format!("holds{}", note.as_ref().map(|note| format!(" ({note})")).unwrap_or_default()),
            };
            writeln!(f, "{:<10} {:<95} {checked:>9}  {verdict}", line.id, line.claim)?;
        }
        for (id, violation) in self.described_violations() {
            writeln!(f, "{id} is violated: {} (record time {})", violation.text, violation.at)?;
        }
        let silent = self.lines.iter().filter(|line| line.findings.checked == 0).count();
        write!(
            f,
            "{} seed {}: {} operations ({} unknown), {} changes, {} faults, {} checks of {} properties ({silent} had nothing to check), {} violations",
            self.name,
            self.seed,
            self.operations,
            self.unknown,
            self.changes,
            self.faults,
            self.checked(),
            self.lines.len(),
            self.violations()
        )
    }
}
