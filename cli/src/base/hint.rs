//! Hints below an error: the flag to change, or the command that helps.
//!
//! **Invariant**: a hint names only flags and arguments that the running command has. A hint for a read-only
//! command suggests no command that changes something.

use std::sync::OnceLock;

use tenure_client::{Cause, Code, Error, Failure};
use tenure_text::look_alike;

use super::command;

/// The flags and arguments of one command, as its help shows them: `--wait`, `-n`, `NAME`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flags(Vec<String>);

/// The flags of the command that this process runs.
static RUNNING: OnceLock<Flags> = OnceLock::new();

impl Flags {
    /// Returns the flags of a command that clap has built, global ones included.
    pub(crate) fn of(command: &clap::Command) -> Self {
        let names = |arg: &clap::Arg| {
            let argument = arg.get_value_names().filter(|_| arg.is_positional()).into_iter().flatten();
            let long = arg.get_long().map(|long| format!("--{long}"));
            let short = arg.get_short().map(|short| format!("-{short}"));
            long.into_iter().chain(short).chain(argument.map(ToString::to_string)).collect::<Vec<_>>()
        };
        Self(command.get_arguments().flat_map(names).collect())
    }

    /// Tells whether the command has a flag, or each of several that are separated by slashes (`-n/--namespace`).
    fn has(&self, flag: &str) -> bool {
        flag.split('/').all(|name| self.0.iter().any(|known| known == name))
    }
}

/// Remembers the flags that the hints of this process may name.
pub(crate) fn set_flags(flags: Flags) {
    let _ = RUNNING.set(flags);
}

/// Returns the hints for an error of the SDK, for the running command.
pub(crate) fn running(error: &Error) -> Vec<String> {
    RUNNING.get().map_or_else(Vec::new, |flags| hints(error, flags))
}

/// Returns a line that says which of these flags to change, or nothing if the running command has none of them.
pub(crate) fn change(flags: &[&str]) -> Option<String> {
    let running = RUNNING.get();
    let known: Vec<_> = flags.iter().filter(|flag| running.is_some_and(|running| running.has(flag))).copied().collect();
    (!known.is_empty()).then(|| format!("change {}", known.join(" or ")))
}

/// Returns a line that names a look-alike character in a message which quotes a wrong value.
pub(crate) fn look_alike(message: &str) -> Option<String> {
    // Messages quote values as Rust does, which spells out what has no shape.
    let spelt = message.split("\\u{").skip(1).filter_map(|rest| u32::from_str_radix(rest.split_once('}')?.0, 16).ok());
    let found = message.chars().chain(spelt.filter_map(char::from_u32)).find_map(look_alike::LookAlike::of)?;
    Some(format!("the value has {found}: {}", found.advice()))
}

/// Tells whether a replica has responded that it has no Raft leader. The last attempt may have gone to a replica that
/// is down, and its message would point at the endpoints.
pub(crate) fn has_no_majority(error: &Error) -> bool {
    matches!(error, Error::NotApplied(_) | Error::OutcomeUnknown(_))
        && match error.reason() {
            Some("NO_RAFT_LEADER") => true,
            None | Some("OUTCOME_UNKNOWN") => error.failure().earlier_causes.contains_key(&Cause::NoRaftLeader),
            // A replica has responded since, with another error.
            Some(_) => false,
        }
}

/// Returns what helps without a majority.
fn majority_hints(flags: &Flags) -> Vec<String> {
    let health = command::tenure(&["cluster", "health"], &[]);
    let stale = if flags.has("--stale") { "--stale" } else { "`tenure get --stale`" };
    vec![
        format!("a quorum of replicas must be up: `{health}` shows which are down"),
        format!("{stale} reads one replica's local state, which may be out of date"),
    ]
}

/// Returns what to change after a refusal for missing credentials or rights.
fn access_hint(reason: &str) -> Option<&'static str> {
    Some(match reason {
        "CREDENTIALS_MISSING" => "authenticate with --cert and --key, or with --token-file",
        "CREDENTIALS_INVALID" => "change --cert and --key, or --token-file",
        "CREDENTIALS_EXPIRED" => "write a new token to the file that --token-file names",
        _ => return None,
    })
}

