//! The simulation in CI: one seed gives one run, distant replicas serve, and what seeds have found stays fixed.
//!
//! Each run is a process of its own. Longer campaigns: `cargo run -p tenure-sim -- --seeds A..B`.

use std::{fs, path::Path, process::Command};

fn sim() -> Command {
    Command::new(env!("CARGO_BIN_EXE_tenure-sim"))
}

/// Runs a command and prints its output if it failed.
fn run(mut command: Command) {
    let output = command.output().expect("it starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let tail = out.lines().count().saturating_sub(200);
    println!("{}{err}", out.lines().skip(tail).collect::<Vec<_>>().join("\n"));
    assert!(output.status.success(), "{command:?} failed");
}

#[test]
fn the_same_seed_is_the_same_run_to_the_byte() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let traces: Vec<Vec<u8>> = ["first", "second"]
        .iter()
        .map(|name| {
            let path = dir.path().join(name);
            let mut command = sim();
            // Log lines must not change the run.
            command.args(if *name == "second" { &["--verbose"][..] } else { &[] });
            command.args(["--seed", "7", "--trace"]).arg(&path).arg("--history").arg(dir.path().join("history"));
            run(command);
            fs::read(path).expect("the trace")
        })
        .collect();
    assert!(traces[0].len() > 100_000, "a trace of everything on the network is long");
    let differs = traces[0].iter().zip(&traces[1]).position(|(one, other)| one != other);
    assert_eq!(differs, None, "they differ from this byte on");
    assert_eq!(traces[0].len(), traces[1].len());
}

#[test]
fn replicas_far_from_each_other_elect_serve_and_survive_the_loss_of_one() {
    for one_way_ms in ["25", "50", "100", "200", "250"] {
        for timing in [None, Some("--untimed")] {
            let mut command = sim();
            command.args(["--far", one_way_ms]).args(timing);
            run(command);
        }
    }
}

#[test]
fn seeds_that_found_something_once_find_nothing_now() {
    let mut command = sim();
    command.arg("--regressions").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions.txt"));
    run(command);
}
