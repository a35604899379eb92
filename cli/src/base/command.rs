//! Commands that are printed for the user to run.
//!
//! **Invariant**: such a command is quoted for a shell, and goes to the same cluster as this one, as the same user.

use std::sync::OnceLock;

use tenure_text::shell;

/// The flags with which this process was told its cluster and its user, each with its value.
static CLUSTER: OnceLock<Vec<(&str, String)>> = OnceLock::new();

/// Remembers the flags that every printed command repeats.
pub(crate) fn set_cluster(flags: Vec<(&'static str, String)>) {
    let _ = CLUSTER.set(flags);
}

/// Returns the command `tenure` with these words and flags.
pub(crate) fn tenure(words: &[&str], flags: &[(&str, &str)]) -> String {
    let cluster = CLUSTER.get().into_iter().flatten().map(|(flag, value)| (*flag, value.as_str()));
    let mut all: Vec<String> = ["tenure"].iter().chain(words).map(ToString::to_string).collect();
    for (flag, value) in flags.iter().copied().chain(cluster) {
        if value.starts_with('-') {
            // As a word of its own, the value would be taken for a flag.
            all.push(format!("{flag}={value}"));
        } else {
            all.extend([flag.to_owned(), value.to_owned()]);
        }
    }
    shell::command(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_values() {
        let command = tenure(&["release", "job"], &[("--holder", "a $(b)"), ("--request-id", "-1;")]);
        assert_eq!(command, "tenure release job --holder 'a $(b)' '--request-id=-1;'");
    }
}
