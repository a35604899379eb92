//! Lists the commands in `tenure --help` in the three ranks of the manual. clap has only one heading for all of them.

const GROUPS: [(&str, &[&str]); 3] = [
    (
        "Commands for core features",
        &[
            "elect",
            "exec",
            "heartbeat",
            "acquire",
            "renew",
            "release",
            "watch",
            "get",
            "list",
            "nodes",
            "why",
            "history",
        ],
    ),
    (
        "Commands for operations",
        &["cluster", "guard", "yield", "revoke", "apply", "delete", "top", "whoami", "can", "context", "completions"],
    ),
    (
        "Commands for optional features",
        &["cron", "jobs", "shards", "groups", "fence", "mcp", "kubeconfig", "kubernetes"],
    ),
];

/// Replaces the list of commands in the help by one list for each group.
pub(super) fn list_in_groups(program: clap::Command) -> clap::Command {
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        template += &format!("\n{header}{title}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{:<11}{literal:#}  {about}\n", command.get_name());
        }
    }
    program.help_template(format!("{template}\n{header}Global options:{header:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn help_lists_every_command_in_one_group() {
        let help = list_in_groups(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "put {name} into one of GROUPS:\n{help}");
        }
        assert!(help.contains("--endpoints") && help.contains("--version") && help.contains("Exit codes:"), "{help}");
    }

    #[test]
    fn commands_are_declared_in_the_order_of_the_help() {
        let program = Cli::command();
        let declared: Vec<_> =
            program.get_subcommands().filter(|it| !it.is_hide_set()).map(|it| it.get_name()).collect();
        let ranked: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        assert_eq!(declared, ranked, "the completions and docs/cli.md follow the declarations");
    }
}
