//! Defines and parses the command line. No command runs here.

pub(crate) mod unanswered;

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum,
    builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser},
    error::{ContextKind, ContextValue, ErrorKind},
};
use tenure_client::v1::check_access_request::Verb;

pub(crate) use crate::commands::cluster::args::Cluster;
use crate::{
    base::{
        hint::{self, Flags},
        text::{parse_duration, parse_pair, parse_retention, parse_token},
    },
    commands::{global::Global, help},
};

/// Take, watch and manage the leases of a Tenure cluster
#[derive(Debug, Parser)]
#[command(name = "tenure", version, after_help = help::EXIT_CODES, infer_long_args = false, max_term_width = 120)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Parses the command line of this process. A mistake in it ends the process with a message and exit code 2.
    pub(crate) fn read() -> Self {
        let words: Vec<_> = std::env::args_os().collect();
        let mut command = minus_is_a_value(Self::command());
        let matches = command.try_get_matches_from_mut(&words).map_err(|error| with_tip(error, &words));
        let read = matches.and_then(|matches| Ok((Self::from_arg_matches(&matches)?, matches)));
        let (mut cli, matches) = read.unwrap_or_else(|error| error.exit());
        cli.global.clean();
        if matches!(cli.command, Command::Context(_)) {
            cli.global.forget_environment(&matches);
        }
        hint::set_flags(Flags::of(chosen(&command, &matches)));
        cli
    }

    /// Returns the namespace to work in. The default is another one for nodes than for locks, because every lease in
    /// the namespace of nodes is shown as a node.
    pub(crate) fn namespace(&self) -> &str {
        let usual = if self.is_about_nodes() { tenure_client::NODES_NAMESPACE } else { "default" };
        self.global.namespace.as_deref().unwrap_or(usual)
    }

    /// Tells whether the leases of this command are nodes.
    pub(crate) fn is_about_nodes(&self) -> bool {
        matches!(self.command, Command::Heartbeat(_) | Command::Nodes(_))
    }
}

/// Finds the subcommand that the words of the command line chose.
fn chosen<'a>(command: &'a clap::Command, matches: &clap::ArgMatches) -> &'a clap::Command {
    let below = matches.subcommand().and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    below.map_or(command, |(command, matches)| chosen(command, matches))
}

