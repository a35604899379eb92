//! Fuzz campaigns: `cargo run --profile fuzz -p tenure-fuzz -- TARGET|all --seconds N`, or `just fuzz` for a campaign
//! that is guided by coverage.
//!
//! The last line has the counts. The exit code is 1 if an input broke something. The program writes such an input into
//! the committed corpus at once. There it fails `.ci/run fuzz` until the mistake is fixed, and it stays forever. Inputs
//! that reached new code go to the folder of build results, from which `--distil` takes the best into the committed
//! corpus.

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use tenure_fuzz::{
    ALL, Target,
    campaign::{self, Budget, Campaign, Tally},
    corpus,
    targets::seeds,
};

/// The greatest number of `seen-…` inputs in a committed corpus.
const MAX_SEEN_INPUTS: usize = 48;
/// The greatest length of a `seen-…` input in a committed corpus.
const MAX_SEEN_LENGTH: usize = 1_500;

/// Runs fuzz campaigns against everything that reads input of clients, replicas, disks and people.
#[derive(Parser)]
struct Args {
    /// The name of a target, or `all`.
    target: String,
    /// The duration of the campaign against each target.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// The seed of all random choices. The same seed repeats a campaign, except for the moment at which it ends.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Runs no campaign. Adds inputs that campaigns have found to the committed corpora, but only those that reach new
    /// code.
    #[arg(long)]
    distil: bool,
    /// Runs no campaign. Writes the valid inputs that are missing in the committed corpora.
    #[arg(long)]
    seeds: bool,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let targets: Vec<&Target> =
        ALL.iter().filter(|target| args.target == "all" || args.target == target.name).collect();
    if targets.is_empty() {
        let names: Vec<_> = ALL.iter().map(|target| target.name).collect();
        eprintln!("there is no target {:?}; use one of {}, or all", args.target, names.join(", "));
        return ExitCode::from(2);
    }
    let done = if args.seeds {
        targets.iter().try_for_each(|target| write_seeds(target)).map(|()| true)
    } else if args.distil {
        targets.iter().try_for_each(|target| distil(target)).map(|()| true)
    } else {
        fuzz(&args, &targets)
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs a campaign against each target, and tells whether nothing was broken.
fn fuzz(args: &Args, targets: &[&Target]) -> std::io::Result<bool> {
    let mut total = Tally::default();
    let mut broken = 0;
    for target in targets {
        let tally = Campaign::begin(target, args.seed, true)?.run(Budget::Time(Duration::from_secs(args.seconds)))?;
        let of =
            |(taken, counted): (usize, usize)| if counted == 0 { String::new() } else { format!(", {taken} branches") };
        println!(
            "{:<10} {:>9} inputs, {:>2} % valid, {:>4} new{}, {} violations",
            target.name,
            tally.inputs,
            tally.valid * 100 / tally.inputs.max(1),
            tally.kept,
            of(tally.branches),
            tally.violations.len()
        );
        for (violation, input) in tally.violations.values() {
            let path = corpus::save(&corpus::committed(target), "broke", input)?;
            println!("    {violation}\n    caused by {}", path.display());
        }
        broken += tally.violations.len();
        total.inputs += tally.inputs;
        total.valid += tally.valid;
        total.kept += tally.kept;
        total.branches.1 = tally.branches.1;
    }
    let guided =
        if total.branches.1 == 0 { "blind".to_owned() } else { format!("guided by {} counters", total.branches.1) };
    println!(
        "fuzz: {} targets, {} inputs ({} % valid), {} new corpus entries, {broken} violations; seed {}, {guided}",
        targets.len(),
        total.inputs,
        total.valid * 100 / total.inputs.max(1),
        total.kept,
        args.seed
    );
    Ok(broken == 0)
}

/// Replaces the `seen-…` inputs of a committed corpus by the best ones of it and of the scratch folder.
fn distil(target: &Target) -> std::io::Result<()> {
    let folder = corpus::committed(target);
    let mut inputs = corpus::load(&folder)?;
    inputs.extend(corpus::load(&corpus::scratch(target))?);
    inputs.retain(|input| !input.name.starts_with("seen-") || input.bytes.len() <= MAX_SEEN_LENGTH);
    let all = inputs.len();
    let (seen, kept): (Vec<_>, Vec<_>) =
        campaign::distil(target, inputs).into_iter().partition(|input| input.name.starts_with("seen-"));
    for old in corpus::load(&folder)?.iter().filter(|input| input.name.starts_with("seen-")) {
        std::fs::remove_file(folder.join(&old.name))?;
    }
    for input in seen.iter().take(MAX_SEEN_INPUTS) {
        corpus::save(&folder, "seen", &input.bytes)?;
    }
    println!("{:<10} {} of {all} inputs", target.name, kept.len() + seen.len().min(MAX_SEEN_INPUTS));
    Ok(())
}

/// Writes the valid inputs of a target that its committed corpus does not have yet.
fn write_seeds(target: &Target) -> std::io::Result<()> {
    let folder = corpus::committed(target);
    std::fs::create_dir_all(&folder)?;
    for (name, bytes) in seeds::of(target) {
        let path = folder.join(format!("valid-{name}"));
        if !path.exists() {
            std::fs::write(&path, bytes)?;
        }
    }
    Ok(())
}
