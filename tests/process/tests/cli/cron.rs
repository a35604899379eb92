//! `tenure cron` makes each run once, whatever happens to runners, clocks and the cluster.

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tenure_tests::{
    Cluster, Tool, api, clock,
    faketime::{Faketime, Jumps},
    v1,
};

use crate::{
    commands::run,
    exec::becomes,
    shards::{all_gone, column, in_folder, lines, lines_of},
    sharing::{status, tenure},
};

/// Prints the due time in seconds since 1970.
const PRINT: &str = r#"echo "run $(date -u -d "$TENURE_DUE_TIME" +%s) $$""#;
pub(crate) const DAY: i64 = 24 * 3600;

/// Starts a runner whose command prints its due time, and then runs `script`.
pub(crate) fn runner(
    cluster: &Cluster,
    schedule: &str,
    line: &str,
    script: &str,
    clock: Option<&Faketime>,
) -> anyhow::Result<Tool> {
    let (mut command, (name, flags)) = (in_folder(cluster)?, line.split_once(' ').unwrap_or((line, "")));
    command.args(["cron", name, schedule]).args(flags.split_whitespace());
    command.args(["--", "sh", "-c", &format!("{PRINT}; {script}")]);
    command.envs(clock.iter().flat_map(|clock| clock.env(Jumps::Wall)));
    Tool::spawn(command)
}

pub(crate) fn times(text: &str) -> Vec<i64> {
    lines_of(text, "run").iter().filter_map(|words| words.first()?.parse().ok()).collect()
}

/// Waits for so many runs, and returns the due times of all so far.
pub(crate) async fn runs(runner: &Tool, count: usize) -> anyhow::Result<Vec<i64>> {
    lines(runner, "run", count).await?;
    Ok(times(&runner.printed()))
}

pub(crate) async fn stop(runner: Tool) -> anyhow::Result<Vec<i64>> {
    runner.signal(Signal::TERM)?;
    Ok(times(&runner.ended().await?.exited(0)?.out))
}

fn are_in_steps(times: &[i64], step: i64) -> bool {
    times.windows(2).all(|pair| pair[1] - pair[0] == step)
}

/// Returns the start of an hour that is so long ago.
fn hour_before(seconds: i64) -> i64 {
    (clock::wall_seconds() - seconds) / 3600 * 3600
}

/// kubernetes/kubernetes#42649.
#[tokio::test]
async fn thousand_missed_runs_do_not_stop_the_schedule() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-missed").await?;
    let (now, done) = (clock::wall_seconds(), clock::wall_seconds() - 1_001);
    for name in ["all", "last", "none", "within"] {
        cluster.api().run(name, "earlier", done).await?;
    }
    let all = runner(&cluster, "* * * * * *", "all --catch-up all", "", None)?;
    let made = runs(&all, 10).await?;
    ensure!(made[0] == done + 1 && are_in_steps(&made, 1), "{done}: {made:?}");
    stop(all).await?;
    for (line, earliest, catches_up) in [
        ("last --catch-up last", now - 1, true),
        ("none --catch-up none", now, false),
        ("within --catch-up all --start-within 20s", now - 20, true),
    ] {
        let runner = runner(&cluster, "* * * * * *", line, "", None)?;
        let made = runs(&runner, 1).await?;
        ensure!(made[0] >= earliest, "{line} at {now}: {made:?}");
        runner.signal(Signal::TERM)?;
        ensure!(runner.ended().await?.exited(0)?.err.contains("catching up") == catches_up, "{line}");
    }
    cluster.passed()
}

#[tokio::test]
async fn restarted_runner_starts_a_run_that_is_at_most_five_minutes_late() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-recent").await?;
    for (name, late, is_started) in [("recent", 240, true), ("old", 360, false)] {
        let due = (clock::wall_seconds() - late) / 60 * 60 + 60 * i64::from(is_started);
        cluster.api().run(name, "earlier", due - DAY).await?;
        let runner = runner(&cluster, &format!("{} {} * * *", due / 60 % 60, due / 3600 % 24), name, "", None)?;
        runner.says(if is_started { "is completed" } else { "The next runs are" }).await?;
        let next = |lease: &v1::Lease| lease.job.as_ref()?.next.as_ref()?.due_time.map(|time| time.seconds);
        becomes(&cluster, name, "past its run", |lease| next(lease) == Some(due + DAY)).await?;
        ensure!(stop(runner).await? == Vec::from_iter(is_started.then_some(due)), "{name}");
    }
    cluster.passed()
}

