//! Pauses all replicas of a healthy cluster, which must then continue where it stopped.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rand::RngExt as _;
use tenure_checker::history::Outcome;
use tenure_proto::{
    peer::v1::{HelloRequest, VitalsRequest, peer_service_client::PeerServiceClient},
    v1::{self, acquire_response, lease_service_client::LeaseServiceClient},
};
use tenure_users::from_wire;
use tokio::time::timeout;

use super::{
    Answer, Run,
    calls::{acquire_request, channel, channel_to},
    judge::{L3, PAUSE_ELECTION, PAUSE_RENEWAL, PAUSE_UNSERVED},
};
use crate::{
    net::{Dialer, PEER_PORT},
    process::Cpu,
    users::NAMESPACE,
    world::Stop,
};

const LEASE: &str = "paused";
/// The time after the pause in which an election counts as its result.
const AFTERMATH: Duration = Duration::from_secs(2);
/// The time without serving after which followers may refuse their raft leader.
const STRANDED_AFTER: Duration = Duration::from_secs(3);
/// The timeout of a call, which outlasts the pause and the replica's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

impl Run {
    /// Pauses the raft leader and then its followers, and resumes them in the opposite order.
    ///
    /// The followers run alone for less than the shortest election timeout in total, so they have no reason to
    /// campaign. That is still enough to accept a renewal before the pause, and to act on expired timers after it.
    pub(super) fn pause_all(&mut self) -> Result<(), Stop> {
        let rng = &mut self.scenario.plan.rng("pause of all");
        let granted = self.call(acquire);
        let token = self.demand(L3, "the acquire before the pause", &granted)?;
        // The pause meets the periodic tasks of the replicas in any phase.
        self.pass(Duration::from_millis(rng.random_range(100..1_100)))?;
        let leader = self.world.committed.leader();
        let term = self.world.committed.term();
        let follower = leader % self.scenario.plan.replicas + 1;
        let prepared = self.call(async move |dialer| vitals_request(&dialer, leader, follower).await);
        let request = self.demand(L3, "the greeting before the pause", &prepared)?;

        self.world.faults.count += 1;
        self.set_cpu(|id| id == leader, Cpu::Paused);
        let renewed = self.call(async move |dialer| renew(dialer, follower, token).await);
        self.pass(Duration::from_millis(20))?;
        self.set_cpu(|id| id != leader, Cpu::Paused);
        // Most pauses outlast the 5 s that a replica has for a command.
        self.pass(Duration::from_millis(rng.random_range(4_000..9_000)))?;
        self.set_cpu(|id| id != leader, Cpu::Unlimited);
        // The follower answers before the raft leader resumes, so no successful probe can reset its count.
        let counted = self.call(async move |dialer| check_unserved(dialer, follower, request).await);
        self.pass(Duration::from_millis(rng.random_range(20..60)))?;
        self.set_cpu(|id| id == leader, Cpu::Unlimited);
        self.pass(AFTERMATH)?;

        let new_term = self.world.committed.term();
        if new_term != term {
            self.violation(
                PAUSE_ELECTION,
                format!("a pause of all replicas raised the term from {term} to {new_term}"),
            );
        }
        self.demand(PAUSE_UNSERVED, "the vitals after the pause", &counted)?;
        self.demand(PAUSE_RENEWAL, "the renewal that was under way at the pause", &renewed)?;
        self.stop_if_violated()
    }

    fn set_cpu(&self, is_chosen: impl Fn(u64) -> bool, cpu: Cpu) {
        for machine in self.world.machines.iter().filter(|machine| is_chosen(machine.id)) {
            self.world.run.trace.line(self.world.now(), format_args!("cpu {} {cpu:?}", machine.name));
            machine.set_cpu(cpu);
        }
    }

    fn call<T: 'static>(
        &mut self,
        call: impl AsyncFnOnce(Dialer) -> anyhow::Result<T> + 'static,
    ) -> Answer<anyhow::Result<T>> {
        self.start(async move |dialer| timeout(CALL_TIMEOUT, call(dialer)).await?)
    }

    /// Waits for a call whose failure violates `rule`.
    fn demand<T>(&mut self, rule: &'static str, what: &str, answer: &Answer<anyhow::Result<T>>) -> Result<T, Stop> {
        self.wait_for(answer)?.map_err(|error| {
            self.violation(rule, format!("{what}: {error:#}"));
            Stop::Violated
        })
    }
}

/// Returns the token of a new hold. Long pauses outlast its 7 s, of which they may use up only one.
async fn acquire(dialer: Dialer) -> anyhow::Result<u64> {
    let mut answers =
        LeaseServiceClient::new(channel(&dialer, 1)).acquire(acquire_request(LEASE, 7)).await?.into_inner();
    let result = answers.message().await?.and_then(|answer| answer.result);
    while answers.message().await?.is_some() {}
    match result {
        Some(acquire_response::Result::Granted(v1::Granted { lease: Some(lease), .. })) => Ok(lease.token),
        other => bail!("{other:?}"),
    }
}

/// Renews the hold with a single attempt. The SDK would hide a failure by trying again.
async fn renew(dialer: Dialer, node: u64, token: u64) -> anyhow::Result<()> {
    let item = v1::RenewItem { token, namespace: NAMESPACE.into(), name: LEASE.into(), ..Default::default() };
    let requests = futures::stream::iter([v1::RenewRequest { items: vec![item] }]);
    let mut answers = LeaseServiceClient::new(channel(&dialer, node)).renew(requests).await?.into_inner();
    let outcome = from_wire::renewed(&answers.message().await?.context("no answer")?, 0);
    ensure!(matches!(outcome, Outcome::Renewed { .. }), "{outcome:?}");
    Ok(())
}

/// Returns the request with which one member asks another for its vitals.
async fn vitals_request(dialer: &Dialer, from: u64, to: u64) -> anyhow::Result<tonic::Request<VitalsRequest>> {
    let mut request = tonic::Request::new(VitalsRequest::default());
    for (key, node) in [("tenure-from", from), ("tenure-to", to)] {
        let mut peer = PeerServiceClient::new(channel_to(dialer, node, PEER_PORT));
        let hello = peer.hello(HelloRequest {}).await?.into_inner();
        request.metadata_mut().insert(key, format!("{node}/{}", hello.replica_id).parse()?);
        request.metadata_mut().insert("tenure-cluster", hello.cluster_id.parse()?);
    }
    Ok(request)
}

/// Checks the time without serving that a replica reports. A wrong one deposes the raft leader only if calls to that
/// time out as well, which few seeds arrange.
async fn check_unserved(dialer: Dialer, node: u64, request: tonic::Request<VitalsRequest>) -> anyhow::Result<()> {
    let vitals = PeerServiceClient::new(channel_to(&dialer, node, PEER_PORT)).get_vitals(request).await?;
    let unserved = Duration::from_millis(vitals.get_ref().unserved_ms);
    ensure!(unserved < STRANDED_AFTER, "n{node} reports {unserved:?} without serving");
    Ok(())
}
