//! Notes for people, on stderr.
//!
//! **Invariant**: a text is one line. Its line breaks are escaped like all hidden characters, so that the name of a
//! holder cannot write lines into the logs of others.

use std::io::{Write as _, stderr};

use tenure_text::journal::{Priority, with_priority};

use super::text::shown;

/// Prints a line to stderr. Errors are ignored.
pub(crate) fn note(text: &str) {
    note_with(text, &[]);
}

/// Prints a line to stderr, and further ones indented below it.
pub(crate) fn note_with(text: &str, details: &[String]) {
    let details: String = details.iter().map(|detail| format!("  {}\n", shown(detail))).collect();
    let priority = match text.split_once(": ") {
        Some(("error", _)) => Priority::Error,
        Some(("warning" | "still trying", _)) => Priority::Warning,
        _ => Priority::Info,
    };
    let _ = stderr().write_all(with_priority(priority, &format!("{}\n{details}", shown(text))).as_bytes());
}
