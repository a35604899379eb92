//! Scenarios without any fault but the demands of users: too much, too much at once, or too late.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, stream};
use tenure_checker::history::{Call, Outcome};
use tenure_users::from_wire::{self, Acquired, unknown};
use tokio::task::JoinSet;
use tonic::Code;

use super::super::{Scenario, ScenarioContext, user::Extra};
use crate::{Api, History, api, clock, v1, wait::HANG_TIMEOUT, watcher::Watcher};

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "mass-expiry",
        what: "two thousand leases expire at the same moment while others are renewed, and every other time the raft leader is killed then",
        must: "all of them end soon, and none too early",
        needs: &[],
        floor: 3,
        keeps: true,
        prepare: |_| {},
        act: |context| Box::pin(mass_expiry(context)),
    },
    Scenario {
        name: "renew-races",
        what: "leases of a tenth of a second are renewed, released and requested again right at their deadlines, several calls at once, while the raft leader changes",
        must: "an acknowledged renewal counts, a late one does not, and each token has one owner",
        needs: &[],
        floor: 10,
        keeps: true,
        prepare: |setup| {
            setup.extras = vec![Extra::Races];
            setup.durations = vec![120, 200, 400];
        },
        act: |context| Box::pin(renew_races(context)),
    },
    Scenario {
        name: "watch-bad-days",
        what: "watchers stop reading, or ask for the distant past or the future, while their replicas are killed and restarted",
        must: "a watch has no gap, no repetition and the right order, or ends with an error",
        needs: &[],
        floor: 5,
        keeps: true,
        prepare: |setup| setup.extras = vec![Extra::BadReaders],
        act: |context| Box::pin(watch_bad_days(context)),
    },
    Scenario {
        name: "overload",
        what: "many connections and watches, thousands of renewals of unknown tokens, names of 64 KiB, and lists of everything",
        must: "excessive calls are refused as such, and memory stays bounded",
        needs: &[],
        floor: 3,
        keeps: true,
        prepare: |setup| {
            setup.keeper_ms = 20_000;
            setup.call_timeout_ms = 10_000;
        },
        act: |context| Box::pin(overload(context)),
    },
    Scenario {
        name: "healthy-soak",
        what: "there is no fault",
        must: "no call fails",
        needs: &[],
        floor: 20,
        keeps: true,
        prepare: |setup| setup.call_timeout_ms = 20_000,
        act: |context| Box::pin(healthy_soak(context)),
    },
];

const MASS_LEASES: usize = 2_000;
const MASS: &str = "mass";

async fn mass_expiry(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let start = context.cluster.api().grant(api::acquire(MASS, "first", "harness", 1_000)).await?.revision;
    let mut watcher = Watcher::recorded(&context.cluster.apis(), 0, MASS, start, &context.history);
    for turn in 0.. {
        if !context.goes_on() {
            break;
        }
        let leader = context.raft_leader().await?;
        let other = context.other_than(leader);
        let api = context.cluster.replica(other)?.api.clone();
        let history = Arc::clone(&context.history);
        let granted = stream::iter(0..MASS_LEASES)
            .map(|at| grant(api.clone(), Arc::clone(&history), turn, at))
            .buffer_unordered(64);
        let tokens: Vec<(String, u64)> = granted.filter_map(async |token| token.ok().flatten()).collect().await;
        ensure!(tokens.len() > MASS_LEASES / 2, "{} of {MASS_LEASES} leases were granted", tokens.len());
        context.users.read()?;
        // All renewals go into one message, so one log entry has them all, and they have one deadline.
        renew_all(&api, &context.history, &tokens).await?;
        let renewed = clock::now();
        context.pass(Duration::from_millis(2_700)).await?;
        if turn % 2 == 1 {
            let fault = context.kill(leader)?;
            context.led_by_another_than(leader).await?;
            context.start(leader, fault).await?;
        }
        loop {
            let left = api.list(MASS, "").await?.iter().filter(|lease| lease.state() == v1::lease::State::Held).count();
            if left == 0 {
                break;
            }
            ensure!(clock::since(renewed) < 2 * HANG_TIMEOUT, "{left} leases are still held long after their end");
            context.pass(Duration::from_millis(100)).await?;
        }
    }
    let end = context.cluster.api().grant(api::acquire(MASS, "last", "harness", 1_000)).await?.revision;
    watcher.reached(end).await?;
    watcher.stop().await.map(drop)
}

async fn grant(api: Api, history: Arc<History>, turn: u64, at: usize) -> anyhow::Result<Option<(String, u64)>> {
    let (name, holder) = (format!("lease-{turn}-{at}"), format!("holder-{at}"));
    // The short retention keeps the number of leases small.
    let request = v1::AcquireRequest {
        retention: api::millis(1_000),
        request_id: name.clone(),
        ..api::acquire(MASS, &name, &holder, 3_000)
    };
    let lease = format!("{MASS}/{name}");
    let call = Call::Acquire {
        lease: lease.clone(),
        holder,
        request_id: name,
        duration_ms: 3_000,
        wait_ms: None,
        reclaim: false,
    };
    let op = history.begin("mass", call);
    let outcome = match api.acquire(request).await.map(|answer| from_wire::acquired(&answer)) {
        Ok(Acquired::Decided(outcome)) => outcome,
        other => unknown(format!("{other:?}")),
    };
    let token = if let Outcome::Granted { lease, .. } = &outcome { Some(lease.token) } else { None };
    history.end(op, outcome);
    Ok(token.map(|token| (lease, token)))
}

