//! The version of this build, with its commit if the variable `TENURE_COMMIT` has named one to the compiler.
//!
//! No build script asks git, because every commit would then compile all crates anew.

use std::sync::LazyLock;

const NUMBER: &str = env!("CARGO_PKG_VERSION");
const COMMIT: Option<&str> = option_env!("TENURE_COMMIT");

/// Returns the text of `--version`, such as `0.1.2 (1e19452)`. The number is a word of its own, for scripts.
#[must_use]
pub fn printed() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| with_commit(COMMIT, " (", ")"));
    &TEXT
}

/// Returns the version that a replica reports, such as `0.1.2+1e19452`. It is one word, for tables.
#[must_use]
pub fn reported() -> String {
    with_commit(COMMIT, "+", "")
}

fn with_commit(commit: Option<&str>, before: &str, after: &str) -> String {
    match commit.map(str::trim) {
        None | Some("") => NUMBER.to_owned(),
        Some(commit) => format!("{NUMBER}{before}{commit}{after}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_follows_the_number_only_if_it_is_known() {
        assert_eq!(with_commit(Some("1e19452\n"), " (", ")"), format!("{NUMBER} (1e19452)"));
        assert_eq!([None, Some("")].map(|commit| with_commit(commit, "+", "")), [NUMBER, NUMBER]);
    }
}
