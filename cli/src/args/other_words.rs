//! Names the right command for a word that people know from other tools, such as `lock` or `describe`.
//!
//! **Invariant**: a word that may be a question never leads to a command that changes something. People run what a tip
//! suggests, and `tenure elect` would make their terminal the leader.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

use super::unknown_flag::is_typo;
use crate::base::command::is_read_only;

/// Words that may be questions, and the read-only command that answers each.
const QUESTIONS: [(&str, &str); 14] = [
    ("describe show inspect info", "tenure get NAME"),
    ("leader leaders election elected holder holders owner who observe", "tenure get NAME"),
    ("ls ps lease leases locks elections semaphores select", "tenure list"),
    ("log logs events released revoked expired", "tenure history NAME"),
    ("explain reason cause", "tenure why NAME"),
    ("renewals", "tenure watch --renewals"),
    ("heartbeats", "tenure nodes"),
    ("status member members endpoint", "tenure cluster status"),
    ("health ping alarm", "tenure cluster health"),
    ("schedule schedules crontab crons", "tenure jobs"),
    ("shard", "tenure groups"),
    ("config", "tenure context list"),
    ("snapshot", "tenure cluster backup --help"),
    ("cert", "tenured cert --help"),
];

/// Words that ask for a change, and the command that makes it.
const ACTIONS: [(&str, &str); 15] = [
    ("lock run flock mutex", "tenure exec NAME -- CMD"),
    ("semaphore", "tenure exec NAME --limit 8 -- CMD"),
    ("unlock", "tenure release NAME --token TOKEN"),
    ("rm del remove", "tenure delete NAME"),
    ("create put edit", "tenure apply -f FILE"),
    ("backup", "tenure cluster backup FILE"),
    ("campaign", "tenure elect NAME"),
    ("switchover failover resign", "tenure yield NAME"),
    ("move-leader", "tenure cluster transfer-leader"),
    ("trigger", "tenure jobs run NAME"),
    ("pause suspend", "tenure jobs pause NAME"),
    ("resume", "tenure jobs resume NAME"),
    ("login", "tenure context add NAME --endpoints HOST:PORT"),
    ("dev serve server start", "tenured dev"),
    ("restore", "tenured restore FILE"),
];

/// Words that make a question of the word before them, as in `tenure lock status`.
const QUESTION_VERBS: &str = "list ls status show get describe inspect info history";

/// Words after `tenure cluster` that `tenure cluster status` answers.
const CLUSTER_QUESTIONS: &str = "leader member members nodes list ls show get describe info";

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// Replaces clap's guess by spelling with the command that an unknown word means. Returns whether there is one.
pub(super) fn suggest(error: &mut clap::Error, words: &[OsString], program: &clap::Command) -> bool {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand).cloned() else { return false };
    let mut words = words.iter().skip(1).filter_map(|word| word.to_str());
    let parent = words.by_ref().take_while(|word| *word != unknown).filter(|it| program.find_subcommand(it).is_some());
    let parent = parent.last();
    let next = words.next().unwrap_or_default();
    let is_question = has(QUESTION_VERBS, next);
    let find = |table: &[(&str, &'static str)]| table.iter().find(|(known, _)| has(known, &unknown)).map(|it| it.1);
    let command = match parent {
        None if unknown == "endpoint" && next == "health" => Some("tenure cluster health"),
        None if is_question => find(&QUESTIONS).or(find(&ACTIONS).map(|_| "tenure --help")),
        None => find(&QUESTIONS).or(find(&ACTIONS)),
        Some("cluster") if has(CLUSTER_QUESTIONS, &unknown) => Some("tenure cluster status"),
        Some(_) => None,
    };
    let Some(command) = command else {
        remove_unsafe_guesses(error, parent, &unknown);
        return false;
    };
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use `{command}`").into()]));
    true
}

/// Keeps clap's guess of a command that changes something only if the unknown word is a typo of that command.
fn remove_unsafe_guesses(error: &mut clap::Error, parent: Option<&str>, unknown: &str) {
    let Some(ContextValue::Strings(mut guesses)) = error.remove(ContextKind::SuggestedSubcommand) else { return };
    guesses.retain(|guess| {
        // An ending makes another word, such as `runs` or `paused`.
        let is_inflected = matches!(unknown.strip_prefix(guess.as_str()), Some("s" | "d"));
        is_read_only(&format!("tenure {} {guess}", parent.unwrap_or_default()))
            || (is_typo(unknown, guess) && !is_inflected)
    });
    if !guesses.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(guesses));
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::{Cli, with_tip};

    fn message(line: &str) -> String {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        with_tip(Cli::command().try_get_matches_from(&words).unwrap_err(), &words).to_string()
    }

    #[test]
    fn word_of_another_tool_gets_a_command_that_exists() {
        for (words, command) in QUESTIONS.into_iter().chain(ACTIONS) {
            for word in words.split(' ') {
                let message = message(&format!("tenure -n shop {word} cron"));
                assert!(message.contains(command) && !message.contains("similar"), "{message}");
            }
            if command.starts_with("tenure ") {
                let line = command.replace("TOKEN", "1").replace("PORT", "1").replace("NAME", "a");
                let error = Cli::command().try_get_matches_from(line.split(' ')).err();
                assert!(error.is_none_or(|error| !error.use_stderr()), "{line}");
            }
        }
    }

    /// Returns the commands that the tips for a command line suggest.
    fn suggestions(line: &str) -> Vec<String> {
        let parent = line.split(' ').nth(1).filter(|word| Cli::command().find_subcommand(word).is_some());
        let message = message(line);
        let tips: String = message.lines().filter(|line| line.contains("tip:")).collect();
        let similar = tips.split('\'').skip(1).step_by(2).map(|it| format!("tenure {} {it}", parent.unwrap_or("")));
        tips.split('`').skip(1).step_by(2).map(str::to_owned).chain(similar).collect()
    }

    #[test]
    fn question_never_leads_to_a_command_that_writes() {
        let listed = QUESTIONS.iter().flat_map(|(words, _)| words.split(' ')).map(|word| format!("{word} a"));
        let about_actions = ACTIONS.iter().flat_map(|(words, _)| words.split(' ')).map(|word| format!("{word} status"));
        let others = "reason, explain, read, recent, report, acquired, deleted, yielded, executions, events, exists, \
                      applied, elector, cluster leader, cluster members, cluster info, cluster backups, cluster logs, \
                      cluster upgrades, jobs runs, jobs running, jobs paused, jobs results, jobs skipped, \
                      context used, kubernetes connected, kubernetes connection";
        for line in listed.chain(about_actions).chain(others.split(", ").map(str::to_owned)) {
            for command in suggestions(&format!("tenure {line}")) {
                assert!(is_read_only(&command), "`tenure {line}` leads to `{command}`");
            }
        }
        assert_eq!(suggestions("tenure leader a"), ["tenure get NAME"]);
        assert_eq!(suggestions("tenure cluster leader"), ["tenure cluster status"]);
    }

    #[test]
    fn typo_keeps_its_tip() {
        assert!(message("tenure jobs puase a").contains("'pause'"));
        assert!(message("tenure histry a").contains("'history'"));
    }

    #[test]
    fn word_below_another_command_keeps_its_own_tip() {
        assert!(!message("tenure context rm").contains("tenure delete"));
        assert!(message("tenure aquire").contains("'acquire'"));
    }
}