/// Returns what to change after a handshake that failed, if one did.
fn tls_hint(failure: &Failure) -> Option<&'static str> {
    let hints = [
        (Cause::ServerRequiresTls, "pass --ca FILE with the cluster's CA certificates"),
        (Cause::ServerWithoutTls, "remove --ca, which TENURE_CA or a context may have set"),
        (Cause::OwnCertificate, "change --cert and --key"),
        (Cause::WrongServerId, "change --server-id"),
        (Cause::MissingServerId, "pass --server-id with the SPIFFE ID of the servers"),
        (Cause::ServerCertificate, "change --ca, or change --endpoints to names that are in the server's certificate"),
    ];
    // The last attempt may have had no time left to fail in the same way.
    let had = |cause| failure.cause == Some(cause) || failure.earlier_causes.contains_key(&cause);
    hints.into_iter().find(|(cause, _)| had(*cause)).map(|(_, hint)| hint)
}

/// Returns what helps if a lease is in use in another way. `shards` is its number of shards, and 0 if it is no group.
fn shards_hint(shards: Option<&String>, flags: &Flags) -> String {
    match shards.and_then(|shards| shards.parse::<u32>().ok()).filter(|shards| *shards > 0) {
        None => "the lease is in use without shards: choose another name, or wait until it is free".to_owned(),
        Some(shards) if flags.has("--count") => {
            format!("give --count {shards}, or stop all workers and wait until their shards are free")
        }
        Some(shards) => {
            format!("the lease is a group: join it with `tenure shards --count {shards}`, or choose another name")
        }
    }
}

/// Returns what to change about the fields that the cluster has refused.
fn field_hints(failure: &Failure, flags: &Flags) -> Vec<String> {
    let mut hints: Vec<_> = failure.violations.iter().filter_map(|(_, why)| look_alike(why)).collect();
    let change = |flag: &str| {
        if flags.has(flag) {
            hints.push(format!("change {flag}"));
        }
    };
    failure.violations.iter().filter_map(|(field, _)| flag(field)).for_each(change);
    hints
        .extend(failure.violations.iter().filter(|(field, _)| field == "name").find_map(|_| valid_name(&failure.call)));
    hints
}

fn hints(error: &Error, flags: &Flags) -> Vec<String> {
    let failure = error.failure();
    if has_no_majority(error) {
        return majority_hints(flags);
    }
    let mut hints = field_hints(failure, flags);
    let (of_tls, of_access) = (tls_hint(failure), error.reason().and_then(access_hint));
    let [whoami, list] = [&["whoami"][..], &["list", "-A"]].map(|words| command::tenure(words, &[]));
    let more = match (error, error.reason()) {
        _ if of_access.is_some() => of_access.unwrap_or_default(),
        (Error::Misuse(_), _) if failure.cause == Some(Cause::WrongServerId) => "change --server-id",
        (Error::Misuse(_), _) if failure.call == "tls" => "change --ca, --cert or --key",
        (Error::Misuse(_), _) if failure.cause == Some(Cause::NoToken) => "change --token-file",
        (_, Some("SHARDS_MISMATCH")) if flags.has("--holder") => &shards_hint(failure.metadata.get("shards"), flags),
        (_, Some("RECLAIMED")) if flags.has("--count") => "give each worker its own --holder",
        (_, Some("RIGHT_MISSING")) => {
            &format!("`{whoami}` shows your identity, and `tenure can` checks your permissions")
        }
        // The cluster is up. The new replica does not answer, and the message has its address.
        (Error::NotApplied(_), Some("NEW_REPLICA_UNREACHABLE")) => return hints,
        (Error::NotApplied(_), Some("REMOVED_FROM_CLUSTER")) => {
            "set --endpoints or TENURE_ENDPOINTS to replicas that are members"
        }
        (Error::NotApplied(_), _) if of_tls.is_some() => of_tls.unwrap_or_default(),
        (Error::NotApplied(_), _) if matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) => {
            // `cron` warns of --timeout, which looks like a limit for its runs.
            let timeout = if flags.has("--run-timeout") { "" } else { "; --timeout sets how long to try" };
            &format!(
                "check that the cluster is up and that --endpoints or TENURE_ENDPOINTS names its replicas{timeout}"
            )
        }
        (Error::Misuse(_), Some("REQUEST_ID_REUSED")) if flags.has("--request-id") => {
            "change --request-id, or retry the command unchanged"
        }
        (Error::Relist(_), Some("REVISION_UNKNOWN" | "REVISION_COMPACTED")) if flags.has("--after") => "change --after",
        (Error::Misuse(_), _) if failure.call == "endpoints" && failure.message.contains("uses TLS") => {
            "set --ca or TENURE_CA to the file with the cluster's CA certificates"
        }
        (Error::Misuse(_), _) if failure.call == "endpoints" => "change --endpoints or TENURE_ENDPOINTS",
        (_, Some("UNKNOWN_CALL")) => {
            "that replica runs an older tenured, which does not support this request: upgrade all replicas"
        }
        // The ports for peers and for HTTP answer a client like this.
        (Error::Misuse(_) | Error::NotApplied(_), _)
            if failure.code == Code::Unimplemented || failure.cause == Some(Cause::BrokenConnection) =>
        {
            "use the client port (7400), not the peer port (7401) or the HTTP port (7402)"
        }
        // The SDK checks durations before it sends a request. It names no field.
        (Error::Misuse(_), _) if failure.cause == Some(Cause::WrongDuration) && flags.has("--duration") => {
            "change --duration"
        }
        (Error::Refused(_), _) if failure.code == Code::NotFound && failure.call.contains('/') => {
            &format!("-n sets the namespace; `{list}` shows all leases")
        }
        (Error::Refused(_), _) if failure.code == Code::FailedPrecondition && flags.has("--force") => {
            "--force deletes the lease anyway; the holder's token becomes invalid"
        }
        _ => return hints,
    };
    hints.push(more.to_owned());
    hints.dedup();
    hints
}

