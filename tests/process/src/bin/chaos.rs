//! Injects faults into clusters of real processes: `chaos list`, `chaos run NAME`, `chaos all`. A run makes hosts in
//! network namespaces, and removes them in any case. The next run removes those of a run that was killed.

use std::{
    io::{self, Write as _},
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use tenure_tests::{
    chaos::{self, Need, Plan, Scenario, campaign, fleet::Job, user, workers},
    clock, faketime,
    kube::Library,
    netns,
};

/// Runs real clusters and real users with one kind of fault.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Subcommand)]
enum Sub {
    /// Prints all scenarios.
    List {
        /// Prints the table of docs/contributing/chaos.md.
        #[arg(long)]
        markdown: bool,
    },
    /// Runs one scenario, and ends with a line that has its result.
    Run {
        /// The name of the scenario. See `list`.
        name: String,
        #[command(flatten)]
        how: How,
        /// The process that made the hosts; set by the outer process.
        #[arg(long, hide = true)]
        owner: Option<u32>,
    },
    /// Runs all scenarios one after the other, each in a process of its own, and ends with a line that has the counts.
    All {
        #[command(flatten)]
        how: How,
        /// The number of times that each scenario runs, each time with the next seed.
        #[arg(long, default_value_t = 1)]
        times: u64,
        /// Runs only these scenarios, separated by commas.
        #[arg(long, value_delimiter = ',')]
        only: Vec<String>,
    },
    /// Runs one user. A run starts these processes.
    #[command(hide = true)]
    User {
        /// The configuration of the user as JSON.
        orders: String,
    },
    /// Runs one worker of the scenario `sharing`, which starts these processes.
    #[command(hide = true)]
    Worker {
        /// The configuration of the worker as JSON.
        orders: String,
    },
    /// Works on a shard or does a scheduled run. `tenure shards` and `tenure cron` start these processes.
    #[command(hide = true)]
    Job(Job),
}

#[derive(clap::Args, Clone, Copy)]
struct How {
    /// Repeats the choices of the harness and of the users. The default is a fresh seed. The machine makes choices of
    /// its own.
    #[arg(long)]
    seed: Option<u64>,
    /// The time for which faults happen, in seconds. Before and after that the cluster runs without faults.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The number of replicas.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(3..=5))]
    replicas: u64,
    /// The round trip between replicas. Users have no delay.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=500))]
    round_trip_ms: u16,
}

fn main() -> ExitCode {
    let result = match Args::parse().command {
        Sub::List { markdown } => {
            // A reader such as `head` may have closed the pipe.
            let _ = io::stdout().write_all(if markdown { chaos::table() } else { list() }.as_bytes());
            Ok(ExitCode::SUCCESS)
        }
        Sub::Run { name, how, owner } => find(&name).and_then(|scenario| one(scenario, how, owner)),
        Sub::All { how, times, only } => all(how, times, &only),
        Sub::User { orders } => use_it(&orders),
        Sub::Worker { orders } => work(&orders),
        Sub::Job(job) => do_job(job),
    };
    result.unwrap_or_else(|error| {
        eprintln!("chaos: {error:#}");
        ExitCode::FAILURE
    })
}

fn list() -> String {
    chaos::all()
        .map(|scenario| format!("{:<30} {}\n{:<30}   {}\n", scenario.name, scenario.what, "", scenario.must))
        .collect()
}

fn find(name: &str) -> anyhow::Result<&'static Scenario> {
    chaos::find(name).with_context(|| format!("there is no scenario {name}: see `chaos list`"))
}

fn fresh() -> u64 {
    clock::now() % 1_000_000
}

