//! Chooses the tip for an unknown flag. clap suggests any similar spelling, such as `--timeout` for `--run-timeout`,
//! even if that flag has an unrelated meaning.

use clap::error::{ContextKind, ContextValue};

/// Flags of other tools and commands, each with the flag that has the same meaning.
const SYNONYMS: [(&str, &str); 5] = [
    ("--ttl", "--duration"),
    ("--lease-duration", "--duration"),
    ("--identity", "--holder"),
    ("--label", "--selector"),
    ("--tz", "--time-zone"),
];

/// Keeps clap's suggestion only for a typo, and suggests a synonym if `command` has one.
pub(super) fn correct_tip(error: &mut clap::Error, command: Option<&clap::Command>) {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg).cloned() else { return };
    if matches!(error.get(ContextKind::SuggestedArg), Some(ContextValue::String(flag)) if !is_typo(&unknown, flag)) {
        error.remove(ContextKind::SuggestedArg);
        // The usage line includes the suggested flag.
        error.remove(ContextKind::Usage);
    }
    // After `--`, the flag would become a lease name or the command to run.
    if error.get(ContextKind::Suggested).is_some_and(|tip| tip.to_string().contains("as a value")) {
        error.remove(ContextKind::Suggested);
    }
    let exists = |flag: &str| {
        command.is_some_and(|command| command.get_arguments().any(|arg| arg.get_long() == flag.strip_prefix("--")))
    };
    if let Some((_, flag)) = SYNONYMS.iter().find(|(word, flag)| *word == unknown && exists(flag)) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use {flag}").into()]));
    }
}

/// Tells whether two words differ by one added, missing or replaced character, or by one swap of neighbours.
fn is_typo(typed: &str, flag: &str) -> bool {
    let common = typed.bytes().zip(flag.bytes()).take_while(|(left, right)| left == right).count();
    let typed = &typed.as_bytes()[common..];
    let flag = &flag.as_bytes()[common..];
    let is_swap = typed.iter().take(2).rev().eq(flag.iter().take(2)) && typed.get(2..) == flag.get(2..);
    is_swap || typed.get(1..) == flag.get(1..) || typed.get(1..) == Some(flag) || flag.get(1..) == Some(typed)
}
