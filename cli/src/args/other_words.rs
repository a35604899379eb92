//! Names the right command for a word that people know from other tools, such as `lock` or `describe`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};

/// Words that are no commands, and what to type in their place.
const MEANINGS: [(&str, &str); 21] = [
    ("lock run flock mutex", "tenure exec NAME -- CMD"),
    ("semaphore", "tenure exec NAME --limit 8 -- CMD"),
    ("unlock", "tenure release NAME --token TOKEN"),
    ("describe show inspect info", "tenure get NAME"),
    ("ls ps lease leases locks", "tenure list"),
    ("rm del remove", "tenure delete NAME"),
    ("create put edit", "tenure apply -f FILE"),
    ("log logs events", "tenure history NAME"),
    ("status member members", "tenure cluster status"),
    ("health ping", "tenure cluster health"),
    ("backup snapshot", "tenure cluster backup FILE"),
    ("leader election campaign", "tenure elect NAME"),
    ("switchover failover resign", "tenure yield NAME"),
    ("schedule crontab", "tenure cron NAME @daily -- CMD"),
    ("trigger", "tenure jobs run NAME"),
    ("pause suspend", "tenure jobs pause NAME"),
    ("resume", "tenure jobs resume NAME"),
    ("login config", "tenure context add NAME --endpoints HOST:PORT"),
    ("dev serve server start", "tenured dev"),
    ("cert", "tenured cert"),
    ("restore", "tenured restore FILE"),
];

/// Replaces clap's guess by spelling with the command that an unknown word means. Returns whether there is one.
pub(super) fn suggest(error: &mut clap::Error, words: &[OsString], program: &clap::Command) -> bool {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else { return false };
    let mut before = words.iter().skip(1).take_while(|word| **word != *unknown.as_str());
    if before.any(|word| program.find_subcommand(word).is_some()) {
        return false;
    }
    let meaning = MEANINGS.iter().find(|(known, _)| known.split(' ').any(|word| word.eq_ignore_ascii_case(unknown)));
    let Some((_, command)) = meaning else { return false };
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use `{command}`").into()]));
    true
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
        for (words, command) in MEANINGS {
            for word in words.split(' ') {
                let message = message(&format!("tenure -n shop {word} cron"));
                assert!(message.contains(command) && !message.contains("similar"), "{message}");
            }
            if command.starts_with("tenure ") {
                let line = command.replace("TOKEN", "1").replace("PORT", "1").replace("NAME", "a");
                Cli::command().try_get_matches_from(line.split(' ')).unwrap();
            }
        }
    }

    #[test]
    fn word_below_another_command_keeps_its_own_tip() {
        assert!(!message("tenure context rm").contains("tenure delete"));
        assert!(message("tenure aquire").contains("'acquire'"));
    }
}
