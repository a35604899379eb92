//! `tenured`: runs replicas and checks them. The library decides everything that can be decided without a process.

#![warn(clippy::print_stdout, clippy::print_stderr, reason = "these macros panic at a closed pipe")]

mod args;
mod cert;
mod cert_secrets;
mod dev;
mod file_modes;
mod issued;
mod kubeconfig;
mod log_lines;
mod marker;
mod pod_api;
mod probe;
mod restore;
mod revoke;
mod secrets;
mod serve;
mod token;
mod unit;

use std::process::ExitCode;

use args::{Args, CertCommand, Command};
use clap::Parser;
use tenure_server::check::Verdict;
use tenure_text::{errln, out, outln};

/// The allocator. A replica does 11 to 32 % more operations a second with it than with the C library's
/// (docs/decisions/threads.md).
#[cfg(not(target_os = "macos"))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) fn main() -> ExitCode {
    tenure_text::print::exit_code("tenured", run())
}

fn run() -> ExitCode {
    let args = Args::parse();
    // The kernel would back the allocator's sparse segments with 2 MiB pages, which costs an idle replica 40 MB. If the
    // kernel has no such setting, nothing is lost.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    file_modes::restrict_new_files();
    let result = match args.command {
        Command::Version => {
            outln!("tenured {}", tenure_text::version::printed());
            Ok(())
        }
        Command::Cert(CertCommand::Files(command)) => cert::run(&command),
        Command::Cert(CertCommand::Secrets(command)) => cert_secrets::run(&command),
        Command::Marker { name, entries } => marker::run(&name, &entries),
        Command::Token(command) => token::run(&command),
        Command::CheckPolicy(command) => return check_policy(&command),
        Command::Dev(dev) => dev::run(&dev),
        Command::Serve(serve) => serve::run(serve),
        Command::Check { backup: Some(file), .. } => return restore::check(&file),
        Command::Check { data_dir, .. } => return check(&data_dir.expect("the command line has it without --backup")),
        Command::CheckConfig { config } => serve::check_config(&config),
        Command::Restore(command) => restore::restore(command),
        Command::Recover(command) => restore::recover(&command),
        Command::Health { addr, timeout } => probe::ready(&addr, timeout.into()),
    };
    let (last_line, code) = match result {
        Ok(()) => (String::new(), ExitCode::SUCCESS),
        Err(error) => (format!("tenured: {error:#}\n"), ExitCode::FAILURE),
    };
    tenure_server::log_queue::finish_with(&last_line);
    code
}

/// Prints what a policy says. The exit code tells whether it allows what was asked.
fn check_policy(command: &args::CheckPolicy) -> ExitCode {
    let args::CheckPolicy { config, who, holder, verb, lease } = command;
    match tenure_server::explain_policy(config, who, verb, lease.as_deref(), holder.as_deref()) {
        Ok(Ok(reason)) => {
            outln!("yes: {reason}");
            ExitCode::SUCCESS
        }
        Ok(Err(missing)) => {
            outln!("no: {missing}");
            ExitCode::FAILURE
        }
        Err(error) => {
            errln!("tenured: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Prints the report on a data directory. The exit code tells whether anything is damaged or was not there to verify.
fn check(data_dir: &std::path::Path) -> ExitCode {
    let report = tenure_server::check::data_dir(data_dir);
    out!("{report}");
    match report.verdict() {
        Verdict::Sound => ExitCode::SUCCESS,
        Verdict::Degraded | Verdict::Refused => ExitCode::FAILURE,
        Verdict::Unknown => ExitCode::from(2),
    }
}
