//! The metrics, the alerts and the dashboard, judged by a real Prometheus.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure_tests::{
    Api, Cluster, Settings, Tool, api, binaries,
    ports::{self, Port},
    v1,
    wait::{HANG_TIMEOUT, eventually},
};
use tokio::{process::Command, task::JoinSet, time::sleep};

use crate::operator::{configure, tenure};

fn files() -> PathBuf {
    binaries::repository().join("packaging/monitoring")
}

/// Returns the request of a candidate that never renews.
fn election(name: &str) -> v1::AcquireRequest {
    let labels = [("tenure.dev/kind".to_owned(), "election".to_owned())].into();
    v1::AcquireRequest { labels, ..api::acquire("default", name, "me", 1_000) }
}

/// A Prometheus that scrapes some replicas and evaluates the alerts.
struct Prometheus {
    _process: Tool,
    port: Port,
    dir: TempDir,
}

impl Prometheus {
    fn scraping(targets: &[String]) -> anyhow::Result<Self> {
        let (dir, port) = (tempfile::tempdir_in(binaries::scratch())?, ports::find()?);
        let configuration = serde_json::json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [files().join("alerts.yaml")],
            "scrape_configs": [{ "job_name": "tenure", "static_configs": [{ "targets": targets }] }],
        });
        fs::write(dir.path().join("config"), configuration.to_string())?;
        let mut command = Command::new("prometheus");
        command.current_dir(&dir).args([
            "--config.file=config",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &port.addr(),
        ]);
        Ok(Self { _process: Tool::spawn(command)?, port, dir })
    }

    /// Returns the series of an expression that have a number.
    async fn query(&self, expression: &str) -> anyhow::Result<Vec<Value>> {
        let mut command = Command::new("promtool");
        command.args(["query", "instant", "-o", "json", &format!("http://{}", self.port.addr()), expression]);
        let series: Vec<Value> = serde_json::from_str(&Tool::spawn(command)?.ended().await?.exited(0)?.out)?;
        Ok(series.into_iter().filter(|one| one["value"][1] != "NaN").collect())
    }

    /// Returns the alerts whose conditions hold, without the word Tenure. They fire when that has lasted some minutes.
    async fn alerts(&self) -> anyhow::Result<BTreeSet<String>> {
        let name = |one: &Value| Some(one["metric"]["alertname"].as_str()?.strip_prefix("Tenure")?.to_owned());
        Ok(self.query("ALERTS").await?.iter().filter_map(name).collect())
    }

    /// Repeats a fault until the conditions of these alerts hold.
    async fn notices(&self, wanted: &[&str], fault: impl AsyncFn()) -> anyhow::Result<()> {
        eventually(async || {
            fault().await;
            let alerts = self.alerts().await?;
            ensure!(wanted.iter().all(|name| alerts.contains(*name)), "{wanted:?} are not among {alerts:?}");
            Ok(())
        })
        .await
    }
}

