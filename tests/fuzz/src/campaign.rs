//! The loop of a campaign: it chooses an input, mutates it and runs it. It keeps an input that reached new code, and
//! records an input that broke something.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use crate::{
    Target, Violation, clock, corpus,
    coverage::{Coverage, Novelty},
    mutate::mutate,
    run,
};

/// The time after which an input counts as hanging. No verdict can report such an input, so the process aborts and
/// leaves the input in the file `….current`.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);
/// The greatest number of attempts to make an input smaller that broke something.
const MAX_SHRINK_ATTEMPTS: usize = 3_000;

/// The size of a campaign.
#[derive(Clone, Copy, Debug)]
pub enum Budget {
    /// The number of mutated inputs.
    Inputs(u32),
    /// The duration of the campaign.
    Time(Duration),
}

/// The results of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The number of inputs that it ran, including those of the corpus.
    pub inputs: u64,
    /// The number of inputs that the target accepted as valid.
    pub valid: u64,
    /// The number of inputs that it kept, because they reached new code.
    pub kept: u64,
    /// The number of branches that were taken, and of those that have a counter. Both are 0 without counters.
    pub branches: (usize, usize),
    /// The mistakes by their place, each with the smallest input that causes it.
    pub violations: BTreeMap<String, (Violation, Vec<u8>)>,
}

/// A campaign against one target, which runs in the thread of its caller.
pub struct Campaign<'a> {
    target: &'a Target,
    rng: SmallRng,
    coverage: Coverage,
    pool: Vec<Vec<u8>>,
    tally: Tally,
    /// The folder for kept inputs, and the file for the input that is about to run.
    scratch: Option<(PathBuf, fs::File)>,
    /// The time at which the present input began, in milliseconds; 0 if none is running.
    begun: Arc<AtomicU64>,
}

impl<'a> Campaign<'a> {
    /// Runs the corpus. If `save_findings` is true, the campaign saves the inputs that it keeps in the scratch folder,
    /// and also an input that kills the process.
    ///
    /// # Errors
    /// Fails if the corpus cannot be read or the scratch folder cannot be written.
    pub fn begin(target: &'a Target, seed: u64, save_findings: bool) -> io::Result<Self> {
        let mut inputs = corpus::load(&corpus::committed(target))?;
        let scratch = if save_findings {
            let folder = corpus::scratch(target);
            inputs.extend(corpus::load(&folder)?);
            fs::create_dir_all(&folder)?;
            Some((folder.clone(), fs::File::create(folder.with_extension("current"))?))
        } else {
            None
        };
        let rng = SmallRng::seed_from_u64(seed);
        let begun = Arc::default();
        let mut campaign =
            Self { target, rng, coverage: Coverage::new(), pool: Vec::new(), tally: Tally::default(), scratch, begun };
        campaign.tally.branches.1 = campaign.coverage.branches_counted();
        for input in inputs {
            campaign.run_input(&input.bytes);
            campaign.pool.push(input.bytes);
        }
        if campaign.pool.is_empty() {
            campaign.pool.push(Vec::new());
        }
        Ok(campaign)
    }

    /// Runs mutated inputs until the budget is spent.
    ///
    /// # Errors
    /// Fails if the scratch folder cannot be written.
    pub fn run(mut self, budget: Budget) -> io::Result<Tally> {
        let until = clock::now() + if let Budget::Time(time) = budget { time } else { Duration::MAX / 2 };
        let watched = self.scratch.is_some().then(|| watchdog(&self.begun));
        for n in 0_u64.. {
            let spent = match budget {
                Budget::Inputs(most) => n >= u64::from(most),
                // Reading the clock takes as long as running a small input.
                Budget::Time(_) => n % 16 == 0 && clock::now() >= until,
            };
            if spent {
                break;
            }
            let (parent, other) = (self.choose(), self.rng.random_range(0..self.pool.len()));
            let input = mutate(self.target, &self.pool[parent], &self.pool[other], &mut self.rng);
            self.coverage.clear();
            let broke = self.run_input(&input);
            if !broke && self.coverage.novelty() > Novelty::None {
                self.tally.kept += 1;
                if let Some((folder, _)) = &self.scratch {
                    corpus::save(folder, "seen", &input)?;
                }
                self.pool.push(input);
            }
        }
        drop(watched);
        self.tally.branches.0 = self.coverage.branches_taken();
        if let Some((folder, _)) = &self.scratch {
            fs::remove_file(folder.with_extension("current"))?;
        }
        Ok(self.tally)
    }

