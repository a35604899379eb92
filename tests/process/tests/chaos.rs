//! A few short scenarios of `chaos`, which must serve and violate nothing. All of them: `tests/run chaos all`.
//!
//! This is a test binary of its own, because a busy machine would serve too few operations.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tenure_tests::{
    Cluster, Tool,
    chaos::{
        fleet::{Completion, Shift, is_balanced, run_violations, shard_violations},
        user,
        workers::{Habit, Orders, Role, Work, Worker, violations, works_of},
    },
    clock,
    netns::Place,
    wait::{Fatal, eventually},
};

/// Runs these scenarios for the test with this name.
fn run_scenarios(test: &str, scenarios: &str) -> anyhow::Result<()> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let seed = clock::Rng::seeded("chaos").below(1 << 32).to_string();
    let output = command.args(["all", "--seconds", "6", "--only", scenarios, "--seed", &seed]).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{}", output.status);
    let skipped = text.lines().filter(|line| line.contains(" SKIPPED: "));
    for line in skipped {
        tenure_tests::skip(test, &anyhow::anyhow!("{line}"));
    }
    Ok(())
}

#[test]
fn chaos_on_hosts_of_its_own_violates_nothing() -> anyhow::Result<()> {
    let scenarios = "kill-leader,leader-isolated-from-peers,healthy-soak,health,lasting-partition,interrupted-change,sdk-elections,sharing,shards";
    run_scenarios("chaos_on_hosts_of_its_own_violates_nothing", scenarios)
}

#[test]
#[ignore = "builds four versions of kube-rs: .ci/run kube-rs"]
fn chaos_among_clients_of_kubernetes_violates_nothing() -> anyhow::Result<()> {
    run_scenarios("chaos_among_clients_of_kubernetes_violates_nothing", "kube-elections")
}

/// Returns the descendants of a process.
fn descendants(pid: i32) -> Vec<i32> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let children = String::from_iter(tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok()));
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    children.flat_map(|child| descendants(child).into_iter().chain([child])).collect()
}

/// Tells whether a process is a user that has already made some hundreds of calls.
fn is_busy_user(pid: i32) -> bool {
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let orders = command.split('\0').nth(2).and_then(|orders| serde_json::from_str::<user::Orders>(orders).ok());
    orders.and_then(|orders| fs::metadata(orders.journal).ok()).is_some_and(|journal| journal.len() > 100_000)
}

#[tokio::test]
async fn aborted_run_fails_without_reporting_a_violation() -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(["run", "healthy-soak", "--seconds", "60"]);
    let run = Tool::spawn(command)?;
    let harness = run.pid().as_raw_nonzero().get();
    let busy_user = async || descendants(harness).into_iter().find(|pid| is_busy_user(*pid)).context("no user is busy");
    let user = eventually(busy_user).await?;
    kill_process(Pid::from_raw(user).context("a process has an id")?, Signal::KILL)?;
    let report = run.ended().await?.exited(1)?.out;
    ensure!(report.contains("ended by itself") && report.contains(" violations=0 wrong=1 FAILED"), "{report}");
    // The run keeps the files of its cluster, as after any failure.
    let kept = report.lines().find_map(|line| line.strip_prefix("kept: ")).context("no files are kept")?;
    Ok(fs::remove_dir_all(kept)?)
}

#[test]
fn page_about_chaos_has_every_scenario_as_it_is() -> anyhow::Result<()> {
    let page = fs::read_to_string(tenure_tests::binaries::repository().join("docs/contributing/chaos.md"))?;
    let table = tenure_tests::chaos::table();
    ensure!(page.contains(&table), "`chaos list --markdown` prints what belongs there:\n{table}");
    Ok(())
}

#[tokio::test]
async fn judge_of_sharing_finds_processes_that_work_after_their_release() -> anyhow::Result<()> {
    let cluster = Cluster::one("careless").await?;
    let heavy = ("gpus", Role::Permit { limit: 3, weight: 2 });
    let mut workers = Vec::new();
    for (seed, (lease, role)) in (0..).zip([heavy, heavy, ("schema", Role::Reader), ("schema", Role::Writer)]) {
        let (name, endpoints) = (format!("worker-{seed}"), cluster.endpoints());
        let journal = cluster.dir().join(&name);
        let orders = Orders { name, lease: lease.into(), role, habit: Habit::Careless, seed, endpoints, journal };
        workers.push(Worker::start(Path::new(env!("CARGO_BIN_EXE_chaos")), Place::default(), orders)?);
    }
    for (lease, words) in [("gpus", "the weights are above the limit"), ("schema", "a writer works beside another")] {
        eventually(async || {
            workers.iter_mut().try_for_each(Worker::read).context(Fatal)?;
            let found = violations(&works_of(&workers, lease));
            ensure!(found.iter().any(|it| it.starts_with(words)), "the judge does not find that {words}: {found:?}");
            Ok(())
        })
        .await?;
    }
    drop(workers);
    cluster.passed()
}

