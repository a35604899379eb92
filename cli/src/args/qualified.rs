//! Accepts `NAMESPACE/NAME`, the form that messages and `TENURE_LEASE` use, wherever a command takes a lease.
//!
//! **Invariant**: an argument never changes which lease another argument refers to.

use super::{Cli, Command};
use crate::{
    base::fail::Failed,
    commands::{fence::Fence, read},
};

const MAX_NAMESPACE_BYTES: usize = 63;

/// Moves the namespace from the lease arguments to the global option. Must run after the context is applied.
pub(crate) fn resolve(cli: &mut Cli, has_namespace_flag: bool) -> Result<(), Failed> {
    let current = cli.namespace().to_owned();
    let mut chosen: Option<String> = None;
    for argument in lease_arguments(&mut cli.command) {
        let (namespace, name) = split(argument, &current, has_namespace_flag)?;
        let first = chosen.get_or_insert_with(|| namespace.to_owned());
        if first != namespace {
            return Err(Failed::Usage(format!("the leases are in different namespaces: {first} and {namespace}"))
                .hint("a command works in one namespace; use the same NAMESPACE/ before each name, or use -n"));
        }
        *argument = name.to_owned();
    }
    if chosen.is_some() {
        cli.global.namespace = chosen;
    }
    Ok(())
}

/// Returns the namespace and the name. A malformed argument stays whole, so that it is rejected as an invalid name.
fn split<'a>(argument: &'a str, current: &'a str, has_namespace_flag: bool) -> Result<(&'a str, &'a str), Failed> {
    let parts = argument.split_once('/').filter(|(_, name)| !name.is_empty() && !name.contains('/'));
    let Some((prefix, name)) = parts.filter(|(prefix, _)| is_namespace(prefix)) else { return Ok((current, argument)) };
    match (read::KINDS.contains(&prefix), has_namespace_flag) {
        _ if prefix == current => Ok((current, name)),
        (false, false) => Ok((prefix, name)),
        (true, true) => Ok((current, name)),
        (true, false) => Err(Failed::Usage(format!(
            "{argument} is ambiguous: {prefix} can be a namespace or, as in kubectl, the resource type"
        ))
        .hint("specify the namespace with -n")),
        (false, true) => {
            Err(Failed::Usage(format!("{argument} is in the namespace {prefix}, but -n specifies {current}"))
                .hint("remove -n, or make the two agree"))
        }
    }
}

fn is_namespace(text: &str) -> bool {
    (1..=MAX_NAMESPACE_BYTES).contains(&text.len())
        && text.trim_matches('-') == text
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Returns the arguments that refer to leases, after removing kubectl's resource type from `get` and `delete`.
fn lease_arguments(command: &mut Command) -> Vec<&mut String> {
    match command {
        Command::Get(args) => {
            args.what = read::names(&args.what);
            args.what.iter_mut().chain(&mut args.list.subleases_of).collect()
        }
        Command::Delete(args) => {
            args.names = read::names(&args.names);
            args.names.iter_mut().collect()
        }
        Command::List(args) => args.subleases_of.iter_mut().collect(),
        Command::Watch(args) => args.name.iter_mut().chain(&mut args.subleases_of).collect(),
        Command::Exec(args) => args.names.iter_mut().collect(),
        Command::Renew(args) => args.name.iter_mut().collect(),
        Command::Heartbeat(args) => args.name.iter_mut().collect(),
        Command::Can(args) => args.name.iter_mut().collect(),
        Command::Jobs(args) => args.name_mut().into_iter().collect(),
        Command::Acquire(args) => vec![&mut args.name],
        Command::Release(args) => vec![&mut args.name],
        Command::Revoke(args) => vec![&mut args.name],
        Command::Yield(args) => vec![&mut args.name],
        Command::History(args) => args.name.iter_mut().collect(),
        Command::Why(args) => vec![&mut args.name],
        Command::Shards(args) => vec![&mut args.name],
        Command::Cron(args) => vec![&mut args.name],
        Command::Elect(args) => vec![&mut args.name],
        Command::Fence(Fence::Postgresql { name, .. }) => vec![name],
        Command::Apply(_)
        | Command::Groups(_)
        | Command::Guard(_)
        | Command::Nodes(_)
        | Command::Top(_)
        | Command::Mcp(_)
        | Command::Whoami
        | Command::Cluster(_)
        | Command::Context(_)
        | Command::Kubeconfig(_)
        | Command::Kubernetes(_)
        | Command::Version
        | Command::Completions { .. } => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// Returns the leases of a command line, in a context with the namespace `saved`.
    fn leases(line: &str) -> Result<String, Failed> {
        let mut cli = Cli::try_parse_from(["tenure"].into_iter().chain(line.split(' '))).unwrap();
        let has_namespace_flag = cli.global.namespace.is_some();
        cli.global.namespace.get_or_insert_with(|| "saved".into());
        resolve(&mut cli, has_namespace_flag)?;
        Ok(format!("{cli:?}"))
    }

    #[test]
    fn qualified_name_equals_the_namespace_flag_in_every_command() {
        let commands = "get @,get lease @ @:1,get --subleases-of @,list --subleases-of @,watch @,\
            watch --subleases-of @,delete @,exec @ -- ls a/b,renew @ --token 1,heartbeat @,can get @,acquire @,\
            release @ --token 1,revoke @,yield @:3,history @,why @,shards @ --count 1 -- ls,cron @ */5 -- ls,elect @,\
            fence postgresql @ --table t,jobs run @,jobs pause @,jobs resume @,jobs cancel @,jobs skip @,jobs ack @";
        for command in commands.split(',') {
            let expected = leases(&format!("-n shop {}", command.replace('@', "job"))).unwrap();
            let qualified = command.replace('@', "shop/job");
            assert_eq!(leases(&qualified).unwrap(), expected);
            assert_eq!(leases(&format!("-n shop {qualified}")).unwrap(), expected);
            assert!(leases(&format!("-n other {qualified}")).is_err(), "{command}");
        }
    }

    #[test]
    fn bare_name_keeps_its_namespace() {
        assert!(leases("exec shop/a b -- ls").is_err() && leases("delete a shop/b").is_err());
        assert_eq!(leases("delete saved/a b").unwrap(), leases("delete a b").unwrap());
    }

    #[test]
    fn resource_type_is_never_guessed_to_be_a_namespace() {
        assert_eq!(leases("get leases/a").unwrap(), leases("get a").unwrap());
        assert_eq!(leases("get shop/lease").unwrap(), leases("get -n shop lease lease").unwrap());
        assert_eq!(leases("history -n shop lease/a").unwrap(), leases("history shop/a").unwrap());
        assert!(leases("acquire leases/a").is_err());
    }

    #[test]
    fn malformed_argument_stays_whole() {
        for argument in ["/a", "a/", "a/b/c", "No/name", "./script", "a-/b"] {
            assert_eq!(split(argument, "default", false).unwrap(), ("default", argument));
        }
    }
}
