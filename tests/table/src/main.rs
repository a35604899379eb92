//! Applies seeded commands to a lease table, and prints everything that the table returns.
//!
//! `compare.py` compiles this program against the present table and that of a release, and compares the output. So the
//! program may use only what both offer.
//!
//!     tenure-transcript digests VERSION SEED COMMANDS [BUG]    prints a digest for each episode
//!     tenure-transcript print VERSION SEED EPISODE [BUG]       prints the whole transcript of one episode

mod commands;
mod episode;
mod jobs;
mod random;
#[cfg(feature = "release-0-1-6")]
mod release_0_1_6;
mod transcript;

use std::{
    error::Error,
    panic::{AssertUnwindSafe, catch_unwind},
};

use episode::Episode;
#[cfg(feature = "release-0-1-6")]
use release_0_1_6 as lease;
#[cfg(not(feature = "release-0-1-6"))]
use tenure_lease as lease;
use transcript::Transcript;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [mode, version, seed, number, bug @ ..] = &arguments[..] else {
        return Err("usage: tenure-transcript digests|print VERSION SEED NUMBER [BUG]".into());
    };
    let version: u32 = version.parse()?;
    let seed: u64 = seed.parse()?;
    let number: u64 = number.parse()?;
    if let Some(bug) = bug.first() {
        choose_bug(bug)?;
    }
    if mode == "print" {
        Episode::new(version, seed, number).run(&mut Transcript::printed());
        return Ok(());
    }
    let mut commands = 0;
    for episode in 0.. {
        let mut transcript = Transcript::hashed();
        // A deliberate bug may make the table panic. The episodes after it are still worth comparing.
        let run = catch_unwind(AssertUnwindSafe(|| Episode::new(version, seed, episode).run(&mut transcript)));
        let digest = transcript.digest();
        match run {
            Ok(applied) => {
                commands += applied;
                println!("{episode} {applied} {digest:032x}");
            }
            Err(_) if bug.is_empty() => return Err(format!("the table panicked in episode {episode}").into()),
            Err(_) => {
                commands += 1000;
                println!("{episode} 0 {digest:032x}");
            }
        }
        if commands >= number {
            break;
        }
    }
    Ok(())
}

#[cfg(tenure_bugs)]
fn choose_bug(bug: &str) -> Result<(), &'static str> {
    tenure_lease::bugs::choose(bug.to_owned().leak());
    Ok(())
}

#[cfg(not(tenure_bugs))]
fn choose_bug(_: &str) -> Result<(), &'static str> {
    Err("this build has no deliberate bugs: compile it with --cfg tenure_bugs")
}
