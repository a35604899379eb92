//! Priority, `tenure yield`, and what the commands that hold a lease make of it.

use anyhow::ensure;
use rustix::process::Signal;
use serde_json::Value;
use tenure_tests::{Cluster, Tool, wait::soon};

use crate::sharing::{acquire, exec, first_line, start, status, tenure, waiter};

/// A command that says when it gets TERM, and ends only with its standard input.
const DRAINS: &str = "trap 'echo term' TERM; echo ready; until read line; do :; done";

async fn prints(tool: &Tool, words: &[&str]) -> anyhow::Result<()> {
    tool.line(&format!("{words:?}"), |line| words.iter().all(|word| line.contains(word)).then_some(())).await
}

#[tokio::test]
async fn exec_sends_term_keeps_the_lease_until_the_end_and_hands_it_to_the_successor() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-yield").await?;
    let mut holder = exec(&cluster, "db --holder node-1 --duration 4s --min-hold 1h", DRAINS)?;
    first_line(&holder).await?;
    let _passed_over = waiter(&cluster, "db --holder node-3 --priority 7").await?;
    let successor = waiter(&cluster, "db --holder node-2 --priority -7").await?;
    let refused = tenure(&cluster, "yield db --to node-9", 1).await?;
    ensure!(refused.err.contains("NO_SUCH_WAITER") && refused.err.contains("change --to"), "{refused:?}");
    ensure!(status(&cluster, "db").await?.get("yieldIn").is_none());

    let watch = start(&cluster, "watch db")?;
    first_line(&watch).await?;
    let switchover = start(&cluster, "yield db --to node-2 --drain 10m")?;
    prints(&holder, &["term"]).await?;
    prints(&watch, &["UPDATED", "YIELDING"]).await?;
    let draining = status(&cluster, "db").await?;
    ensure!(draining["holder"] == "node-1" && draining["yieldIn"].is_string(), "{draining}");
    ensure!(draining["queue"][0]["successor"] == true && draining["queue"][1]["priority"] == 7, "{draining}");
    ensure!(tenure(&cluster, "get db", 0).await?.err.contains("is asked to yield, and can renew for"));

    holder.type_in("done\n").await?;
    let ended = holder.ended().await?.exited(122)?;
    ensure!(ended.out == "ready\nterm\n" && ended.err.contains("default/db was asked to yield"), "{ended:?}");
    let token = successor.ended().await?.exited(0)?.out;
    let switchover = switchover.ended().await?.exited(0)?;
    ensure!(switchover.out == format!("default/db: node-2 holds it now with token {token}"), "{switchover:?}");
    ensure!(tenure(&cluster, "get db", 0).await?.err.contains("has the priority -7"));
    cluster.passed()
}

#[tokio::test]
async fn command_that_ignores_a_preemption_is_killed_before_the_next_one_runs() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-preempt").await?;
    let stubborn = "trap 'echo term' TERM; echo $$; while :; do sleep 0.05; done";
    let low = exec(&cluster, "db --duration 6s --stop-before 2500ms --drain 0s", stubborn)?;
    let pid = first_line(&low).await?;
    let check = format!("! kill -0 {pid}");
    exec(&cluster, "db --priority 1 --preempt-after 0s", &check)?.ended().await?.exited(0)?;
    let ended = low.ended().await?.exited(122)?;
    ensure!(
        ended.out == format!("{pid}\nterm\n") && ended.err.contains("PREEMPTED); the command was killed"),
        "{ended:?}"
    );
    cluster.passed()
}

#[tokio::test]
async fn yield_waits_for_a_bounded_time_and_renewals_tell_of_it() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-yield-waits").await?;
    let token = acquire(&cluster, "db --holder a").await?;
    let asked: Value = tenure(&cluster, "yield db --no-wait -o json", 0).await?.out.parse()?;
    ensure!(asked["yieldingToken"] == token && asked["lease"]["status"]["yieldIn"].is_string(), "{asked}");
    let renewed = tenure(&cluster, &format!("renew db --token {token} -o json"), 0).await?;
    ensure!(renewed.out.contains("yieldIn") && renewed.err.contains("is asked to yield"), "{renewed:?}");
    let late = tenure(&cluster, "yield db --drain 0s --wait 100ms", 4).await?;
    ensure!(late.err.contains("the request stands"), "{late:?}");
    ensure!(tenure(&cluster, &format!("renew db --token {token}"), 1).await?.err.contains("PREEMPTED"));

    let (second, third) = (waiter(&cluster, "db --holder b").await?, waiter(&cluster, "db --holder c").await?);
    let released = tenure(&cluster, &format!("release db --token {token} --to c"), 0).await?;
    ensure!(released.out.contains("c holds it now"), "{released:?}");
    let next = third.ended().await?.exited(0)?.out;
    ensure!(tenure(&cluster, &format!("yield db --token {token}"), 1).await?.err.contains("has no such holder"));

    let switchover = start(&cluster, "yield db --to b")?;
    switchover.says("is asked to yield").await?;
    second.signal(Signal::TERM)?;
    second.ended().await?.exited(130)?;
    tenure(&cluster, &format!("release db --token {}", next.trim()), 0).await?;
    let failed = switchover.ended().await?.exited(1)?;
    ensure!(failed.out.contains("nobody holds it now") && failed.err.contains("b did not get it"), "{failed:?}");
    cluster.passed()
}

#[tokio::test]
async fn one_sublease_yields_and_history_shows_a_hold_that_ran_out_as_preempted() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-yield-sublease").await?;
    let token = acquire(&cluster, "gpus --limit 1").await?;
    let short = start(&cluster, "acquire gpus --limit 1 --holder a --duration 4s --wait 10m")?;
    short.says("waiting for").await?;
    let _next = waiter(&cluster, "gpus --limit 1 --holder b").await?;
    ensure!(tenure(&cluster, "yield gpus", 1).await?.err.contains("NAME:NUMBER"));
    tenure(&cluster, &format!("release gpus --token {token}"), 0).await?;
    short.ended().await?.exited(0)?;
    let ended = tenure(&cluster, "yield gpus:0 --drain 0s", 0).await?;
    ensure!(ended.out.starts_with("default/gpus:0: b holds it now"), "{ended:?}");
    ensure!(tenure(&cluster, "history gpus:0", 0).await?.out.contains("PREEMPTED"));
    cluster.passed()
}

#[tokio::test]
async fn candidate_steps_down_and_queues_again() -> anyhow::Result<()> {
    let cluster = Cluster::one("cli-elect-yields").await?;
    let low = start(&cluster, "elect db --holder low --duration 4s --drain 10m")?;
    prints(&low, &["ELECTED"]).await?;
    let high = start(&cluster, "elect db --holder high --duration 4s --priority 10 --preempt-after 100ms --drain 10m")?;
    prints(&high, &["ELECTED"]).await?;
    prints(&low, &["LOST"]).await?;
    low.says("it was asked to yield").await?;
    let queued = async {
        while status(&cluster, "db").await?["waiters"] == 0 {}
        anyhow::Ok(())
    };
    soon(queued).await??;
    let back = tenure(&cluster, "yield db --to low", 0).await?;
    ensure!(back.out.contains("low holds it now"), "{back:?}");
    let holds = tenure(&cluster, "history db", 0).await?.out;
    ensure!(holds.matches("RELEASED").count() == 2, "both have resigned: {holds}");
    cluster.passed()
}
