//! Attacks real clusters and measures what a well-behaved client notices: `abuse list`, `abuse all`, `abuse NAME…`.

use std::{
    fs,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use clap::Parser;
use tenure_tests::abuse::{self, Plan, Row, Scenario, Secured};

/// Attacks a cluster with one client, peer or disk that does too much. Everybody else must hardly notice.
///
/// Starts three replicas for each attack, attacks them over loopback from a process of its own, and prints a table: the
/// slowest renewal of a client beside the attack, its failed calls, the leases that it lost, memory, the time until
/// service was back, and processes that ended. Exits with 1 if anything is beyond the yardstick.
#[derive(Parser)]
struct Args {
    /// The names of scenarios. `all` runs every scenario, and `list` prints them.
    #[arg(required = true)]
    what: Vec<String>,
    /// The length of each attack in seconds.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Attacks clusters with certificates. Everybody speaks TLS and has the certificate of a user, with a policy that
    /// allows what the attack needs. Only then can TLS itself be attacked.
    #[arg(long)]
    secure: bool,
    /// The number of clients in the attack `reconnecting-clients`. There are fewer if the limit of open files demands
    /// it.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Writes the table to this file as JSON, too.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// The folder of `tenured`. The default is the profile of this program, which is built when it is missing or stale.
    #[arg(long, value_name = "DIR")]
    bin_dir: Option<PathBuf>,
    /// Prints the table of docs/contributing/abuse.md. Goes with `list`.
    #[arg(long)]
    markdown: bool,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let words: Vec<&str> = args.what.iter().map(String::as_str).collect();
    let result = match words[..] {
        ["list"] => {
            // A reader such as `head` may have closed the pipe.
            let _ = io::stdout().write_all(if args.markdown { abuse::markdown() } else { list() }.as_bytes());
            Ok(ExitCode::SUCCESS)
        }
        // A run starts the attacking process with its orders.
        ["attack", orders] => abuse::attacks::perform(orders).map(|report| {
            println!("{report}");
            ExitCode::SUCCESS
        }),
        ["all"] => run(&args, abuse::ALL.iter().collect()),
        _ => words
            .iter()
            .map(|name| find(name, args.secure))
            .collect::<anyhow::Result<_>>()
            .and_then(|scenarios| run(&args, scenarios)),
    };
    result.unwrap_or_else(|error| {
        eprintln!("abuse: {error:#}");
        ExitCode::FAILURE
    })
}

fn list() -> String {
    let entry = |Scenario { name, what, must, secured, .. }: &Scenario| {
        let only = if *secured == Secured::Only { "only with --secure: " } else { "" };
        let must = if must.is_empty() { String::new() } else { format!("{:<32}must hold: {must}\n", "") };
        format!("{name:<26} {only}{what}\n{must}")
    };
    abuse::ALL.iter().map(entry).collect()
}

fn find(name: &str, secure: bool) -> anyhow::Result<&'static Scenario> {
    let scenario = abuse::find(name).with_context(|| format!("there is no scenario {name}: see `abuse list`"))?;
    ensure!(
        secure || scenario.secured != Secured::Only,
        "{} attacks TLS, which only a secured cluster has: add --secure",
        scenario.name
    );
    Ok(scenario)
}

fn run(args: &Args, scenarios: Vec<&'static Scenario>) -> anyhow::Result<ExitCode> {
    if let Some(dir) = &args.bin_dir {
        ensure!(dir.join("tenured").is_file(), "there is no tenured in {}", dir.display());
    }
    let mut rows: Vec<Row> = Vec::new();
    for scenario in scenarios {
        let plan = Plan {
            scenario,
            seconds: args.seconds,
            bin_dir: args.bin_dir.clone(),
            secure: args.secure,
            clients: usize::try_from(args.clients)?,
        };
        // Each run has a runtime of its own, so that no task is left over.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let row = runtime.block_on(abuse::run(&plan));
        runtime.shutdown_timeout(Duration::from_secs(1));
        println!("{}: {}", row.name, row.verdict());
        rows.push(row);
        if let Some(file) = &args.json {
            fs::write(file, serde_json::to_string_pretty(&rows)?)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    print!("{}", abuse::table(&rows));
    Ok(if rows.iter().all(Row::passed) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
