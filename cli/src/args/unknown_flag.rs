//! Chooses the tip for an unknown flag. clap suggests any similar spelling, such as `--timeout` for `--run-timeout`,
//! even if that flag has an unrelated meaning.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Flags of other tools and commands, each with the flag to use instead, and the rest of the tip.
const SYNONYMS: [(&str, &str, &str); 17] = [
    ("--ttl --lease-duration", "--duration", ""),
    ("--identity", "--holder", ""),
    ("--label", "--selector", ""),
    ("--tz", "--time-zone", ""),
    ("--cacert --ca-file --trusted-ca-file", "--ca", ""),
    ("--cert-file", "--cert", ""),
    ("--key-file", "--key", ""),
    ("--insecure-transport --insecure-skip-tls-verify", "--ca", " for TLS, which always verifies the server"),
    ("--user --password --auth-jwt-token", "--token-file", ", or --cert and --key; Tenure has no passwords"),
    ("--dial-timeout --command-timeout", "--timeout", ""),
    ("--write-out -w", "--output", ""),
    ("--keys-only", "--output", " name"),
    ("--prefix --from-key", "--selector", " or --namespace; Tenure groups leases by label and namespace"),
    ("--consistency", "--stale", " for a serializable read; the default is linearizable"),
    ("--rev", "--after", ", with the revision before the first one that you want"),
    ("--learner", "--learner-only", ""),
    ("-l", "--observe", ""),
];

/// Flags whose effect needs no flag.
const ALWAYS_ON: [&str; 3] = ["--repeat-interrupted", "--drain-first", "--listen-strict"];

fn set_tip(error: &mut clap::Error, tip: String) {
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// Explains a flag that both Tenure and etcdctl have, but with different meanings.
pub(super) fn explain_value(error: &mut clap::Error, words: &[OsString]) {
    let Some(ContextValue::String(wrong)) = error.get(ContextKind::InvalidArg) else { return };
    let follows_watch = || words.windows(2).any(|pair| pair[0] == "-w" && pair[1] == **wrong);
    let tip = match error.kind() {
        ErrorKind::ValueValidation | ErrorKind::InvalidValue if wrong.starts_with("--listen ") => {
            "--listen serves health checks; to watch an election, use --observe"
        }
        ErrorKind::UnknownArgument if !wrong.starts_with('-') && follows_watch() => {
            "-w means --watch; for a format, use --output"
        }
        _ => return,
    };
    set_tip(error, tip.to_owned());
}

/// Keeps clap's suggestion only for a typo, and suggests a synonym if `command` has one. Returns whether it has.
pub(super) fn correct_tip(error: &mut clap::Error, command: &clap::Command) -> bool {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg).cloned() else { return false };
    let exists = |flag: &str| command.get_arguments().any(|arg| arg.get_long() == flag.strip_prefix("--"));
    let synonym = SYNONYMS.iter().find(|(words, flag, _)| words.split(' ').any(|word| word == unknown) && exists(flag));
    if let Some(ContextValue::String(flag)) = error.get(ContextKind::SuggestedArg)
        && (synonym.is_some() || !is_typo(&unknown, flag))
    {
        error.remove(ContextKind::SuggestedArg);
        // The usage line includes the suggested flag.
        error.remove(ContextKind::Usage);
    }
    // After `--`, the flag would become a lease name or the command to run.
    if error.get(ContextKind::Suggested).is_some_and(|tip| tip.to_string().contains("as a value")) {
        error.remove(ContextKind::Suggested);
    }
    if let Some((_, flag, rest)) = synonym {
        set_tip(error, format!("use {flag}{rest}"));
    }
    let is_always_on = ALWAYS_ON.contains(&unknown.as_str());
    if is_always_on {
        set_tip(error, "remove it: its effect is always on".to_owned());
    }
    synonym.is_some() || is_always_on
}

/// Tells whether two words differ by one added, missing or replaced character, or by one swap of neighbours.
pub(super) fn is_typo(typed: &str, flag: &str) -> bool {
    let common = typed.bytes().zip(flag.bytes()).take_while(|(left, right)| left == right).count();
    let typed = &typed.as_bytes()[common..];
    let flag = &flag.as_bytes()[common..];
    let is_swap = typed.iter().take(2).rev().eq(flag.iter().take(2)) && typed.get(2..) == flag.get(2..);
    is_swap || typed.get(1..) == flag.get(1..) || typed.get(1..) == Some(flag) || flag.get(1..) == Some(typed)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::{Cli, with_tip};

    fn message(line: &str) -> String {
        let words: Vec<_> = format!("tenure {line}").split(' ').map(OsString::from).collect();
        with_tip(Cli::command().try_get_matches_from(&words).unwrap_err(), &words).to_string()
    }

    #[test]
    fn flag_of_etcdctl_leads_to_its_equivalent() {
        for (line, tip) in [
            ("acquire a --ttl 10s", "use --duration"),
            ("exec a --ttl=10 -- true", "use --duration"),
            ("exec a --ttl=10 true", "use --duration"),
            ("--cacert a.pem list", "use --ca\n"),
            ("cluster health --cacert=a.pem", "use --ca\n"),
            ("--user root:a", "use --token-file"),
            ("--dial-timeout 1s list", "use --timeout"),
            ("get a --command-timeout=1s", "use --timeout"),
            ("cluster status -w table", "use --output"),
            ("list --write-out=json", "use --output"),
            ("list -w json", "use --output"),
            ("get a --prefix", "use --selector"),
            ("get a --consistency=s", "use --stale"),
            ("watch a --rev 7", "use --after"),
            ("cluster add-member 4 a:1 --learner", "use --learner-only"),
            ("cron a @daily --drain-first -- true", "remove it"),
            ("elect -l a", "use --observe"),
            ("elect --listen a", "use --observe"),
        ] {
            let message = message(line);
            assert!(message.contains(tip) && !message.contains("similar"), "{line}: {message}");
        }
    }

    #[test]
    fn tip_names_no_flag_that_the_command_lacks() {
        assert!(!message("list --ttl 1s").contains("--duration"));
        assert!(!message("delete a --consistency=s").contains("--stale"));
    }
}
