//! The `tenure` command line: parses the arguments, connects one client, runs one command and returns an exit code that
//! scripts can rely on.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "`exec` is left out, and others share its parts"))]
#![warn(clippy::print_stdout, clippy::print_stderr, reason = "these macros panic at a closed pipe")]

mod args;
mod base;
mod commands;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod manifest;
mod output;
mod process;
mod supervise;

use std::{process::ExitCode, time::Duration};

use clap::CommandFactory as _;
use tenure_client::{Client, v1::list_request::Kind};

use crate::{
    args::{
        Cli, Command, qualified,
        registration::Registration,
        unanswered,
        without_effect::{ForNewLeases, has_no_output},
    },
    base::{
        command,
        fail::{Failed, exec_code},
        note::note,
    },
    commands::{
        access, apply, cluster, context, cron, elect, exec, fence, heartbeat, history, hold, jobs, kubeconfig,
        kubernetes, mcp, nodes, read, revoke, shards, top, yielding,
    },
    output::print::Printer,
    process::signals::{self, Inherited},
};

/// The time that the client may take at the end to release, in the background, what interrupted requests were granted.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The default `--timeout` of `cluster add-member`, since a new replica may have gigabytes to fetch.
const ADD_MEMBER_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the program with the arguments of this process, and returns its exit code.
pub fn main() -> ExitCode {
    // `tenure exec` starts this program again in its child process. Users never type this word.
    #[cfg(target_os = "linux")]
    if std::env::args_os().nth(1).is_some_and(|word| word == process::child::SHIM) {
        return process::child::shim(std::env::args_os().skip(2));
    }
    // So does `tenure elect`, for each run of its check.
    if let [_, word, command] = &std::env::args_os().collect::<Vec<_>>()[..]
        && let Some(code) = elect::supervisor::run_if_requested(word, command)
    {
        return code;
    }
    match start(Cli::read()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failed) => failed.report(),
    }
}