fn all(how: How, times: u64, only: &[String]) -> anyhow::Result<ExitCode> {
    let scenarios = if only.is_empty() {
        chaos::all().collect()
    } else {
        only.iter().map(|name| find(name)).collect::<anyhow::Result<_>>()?
    };
    let campaign = campaign::Campaign {
        scenarios,
        times,
        seed: how.seed.unwrap_or_else(fresh),
        seconds: how.seconds,
        replicas: how.replicas,
        round_trip_ms: how.round_trip_ms,
    };
    Ok(if campaign.run()? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn one(scenario: &'static Scenario, how: How, owner: Option<u32>) -> anyhow::Result<ExitCode> {
    let seed = how.seed.unwrap_or_else(fresh);
    if owner.is_none() {
        chaos::sweep();
        let id = std::process::id();
        let hosts = netns::make_hub(id);
        if let Some(why) = missing(scenario, hosts.as_ref().err()) {
            netns::remove(id);
            println!("{} SKIPPED: {why}", scenario.name);
            return Ok(ExitCode::from(campaign::SKIPPED));
        }
        if let Ok(hub) = hosts {
            return inside(hub, scenario, How { seed: Some(seed), ..how });
        }
    }
    anyhow::ensure!(owner.is_some() || how.round_trip_ms == 0, "--round-trip-ms needs network namespaces, and so root");
    let plan =
        Plan { scenario, seed, seconds: how.seconds, replicas: how.replicas, round_trip_ms: how.round_trip_ms, owner };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let summary = runtime.block_on(chaos::run(plan));
    runtime.shutdown_timeout(Duration::from_secs(1));
    for wrong in &summary.wrong {
        println!("WRONG: {wrong}");
    }
    if !summary.passed() {
        println!("repeat with: {}", plan.command());
    }
    println!("{} seed={seed} replicas={} {summary}", scenario.name, plan.replicas);
    Ok(if summary.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the scenario in the namespace of the bridge, and removes what is left.
fn inside(hub: netns::Place, scenario: &Scenario, how: How) -> anyhow::Result<ExitCode> {
    let id = std::process::id();
    let mut command = hub.command(std::env::current_exe()?);
    command.args([
        "run",
        scenario.name,
        "--owner",
        &id.to_string(),
        "--seconds",
        &how.seconds.to_string(),
        "--replicas",
        &how.replicas.to_string(),
        &format!("--round-trip-ms={}", how.round_trip_ms),
    ]);
    if let Some(seed) = how.seed {
        command.args(["--seed", &seed.to_string()]);
    }
    // An interrupt reaches both processes. This one stays to clean up.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        let mut child =
            tokio::process::Command::from(command).kill_on_drop(true).spawn().context("cannot enter the namespace")?;
        let mut interrupted = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
        let mut terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            status = child.wait() => anyhow::Ok(Some(status?)),
            _ = interrupted.recv() => Ok(None),
            _ = terminated.recv() => Ok(None),
        }
    });
    netns::remove(id);
    let code = status?.and_then(|status| status.code()).and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Returns the first requirement of a scenario that this machine lacks.
fn missing(scenario: &Scenario, no_hosts: Option<&anyhow::Error>) -> Option<String> {
    scenario.needs.iter().find_map(|need| match need {
        Need::Hosts => {
            no_hosts.map(|why| format!("no hosts of its own: {why:#}")).or_else(|| lacks("nft", &["list", "ruleset"]))
        }
        Need::Mounts => lacks("losetup", &["--find"]),
        Need::Strace => lacks("strace", &["-e", "trace=none", "true"]),
        Need::Libraries(names) => {
            names.iter().find_map(|name| Library::install(name).err()).map(|why| format!("{why:#}"))
        }
        Need::Faketime => faketime::library().err().map(|why| format!("{why:#}")),
    })
}

fn lacks(program: &str, args: &[&str]) -> Option<String> {
    match Command::new(program).args(args).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Some(format!("{program}: {error}")),
    }
}

fn use_it(orders: &str) -> anyhow::Result<ExitCode> {
    let orders = serde_json::from_str(orders).context("orders are JSON")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(user::run(orders))?;
    Ok(ExitCode::SUCCESS)
}

fn work(orders: &str) -> anyhow::Result<ExitCode> {
    let orders = serde_json::from_str(orders).context("orders are JSON")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(workers::work(orders))?;
    Ok(ExitCode::SUCCESS)
}

fn do_job(job: Job) -> anyhow::Result<ExitCode> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(job.work())?;
    Ok(ExitCode::SUCCESS)
}
