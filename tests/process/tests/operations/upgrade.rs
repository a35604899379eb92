//! The cluster version: when it rises, and what is refused until then.

use std::fs;

use anyhow::ensure;
use serde_json::json;
use tenure_tests::{
    Cluster, Settings, api,
    kube::{self, KubeApi},
    releases,
    replica::Replica,
    v1,
    wait::eventually,
};

use crate::operator::{logged, says, tenure, tenured};

/// The newest cluster version that this build supports.
pub(crate) const NEWEST: u32 = 11;
/// The release that supports only cluster version 1.
const FIRST_RELEASE: &str = "f1037ef";

/// Tries the writes of cluster version 4 that need no user: a put with a hold, and one of a Kubernetes client.
pub(crate) async fn later_writes(replica: &Replica, name: &str) -> anyhow::Result<[Result<(), String>; 2]> {
    let hold = v1::DeclaredHold { holder: "me".into(), duration: api::seconds(600), ..Default::default() };
    let put = v1::PutRequest { name: name.into(), hold: Some(hold), ..Default::default() };
    let put = replica.api.lease.clone().put(put).await.map(drop).map_err(|status| status.message().to_owned());
    let object = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}});
    let (status, answer) = KubeApi::new(&replica.kube.addr()).send("POST", &kube::leases("kube"), &object).await?;
    Ok([put, if status.is_success() { Ok(()) } else { Err(answer.to_string()) }])
}

async fn of_first_release(test: &str, top: &'static str) -> anyhow::Result<Cluster> {
    let (mut cluster, first) =
        (Cluster::prepare(test, Settings { top, ..Settings::failovers() })?, releases::named(FIRST_RELEASE)?);
    cluster.replicas.iter_mut().try_for_each(|replica| releases::install(replica, Some(&first)))?;
    cluster.start_all().await.map(|()| cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_once_upgraded_needs_all_members_only_for_the_first_command_of_the_newest_version()
-> anyhow::Result<()> {
    // Nothing writes here, so the version must rise without a command.
    let mut cluster = of_first_release("first-use", "server_identity = false").await?;
    cluster.kill_all()?;
    cluster.replicas.iter_mut().try_for_each(|replica| releases::install(replica, None))?;
    cluster.start_all().await?;
    eventually(async || says(&tenure(&cluster, "cluster upgrade --check", 0).await?, "that supports 4")).await?;
    cluster.settled().await?;

    // Two members elect a raft leader while the third is down.
    cluster.kill_all()?;
    cluster.replicas[..2].iter_mut().try_for_each(Replica::spawn)?;
    for (replica, name) in cluster.replicas.iter_mut().zip(["first", "second"]) {
        replica.ready().await?;
        for answer in later_writes(replica, name).await? {
            answer.map_err(anyhow::Error::msg)?;
        }
    }
    says(&tenure(&cluster, "revoke first", 1).await?, "node 3 does not respond")?;
    cluster.start_all().await?;
    eventually(async || tenure(&cluster, "revoke first", 0).await).await?;
    cluster.settled().await?;
    cluster.replica(3)?.kill()?;
    tenure(&cluster, "revoke second", 0).await?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_keeps_a_replica_with_users_from_writing_and_that_says_why() -> anyhow::Result<()> {
    let mut cluster = of_first_release("users", "").await?;
    for words in ["init", "member --cluster prod 1", "user --cluster prod alice"] {
        tenured(&cluster, &format!("cert {words} --dir ca"), 0).await?;
    }
    let [ca, cert, key] = ["ca.pem", "member-1.pem", "member-1.key"].map(|file| cluster.dir().join("ca").join(file));
    let replica = cluster.replica(1)?;
    replica.kill()?;
    releases::install(replica, None)?;
    let section =
        format!("\n[security]\ncluster = \"prod\"\n[security.client]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n");
    fs::write(&replica.config, fs::read_to_string(&replica.config)? + &section)?;
    replica.spawn()?;
    // The lease of the replica itself belongs to a principal, too.
    logged(replica, "rejecting commands that need").await?;
    let as_user = "--ca ca/ca.pem --cert ca/user-alice.pem --key ca/user-alice.key --endpoints";
    let acquire = format!("acquire job --holder web {as_user} {}", replica.api.addr);
    eventually(async || says(&tenure(&cluster, &acquire, 1).await?, "node 2 supports only 1")).await?;
    let old = cluster.replica(2)?;
    ensure!(old.api.get("default", "job").await.is_err_and(|status| status.code() == tonic::Code::NotFound));
    cluster.replicas.iter_mut().try_for_each(Replica::still_alive)?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_uses_the_newest_version_and_keeps_changed_limits() -> anyhow::Result<()> {
    let mut cluster = Cluster::failovers("limits").await?;
    says(&tenure(&cluster, "cluster limits --waiters-per-lease 10001", 2).await?, "at most 10000")?;
    cluster.replica(3)?.kill()?;
    eventually(async || tenure(&cluster, "cluster limits --leases-per-namespace 1", 0).await).await?;
    cluster.kill_all()?;
    cluster.start_all().await?;
    cluster.api().grant(api::acquire("default", "first", "me", 60_000)).await?;
    says(&tenure(&cluster, "acquire second --holder me", 1).await?, "NAMESPACE_FULL")?;
    says(&tenure(&cluster, "cluster limits", 0).await?, "1 leases, and a lease 10000 waiters")?;
    says(
        &eventually(async || tenure(&cluster, "cluster upgrade --check", 0).await).await?,
        &format!("any release that supports {NEWEST}"),
    )?;
    cluster.passed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an older release: .ci/run upgrades"]
async fn older_release_cannot_join_a_new_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::calm("old-member").await?;
    let check = async || tenure(&cluster, "cluster upgrade --check", 0).await;
    eventually(async || says(&check().await?, &format!("that supports {NEWEST}"))).await?;
    let old = cluster.add_replica(4)?;
    releases::install(old, Some(&releases::named(FIRST_RELEASE)?))?;
    old.spawn()?;
    let add = format!("cluster add-member 4 {}", old.peer_addr());
    eventually(async || says(&tenure(&cluster, &add, 1).await?, "supports only cluster version 1")).await?;
    cluster.passed()
}
