//! Makes the storage of real `tenured` processes fail: `tests/run storage --layer all`.
//!
//! Ends with a line that has the counts, and with exit code 1 if anything was violated. A violation prints the command
//! that repeats its round.

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use tenure_tests::{
    clock,
    storage::{self, Counts, LAYERS, Layer},
};

/// Kills, damages and starves the storage of `tenured`, and looks for acknowledged data that is gone.
#[derive(Parser)]
struct Args {
    /// The kind of fault: failpoints, bitflips, truncation, eio, enospc, slow, powerloss, grid, or all.
    #[arg(long, default_value = "all")]
    layer: String,
    /// The seed of the first round. Each further round has the next seed. The default is taken from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// The number of rounds of each layer. The default makes everything that can fail fail at least once.
    #[arg(long)]
    rounds: Option<u64>,
    /// Begins no further round of a layer after this many seconds.
    #[arg(long)]
    within: Option<u64>,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let args = Args::parse();
    let layers = match args.layer.as_str() {
        "all" => LAYERS.to_vec(),
        name => match name.parse::<Layer>() {
            Ok(layer) => vec![layer],
            Err(error) => {
                eprintln!("storage: {error}");
                return ExitCode::FAILURE;
            }
        },
    };
    let seed = args.seed.unwrap_or_else(|| clock::now() / 1_000_000);
    println!("seed {seed}");
    let begun = clock::now();
    let mut all = Counts::default();
    for layer in layers {
        let counts = storage::campaign(
            layer,
            seed,
            args.rounds.unwrap_or_else(|| layer.rounds()),
            args.within.map(Duration::from_secs),
        )
        .await;
        all += counts;
    }
    println!("storage, seed {seed}: {all}, {:.0} s", clock::since(begun).as_secs_f64());
    if all.violations == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