    /// Chooses an input to mutate. Half of the time it is one of the newest, because those have been mutated least.
    fn choose(&mut self) -> usize {
        let from = if self.rng.random() { self.pool.len().saturating_sub(32) } else { 0 };
        self.rng.random_range(from..self.pool.len())
    }

    /// Runs an input, and tells whether it broke something.
    fn run_input(&mut self, input: &[u8]) -> bool {
        if let Some((_, current)) = &self.scratch {
            // The file survives if the input kills this process. An error matters only in that case, so it is ignored.
            let _ = current.set_len(input.len() as u64).and_then(|()| current.write_all_at(input, 0));
            self.begun.store(u64::try_from(clock::now().as_millis()).unwrap_or(u64::MAX), Relaxed);
        }
        self.tally.inputs += 1;
        let verdict = run(self.target, input);
        self.begun.store(0, Relaxed);
        match verdict {
            Ok(is_valid) => {
                self.tally.valid += u64::from(is_valid);
                false
            }
            Err(violation) => {
                if !self.tally.violations.contains_key(&violation.place) {
                    let smallest = shrink(self.target, input, &violation);
                    self.tally.violations.insert(violation.place.clone(), (violation, smallest));
                }
                true
            }
        }
    }
}

/// Returns a smaller input that causes the same mistake.
fn shrink(target: &Target, input: &[u8], violation: &Violation) -> Vec<u8> {
    let mut smallest = input.to_vec();
    let mut attempts = 0;
    let mut piece = smallest.len().div_ceil(2);
    while piece > 0 && attempts < MAX_SHRINK_ATTEMPTS {
        let mut at = 0;
        while at < smallest.len() && attempts < MAX_SHRINK_ATTEMPTS {
            let mut less = smallest.clone();
            less.drain(at..(at + piece).min(less.len()));
            attempts += 1;
            if run(target, &less).is_err_and(|other| other.place == violation.place) {
                smallest = less;
            } else {
                at += piece;
            }
        }
        piece /= 2;
    }
    smallest
}

/// Starts a thread that aborts the process when an input hangs. It ends when the caller drops the returned sender.
fn watchdog(begun: &Arc<AtomicU64>) -> mpsc::Sender<()> {
    let (done, is_done) = mpsc::channel();
    let begun = Arc::clone(begun);
    std::thread::spawn(move || {
        while is_done.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            let since = begun.load(Relaxed);
            if since != 0 && clock::now().saturating_sub(Duration::from_millis(since)) > HANG_TIMEOUT {
                eprintln!(
                    "an input has been running for {HANG_TIMEOUT:?}; it is in the file `….current` of the scratch folder"
                );
                std::process::abort();
            }
        }
    });
    done
}

/// Drops the inputs that take no branch of their own. Small inputs are preferred, and only `seen-…` inputs are dropped.
#[must_use]
pub fn distil(target: &Target, mut inputs: Vec<corpus::Input>) -> Vec<corpus::Input> {
    // The inputs that stay in any case come first.
    inputs.sort_by_key(|input| (input.name.starts_with("seen-"), input.bytes.len()));
    let mut coverage = Coverage::new();
    inputs.retain(|input| {
        coverage.clear();
        let sound = run(target, &input.bytes).is_ok();
        sound && (coverage.novelty() == Novelty::Branch || !input.name.starts_with("seen-"))
    });
    inputs
}
