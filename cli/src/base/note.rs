//! Notes for people, on stderr.

use std::io::{Write as _, stderr};

use super::text::shown_lines;

/// Prints a message to stderr. Errors are ignored.
pub(crate) fn note(text: &str) {
    let _ = writeln!(stderr(), "{}", shown_lines(text));
}