/// Offers a valid name for the wrong one in a call such as `get default/Nightly_Report`.
fn valid_name(call: &str) -> Option<String> {
    let wrong = call.split_once('/')?.1;
    // Joining a namespace and a name would suggest a different lease.
    if wrong.contains('/') {
        return Some("write NAME or NAMESPACE/NAME; a namespace has only lower-case letters, digits and -".into());
    }
    let parts: Vec<_> =
        wrong.split(|c: char| !c.is_alphanumeric() && !".:".contains(c)).filter(|part| !part.is_empty()).collect();
    let name = parts.join("-").to_lowercase();
    (name != wrong && tenure_client::safe_name(&name) == name).then(|| format!("{name} is a valid name"))
}

/// Returns the flag that sets a field of a request.
fn flag(field: &str) -> Option<&'static str> {
    // `items[3].duration` is the duration of one item, and `labels[app]` is a part of the labels.
    let field = field.split_once("].").map_or(field, |(_, part)| part);
    Some(match field.split(['.', '[']).next()? {
        "namespace" => "-n/--namespace",
        "name" => "NAME",
        "holder" | "runner" => "--holder",
        "duration" => "--duration",
        "wait_for" => "--wait",
        "request_id" => "--request-id",
        "holder_data" => "--data",
        "label_selector" => "-l/--selector",
        "labels" => "--label",
        "retention" => "--retention",
        "token" => "--token",
        "after_revision" => "--after",
        "limit" => "--limit",
        "share" if field == "share.limit" => "--limit",
        "share" | "weight" => "--weight",
        "reclaim" => "--reclaim",
        "preempt_after" => "--preempt-after",
        "drain" => "--drain",
        "successor" => "--to",
        "shards" | "count" => "--count",
        "subleases_of" => "--subleases-of",
        "node_id" => "NODE",
        "peer_address" => "HOST:PORT",
        _ => return None,
    })
}

