//! Programs that were written against the first release still compile and work (docs/releases.md).
#![expect(deprecated, reason = "these are the names of that release")]

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::{Value, json};
use tenure_client::{
    Acquiring, Asking, Builder, CancellationToken, Client, Condition, Finished, Heartbeat, Leader, LeaderElection,
    Member, Members, MembersBuilder, Observation, Pulse, Snapshot, Step,
    clock::SystemClock,
    host_name,
    v1::{self, EndReason},
};
use tenure_tests::{
    Cluster, Settings, Tool, api,
    kube::KubeApi,
    wait::{Fatal, HANG_TIMEOUT, eventually, soon},
};

const LONG: Duration = Duration::from_secs(600);

async fn start(test: &str, replicas: u64) -> anyhow::Result<(Cluster, Client)> {
    let cluster = Cluster::start(test, Settings { replicas, ..Settings::failovers() }).await?;
    let builder: Builder = Client::builder().clock(SystemClock::shared()).request_timeout(HANG_TIMEOUT);
    let client = builder.endpoints(cluster.endpoints().split(',')).build()?;
    Ok((cluster, client))
}

#[tokio::test]
async fn election_runs_until_its_token_is_cancelled() -> anyhow::Result<()> {
    let (cluster, client) = start("first-election", 1).await?;
    let election = LeaderElection::builder(&client, "jobs", "main").identity("a").lease_duration(LONG).build()?;
    let mut observation: Observation = election.observe().await?;
    let cancel = CancellationToken::new();
    let work = |stop: CancellationToken, _token: u64| async move { stop.child_token().cancelled_owned().await };
    let interrupt = async {
        let _cancels = cancel.clone().drop_guard();
        loop {
            if let Some(Leader { holder, data: _, token: _ }) = observation.next().await? {
                return anyhow::Ok((holder, client.get("main").namespace("jobs").await?.duration));
            }
        }
    };
    let both = async { tokio::join!(election.run(cancel.clone(), work, || {}, |_| {}), interrupt) };
    let (finished, led) = soon(both).await?;
    ensure!(matches!(finished?, Finished::Cancelled));
    ensure!(led? == (election.identity().to_owned(), Some(LONG)));
    cluster.passed()
}

#[tokio::test]
async fn members_show_a_heartbeat_come_and_go() -> anyhow::Result<()> {
    let (cluster, client) = start("first-members", 1).await?;
    let mut heartbeat = Heartbeat::builder(&client, "fleet", "a").duration(LONG).every(LONG / 4).data("x").start()?;
    loop {
        match heartbeat.pulse() {
            Pulse::Beating { .. } => break,
            Pulse::Waiting { .. } | Pulse::Lost(_) => drop(soon(heartbeat.changed()).await?),
            Pulse::Stopped(error) => bail!("{error:?}"),
        }
    }
    let builder: MembersBuilder = Members::builder(&client, "fleet").selector("!zone");
    let mut members = builder.open().await?;
    let Snapshot { members: seen, error: None, .. } = members.snapshot() else { bail!("the view is not live") };
    let [member @ Member { condition: Condition::Ready, lease }] = &seen[..] else { bail!("{seen:?}") };
    ensure!(member.name() == "a" && lease.holder_data == "x");
    heartbeat.stop().await?;
    while soon(members.changed()).await?.members[0].condition != Condition::Left {}
    cluster.passed()
}

#[tokio::test]
async fn leases_are_asked_for_and_renewed_with_the_generated_messages() -> anyhow::Result<()> {
    let (cluster, client) = start("first-leases", 1).await?;
    ensure!(client.unique_identity().starts_with(&host_name()) && client.endpoint_count() == 1);
    let mut asking: Asking = client.lease("guarded").duration(LONG).ask()?;
    let Step::Held(_guard) = asking.next().await? else { bail!("the lease was free") };
    let mut acquiring: Acquiring = client.acquire(api::acquire("default", "plain", "a", 600_000));
    acquiring.decision().await?;
    let all = client.list_all(v1::ListRequest { page_size: 1, ..Default::default() }).await?.leases;
    ensure!(all.len() == 2 && all[1].holder == "a", "{all:?}");
    let renewed = client.renew(vec![api::renewal(all[1].token)]).await?.results.remove(0).result;
    ensure!(matches!(renewed, Some(v1::renew_result::Result::Renewed(_))), "{renewed:?}");
    let renewal = client.renew_stream().send(vec![api::renewal(1)]).await?;
    ensure!(SystemClock::shared().readings().possibly_since(renewal.sent()) < LONG);
    let Some(v1::renew_result::Result::Lost(lost)) = renewal.await?.results.remove(0).result else { bail!("renewed") };
    ensure!(lost.reason() == EndReason::UnknownToken);
    cluster.passed()
}

