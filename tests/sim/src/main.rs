//! `tenure-sim` runs whole clusters in one process and in simulated time. The same seed gives the same run.
//!
//! The servers, openraft, tonic and the SDK are the real ones. Network, disk, clocks and randomness are simulated.

mod bugs;
mod campaign;
mod clock;
mod costs;
mod deaths;
mod direct_calls;
mod disk;
mod distant_replicas;
mod durability;
mod entry_rules;
mod faults;
mod find_bugs;
mod from_table;
mod front_end;
mod intruder;
mod kernel;
mod late_answers;
mod links;
mod liveness;
mod mode;
mod net;
mod observer;
mod operator;
mod overload;
mod panics;
mod plan;
mod procedures;
mod process;
mod proxy;
mod queues;
mod reads;
mod replica;
mod returning_waiter;
mod reversions;
mod run;
mod run_state;
mod trace;
mod users;
mod verdict;
mod vote_loss_trap;
mod work;
mod world;
mod writes;

use std::{ops::Range, path::PathBuf, process::ExitCode};

use clap::Parser;
use tracing_subscriber::{EnvFilter, Layer as _, layer::SubscriberExt as _, util::SubscriberInitExt as _};

use crate::mode::Mode;

// `tenured` has the same allocator. Allocations take a tenth of the time of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs whole clusters in simulated time, one for each seed.
#[derive(Parser)]
#[command(group = clap::ArgGroup::new("what").required(true))]
struct Args {
    /// Runs this seed. Fails if anything was violated.
    #[arg(long, group = "what")]
    seed: Option<u64>,
    /// Runs the seeds from A up to, but not including, B, each in a process of its own. Fails if one of them fails, or
    /// if all of them together missed something that they must see.
    #[arg(long, group = "what", value_parser = campaign::range)]
    seeds: Option<Range<u64>>,
    /// Runs the seeds of a file, one a line. A `#` begins a comment.
    #[arg(long, group = "what")]
    regressions: Option<PathBuf>,
    /// Makes each of the mistakes that this build contains, and runs seeds until one finds it. Fails if one is not
    /// found.
    #[arg(long, group = "what")]
    bugs: bool,
    /// Runs a cluster whose replicas are this many milliseconds from each other, one way, with timing that fits, and
    /// cuts off its raft leader.
    #[arg(long, group = "what", value_name = "MS")]
    far: Option<u64>,
    /// Chooses the kind of run. Goes with `--seed`, `--seeds` and `--regressions`.
    #[arg(long, value_enum, default_value_t = Mode::Safety)]
    mode: Mode,
    /// Keeps the default timing, which follows the measured round trip. Goes with `--far`.
    #[arg(long)]
    untimed: bool,
    /// Makes this mistake. Goes with `--seed` and `--seeds`.
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// Limits the number of seeds for each mistake. Goes with `--bugs`.
    #[arg(long, value_name = "N")]
    within_seeds: Option<u64>,
    /// Tries the seeds of this file first. Each line has the name of a mistake and a seed. Goes with `--bugs`.
    #[arg(long, value_name = "FILE")]
    known: Option<PathBuf>,
    /// Searches only for the mistakes that break these guarantees or have these names, as in `G1,G5,bug_no_floor`, and
    /// runs no seed without a mistake. Goes with `--bugs`.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    only: Vec<String>,
    /// Lets a test of the lease table find a mistake instead of the simulation, where one is known. Goes with `--bugs`.
    #[arg(long)]
    quick: bool,
    /// Sets the number of processes at a time. Goes with `--seeds` and `--bugs`.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Starts no further seed after this many seconds. Goes with `--seeds`.
    #[arg(long)]
    within: Option<u64>,
    /// Prints the log lines of all replicas and clients. Goes with `--seed` and `--far`.
    #[arg(long)]
    verbose: bool,
    /// Writes every line of the trace to this file. Goes with `--seed`.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Writes the history to this file. A violated history is written in any case. Goes with `--seed`.
    #[arg(long)]
    history: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tenure-sim: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> anyhow::Result<bool> {
    if let Some(bug) = &args.bug {
        bugs::choose(bug)?;
    }
    if let Some(ms) = args.far {
        log_lines(args.verbose)?;
        return distant_replicas::run(std::time::Duration::from_millis(ms), !args.untimed).map(|()| true);
    }
    match (args.seed, args.seeds, args.regressions) {
        (Some(seed), _, _) => one(args.mode, seed, args.verbose, args.trace.as_deref(), args.history),
        (_, Some(seeds), _) => campaign::run(args.mode, seeds.collect(), args.jobs, args.within, true),
        (_, _, Some(file)) => {
            campaign::listed(&file).and_then(|seeds| campaign::run(args.mode, seeds, args.jobs, args.within, false))
        }
        _ => find_bugs::run(args.jobs, args.within_seeds, args.known.as_deref(), &args.only, args.quick),
    }
}

fn one(
    mode: Mode,
    seed: u64,
    verbose: bool,
    trace: Option<&std::path::Path>,
    history: Option<PathBuf>,
) -> anyhow::Result<bool> {
    log_lines(verbose)?;
    let run = mode.run(seed, trace)?;
    verdict::print(mode, &run, history)
}

/// Listens to the log lines of the run, and prints them if `verbose` is set.
fn log_lines(verbose: bool) -> anyhow::Result<()> {
    let quiet = "debug,h2=info,hyper_util=info,tower=info,turmoil=info";
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| quiet.into());
    // The subscriber starts on a thread of its own. A hash map that is made on this thread would change the seeds of
    // all later ones, and so the run.
    let started = std::thread::spawn(move || {
        let printer =
            verbose.then(|| tracing_subscriber::fmt::layer().without_time().with_filter(EnvFilter::new(filter)));
        tracing_subscriber::registry().with(reversions::layer()).with(printer).init();
    })
    .join();
    anyhow::ensure!(started.is_ok(), "cannot write log lines");
    Ok(())
}
