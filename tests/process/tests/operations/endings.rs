//! The history of endings on real replicas: time ranges, metrics and logs. `sdk-tests/endings.py` causes each
//! kind of ending.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tenure_tests::{
    Api, Cluster, Settings, api,
    v1::{self, holder_report::Cause as Reported},
    wait::eventually,
};
use tonic::Code;

use crate::operator::{says, tenure, times_logged};

fn report(cause: Reported) -> Option<v1::HolderReport> {
    Some(v1::HolderReport { cause: cause.into(), ..Default::default() })
}

async fn hold_and_release(api: &Api, namespace: &str, name: &str, cause: Reported) -> anyhow::Result<u64> {
    let token = api.grant(api::acquire(namespace, name, "me", 600_000)).await?.token;
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    let release = v1::ReleaseRequest { namespace, name, token, report: report(cause), ..Default::default() };
    api.lease.clone().release(release).await?;
    Ok(token)
}

async fn json(cluster: &Cluster, line: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&tenure(cluster, &format!("{line} -o json"), 0).await?.out)?)
}

/// Returns the sum of a series over all replicas.
async fn total(cluster: &Cluster, series: &str) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for replica in &cluster.replicas {
        let (_, page) = tenure_tests::page(&replica.http.addr(), "/metrics").await?;
        sum +=
            page.lines().find_map(|line| line.strip_prefix(series)).context("no such series")?.trim().parse::<f64>()?;
    }
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_of_a_time_range_have_every_ending_once_on_any_replica() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("ended-pages").await?;
    let api = cluster.api();
    let mut expected = Vec::new();
    for n in 0..7 {
        hold_and_release(&api, "other", "lock", Reported::Finished).await?;
        expected.insert(0, hold_and_release(&api, "shop", &format!("lock-{}", n % 3), Reported::Finished).await?);
    }
    let mut request = v1::ListEndedRequest { namespace: "shop".into(), page_size: 2, ..Default::default() };
    let mut holds = Vec::new();
    for page_number in 0..4 {
        let page =
            cluster.replica(page_number % 3 + 1)?.api.lease.clone().list_ended(request.clone()).await?.into_inner();
        ensure!(page.together.is_empty() && !page.incomplete, "{page:?}");
        holds.extend(page.holds.into_iter().filter_map(|ended| ended.hold));
        request.page_token = page.next_page_token;
    }
    ensure!(request.page_token.is_empty() && holds.iter().map(|hold| hold.token).eq(expected), "{holds:?}");
    let followed =
        Vec::from_iter(holds.iter().map(|hold| hold.ending.as_ref().is_some_and(|it| it.next_holder == "me")));
    ensure!(followed == [false, false, false, true, true, true, true], "{holds:?}");

    // A time that the CLI prints selects the same period in every API.
    let all = json(&cluster, "history -A --since 1h").await?;
    ensure!(all["holds"].as_array().map(Vec::len) == Some(14), "{all}");
    let oldest = &all["holds"][13];
    let time = oldest["endTime"].as_str().context("no end")?;
    let why = json(&cluster, &format!("why other/lock --at {time}")).await?;
    ensure!(why["hold"]["token"] == oldest["token"] && why["hold"]["ending"]["cause"] == "FINISHED", "{why}");
    let address = cluster.replica(2)?.kube.addr();
    for path in [
        format!("/v1/namespaces/other/history?until={time}"),
        format!("/v1/namespaces/other/leases/lock/why?at={time}"),
    ] {
        let (_, page) = tenure_tests::page(&address, &path).await?;
        ensure!(page.contains(&oldest["token"].to_string()) && page.matches("FINISHED").count() == 2, "{page}");
    }
    ensure!(
        tenure_tests::page(&address, "/v1/history?allNamespaces=true&since=03:12").await?.1.contains("must be a time")
    );
    says(&tenure(&cluster, "history -n shop --since 1h --limit 3", 0).await?, "--page-token")?;
    says(&tenure(&cluster, "history --since 1h", 0).await?, "Nothing is known to have ended in namespace default")?;
    says(&tenure(&cluster, "history --since 1m --until 2m", 2).await?, "--until is before --since")?;
    request.page_token = "x".into();
    api::refused_as(api.lease.clone().list_ended(request).await, Code::InvalidArgument, "INVALID_REQUEST")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiries_are_counted_once_logged_at_a_limited_rate_and_survive_a_crash() -> anyhow::Result<()> {
    const EXPIRED: &str = r#"tenure_lease_ends_total{kind="node",cause="expired"}"#;
    let mut cluster = Cluster::calm("expiries").await?;
    let api = cluster.api();
    let mut items = Vec::new();
    for n in 0..25 {
        let name = format!("node-{n}");
        items.push(api::renewal(api.grant(api::acquire("nodes", &name, &name, 1_000)).await?.token));
    }
    let token = items[0].token;
    eventually(async || {
        ensure!(total(&cluster, EXPIRED).await? == 25.0);
        Ok(())
    })
    .await?;
    ensure!(total(&cluster, r#"tenure_lease_grants_total{kind="node"}"#).await? == 25.0);
    // On a slow machine the leases may expire seconds apart, so only the sum of lines and omissions is certain.
    eventually(async || {
        let log = cluster.replica(1)?.log_text()?;
        let omitted = log.lines().filter(|line| line.contains("more leases expired"));
        let omitted = omitted.filter_map(|line| line.rsplit_once("count=")?.1.trim().parse::<usize>().ok());
        ensure!(log.matches("lease expired").count() + omitted.sum::<usize>() == 25, "{log}");
        Ok(())
    })
    .await?;
    says(&tenure(&cluster, "history -n nodes --since 5m", 0).await?, "all holders stopped renewing")?;
    says(&tenure(&cluster, "why node-0", 0).await?, "never reported back")?;

    let late = v1::ReportRequest {
        namespace: "nodes".into(),
        name: "node-0".into(),
        token,
        report: report(Reported::Paused),
        result: None,
    };
    api.lease.clone().report(late).await?;
    cluster.settled().await?;
    let lines = times_logged(&cluster, "lease expired")?;
    cluster.kill_all()?;
    cluster.start_all().await?;
    let mut explanations = BTreeSet::new();
    for replica in &cluster.replicas {
        let request = v1::ExplainRequest { namespace: "nodes".into(), name: "node-0".into(), at: None };
        let explanation = eventually(async || Ok(replica.api.lease.clone().explain(request.clone()).await?)).await?;
        explanations.insert(explanation.into_inner().known);
    }
    ensure!(explanations.len() == 1 && explanations.iter().all(|known| known.contains("paused")), "{explanations:?}");
    ensure!(total(&cluster, EXPIRED).await? == 0.0, "the replay was counted");
    let of_nodes = |replica: &tenure_tests::replica::Replica| {
        Ok(replica.log_text()?.matches("lease expired namespace=\"nodes\"").count())
    };
    ensure!(cluster.replicas.iter().map(of_nodes).sum::<anyhow::Result<usize>>()? <= lines, "the replay was logged");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_a_history_says_what_it_cannot_tell() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("no-history", Settings { top: "history = false", ..Settings::one() })?;
    cluster.start_all().await?;
    hold_and_release(&cluster.api(), "default", "lock", Reported::Shutdown).await?;
    says(&tenure(&cluster, "why lock", 0).await?, "lacks details")?;
    says(&tenure(&cluster, "history --since 1h", 1).await?, "HISTORY_DISABLED")?;
    cluster.api().grant(api::acquire("default", "steady", "me", 600_000)).await?;
    says(&tenure(&cluster, "why steady", 0).await?, "No change of holder is recorded: me has held default/steady")?;
    says(&tenure(&cluster, "why unknown", 1).await?, "default/unknown")?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_requests_that_have_the_field_stale_are_advised_to_set_it() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("stale-advice").await?;
    cluster.replica(2)?.kill()?;
    cluster.replica(3)?.kill()?;
    let api = cluster.replica(1)?.api.clone();
    let shed =
        |status: tonic::Status| Some(status.message().to_owned()).filter(|text| text.contains("several seconds"));
    let get =
        eventually(async || api.get("default", "a").await.err().and_then(shed).context("it still serves")).await?;
    ensure!(get.contains("set stale"), "{get}");
    // Each rejection closes the connection, so the next call may fail for that reason first.
    let request = api::acquire("default", "a", "me", 1_000);
    let acquire =
        eventually(async || api.acquire(request.clone()).await.err().and_then(shed).context("no rejection")).await?;
    let history = eventually(async || api.history("a").await.err().and_then(shed).context("no rejection")).await?;
    ensure!(!acquire.contains("stale") && !history.contains("stale"), "{acquire}\n{history}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_selects_its_change_beyond_the_recent_holds() -> anyhow::Result<()> {
    let cluster = Cluster::start("why-at", Settings::one()).await?;
    let api = cluster.api();
    for n in 0..30 {
        let token = api.grant(api::acquire("default", "lock", &format!("h{n}"), 600_000)).await?.token;
        tokio::time::sleep(std::time::Duration::from_millis(3)).await;
        api.release("default", "lock", token).await?;
    }
    for hold in api.history("lock").await? {
        let request = v1::ExplainRequest { name: "lock".into(), at: hold.end_time, ..Default::default() };
        let explained = api.lease.clone().explain(request).await?.into_inner().hold.context("no hold")?;
        let next = |hold: &v1::Hold| hold.ending.as_ref().map(|ending| ending.next_holder.clone());
        ensure!(explained.token == hold.token && next(&explained) == next(&hold), "{explained:?} is not {hold:?}");
    }
    cluster.passed()
}