fn start(mut cli: Cli) -> Result<(), Failed> {
    if let Command::Completions { shell } = cli.command {
        // The generator panics if its output is closed, so it writes into memory.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "tenure", &mut script);
        return Printer::new(None).text(&String::from_utf8_lossy(&script));
    }
    if let Command::Version = cli.command {
        return Printer::new(None).line(&format!("tenure {}", tenure_text::version::printed()));
    }
    if let Command::Cron(args @ cron::CronArgs { next: Some(count), .. }) = &cli.command {
        return cron::print_next(Printer::new(cli.global.output), args, *count);
    }
    if let Command::Context(command) = &cli.command {
        return context::run(Printer::new(cli.global.output), command, &cli.global);
    }
    let is_about_nodes = cli.is_about_nodes();
    // A printed command gets the rest from the same context.
    command::set_cluster(cli.global.cluster_flags());
    let has_namespace_flag = cli.global.namespace.is_some();
    if let Command::Apply(args) = &mut cli.command {
        args.is_namespace_given = has_namespace_flag;
    }
    context::complete(&mut cli.global, is_about_nodes)?;
    if let Err(failed) = qualified::resolve(&mut cli, has_namespace_flag).and_then(|()| cli.check_duration()) {
        let is_exec = matches!(cli.command, Command::Exec(_));
        return Err(if is_exec { failed.with_code(exec_code::NOT_RUN) } else { failed });
    }
    if let Command::Fence(command) = &cli.command {
        return fence::print(Printer::new(cli.global.output), cli.namespace(), command);
    }
    // Must run while there is only one thread.
    let inherited = Inherited::set_aside()?;
    if !matches!(
        cli.command,
        Command::Exec(_)
            | Command::Shards(_)
            | Command::Cron(_)
            | Command::Acquire(_)
            | Command::Elect(_)
            | Command::Heartbeat(_)
            | Command::Guard(_)
            | Command::Top(_)
            | Command::Mcp(_)
    ) {
        signals::handle_as_init()?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reads_stdin = matches!(cli.command, Command::Mcp(_));
    let done = runtime.block_on(run(cli, inherited));
    if reads_stdin {
        // A read of stdin cannot be cancelled, and a runtime that is dropped would wait for it.
        runtime.shutdown_background();
    }
    done
}

async fn run(cli: Cli, inherited: Inherited) -> Result<(), Failed> {
    let namespace = cli.namespace().to_owned();
    let Cli { global, command } = cli;
    let printer = Printer::new(global.output);
    if let Command::Kubernetes(command) = command {
        return kubernetes::run(printer, &global, command).await;
    }
    let mut builder = Client::builder().endpoints(global.endpoints()).discover(global.discover);
    if let Some(tls) = global.tls().map_err(Failed::Usage)? {
        builder = builder.tls(tls);
    }
    if let Some(file) = &global.token_file {
        builder = builder.token_file(file);
    }
    let timeout = global
        .timeout
        .or_else(|| matches!(command, Command::Cluster(args::Cluster::AddMember { .. })).then_some(ADD_MEMBER_TIMEOUT));
    if let Some(timeout) = timeout {
        builder = builder.request_timeout(timeout);
    }
    if let Some(notice) = unanswered::notice(&command) {
        builder = builder.on_silence(notice);
    }
    // A watchdog has the flags of the command that has warned already, and acquires no lease.
    let is_watchdog = std::env::args_os().next().is_some_and(|name| name == supervise::rules::WATCHDOG_NAME);
    let registration =
        if is_watchdog { Registration::NoLease } else { Registration::of(&command, std::process::id() == 1) };
    let client = builder.guarded(registration == Registration::Registers).build()?;
    if let Command::Kubeconfig(args) = command {
        return kubeconfig::print(&client, printer, &namespace, &global, args).await;
    }
    registration.report(&client, &command);
    if !is_watchdog && global.output.is_some() && has_no_output(&command) {
        note("warning: --output has no effect on this command; remove it");
    }
    let flags = ForNewLeases::of(&command).filter(|_| !is_watchdog);
    let comparing = flags.map(|flags| tokio::spawn(flags.compare(client.clone(), namespace.clone())));
    let done = dispatch(&client, printer, &namespace, command, inherited).await;
    unanswered::suppress();
    if let Some(comparing) = comparing.filter(|_| done.is_ok()) {
        let _ = tokio::time::timeout(SETTLE_TIMEOUT, comparing).await;
    }
    // A request that was interrupted may still be granted, and then nobody would release the lease.
    let _ = tokio::time::timeout(SETTLE_TIMEOUT, client.settled()).await;
    done
}

async fn dispatch(
    client: &Client,
    printer: Printer,
    namespace: &str,
    command: Command,
    inherited: Inherited,
) -> Result<(), Failed> {
    match command {
        Command::Get(args) => read::get(client, printer, namespace, args).await,
        Command::List(args) => read::list(client, printer, namespace, args).await,
        Command::Acquire(args) => hold::acquire(client, printer, namespace, args).await,
        Command::Renew(args) => hold::renew(client, printer, namespace, args).await,
        Command::Release(args) => hold::release(client, printer, namespace, args).await,
        Command::Revoke(args) => revoke::revoke(client, printer, namespace, args).await,
        Command::Yield(args) => yielding::run(client, printer, namespace, args).await,
        Command::Watch(args) => read::watch(client, printer, namespace, args).await,
        Command::Apply(args) => apply::apply(client, printer, namespace, args).await,
        Command::Delete(args) => commands::delete::delete(client, printer, namespace, args).await,
        Command::History(args) => history::history(client, printer, namespace, args).await,
        Command::Why(args) => commands::why::why(client, printer, namespace, args).await,
        Command::Exec(args) => exec::exec(client, namespace, args, inherited).await,
        Command::Shards(args) => shards::shards(client, namespace, args, inherited).await,
        Command::Cron(args) => cron::cron(client, namespace, args, inherited).await,
        Command::Jobs(args) => jobs::jobs(client, printer, namespace, args).await,
        Command::Groups(scope) => jobs::list(client, printer, namespace, scope, Kind::Group).await,
        Command::Elect(args) => elect::elect(client, printer, namespace, args).await,
        Command::Heartbeat(args) => heartbeat::heartbeat(client, printer, namespace, args).await,
        Command::Guard(args) => commands::guard::guard(client, args).await,
        Command::Nodes(args) => nodes::nodes(client, printer, namespace, args).await,
        Command::Top(args) => top::top(client, namespace, args).await,
        Command::Mcp(args) => mcp::serve(client, namespace, args).await,
        Command::Whoami => access::whoami(client, printer).await,
        Command::Can(args) => access::can(client, printer, namespace, args).await,
        Command::Cluster(command) => cluster::run(client, printer, command).await,
        Command::Context(_)
        | Command::Fence(_)
        | Command::Kubeconfig(_)
        | Command::Kubernetes(_)
        | Command::Version
        | Command::Completions { .. } => Ok(()),
    }
}