#[tokio::test]
async fn catching_up_begins_with_a_first_run_that_nobody_has_completed() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-first").await?;
    let first = hour_before(2 * 3600);
    let token = cluster.api().grant(api::due("job", "died", first)).await?.token;
    cluster.api().release("default", "job", token).await?;
    let runner = runner(&cluster, "@hourly", "job --catch-up all", "exit 3", None)?;
    let made = runs(&runner, 3).await?;
    ensure!(made[0] == first && are_in_steps(&made, 3600), "a failed run is completed, too: {made:?}");
    runner.says("failed with exit code 3").await?;
    stop(runner).await?;
    cluster.passed()
}

/// lukas-krecan/ShedLock#6.
#[tokio::test]
#[ignore = "needs libfaketime: .ci/run tools"]
async fn late_machine_does_not_run_a_short_job_again() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-late").await?;
    let early = runner(&cluster, "@every 1s", "job", "", None)?;
    let first = runs(&early, 3).await?[0];
    let mut all = stop(early).await?;
    let done = cluster.api().get("default", "job").await?.done_until.context("a run is completed")?.seconds;
    all.retain(|due| *due <= done);
    // The clock of this machine shows a time before the first run.
    let behind = Faketime::new(cluster.dir(), "behind")?;
    behind.jump(first - 1 - clock::wall_seconds())?;
    let late = runner(&cluster, "@every 1s", "job --catch-up all", "", Some(&behind))?;
    all.extend(runs(&late, 1).await?);
    ensure!(are_in_steps(&all, 1), "{all:?}");
    stop(late).await?;
    cluster.passed()
}

#[tokio::test]
#[ignore = "needs libfaketime: .ci/run tools"]
async fn wrong_clock_uses_no_runs_up_and_is_followed_when_it_is_set() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-clock").await?;
    let faked = Faketime::new(cluster.dir(), "wrong")?;
    faked.jump(365 * DAY)?;
    let ahead = runner(&cluster, "@every 1s", "ahead -q", "", Some(&faked))?;
    ahead.says("the clock of this machine is more than 60s ahead").await?;
    faked.jump(30)?;
    let due = runs(&ahead, 1).await?[0];
    ensure!(due <= clock::wall_seconds() + 30, "{due}");
    stop(ahead).await?;

    // A machine without a battery starts in the past.
    faked.jump(-365 * DAY)?;
    let behind = runner(&cluster, "@every 1s", "behind", "", Some(&faked))?;
    runs(&behind, 1).await?;
    faked.jump(0)?;
    behind.says("the clock was set forward").await?;
    let present = |line: &str| times(line).pop().filter(|due| *due > clock::wall_seconds() - DAY);
    behind.line("a run of today", present).await?;
    stop(behind).await?;
    cluster.passed()
}

/// dkron-io/dkron#541, #998 and #1210.
#[tokio::test]
async fn election_and_outage_repeat_no_run_and_lose_none() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("cli-cron-election").await?;
    let start = |cluster: &Cluster| runner(cluster, "@every 1s", "job --catch-up all --duration 10m", "", None);
    let runners = [start(&cluster)?, start(&cluster)?];
    let made = || {
        let mut all: Vec<_> = runners.iter().flat_map(|runner| times(&runner.printed())).collect();
        all.sort_unstable();
        all
    };
    let up_to_date = async || {
        let now = clock::wall_seconds();
        let present = |line: &str| times(line).pop().filter(|due| *due > now);
        tokio::select! {
            due = runners[0].line("a new run", present) => due,
            due = runners[1].line("a new run", present) => due,
        }
    };
    up_to_date().await?;
    let leader = cluster.raft_leader().await?;
    cluster.replica(leader)?.kill()?;
    up_to_date().await?;
    cluster.kill_all()?;
    cluster.start_all().await?;
    let last = up_to_date().await?;
    let made: Vec<_> = made().into_iter().filter(|due| *due <= last).collect();
    ensure!(made.len() >= 3 && are_in_steps(&made, 1), "{made:?}");
    cluster.passed()
}

