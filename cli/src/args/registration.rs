//! Decides which commands register their leases with `tenure guard`, and tells the user.
//!
//! **Invariant**: a command registers only if nothing that its lease protects can outlive this process. A command that
//! is not named here does not register.

use tenure_client::Client;

use super::Command;
use crate::base::note::note;

/// The decision for one command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Registration {
    Registers,
    /// The command holds a lease, and must not register it for this reason.
    Excluded(&'static str),
    /// The command holds no lease, so there is nothing to explain.
    NoLease,
}

impl Registration {
    /// Decides for a command. `is_init` tells whether this process is PID 1, whose death kills all its children.
    pub(crate) fn of(command: &Command, is_init: bool) -> Self {
        let reason = match command {
            Command::Elect(args) if args.observe => return Self::NoLease,
            Command::Elect(args) if args.duties.sets_address() => "the kernel keeps --address after this process dies",
            Command::Elect(args) if args.duties.listens() => {
                "with --listen, a load balancer keeps routing to this host after this process dies"
            }
            Command::Heartbeat(args) if args.no_release => "--no-release keeps the lease after this process exits",
            Command::Exec(args) if args.min_hold.is_some() => "--min-hold keeps the lease after this process exits",
            Command::Exec(args) if args.reclaim => "with --reclaim, the earlier holder may still be working",
            Command::Shards(args) if args.reclaim => "--reclaim keeps the shards for a restart",
            Command::Exec(_) | Command::Cron(_) | Command::Shards(_) if !is_init => {
                "this process is not PID 1, so its command could outlive it"
            }
            Command::Elect(_) | Command::Heartbeat(_) | Command::Exec(_) | Command::Cron(_) | Command::Shards(_) => {
                return Self::Registers;
            }
            Command::Acquire(_) => "the lease of `tenure acquire` outlives this process",
            Command::Mcp(_) => "the work under a claim is done by another process",
            _ => return Self::NoLease,
        };
        Self::Excluded(reason)
    }

    /// Prints why `TENURE_GUARD` is ignored, or starts a task that prints each change of the guard's status.
    pub(crate) fn report(self, client: &Client, command: &Command) {
        let is_quiet = is_quiet(command);
        if let Self::Excluded(reason) = self
            && !is_quiet
            && std::env::var_os("TENURE_GUARD").is_some_and(|path| !path.is_empty())
        {
            note(&format!("TENURE_GUARD is ignored: {reason}; leases expire as usual after a crash"));
        }
        let Some(mut notices) = client.guard_notices() else { return };
        tokio::spawn(async move {
            while notices.changed().await.is_ok() {
                let notice = notices.borrow_and_update().clone();
                if let Some(notice) = notice.filter(|notice| !(notice.guarded && is_quiet)) {
                    // A blocked stderr must not stop the renewals.
                    let _ = tokio::task::spawn_blocking(move || note(&notice.text)).await;
                }
            }
        });
    }
}

fn is_quiet(command: &Command) -> bool {
    match command {
        Command::Exec(args) => args.quiet,
        Command::Cron(args) => args.hold.quiet,
        Command::Shards(args) => args.hold.quiet,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    fn decide(words: &str, is_init: bool) -> Registration {
        Registration::of(&Cli::try_parse_from(format!("tenure {words}").split(' ')).unwrap().command, is_init)
    }

    fn is_excluded(words: &str, is_init: bool, word: &str) -> bool {
        matches!(decide(words, is_init), Registration::Excluded(reason) if reason.contains(word))
    }

    #[test]
    fn supervising_commands_register_only_as_pid_1() {
        for words in ["exec a -- true", "cron a @daily -- true", "shards a --count 2 -- true"] {
            assert_eq!(decide(words, true), Registration::Registers, "{words}");
            assert!(is_excluded(words, false, "PID 1"), "{words}");
        }
    }

    #[test]
    fn other_decisions_do_not_depend_on_the_pid() {
        for is_init in [false, true] {
            for words in ["elect a", "heartbeat a"] {
                assert_eq!(decide(words, is_init), Registration::Registers, "{words}");
            }
            for words in ["elect a --observe", "list", "release a --token 1"] {
                assert_eq!(decide(words, is_init), Registration::NoLease, "{words}");
            }
            for (words, reason) in [
                ("elect a --address 10.0.0.1/24 --dev eth0", "--address"),
                ("elect a --listen 127.0.0.1:1", "--listen"),
                ("heartbeat a --no-release", "--no-release"),
                ("exec a --min-hold 1s -- true", "--min-hold"),
                ("shards a --count 2 --holder h --reclaim -- true", "--reclaim"),
                ("exec a --holder h --reclaim -- true", "--reclaim"),
                ("acquire a", "acquire"),
                ("mcp", "claim"),
            ] {
                assert!(is_excluded(words, is_init, reason), "{words}");
            }
        }
    }
}
