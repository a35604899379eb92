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

/// The commands that change nothing, whatever their arguments are.
const READ_ONLY: [&str; 20] = [
    "get",
    "list",
    "history",
    "why",
    "why",
    "watch",
    "groups",
    "nodes",
    "top",
    "whoami",
    "can",
    "kubeconfig",
    "completions",
    "version",
    "help",
    "jobs list",
    "cluster status",
    "cluster health",
    "context list",
    "kubernetes check",
];

/// Tells whether a command line, such as `tenure get NAME`, is known to change nothing.
pub(crate) fn is_read_only(line: &str) -> bool {
    let words: Vec<_> = line.split_whitespace().skip(1).collect();
    // Without a subcommand, `jobs` lists the jobs and the others print their help.
    matches!(words[..], ["jobs" | "cluster" | "context" | "kubernetes" | "fence"] | [.., "--help"])
        || READ_ONLY.iter().any(|command| words.starts_with(&command.split(' ').collect::<Vec<_>>()))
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