/// Adds a tip to the error of `tenure exec job date`. `env` and `timeout` take a command without `--`; `exec` does not,
/// because it would take the command's flags for its own.
fn with_tip(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let runs = words.iter().any(|word| word == "exec") && !words.iter().any(|word| word == "--");
    if runs && error.kind() == ErrorKind::UnknownArgument {
        let tip = "put -- before the command: tenure exec NAME -- CMD...".to_owned();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Makes `--duration -5s` a wrong duration instead of an unknown flag.
fn minus_is_a_value(command: clap::Command) -> clap::Command {
    let number = |arg: &clap::Arg| {
        arg.get_value_names().is_some_and(|names| matches!(names[0].as_str(), "DURATION" | "TOKEN" | "REVISION"))
    };
    command
        .mut_args(|arg| if number(&arg) { arg.allow_hyphen_values(true) } else { arg })
        .mut_subcommands(minus_is_a_value)
}

// The variants have no doc comments on purpose: with them, clap would print every `--help` in its long form, with an
// empty line between all options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    Name,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show leases by name or by label
    #[command(after_help = help::GET)]
    Get(Get),
    /// List the leases of a namespace
    #[command(after_help = help::LIST)]
    List(List),
    /// Take a lease and print its fencing token
    #[command(after_help = help::ACQUIRE)]
    Acquire(Acquire),
    /// Extend a lease that you hold
    #[command(after_help = help::RENEW)]
    Renew(Renew),
    /// Give back a lease that you hold
    #[command(after_help = help::RELEASE)]
    Release(Release),
    /// End a hold without the consent of its holder, and grant the lease to the next waiter
    #[command(after_help = help::REVOKE)]
    Revoke(Revoke),
    /// Print changes of leases as they happen
    #[command(after_help = help::WATCH)]
    Watch(Watch),
    /// Create or change leases from Tenure or Kubernetes manifests
    #[command(after_help = help::APPLY)]
    Apply(Apply),
    /// Delete leases
    Delete(Delete),
    /// Show who held a lease, when, and why each hold ended
    History(History),
    /// Run a command while holding a lease, and stop it if the lease is lost
    #[command(after_help = help::EXEC)]
    Exec(Exec),
    /// Campaign to be the elected leader, and print who leads
    #[command(after_help = help::ELECT)]
    Elect(Elect),
    /// Send heartbeats for this node, so that others see that it is alive
    #[command(after_help = help::HEARTBEAT)]
    Heartbeat(Heartbeat),
    /// Show which nodes are alive
    Nodes(Nodes),
    /// Show leases changing hands, heartbeats and the health of the replicas, live
    #[command(after_help = help::TOP)]
    Top(Top),
    /// Let an AI agent claim resources, as an MCP server on stdin and stdout
    #[command(after_help = help::MCP)]
    Mcp(Mcp),
    /// Show who you are to the cluster
    Whoami,
    /// Tell whether you may do something
    #[command(after_help = help::CAN)]
    Can(Can),
    /// Show or change the replicas of the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Save global options under a name, and choose which ones to use
    #[command(subcommand)]
    Context(Context),
    /// Print a kubeconfig, with which kubectl and other Kubernetes clients use the leases of this cluster
    #[command(after_help = help::KUBECONFIG)]
    Kubeconfig(Kubeconfig),
    /// Print the version, as --version does
    #[command(hide = true)]
    Version,
    /// Print a completion script for a shell
    #[command(after_help = help::COMPLETIONS)]
    Completions {
        /// Shell that will read the script
        shell: clap_complete::Shell,
    },
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Scope {
    /// Include the leases of every namespace
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// Select leases by label, such as: app=web,tier in (a,b),!old
    #[arg(short = 'l', long)]
    pub(crate) selector: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Lease names; all leases without one. The word `lease` before them is allowed, as kubectl has it
    #[arg(value_name = "NAME")]
    pub(crate) what: Vec<String>,
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Keep watching: print changes after the present state
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Read from one replica without contacting the raft leader (the result may be old)
    #[arg(long)]
    pub(crate) stale: bool,
}

#[derive(Args, Debug)]
pub(crate) struct List {
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Keep watching: print changes after the present state
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Read from one replica without contacting the raft leader (the result may be old)
    #[arg(long)]
    pub(crate) stale: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Acquire {
    /// Lease name
    pub(crate) name: String,
    /// Name to hold the lease under [default: this machine's host name]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time until the lease expires, unless it is renewed
    #[arg(long, value_parser = parse_duration, default_value = "15s")]
    pub(crate) duration: Duration,
    /// Wait in the queue for up to this long if somebody else holds the lease
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Option<Duration>,
    /// Fail at once if somebody else holds the lease (the default)
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Take the lease over from a holder of the same name; its old token becomes invalid
    #[arg(long)]
    pub(crate) reclaim: bool,
    /// Text that others can read while the lease is held, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Id of this request; a request that is sent again with the same id is granted at most once [default: random]
    #[arg(long, value_name = "ID")]
    pub(crate) request_id: Option<String>,
    /// Label for a lease that this command creates; repeat it for several
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// Time until an unused lease is deleted, if this command creates it [default: 1h]
    #[arg(long, value_parser = parse_retention, value_name = "DURATION")]
    pub(crate) retention: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct Renew {
    /// Lease name; if you give it, the token must belong to this lease
    pub(crate) name: Option<String>,
    /// Token that `acquire` printed
    #[arg(long, value_parser = parse_token)]
    pub(crate) token: u64,
    /// New time until the lease expires [default: the same as before]
    #[arg(long, value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// New text that others can read, under the same token (up to 4 KiB) [default: the same as before]
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Revoke {
    /// Lease name
    pub(crate) name: String,
    /// Token of the hold to end, so that no later hold is hit [default: that of the present hold]
    #[arg(long, value_parser = parse_token)]
    pub(crate) token: Option<u64>,
}

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("which").required(true).args(["token", "request_id"]))]
pub(crate) struct Release {
    /// Lease name
    pub(crate) name: String,
    /// Token that `acquire` printed
    #[arg(long, value_parser = parse_token)]
    pub(crate) token: Option<u64>,
    /// Request id of an `acquire` whose token you never received; also cancels it if it arrives late
    #[arg(long, value_name = "ID")]
    pub(crate) request_id: Option<String>,
    /// Holder name that this `acquire` used [default: this machine's host name]
    #[arg(long, conflicts_with = "token")]
    pub(crate) holder: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Lease name; every lease of the namespace without one
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Start with the first change after this revision [default: the present]
    #[arg(long, value_name = "REVISION")]
    pub(crate) after: Option<u64>,
    /// Show renewals, too
    #[arg(long)]
    pub(crate) renewals: bool,
    /// Accept `-w`, which `get` and `list` have; it changes nothing here
    #[arg(short, long, hide = true)]
    pub(crate) watch: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Apply {
    /// Manifest in YAML or JSON, a folder of manifests, or - for standard input; repeat it for several
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub(crate) file: Vec<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Lease names. The word `lease` before them is allowed, as kubectl has it
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Delete the lease even if it is held or waited for; the holder's token becomes invalid
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct History {
    /// Lease name
    pub(crate) name: String,
    /// Number of holds to show, beginning with the newest
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) limit: u32,
}

#[derive(Args, Debug)]
pub(crate) struct Exec {
    /// Lease name
    pub(crate) name: String,
    /// Name to hold the lease under [default: host name and a random UUID]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time until others can have the lease if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "15s")]
    pub(crate) duration: Duration,
    /// Wait in the queue for up to this long if somebody else holds the lease [default: for ever]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) wait: Option<Duration>,
    /// Exit at once if somebody else holds the lease
    #[arg(long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Hold the lease for at least this long, even if the command ends sooner (for cron jobs on many machines)
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) min_hold: Option<Duration>,
    /// Stop the command (TERM, then KILL) this long before the lease would expire [default: a third of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) stop_before: Option<Duration>,
    /// Kill the command and all that it started if it still runs this long after INT, TERM, HUP or QUIT
    /// [default: never]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) kill_after: Option<Duration>,
    /// Hold the lease until the processes that the command leaves in the background have ended, too
    #[arg(long)]
    pub(crate) wait_for_all: bool,
    /// Take the lease over from a holder of the same name; its token becomes invalid, and its command is stopped
    #[arg(long, requires = "holder")]
    pub(crate) reclaim: bool,
    /// Print errors only: nothing about waiting, nor about another holder
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Exit code if somebody else holds the lease
    #[arg(long, default_value_t = crate::base::fail::exec_code::NOT_ACQUIRED, value_name = "CODE")]
    pub(crate) conflict_exit_code: u8,
    /// Text that others can read while the lease is held, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Label for a lease that this command creates; repeat it for several
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// Time until an unused lease is deleted, if this command creates it [default: 1h]
    #[arg(long, value_parser = parse_retention, value_name = "DURATION")]
    pub(crate) retention: Option<Duration>,
    /// Command to run, with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct Elect {
    /// Name of the election, which is a lease
    pub(crate) name: String,
    /// Name of this candidate, which no other process may use [default: host name and a random UUID]
    #[arg(long, conflicts_with = "observe")]
    pub(crate) holder: Option<String>,
    /// Time until another candidate can lead if the elected leader dies
    #[arg(long, value_parser = parse_duration, default_value = "15s", conflicts_with = "observe")]
    pub(crate) duration: Duration,
    /// Text that others can read while this candidate leads, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT", conflicts_with = "observe")]
    pub(crate) data: Option<String>,
    /// Print who leads without being a candidate
    #[arg(long)]
    pub(crate) observe: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Heartbeat {
    /// Node name [default: this machine's host name]
    pub(crate) name: Option<String>,
    /// Name to hold the node's lease under [default: NAME]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time without a heartbeat after which the node is Unknown
    #[arg(long, value_parser = parse_duration, default_value = "40s")]
    pub(crate) duration: Duration,
    /// Time between heartbeats, give or take 4 % [default: a quarter of --duration]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) every: Option<Duration>,
    /// Text that others can read while the node is alive, such as an address (up to 4 KiB)
    #[arg(long, value_name = "TEXT")]
    pub(crate) data: Option<String>,
    /// Keep the node's lease when this command stops: the node stays Ready for --duration, so that it can restart
    #[arg(long)]
    pub(crate) no_release: bool,
    /// Label for a lease that this command creates; repeat it for several
    #[arg(long = "label", value_parser = parse_pair, value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<(String, String)>,
    /// Time until a node that is gone is forgotten [default: 1h]
    #[arg(long, value_parser = parse_retention, value_name = "DURATION")]
    pub(crate) retention: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct Nodes {
    /// Include every namespace; each lease in them is shown as a node
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// Select nodes by label, such as: zone=a,tier in (web,db),!old
    #[arg(short = 'l', long)]
    pub(crate) selector: Option<String>,
    /// Keep watching: print changes after the present state
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) scope: Scope,
    /// Namespace whose leases are shown as heartbeats
    #[arg(long, default_value = tenure_client::NODES_NAMESPACE, value_name = "NAMESPACE")]
    pub(crate) nodes: String,
}

#[derive(Args, Debug)]
pub(crate) struct Mcp {
    /// Name under which others see the claims of this agent [default: host name and process id]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time until others can have the claims if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    pub(crate) duration: Duration,
}

#[derive(Args, Debug)]
pub(crate) struct Can {
    /// Action to ask about
    #[arg(value_parser = verbs())]
    pub(crate) verb: Verb,
    /// Lease name; every lease of the namespace without one
    pub(crate) name: Option<String>,
    /// Name to hold the lease under, for `acquire` [default: any]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Ask about the leases of every namespace
    #[arg(short = 'A', long, conflicts_with = "name")]
    pub(crate) all_namespaces: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Kubeconfig {
    /// Address of the port for Kubernetes clients [default: the first that answers of those that the servers name]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) server: Option<String>,
}

/// Parses a verb. Its name is that of the API in lower case.
fn verbs() -> impl TypedValueParser<Value = Verb> {
    let leases = ["acquire", "get", "list", "watch", "history", "put", "delete", "revoke"];
    let cluster = ["status", "members", "metrics", "reflection", "backup", "configure"];
    PossibleValuesParser::new(leases.into_iter().chain(cluster))
        .map(|name| Verb::from_str_name(&name.to_ascii_uppercase()).expect("the API has these verbs"))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Context {
    /// Save the global options of this command line; the first context is used from then on
    #[command(after_help = help::CONTEXT_ADD)]
    Add {
        /// Name of the context
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Replace the context if there is one of this name
        #[arg(long)]
        replace: bool,
    },
    /// Use the options of a context from now on
    Use {
        /// Name of the context
        name: String,
    },
    /// Show all contexts
    List,
    /// Remove a context
    Remove {
        /// Name of the context
        name: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        minus_is_a_value(Cli::command()).debug_assert();
    }

    #[test]
    fn negative_numbers_are_wrong_values_and_not_unknown_flags() {
        for wrong in [
            ["acquire", "a", "--duration", "-5s"],
            ["renew", "a", "--token", "-1"],
            ["get", "a", "--timeout", "-1s"],
            ["watch", "a", "--after", "-1"],
        ] {
            let error =
                minus_is_a_value(Cli::command()).try_get_matches_from(["tenure"].iter().chain(&wrong)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ValueValidation, "{wrong:?}: {error}");
        }
    }

    #[test]
    fn global_flags_go_before_or_after_the_command() {
        let before = Cli::try_parse_from(["tenure", "-n", "kube-system", "get", "lease"]).unwrap();
        let after = Cli::try_parse_from(["tenure", "get", "lease", "-n", "kube-system", "-o", "json"]).unwrap();
        assert_eq!((before.namespace(), after.namespace()), ("kube-system", "kube-system"));
        assert_eq!(after.global.output, Some(Output::Json));
    }

    #[test]
    fn nodes_have_a_namespace_of_their_own() {
        let namespace =
            |words: &[&str]| Cli::try_parse_from(["tenure"].iter().chain(words)).unwrap().namespace().to_owned();
        assert_eq!(
            [&["heartbeat"][..], &["nodes"], &["nodes", "-n", "edge"], &["list"]].map(namespace),
            ["nodes", "nodes", "edge", "default"]
        );
    }

    #[test]
    fn words_after_the_dashes_belong_to_the_command() {
        let cli = Cli::try_parse_from(["tenure", "exec", "job", "-n", "x", "--", "ls", "-n", "--wait"]).unwrap();
        assert_eq!(cli.namespace(), "x");
        let Command::Exec(exec) = cli.command else { panic!("{:?}", cli.command) };
        assert_eq!(exec.command, ["ls", "-n", "--wait"]);
        assert!(Cli::try_parse_from(["tenure", "exec", "job", "--"]).is_err());
        assert!(
            Cli::try_parse_from(["tenure", "exec", "job", "ls"]).is_err(),
            "without --, exec would take the command's flags for its own"
        );
        assert!(Cli::try_parse_from(["tenure", "exec", "job", "--no-wait", "--wait", "1s", "--", "ls"]).is_err());
    }

    #[test]
    fn a_command_without_dashes_is_told_where_they_go() {
        let tip = |words: &[&str]| {
            let error = Cli::command().try_get_matches_from(words).unwrap_err();
            with_tip(error, &words.iter().map(OsString::from).collect::<Vec<_>>()).to_string()
        };
        assert!(tip(&["tenure", "exec", "job", "date"]).contains("put -- before the command"));
        assert!(!tip(&["tenure", "exec", "job", "--wat", "--", "date"]).contains("put --"));
        assert!(!tip(&["tenure", "get", "--wat"]).contains("put --"));
    }

    #[test]
    fn help_begins_with_a_commands_own_options_and_ends_with_examples() {
        let help = Cli::command().try_get_matches_from(["tenure", "acquire", "-h"]).unwrap_err().to_string();
        let at = |text: &str| help.find(text).unwrap_or_else(|| panic!("no {text:?} in {help}"));
        assert!(
            at("--wait") < at("Global options:")
                && at("Global options:") < at("--endpoints")
                && at("--endpoints") < at("Examples:"),
            "{help}"
        );
    }

    #[test]
    fn every_verb_of_the_api_has_a_name() {
        for verb in (1..).map_while(|number| Verb::try_from(number).ok()) {
            let cli = Cli::try_parse_from(["tenure", "can", &verb.as_str_name().to_lowercase()]).unwrap();
            assert!(matches!(cli.command, Command::Can(Can { verb: read, .. }) if read == verb), "{verb:?}");
        }
    }

    #[test]
    fn a_release_names_its_hold_one_way() {
        assert!(Cli::try_parse_from(["tenure", "release", "a"]).is_err());
        assert!(Cli::try_parse_from(["tenure", "release", "a", "--token", "1", "--request-id", "x"]).is_err());
        assert!(Cli::try_parse_from(["tenure", "release", "a", "--token", "1"]).is_ok());
    }
}
