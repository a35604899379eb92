//! Searches for every mistake that the code under test makes on purpose: one seed after the other, each in a process of
//! its own, until one finds it. A few seeds without any mistake must find nothing.

use std::{
    path::Path,
    process::{Command, Output},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use anyhow::{Context as _, ensure};

use crate::{
    bugs::{self, BUGS, Bug, FoundBy},
    mode::Mode,
    plan::Work,
    verdict::{BROKEN, MARK},
};

/// The seeds without a mistake, with every kind of work among them. They show that the build itself is sound.
const SEEDS_WITHOUT_BUG: [u64; 4] = [1, 2, 7, 8];

/// The result of the search for one mistake.
struct Search {
    bug: &'static Bug,
    /// The rules or the test that found it.
    by: Option<String>,
    /// The seed that found it, or 0.
    seed: u64,
    seeds: u64,
    most: u64,
}

/// Searches for all mistakes or `only` for some, each within its own number of seeds or `within`. Begins with the seeds
/// that are known to find it. A `quick` search takes the shortcuts.
///
/// # Errors
/// A process cannot be started.
pub(crate) fn run(
    jobs: usize,
    within: Option<u64>,
    known: Option<&Path>,
    only: &[String],
    quick: bool,
) -> anyhow::Result<bool> {
    ensure!(cfg!(tenure_bugs), "this build makes no mistakes on purpose: build it with {}", bugs::BUILD_WITH);
    let known = known.map(bugs::known).transpose()?.unwrap_or_default();
    let selected = bugs::selected(only)?;
    let (next, searches) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let result = thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1))
            .map(|_| {
                scope.spawn(|| -> anyhow::Result<()> {
                    while let Some(bug) = selected.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let first = known.iter().filter(|(name, _)| name == bug.name).map(|(_, seed)| *seed);
                        let one = match bug.shortcut().filter(|_| quick) {
                            Some(test) => lease_test(bug, test)?,
                            None => search(bug, first.collect(), within)?,
                        };
                        eprintln!("{}", one.text());
                        searches.lock().unwrap_or_else(PoisonError::into_inner).push(one);
                    }
                    Ok(())
                })
            })
            .collect();
        // The scope raises the panic of a worker at its end.
        workers.into_iter().try_for_each(|worker| worker.join().unwrap_or(Ok(())))
    });
    result?;
    let mut searches = searches.into_inner().unwrap_or_else(PoisonError::into_inner);
    searches.sort_by_key(|one| BUGS.iter().position(|bug| bug.name == one.bug.name));
    let mut failed_without_bug = 0;
    let without_bug = if only.is_empty() { &SEEDS_WITHOUT_BUG[..] } else { &[] };
    for seed in without_bug {
        failed_without_bug += u64::from(broken(&seed_with(None, *seed)?).is_some());
    }
    Ok(tell(&searches, without_bug.len(), failed_without_bug))
}

fn search(bug: &'static Bug, first: Vec<u64>, within: Option<u64>) -> anyhow::Result<Search> {
    let (work, rules, least, most) = match &bug.found_by {
        FoundBy::LeaseTest(test) => return lease_test(bug, test),
        FoundBy::Seeds(work, most) => (Some(*work), &[][..], 1, *most),
        FoundBy::Liveness(rule, most)
        | FoundBy::Procedures(rule, most)
        | FoundBy::Deaths(rule, most)
        | FoundBy::Overload(rule, most) => (None, std::slice::from_ref(rule), 1, *most),
        FoundBy::Rules { rules, least, of } => (None, *rules, *least, *of),
    };
    let most = within.unwrap_or(most);
    // The users of each kind of run do what the others leave out.
    let others = (1..).filter(|seed| work.is_none_or(|work| Work::of(*seed) == work) && !first.contains(seed));
    let has_rules = |by: &String| rules.iter().all(|rule| by.split(' ').any(|broken| broken == *rule));
    let mut seeds = 0;
    let mut finds = 0;
    for seed in first.iter().copied().chain(others).take(usize::try_from(most)?) {
        seeds += 1;
        if let Some(by) = broken(&seed_with(Some(bug), seed)?).filter(has_rules) {
            finds += 1;
            if finds == least {
                let by = if least == 1 { by } else { format!("{}, {least} times", rules.join(" ")) };
                return Ok(Search { bug, by: Some(by), seed, seeds, most });
            }
        }
    }
    Ok(Search { bug, by: None, seed: 0, seeds, most })
}