/// temporalio/temporal#8205, robfig/cron#541 and spring-projects/spring-framework#36859.
#[tokio::test]
#[ignore = "needs libfaketime: .ci/run tools"]
async fn local_time_that_does_not_exist_runs_at_the_end_of_the_gap() -> anyhow::Result<()> {
    /// 2025-03-30T01:00:00Z, when the clocks of Berlin went from 02:00 to 03:00.
    const CHANGE: i64 = 1_743_296_400;
    let cluster = Cluster::one("cli-cron-gap").await?;
    let faked = Faketime::new(cluster.dir(), "spring")?;
    faked.jump(CHANGE - 600 - clock::wall_seconds())?;
    let runner = runner(&cluster, "30 2 * * *", "job --time-zone Europe/Berlin", "", Some(&faked))?;
    runner.says("Sun 2025-03-30 03:00:00 +02:00\n  Mon 2025-03-31 02:30:00 +02:00").await?;
    faked.jump(CHANGE - 2 - clock::wall_seconds())?;
    runner.says("is completed").await?;
    ensure!(stop(runner).await? == [CHANGE]);
    let runs = status(&cluster, "job").await?["runs"].take();
    ensure!(runs["nextDue"] == "2025-03-31T00:30:00Z" && runs["timeZone"] == "Europe/Berlin", "{runs}");
    ensure!(runs["overdue"] == true && tenure(&cluster, "get job", 0).await?.err.contains("is overdue"));
    cluster.passed()
}

/// Returns a daily schedule whose last due time was an hour or two ago, with that time.
pub(crate) fn daily() -> (String, i64) {
    let last = hour_before(3600);
    (format!("0 {} * * *", last % DAY / 3600), last)
}

#[tokio::test]
async fn standby_makes_up_a_run_that_was_interrupted_or_lost() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-cron-standby").await?, daily());
    cluster.api().run("job", "earlier", due - DAY).await?;
    let first = runner(&cluster, &schedule, "job --holder a --catch-up last", "exec sleep 120", None)?;
    ensure!(runs(&first, 1).await? == [due]);
    // This runner catches nothing up, but finds a run under way.
    let second = runner(&cluster, &schedule, "job --holder b --duration 3s", "[ -e again ] || exec cat", None)?;
    becomes(&cluster, "job", "waited for", |lease| lease.waiters == 1).await?;
    stop(first).await?;
    let lost = lines(&second, "run", 1).await?;
    ensure!(tenure(&cluster, "history job", 0).await?.out.lines().nth(1).is_some_and(|row| row.contains(" running")));
    std::fs::write(cluster.dir().join("again"), "")?;
    tenure(&cluster, "revoke job", 0).await?;
    second.says("is completed").await?;
    all_gone(column(&lost, 1)).await?;
    ensure!(stop(second).await? == [due, due]);

    let table = tenure(&cluster, "history job", 0).await?.out;
    let ends = |row: &str| Some(format!("{} {}", row.split(' ').next()?, row.split_whitespace().nth(7)?));
    let rows: Vec<_> = table.lines().filter_map(ends).collect();
    ensure!(rows == ["HOLDER COMPLETED", "b yes", "b no", "a no", "earlier yes"], "{table}");
    let holds = tenure(&cluster, "history job -o json", 0).await?.out.parse::<Value>()?["holds"].take();
    let job = status(&cluster, "job").await?;
    ensure!(
        holds[0]["done"] == true && holds[0]["dueTime"] == job["doneUntil"] && holds[1]["done"] == false,
        "{holds}"
    );
    ensure!(job["runs"]["overdue"] == false && job["runs"]["schedule"] == *schedule, "{job}");
    cluster.passed()
}

#[tokio::test]
async fn run_at_most_once_is_not_made_up_and_dies_with_its_runner() -> anyhow::Result<()> {
    let (cluster, (schedule, due)) = (Cluster::one("cli-cron-at-most-once").await?, daily());
    cluster.api().run("job", "earlier", due - 3 * DAY).await?;
    let line = "job --catch-up all --at-most-once";
    let killed = runner(&cluster, &schedule, line, "setsid sleep 120 & echo helper $!; wait", None)?;
    let helper = lines(&killed, "helper", 1).await?;
    killed.signal(Signal::KILL)?;
    all_gone(column(&helper, 0)).await?;
    tenure(&cluster, "revoke job --holder-is-dead", 0).await?;
    let next = runner(&cluster, &schedule, line, "", None)?;
    ensure!(times(&killed.printed()) == [due - 2 * DAY] && runs(&next, 2).await? == [due - DAY, due]);
    stop(next).await?;
    cluster.passed()
}

