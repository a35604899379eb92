//! Bad networks that still work: slow, lossy, or with connections that break. One scenario leaves a follower far
//! behind.

use std::time::Duration;

use anyhow::ensure;
use tenure_checker::history::HistoryEvent;

use super::super::{Need, Scenario, ScenarioContext, scenario_context::host, user::Extra};
use crate::{
    clock,
    proxy::Proxy,
    v1,
    wait::{HANG_TIMEOUT, answered},
};

const NEEDS: &[Need] = &[Need::Hosts];

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "slow-links",
        what: "messages between replicas take up to 120 ms, each link its own time, and are held back now and then on open connections",
        must: "the cluster may be slow, but never wrong",
        needs: NEEDS,
        floor: 1,
        keeps: false,
        prepare: |setup| setup.peer_proxies = true,
        act: |context| Box::pin(slow_links(context)),
    },
    Scenario {
        name: "lossy-links",
        what: "hosts lose up to 30 % of their packets, and one sends at 1 Mbit/s",
        must: "TCP hides the losses, or callers receive errors",
        needs: NEEDS,
        floor: 0,
        keeps: false,
        prepare: |_| {},
        act: |context| Box::pin(lossy_links(context)),
    },
    Scenario {
        name: "tcp-kill",
        what: "all connections of one host are reset several times a second, those of replicas and of clients",
        must: "streams resume where they broke: no renewal hangs, and no watch has a gap",
        needs: NEEDS,
        floor: 3,
        keeps: true,
        prepare: |_| {},
        act: |context| Box::pin(tcp_kill(context)),
    },
    Scenario {
        name: "retries",
        what: "answers are lost after the request has arrived, so clients repeat it at other replicas, and some send it twice at once",
        must: "a repeated request is granted once, and never again after its grant is over",
        needs: &[],
        floor: 1,
        keeps: false,
        prepare: |setup| {
            setup.client_proxies = true;
            setup.extras = vec![Extra::Twins];
        },
        act: |context| Box::pin(retries(context)),
    },
    Scenario {
        name: "slow-follower-snapshot",
        what: "a follower is cut off until the other replicas have purged the entries that it lacks, while leases are renewed",
        must: "the follower receives a snapshot and then has the same state; no lease ends early because of it",
        needs: NEEDS,
        floor: 5,
        keeps: true,
        prepare: |setup| setup.snapshot_log_bytes = "64KiB",
        act: |context| Box::pin(slow_follower_snapshot(context)),
    },
];

async fn slow_links(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        let fault = context.history.fault_on("slow links", &[]);
        for at in 0..context.peer_proxies.len() {
            let (there, back) = (context.rng.below(60), context.rng.below(60));
            context.peer_proxies[at].delay_requests(Duration::from_millis(there));
            context.peer_proxies[at].delay_answers(Duration::from_millis(back));
        }
        context.pass_some(500, 1_500).await?;
        let at = usize::try_from(context.rng.below(context.peer_proxies.len() as u64))?;
        let answers_only = context.rng.below(2) == 0;
        let cut = |proxy: &Proxy, cut: bool| if answers_only { proxy.cut_answers(cut) } else { proxy.cut(cut) };
        cut(&context.peer_proxies[at], true);
        context.pass_some(300, 2_000).await?;
        cut(&context.peer_proxies[at], false);
        context.history.healed(fault);
    }
    Ok(())
}

async fn lossy_links(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        let fault = context.history.fault_on("lossy links", &[]);
        let slow = host(1 + context.rng.below(context.setup.replicas));
        for id in context.ids() {
            let percent = u8::try_from(context.rng.below(31))?;
            context.net()?.lose(&host(id), percent)?;
        }
        context.net()?.limit(&slow, Some("1mbit"))?;
        context.pass_some(1_500, 4_000).await?;
        context.net()?.limit(&slow, None)?;
        context.net()?.mend_all()?;
        context.history.healed(fault);
        context.served_after(clock::now()).await?;
    }
    Ok(())
}