#[test]
fn judge_of_sharing_finds_wrong_numbers_and_tokens_and_accepts_readers_in_any_order() {
    let work = |role, token, number, from| Work { worker: String::new(), role, token, number, from, until: from + 9 };
    let reader = |token, number, from| work(Role::Reader, token, Some(number), from);
    for (works, words) in [
        ([reader(1, 0, 0), reader(2, 0, 5)], "two work with one number"),
        ([reader(1, 0, 0), work(Role::Permit { limit: 2, weight: 1 }, 2, Some(2), 5)], "the number does not fit"),
        ([reader(1, 0, 0), work(Role::Reader, 2, None, 10)], "the number does not fit"),
        ([reader(2, 0, 0), work(Role::Writer, 1, None, 10)], "the token does not grow"),
        ([reader(2, 0, 0), reader(1, 0, 10)], "the token does not grow"),
    ] {
        let found = violations(&works);
        assert!(found.len() == 1 && found[0].starts_with(words), "{words}: {found:?}");
    }
    assert_eq!(violations(&[reader(2, 1, 0), reader(1, 0, 5), work(Role::Writer, 3, None, 15)]), [""; 0]);
}

/// Returns a shift of 9 ns that has come to its end.
fn shift(runner: &str, subject: i64, token: u64, from: u64) -> Shift {
    Shift { runner: runner.into(), subject, token, from, until: from + 9, is_finished: true }
}

#[test]
fn judge_of_shards_finds_overlaps_old_tokens_and_wrong_numbers() {
    for (shifts, words) in [
        (vec![shift("a", 0, 1, 0), shift("a", 1, 2, 1), shift("b", 0, 3, 9)], "two work at once"),
        (vec![shift("a", 0, 1, 0), shift("a", 0, 1, 5)], "two work at once"),
        (vec![shift("a", 1, 2, 0), shift("b", 1, 1, 10)], "the token does not grow"),
        (vec![shift("a", 1, 2, 0), shift("a", 1, 2, 10)], "the token does not grow"),
        (vec![shift("a", 2, 1, 0)], "there is no such shard"),
    ] {
        let found = shard_violations(&shifts, 2);
        assert!(found.len() == 1 && found[0].starts_with(words), "{words}: {found:?}");
    }
    assert_eq!(shard_violations(&[shift("a", 0, 2, 0), shift("b", 1, 1, 5), shift("b", 0, 3, 10)], 2), [""; 0]);
}

#[test]
fn judge_of_shards_calls_only_an_even_division_of_all_shards_balanced() {
    let divided = |runners: &[&str]| Vec::from_iter((0..).zip(runners).map(|(number, it)| shift(it, number, 1, 0)));
    assert!(is_balanced(&divided(&["a", "b", "a", "b", "a"]), 5, 2, 5));
    assert!(!is_balanced(&divided(&["a", "b", "a", "b", "a"]), 5, 2, 10), "all have ended");
    assert!(!is_balanced(&divided(&["a", "b", "a", "b", "a"]), 5, 3, 5), "one worker has nothing");
    assert!(!is_balanced(&divided(&["a", "b", "a", "b"]), 5, 2, 5), "one shard is left over");
    assert!(!is_balanced(&divided(&["a", "b", "a", "a"]), 4, 2, 5), "one worker has two more");
}

#[test]
fn judge_of_cron_finds_due_times_that_are_missed_repeated_or_run_at_once() {
    let judge = |shifts: &[Shift], completions: &[(i64, u64)], at_most_once| {
        let completions = Vec::from_iter(completions.iter().map(|&(due, token)| Completion { due, token }));
        run_violations(shifts, &completions, 100, at_most_once)
    };
    let run = |due, token| shift("a", due, token, 10 * token);
    let killed = |due, token| Shift { is_finished: false, ..run(due, token) };
    for (found, words) in [
        (judge(&[], &[], true), "a due time is completed 0 times: 100"),
        (judge(&[run(100, 1), run(102, 2)], &[(100, 1), (102, 2)], false), "a due time is completed 0 times: 101"),
        (judge(&[run(100, 1), run(100, 2)], &[(100, 1), (100, 2)], false), "a due time is completed 2 times"),
        (judge(&[run(100, 1), shift("b", 101, 2, 19)], &[(100, 1), (101, 2)], false), "two work at once"),
        (judge(&[run(100, 2), shift("b", 101, 1, 30)], &[(100, 2), (101, 1)], false), "the token does not grow"),
        (judge(&[run(100, 1), run(100, 2)], &[(100, 1)], false), "a run begins after its completion"),
        (judge(&[killed(100, 1), run(100, 2)], &[(100, 2)], true), "a run begins before its completion"),
        (judge(&[killed(100, 1)], &[(100, 1)], false), "a due time is completed without a whole run"),
        (judge(&[run(100, 1)], &[(100, 2)], false), "a due time is completed without a whole run"),
    ] {
        assert!(found.len() == 1 && found[0].starts_with(words), "{words}: {found:?}");
    }
    assert_eq!(judge(&[killed(100, 1), run(100, 2), killed(101, 3)], &[(100, 2)], false), [""; 0]);
    assert_eq!(judge(&[killed(100, 1), run(102, 3)], &[(100, 1), (101, 2), (102, 3)], true), [""; 0]);
}