#[tokio::test]
async fn replicas_pass_for_equal_only_if_they_were_compared() -> anyhow::Result<()> {
    let (cluster, client) = start("first-hashes", 3).await?;
    let mut hashes = std::collections::BTreeSet::new();
    for mut api in cluster.apis() {
        hashes.insert(api.cluster.status(v1::StatusRequest::default()).await?.into_inner().state_hash);
    }
    ensure!(hashes.len() == 3 && !hashes.contains(&0), "{hashes:?}");
    let status = client.cluster_status().await?;
    ensure!(!hashes.contains(&status.state_hash) && status.state_hash != 0, "the SDK asks for the hash: {status:?}");
    cluster.passed()
}

#[tokio::test]
async fn json_of_the_api_has_the_addresses_under_both_names() -> anyhow::Result<()> {
    let (mut cluster, client) = start("first-twins", 1).await?;
    let http = KubeApi::new(&cluster.replicas[0].kube.addr());
    let newcomer = cluster.add_replica(2)?;
    newcomer.spawn()?;
    let address = newcomer.peer_addr();
    let body = json!({"node_id": 2, "peer_addr": address, "learner_only": true});
    // The call is refused until the new replica listens.
    let answer = eventually(async || {
        let (_, answer) = http.send("POST", "/v1/cluster/members", &body).await.context(Fatal)?;
        if answer["error"]["reason"] == "INVALID_REQUEST" {
            return Err(anyhow!("{answer}").context(Fatal));
        }
        ensure!(!answer["members"].is_null(), "{answer}");
        Ok(answer)
    })
    .await?;
    let (first, replica) = (&answer["members"][0], &cluster.replicas[0]);
    ensure!(answer["members"][1]["peerAddr"] == address && answer["members"][1]["peerAddress"] == address, "{answer}");
    ensure!(first["clientAddr"] == replica.client.addr() && first["httpAddr"] == replica.http.addr(), "{answer}");
    ensure!(answer["header"]["raftLeader"] == replica.client.addr(), "{answer}");

    // The messages keep their fields, so a program may name all of them.
    let again = v1::AddMemberRequest { node_id: 2, peer_address: address, learner_only: true };
    let header = client.add_member(again).await?.header.context("every answer has a header")?;
    let v1::ResponseHeader { cluster_id: _, revision: _, served_by: _, raft_leader_address } = header;
    ensure!(raft_leader_address == replica.client.addr());
    cluster.passed()
}

#[tokio::test]
async fn documents_of_the_command_line_have_both_sets_of_keys() -> anyhow::Result<()> {
    let (cluster, _) = start("first-documents", 1).await?;
    let printed = async |args: &str| {
        let args: Vec<_> = args.split(' ').collect();
        anyhow::Ok(Tool::start(&cluster, &args)?.ended().await?.exited(0)?.out)
    };
    let json = async |args: &str| anyhow::Ok(serde_json::from_str::<Value>(&printed(args).await?)?);
    let acquired = json("acquire job --holder a --duration 10m --label app=web -o json").await?;
    let (list, nodes) = (json("list -o json").await?, json("nodes -n default -o json").await?);
    let wanted = json!({"namespace": "default", "name": "job", "state": "HELD", "holder": "a", "duration": "600s",
        "token": acquired["token"], "labels": {"app": "web"}, "retention": "3600s"});
    for lease in [&acquired["lease"], &json("get job -o json").await?, &list["leases"][0], &nodes["nodes"][0]["lease"]]
    {
        for (key, value) in wanted.as_object().context("it is an object")? {
            ensure!(lease[key] == *value, "{key} of {lease}");
        }
    }
    ensure!(list["revision"].is_u64() && list["revision"] == list["metadata"]["revision"], "{list}");
    let yaml = printed("get job -o yaml").await?;
    ensure!(yaml.contains("\nholder: a\n") && yaml.contains("\n  holder: a\n"), "{yaml}");

    let (status, replica) = (json("cluster status -o json").await?, &cluster.replicas[0]);
    ensure!(status["raftLeader"] == replica.client.addr(), "{status}");
    for (key, port) in [("clientAddr", &replica.client), ("peerAddr", &replica.peer), ("httpAddr", &replica.http)] {
        ensure!(status["members"][0][key] == port.addr(), "{status}");
    }
    cluster.passed()
}