#[tokio::test]
async fn run_that_is_due_during_another_waits_is_skipped_or_replaces_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-overlap").await?;
    let start = |line: &str, script: &str| runner(&cluster, "@every 1s", line, script, None);
    let slow = "mkdir ${TENURE_LEASE#*/} 2>/dev/null && sleep 2.2; true";
    let (wait, replace) = (start("wait", slow)?, start("replace --overlap replace --duration 3s", "exec sleep 120")?);
    let skip = [start("skip --overlap skip", slow)?, start("skip --overlap skip", slow)?];
    ensure!(are_in_steps(&runs(&wait, 4).await?, 1), "{}", wait.printed());

    let replaced = lines(&replace, "run", 2).await?;
    all_gone(column(&replaced[..1], 1)).await?;
    ensure!(replaced[1][0] > replaced[0][0], "{replaced:?}");
    replace.says("is not completed: default/replace was asked to yield").await?;

    let first =
        cluster.api().history("skip").await?.pop().and_then(|hold| hold.due_time).context("it has run")?.seconds;
    let later = |line: &str| times(line).pop().filter(|due| *due > first);
    let second = tokio::select! {
        due = skip[0].line("a second run", later) => due?,
        due = skip[1].line("a second run", later) => due?,
    };
    ensure!(second >= first + 3, "{first}, {second}");
    cluster.passed()
}

#[tokio::test]
async fn wrong_schedule_or_flag_is_named_and_changes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-cron-wrong").await?;
    for (words, code, named) in [
        (&["0 25 * * *", "--", "true"][..], 2, "the hour field \"25\""),
        (&["0 0 * * 1–5", "--next", "1"], 2, "a typographic dash"),
        (&["@reboot", "--", "true"], 2, "@reboot"),
        (&["0", "2", "*", "*", "*", "--", "true"], 2, "quote the schedule"),
        (&["@daily"], 2, "put -- before the command"),
        (&["@daily", "--time-zone", "Berlin", "--", "true"], 2, "the time zone \"Berlin\""),
        (&["@daily", "--catch-up", "some", "--", "true"], 2, "--catch-up"),
        (&["@daily", "--start-within", "0s", "--", "true"], 2, "--start-within"),
        (&["@daily", "--duration", "25h", "--", "true"], 2, "--duration"),
        (&["@daily", "--duration", "PT30S", "--", "true"], 2, "write 30s"),
        (&["@daily", "TZ=Asia/Tokyo @weekly", "--next", "1"], 2, "one time zone"),
        (&["@daily", "--next", "0"], 2, "--next"),
        (&["@daily", "--stop-before", "1m", "--", "true"], 2, "--stop-before"),
        (&["@daily", "--", "no-such-command"], 127, "no such command"),
    ] {
        let refused = run(&cluster, &[&["cron", "job"], words].concat()).await?.exited(code)?;
        ensure!(refused.err.contains(named), "{words:?}: {refused:?}");
    }
    ensure!(tenure(&cluster, "cron No/Name @daily -- true", 2).await?.err.contains("change NAME"));
    for (line, named) in [
        ("cron list", "`tenure jobs`"),
        ("shards list", "`tenure groups`"),
        ("jobs delete a", "`tenure delete NAME`"),
        ("get Nightly_Report", "nightly-report"),
    ] {
        ensure!(tenure(&cluster, line, 2).await?.err.contains(named), "{line}");
    }
    ensure!(tenure(&cluster, "list", 0).await?.out.is_empty());
    let next = tenure(&cluster, "cron job @yearly --next 2 -o json --endpoints 127.0.0.1:1", 0).await?.out;
    ensure!(next.parse::<Value>()?["next"][1].as_str().is_some_and(|due| due.ends_with("-01-01T00:00:00Z")), "{next}");
    cluster.passed()
}