#[tokio::test]
async fn every_alert_has_a_test_that_promtool_passes() -> anyhow::Result<()> {
    let (rules, tests) =
        (fs::read_to_string(files().join("alerts.yaml"))?, fs::read_to_string(files().join("alerts-test.yaml"))?);
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(tests.contains(&format!("{name:?}")), "{name} has no test");
    }
    let mut command = Command::new("promtool");
    command.current_dir(files()).args(["test", "rules", "alerts-test.yaml"]);
    // It computes for half of the usual limit even on an idle machine.
    Tool::spawn(command)?.ended_within(10 * HANG_TIMEOUT).await?.exited(0)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promtool_accepts_the_metrics_and_every_panel_of_the_dashboard_has_data() -> anyhow::Result<()> {
    let (mut dev, base) = (Command::new(binaries::tenured()?), ports::block()?);
    let targets = [2, 12, 22].map(|offset| format!("127.0.0.1:{}", base.number + offset));
    let prometheus = Prometheus::scraping(&targets)?;
    dev.current_dir(&prometheus.dir).args(["dev", "--base-port", &base.number.to_string()]);
    let (_dev, api) = (Tool::spawn(dev)?, Api::new(&base.addr()));

    let dashboard: Value = serde_json::from_str(&fs::read_to_string(files().join("dashboard.json"))?)?;
    let panels = dashboard["panels"].as_array().filter(|panels| panels.len() > 20).context("too few panels")?;
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().expect("a panel has queries")) {
        let expression = target["expr"].as_str().context("no query")?.replace("$job", "tenure");
        let expression = expression.replace("$__rate_interval", "1m").replace("$__range", "1h");
        eventually(async || {
            api.acquire(api::acquire("default", "expires", "me", 1_000)).await?;
            api.get("default", "expires").await?;
            api.acquire(election("flaps")).await?;
            api.acquire(api::acquire("nodes", "flaps", "me", 1_000)).await?;
            prometheus.query(&expression).await?.pop().with_context(|| format!("{expression} has no data"))
        })
        .await?;
    }
    for target in &targets {
        let mut command = Command::new("promtool");
        command.args(["check", "metrics"]);
        let (mut lint, (_, page)) = (Tool::spawn(command)?, tenure_tests::page(target, "/metrics").await?);
        lint.type_in(&page).await?;
        let said = lint.ended().await?.exited(0)?;
        ensure!(said.out.is_empty() && said.err.is_empty(), "{said:?}");
    }
    println!("{} panels have data, and promtool has no remark on the metrics", panels.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_names_a_rejected_file_whatever_its_name() -> anyhow::Result<()> {
    let name = r#"po"li\cy.toml"#;
    let mut cluster =
        crate::openssl::secured("alert-file", 1, &format!("client = {{ policy = 'DIR/{name}' }}")).await?;
    let policy = cluster.dir().join(name);
    fs::write(&policy, crate::rejected_files::POLICY)?;
    cluster.replicas[0].spawn()?;
    cluster.replicas[0].log_with("recovered").await?;
    let prometheus = Prometheus::scraping(&[cluster.replicas[0].http.addr()])?;
    fs::remove_file(&policy)?;
    let query = r#"ALERTS{alertname="TenureFileRejected",reason="missing"}"#;
    let alert = eventually(async || prometheus.query(query).await?.pop().context("there is no alert")).await?;
    ensure!(alert["metric"]["file"].as_str() == policy.to_str(), "{alert}");
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_notice_real_faults() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare("alerts", Settings::failovers())?;
    configure(&cluster, "[backup]\nto = '/dev/null/nowhere'\n")?;
    cluster.start_all().await?;
    let prometheus = Prometheus::scraping(&Vec::from_iter(cluster.replicas.iter().map(|replica| replica.http.addr())))?;
    prometheus.notices(&["BackupOld"], async || ()).await?;
    let early = prometheus.alerts().await?;
    ensure!(!["MemberDown", "ManyLeases", "CallsFailing"].iter().any(|name| early.contains(*name)), "{early:?}");

    let run = async |cluster: &Cluster, line| drop(tenure(cluster, line, 0).await);
    prometheus
        .notices(&["ManyLeases"], async || run(&cluster, "cluster limits --leases-per-namespace 3").await)
        .await?;
    prometheus.notices(&["FrequentElections"], async || run(&cluster, "cluster transfer-leader").await).await?;
    let raft_leader = cluster.raft_leader().await?;
    cluster.replica(raft_leader % 3 + 1)?.kill()?;
    prometheus.notices(&["MemberDown", "MemberUnhealthy"], async || ()).await?;
    cluster.replica(raft_leader)?.kill()?;
    let stopped = ["NoMajority", "NoRaftLeader", "LeaseClockSlow", "CallsFailing", "CallsSlow"];
    prometheus.notices(&stopped, async || run(&cluster, "get any --timeout 1s").await).await?;
    cluster.replica((raft_leader + 1) % 3 + 1)?.kill()?;
    let outage = r#"ALERTS{alertname="TenureNoMajority"} unless on () last_over_time(tenure_ready[3s])"#;
    eventually(async || prometheus.query(outage).await?.pop().context("no alert outlasts the last replica")).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_fire_for_a_flapping_election_and_for_nodes_that_go_together() -> anyhow::Result<()> {
    let cluster = Cluster::calm("ending-alerts").await?;
    let prometheus = Prometheus::scraping(&Vec::from_iter(cluster.replicas.iter().map(|replica| replica.http.addr())))?;
    eventually(async || prometheus.query("tenure_nodes").await?.pop().context("not scraped yet")).await?;
    let early = prometheus.alerts().await?;
    ensure!(!early.contains("ElectionFlapping") && !early.contains("ManyNodesGone"), "{early:?}");

    let api = cluster.api();
    for n in 0..5 {
        api.grant(api::acquire("nodes", &format!("node-{n}"), "me", 1_000)).await?;
    }
    let firing = async |selector: &str| {
        let query = format!(r#"ALERTS{{alertstate="firing",{selector}}}"#);
        prometheus.query(&query).await?.pop().with_context(|| format!("{query} is empty"))
    };
    eventually(async || firing(r#"alertname="TenureManyNodesGone""#).await).await?;
    eventually(async || {
        api.acquire(election("flaps")).await?;
        firing(r#"alertname="TenureElectionFlapping",namespace="default",name="flaps""#).await
    })
    .await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_that_lacks_cpu_raises_an_alert_and_stops_hedges_before_a_lease_is_lost() -> anyhow::Result<()> {
    let cluster = Cluster::one("overload-alert").await?;
    let (replica, api) = (&cluster.replicas[0], cluster.api());
    let prometheus = Prometheus::scraping(&[replica.http.addr()])?;
    let token = api.grant(api::acquire("default", "held", "me", 10_000)).await?.token;
    let is_overloaded = async || {
        let response = api.renew(vec![api::renewal(token)]).await?;
        ensure!(matches!(response.results[0].result, Some(v1::renew_result::Result::Renewed(_))), "{response:?}");
        Ok(response.overloaded)
    };
    ensure!(!is_overloaded().await?);

    let readers = JoinSet::from_iter((0..400).map(|_| Api::new(&replica.client.addr())).map(async |api| {
        for _ in 0..10_000 {
            drop(api.get("default", "held").await);
        }
    }));
    // A quota stops the replica in the same way, in the middle of its queue.
    eventually(async || {
        for _ in 0..3 {
            replica.signal(Signal::STOP)?;
            sleep(Duration::from_millis(600)).await;
            replica.signal(Signal::CONT)?;
            sleep(Duration::from_millis(1)).await;
        }
        ensure!(is_overloaded().await?, "the replica does not say that it is overloaded");
        ensure!(prometheus.alerts().await?.contains("Overloaded"), "there is no alert");
        Ok(())
    })
    .await?;
    drop(readers);
    eventually(async || {
        ensure!(!is_overloaded().await?, "the replica still says that it is overloaded");
        Ok(())
    })
    .await?;
    cluster.passed()
}