async fn tcp_kill(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let hosts = [context.hosts_besides(&[]), context.user_hosts()].concat();
    while context.goes_on() {
        let fault = context.history.fault_on("connections reset", &[]);
        for _ in 0..6 {
            let at = usize::try_from(context.rng.below(hosts.len() as u64))?;
            context.net()?.reset_connections(&hosts[at])?;
            context.pass_some(50, 400).await?;
        }
        context.history.healed(fault);
        context.served_after(clock::now()).await?;
    }
    Ok(())
}

async fn retries(context: &mut ScenarioContext) -> anyhow::Result<()> {
    while context.goes_on() {
        let fault = context.history.fault_on("answers cut off", &[]);
        let open = usize::try_from(context.rng.below(context.client_proxies.len() as u64))?;
        for (at, proxy) in context.client_proxies.iter().enumerate() {
            proxy.cut_answers(at != open);
        }
        context.pass_some(300, 2_000).await?;
        // The answers of the other replica are cut off now, so that a repeated request is not answered either.
        for (at, proxy) in context.client_proxies.iter().enumerate() {
            proxy.cut_answers(at == open);
        }
        context.pass_some(300, 1_500).await?;
        context.client_proxies.iter().for_each(|proxy| proxy.cut_answers(false));
        context.history.healed(fault);
        context.pass_some(100, 500).await?;
    }
    Ok(())
}

/// Makes the log grow by `count` large changes, sent through one replica.
async fn ballast(context: &ScenarioContext, through: u64, count: u64) -> anyhow::Result<()> {
    let api = &context.cluster.replicas[usize::try_from(through - 1)?].api;
    for number in 0..count {
        let annotations = [("weight".to_owned(), format!("{number:0>8000}"))].into();
        let put = v1::PutRequest {
            namespace: "ballast".into(),
            name: format!("lease-{}", number % 5),
            annotations,
            ..v1::PutRequest::default()
        };
        answered(|| async { api.lease.clone().put(put.clone()).await }).await?;
    }
    Ok(())
}

async fn slow_follower_snapshot(context: &mut ScenarioContext) -> anyhow::Result<()> {
    const RECEIVED: &str = "snapshot received";
    while context.goes_on() {
        let leader = context.raft_leader().await?;
        let slow = context.other_than(leader);
        let received = |context: &mut ScenarioContext| {
            anyhow::Ok(context.cluster.replica(slow)?.log_text()?.matches(RECEIVED).count())
        };
        let before = received(context)?;
        let fault = context.history.fault("cut off", slow);
        let peers = context.hosts_besides(&[slow]);
        context.net()?.cut(&host(slow), &peers)?;
        // The raft leader keeps its log for a follower until it gives that follower up.
        let given_up = format!("peer cannot be reached peer={slow} purpose=replication");
        let known = |context: &mut ScenarioContext| {
            anyhow::Ok(context.cluster.replica(leader)?.log_text()?.matches(&given_up).count())
        };
        let (before_that, cut) = (known(context)?, clock::now());
        while known(context)? == before_that {
            ensure!(
                clock::since(cut) < HANG_TIMEOUT,
                "replica {leader} does not notice that replica {slow} is cut off"
            );
            ballast(context, leader, 10).await?;
            context.pass(Duration::from_millis(100)).await?;
            if context.raft_leader().await? != leader {
                break;
            }
        }
        ballast(context, leader, 60).await?;
        context.pass_some(200, 1_000).await?;
        context.net()?.mend(&host(slow))?;
        context
            .until(async |context| {
                ensure!(received(context)? > before, "replica {slow} was not sent a snapshot");
                Ok(())
            })
            .await?;
        context.history.record(HistoryEvent::Note { node: slow.to_string(), text: RECEIVED.into() });
        context.history.healed(fault);
        context.pass_some(300, 1_000).await?;
    }
    Ok(())
}