/// Finds the flags in a text: `--wait`, `-n`.
#[cfg(test)]
pub(crate) fn flags_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.filter(|word| match word.as_bytes() {
        [b'-', b'-', first, ..] => first.is_ascii_lowercase(),
        [b'-', letter] => letter.is_ascii_alphabetic(),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use tenure_client::Client;

    use super::*;
    use crate::args::Cli;

    const REASONS: &str = include_str!("../../../docs/errors.md");
    const FIELDS: &[&str] = &[
        "namespace",
        "name",
        "holder",
        "duration",
        "items[0].duration",
        "items[0].token",
        "wait_for",
        "request_id",
        "holder_data",
        "label_selector",
        "labels[app]",
        "annotations",
        "retention",
        "after_revision",
        "limit",
        "share.weight",
        "reclaim",
        "preempt_after",
        "drain",
        "successor",
        "subleases_of",
        "node_id",
        "peer_address",
        "page_token",
    ];
    /// Source files that have flags in their messages, with the commands that print them.
    const SOURCES: &[(&str, &[&str])] = &[
        (include_str!("../commands/apply.rs"), &["apply"]),
        (include_str!("../process/program.rs"), &["exec"]),
        (include_str!("../commands/cluster/mod.rs"), &["cluster add-member"]),
        (include_str!("../commands/context/mod.rs"), &["context add"]),
        (include_str!("../commands/cron/schedule.rs"), &["cron"]),
        (include_str!("../commands/elect/mod.rs"), &["elect"]),
        (include_str!("../commands/exec/mod.rs"), &["exec"]),
        (include_str!("../commands/exec/args.rs"), &["exec"]),
        (include_str!("../supervise/rules.rs"), &["exec"]),
        (include_str!("../commands/global.rs"), &["list"]),
        (include_str!("../commands/guard/mod.rs"), &["guard"]),
        (include_str!("../commands/heartbeat.rs"), &["heartbeat"]),
        (include_str!("../commands/hold.rs"), &["acquire", "renew", "release"]),
        (include_str!("../commands/delete.rs"), &["delete"]),
        (include_str!("../commands/nodes.rs"), &["nodes"]),
        (include_str!("../commands/read.rs"), &["get", "list", "watch"]),
        (include_str!("../commands/jobs.rs"), &["jobs", "jobs run", "jobs cancel"]),
        (include_str!("../commands/cron/recorded.rs"), &["cron"]),
        (include_str!("../supervise/attend.rs"), &["cron"]),
        (include_str!("../commands/terms.rs"), &["acquire", "exec"]),
        (include_str!("../commands/yielding.rs"), &["yield", "list"]),
    ];

    /// Returns the flags of every command that can be typed, by its words (`cluster status`).
    fn commands() -> Vec<(String, Flags)> {
        fn add(command: &clap::Command, path: &str, found: &mut Vec<(String, Flags)>) {
            for command in command.get_subcommands().filter(|command| command.get_name() != "help") {
                let path = format!("{path} {}", command.get_name()).trim().to_owned();
                add(command, &path, found);
                found.push((path, Flags::of(command)));
            }
        }
        let (mut root, mut found) = (Cli::command(), Vec::new());
        root.build();
        add(&root, "", &mut found);
        found
    }

    /// Returns the flags in a text that do not exist: on these commands, or on the one that the text quotes in
    /// backquotes (`tenure get --stale`).
    fn unknown<'a>(text: &'a str, here: &[&Flags], commands: &[(String, Flags)]) -> Vec<&'a str> {
        let part = |(at, part): (usize, &'a str)| {
            let quoted = part.strip_prefix("tenure ").filter(|_| at % 2 == 1);
            let other = quoted.map(|words| {
                let command = commands.iter().filter(|(path, _)| words.starts_with(path.as_str()));
                let (_, flags) =
                    command.max_by_key(|(path, _)| path.len()).expect("a hint quotes a command that exists");
                vec![flags]
            });
            let flags = other.unwrap_or_else(|| here.to_vec());
            flags_in(part).filter(move |flag| !flags.iter().any(|flags| flags.has(flag))).collect::<Vec<_>>()
        };
        let is_for_the_shell = |(at, part): &(usize, &str)| at % 2 == 1 && part.starts_with("sh ");
        text.split('`').enumerate().filter(|it| !is_for_the_shell(it)).flat_map(part).collect()
    }

    /// The codes with which calls fail.
    const CODES: [Code; 16] = [
        Code::Cancelled,
        Code::Unknown,
        Code::InvalidArgument,
        Code::DeadlineExceeded,
        Code::NotFound,
        Code::AlreadyExists,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unimplemented,
        Code::Internal,
        Code::Unavailable,
        Code::DataLoss,
        Code::Unauthenticated,
    ];

    /// Returns errors of every kind, with every code, for a reason and a field.
    fn errors(reason: &str, field: &str) -> Vec<Error> {
        let error = Client::builder().endpoints(["no address"]).build().expect_err("the endpoint is wrong");
        let with = |code: Code| {
            let mut failure = error.failure().clone();
            failure.call = "delete default/job".to_owned();
            failure.code = code;
            failure.reason = Some(reason.to_owned());
            failure.violations = vec![(field.to_owned(), "is wrong".to_owned())];
            failure.cause = Some(Cause::WrongDuration);
            Box::new(failure)
        };
        let kinds = [Error::Refused, Error::NotApplied, Error::OutcomeUnknown, Error::Misuse, Error::Relist];
        kinds.iter().flat_map(|kind| CODES.map(|code| kind(with(code)))).collect()
    }

    #[test]
    fn a_hint_names_only_flags_that_the_command_has() {
        let commands = commands();
        let reasons: Vec<_> = REASONS
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split_once('`'))
            .map(|(name, _)| name)
            .collect();
        assert!(reasons.len() > 30, "docs/errors.md has a row for each reason: {reasons:?}");
        let errors: Vec<_> = reasons
            .iter()
            .flat_map(|reason| errors(reason, "labels"))
            .chain(FIELDS.iter().flat_map(|field| errors("INVALID_REQUEST", field)))
            .collect();
        for (name, flags) in &commands {
            for error in &errors {
                for hint in hints(error, flags) {
                    let unknown = unknown(&hint, &[flags], &commands);
                    assert!(unknown.is_empty(), "tenure {name} has no {unknown:?}, but says {hint:?} of {error:?}");
                }
            }
        }
    }

    #[test]
    fn hint_for_a_read_only_command_suggests_no_command_that_writes() {
        let reasons = REASONS.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
        let errors: Vec<_> = reasons.flat_map(|(reason, _)| errors(reason, "name")).collect();
        for (name, flags) in commands().iter().filter(|(name, _)| command::is_read_only(&format!("tenure {name}"))) {
            for hint in errors.iter().flat_map(|error| hints(error, flags)) {
                let mut quoted = hint.split('`').skip(1).step_by(2);
                assert!(quoted.all(command::is_read_only), "tenure {name} says {hint:?}");
            }
        }
    }

    #[test]
    fn https_endpoint_without_a_ca_leads_to_the_flag() {
        let error = Client::builder().endpoints(["https://127.0.0.1:1"]).build().unwrap_err();
        let hints = hints(&error, &commands()[0].1).join("\n");
        assert!(hints.starts_with("set --ca or TENURE_CA"), "{hints}");
    }

    #[test]
    fn messages_name_only_flags_that_their_commands_have() {
        let commands = commands();
        for (source, names) in SOURCES {
            let here: Vec<_> =
                commands.iter().filter(|(name, _)| names.contains(&name.as_str())).map(|(_, flags)| flags).collect();
            assert_eq!(here.len(), names.len());
            let (code, _) = source.split_once("#[cfg(test)]").unwrap_or((source, ""));
            for line in code.lines().filter(|line| line.contains('"') && !line.trim_start().starts_with("//")) {
                let unknown = unknown(line, &here, &commands);
                assert!(unknown.is_empty(), "{names:?} have no {unknown:?}: {line}");
            }
        }
    }

    #[test]
    fn a_wrong_field_is_named_by_its_flag() {
        assert_eq!(flag("duration"), Some("--duration"));
        assert_eq!(flag("items[3].duration"), Some("--duration"));
        assert_eq!(flag("items[0].token"), Some("--token"));
        assert_eq!(flag("labels[app]"), Some("--label"));
        assert_eq!([flag("share.limit"), flag("share.weight")], [Some("--limit"), Some("--weight")]);
        assert_eq!(flag("page_token"), None);
        let commands = commands();
        let of = |name: &str, field: &str| {
            let (_, flags) = commands.iter().find(|(command, _)| command == name).expect("there is such a command");
            errors("INVALID_REQUEST", field).iter().any(|error| {
                hints(error, flags)
                    .iter()
                    .any(|hint| Some(hint.as_str()) == flag(field).map(|f| format!("change {f}")).as_deref())
            })
        };
        assert!(of("acquire", "labels[app]") && of("list", "namespace") && of("history", "name"));
        assert!(!of("apply", "labels[app]") && !of("list", "name"));
    }

    #[test]
    fn missing_majority_comes_first_whichever_replica_was_tried_last() {
        let mut failure = errors("", "")[0].failure().clone();
        (failure.reason, failure.message) = (None, "cannot connect: Connection refused".into());
        assert!(!has_no_majority(&Error::NotApplied(Box::new(failure.clone()))));
        failure.earlier_causes.insert(Cause::NoRaftLeader, "a:1".into());
        assert!(has_no_majority(&Error::NotApplied(Box::new(failure))));
    }

    #[test]
    fn replica_that_lacks_a_call_is_not_taken_for_another_port() {
        let mut failure = errors("UNKNOWN_CALL", "")[0].failure().clone();
        (failure.code, failure.cause) = (Code::Unimplemented, None);
        let hints = hints(&Error::Misuse(Box::new(failure)), &commands()[0].1).join("\n");
        assert!(hints.contains("upgrade all replicas") && !hints.contains(" port"), "{hints}");
    }

    #[test]
    fn look_alike_in_a_quoted_value_is_named() {
        assert!(look_alike(&format!("name {:?} is wrong", "a\u{a0}")).unwrap().contains("a no-break space"));
        assert!(look_alike("name \"a–b\" is wrong").unwrap().ends_with("type - in its place"));
        assert_eq!(look_alike("name \"é\" is wrong"), None);
    }
}