fn seed_with(bug: Option<&Bug>, seed: u64) -> anyhow::Result<Output> {
    let mut command = Command::new(std::env::current_exe().context("the path of this program is unknown")?);
    command.args(["--seed", &seed.to_string()]);
    if let Some(bug) = bug {
        let mode = match bug.found_by {
            FoundBy::Liveness(..) => Mode::Liveness,
            FoundBy::Procedures(..) => Mode::Procedures,
            FoundBy::Deaths(..) => Mode::Deaths,
            FoundBy::Overload(..) => Mode::Overload,
            FoundBy::Seeds(..) | FoundBy::Rules { .. } | FoundBy::LeaseTest(_) => Mode::Safety,
        };
        command.args(["--bug", bug.name, "--mode", mode.name()]);
    }
    command.output().context("cannot start a run")
}

/// Returns the broken rules and properties of a run. `None`: the run passed.
fn broken(run: &Output) -> Option<String> {
    if run.status.success() {
        return None;
    }
    let text = String::from_utf8_lossy(&run.stdout);
    let said = text
        .lines()
        .filter_map(|line| line.strip_prefix(MARK))
        .flat_map(|line| line.split(';'))
        .find_map(|part| part.strip_prefix(BROKEN));
    Some(said.unwrap_or("a run that broke off").to_owned())
}

/// Runs a test of the lease table that must fail. The variable `TENURE_BUG` names the mistake to it.
fn lease_test(bug: &'static Bug, test: &str) -> anyhow::Result<Search> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut command = Command::new(root.join("tests/cargo"));
    command.current_dir(root);
    command.args(["test", "--locked", "--workspace", "--test", "rules", "--", "--exact", test]);
    command.env("TENURE_BUG", bug.name);
    let output = command.output().context("cannot start cargo")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let counted = |result: &str| text.lines().any(|line| line.starts_with(result));
    ensure!(
        counted("running 1 test"),
        "{command:?} did not run its test:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let by = counted("test result: FAILED").then(|| format!("test {}", test.rsplit("::").next().unwrap_or(test)));
    Ok(Search { bug, by, seed: 0, seeds: 0, most: 0 })
}

impl Search {
    fn text(&self) -> String {
        let Self { bug, by, seed, seeds, most } = self;
        match (by, seeds) {
            (Some(by), 0) => format!("{}: found by {by}", bug.name),
            (Some(by), _) => format!("{}: found by {by} at seed {seed}, the {seeds}. of {most}", bug.name),
            (None, _) => format!("{}: NOT FOUND within {seeds} seeds", bug.name),
        }
    }
}

fn tell(searches: &[Search], without_bug: usize, failed_without_bug: u64) -> bool {
    println!("| bug | what it does | found by | seed | seeds until then | at most |\n|---|---|---|---|---|---|");
    for Search { bug, by, seed, seeds, most } in searches {
        let by = by.as_deref().unwrap_or("NOTHING");
        if *seeds == 0 {
            println!("| `{}` | {} | {by} | – | – | – |", bug.name, bug.what);
        } else {
            println!("| `{}` | {} | {by} | {seed} | {seeds} | {most} |", bug.name, bug.what);
        }
    }
    let found = searches.iter().filter(|one| one.by.is_some()).count();
    let seeds: u64 = searches.iter().map(|one| one.seeds).sum();
    println!(
        "{} bugs, {found} found in {seeds} seeds; {without_bug} seeds without a bug, {failed_without_bug} of them with violations",
        searches.len()
    );
    found == searches.len() && failed_without_bug == 0
}