async fn renew_all(api: &Api, history: &History, tokens: &[(String, u64)]) -> anyhow::Result<()> {
    let call = |(lease, token): &(String, u64)| Call::Renew { lease: lease.clone(), token: *token, duration_ms: None };
    let ops: Vec<u64> = tokens.iter().map(|token| history.begin("mass", call(token))).collect();
    let answer = api.renew(tokens.iter().map(|(_, token)| api::renewal(*token)).collect()).await?;
    for (at, op) in ops.into_iter().enumerate() {
        history.end(op, from_wire::renewed(&answer, at));
    }
    Ok(())
}

async fn renew_races(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        context.pass_some(800, 2_500).await?;
        let leader = context.raft_leader().await?;
        let next = context.other_than(leader);
        context.transfer_to(next).await?;
    }
    Ok(())
}

async fn watch_bad_days(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        let leader = context.raft_leader().await?;
        let id = if context.rng.below(3) == 0 { leader } else { context.other_than(leader) };
        if context.rng.below(2) == 0 {
            let fault = context.kill(id)?;
            context.pass_some(100, 1_000).await?;
            context.start(id, fault).await?;
        } else {
            let fault = context.history.fault("SIGTERM", id);
            context.cluster.replica(id)?.terminate().await?;
            context.start(id, fault).await?;
        }
        context.pass_some(500, 2_000).await?;
    }
    Ok(())
}

/// Makes too large demands in one of five ways, again and again.
async fn make_demands(api: Api, way: usize) -> anyhow::Result<()> {
    let may_be_refused = |status: &tonic::Status, codes: &[Code]| {
        ensure!(api::may_retry(status) || codes.contains(&status.code()), "{way}: {status}");
        anyhow::Ok(())
    };
    for turn in 0_u64.. {
        match way % 5 {
            0 => {
                // These tokens were never granted.
                let items = (1..1_000).map(|token| api::renewal(turn * 1_000 + token)).collect();
                if let Err(status) = api.renew(items).await {
                    may_be_refused(&status, &[])?;
                }
            }
            1 => {
                let request = api::acquire(&"n".repeat(64 << 10), &"l".repeat(64 << 10), "pest", 1_000);
                match api.acquire(request).await {
                    Err(status) => may_be_refused(&status, &[Code::InvalidArgument])?,
                    Ok(answer) => anyhow::bail!("a name of 64 KiB was taken: {answer:?}"),
                }
            }
            2 => {
                if let Err(status) = api.list("chaos", "").await {
                    may_be_refused(&status, &[Code::OutOfRange])?;
                }
            }
            3 => {
                // The watch stays open, and nobody reads it.
                let request =
                    v1::WatchRequest { all_namespaces: true, send_initial: true, ..v1::WatchRequest::default() };
                match api.lease.clone().watch(request).await {
                    Ok(answers) => {
                        tokio::time::sleep(Duration::from_secs(2)).await;
                        drop(answers);
                    }
                    Err(status) => may_be_refused(&status, &[])?,
                }
            }
            _ => {
                let request = v1::AcquireRequest {
                    wait_for: api::millis(300),
                    ..api::acquire("clients", "wanted", &format!("pest-{way}-{turn}"), 150)
                };
                if let Err(status) = api.acquire(request).await {
                    may_be_refused(&status, &[])?;
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn overload(context: &mut ScenarioContext) -> anyhow::Result<()> {
    const DEMANDING_CLIENTS: usize = 60;
    const MAX_MIB: u64 = 700;
    let mut clients = JoinSet::new();
    for replica in &context.cluster.replicas {
        for way in 0..DEMANDING_CLIENTS {
            // Each has a connection of its own.
            clients.spawn(make_demands(Api::new(&replica.client.addr()), way));
        }
    }
    let mut largest = 0;
    while context.goes_on() {
        context.pass_some(200, 400).await?;
        for replica in &context.cluster.replicas {
            largest = largest.max(resident_mib(replica.pid()?.as_raw_nonzero().get())?);
        }
        if let Some(ended) = clients.try_join_next() {
            ended??;
        }
    }
    ensure!(largest < MAX_MIB, "a replica has grown to {largest} MiB");
    Ok(())
}

fn resident_mib(pid: i32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with("VmRSS")).context("VmRSS")?;
    Ok(line.split_whitespace().nth(1).context("a number")?.parse::<u64>()? / 1024)
}

async fn healthy_soak(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        context.pass_some(200, 400).await?;
    }
    let failures = &context.users.failures;
    ensure!(failures.is_empty(), "{} calls failed, the first: {}", failures.len(), failures[0].1);
    Ok(())
}
