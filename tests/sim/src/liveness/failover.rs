//! Closes the connections of the raft leader of a healthy cluster, which must be replaced at once if and only if it is
//! dead.

use std::time::Duration;

use rand::RngExt as _;
use tenure_proto::v1::lease_service_client::LeaseServiceClient;
use tokio::time::timeout;

use super::{
    Run,
    calls::{acquire_request, channel, name_of},
    judge::{QUICK_FAILOVER, RESET_ELECTION},
    scenario::Fault,
};
use crate::{links::LinkState, world::Stop};

const RESETS: usize = 5;
/// The time after a reset in which an election counts as its result.
const AFTERMATH: Duration = Duration::from_secs(1);
/// This is below the silence after which a follower campaigns, so only the closed connections can be the cause.
const FAILOVER_TIME: Duration = Duration::from_millis(200);

impl Run {
    /// Resets the connections between the raft leader and a minority, and drops their new ones for a while. Then resets
    /// those of all followers, which can connect again.
    pub(super) fn reset_connections(&mut self) -> Result<(), Stop> {
        let rng = &mut self.scenario.plan.rng("resets");
        self.write(1, "before-resets", AFTERMATH, RESET_ELECTION)?;
        let (leader, term) = (self.world.committed.leader(), self.world.committed.term());
        let replicas = self.scenario.plan.replicas;
        let followers = Vec::from_iter((1..replicas).map(|step| (leader + step - 1) % replicas + 1));
        for _ in 0..RESETS {
            let first = rng.random_range(0..followers.len());
            for follower in followers.iter().cycle().skip(first).take(followers.len() / 2) {
                self.reset(leader, *follower, LinkState::OldOnly);
            }
            self.pass(Duration::from_millis(rng.random_range(10..600)))?;
            self.world.run.links.open_all();
            self.pass(AFTERMATH)?;
        }
        followers.iter().for_each(|follower| self.reset(leader, *follower, LinkState::Open));
        self.pass(AFTERMATH)?;
        self.write(1, "after-resets", AFTERMATH, RESET_ELECTION)?;
        let new_term = self.world.committed.term();
        if new_term != term {
            self.violation(RESET_ELECTION, format!("connection resets raised the term from {term} to {new_term}"));
        }
        self.stop_if_violated()
    }

    /// Kills the raft leader. Its host either refuses new connections, or drops them as if its address had vanished.
    pub(super) fn kill_raft_leader(&mut self) -> Result<(), Stop> {
        let rng = &mut self.scenario.plan.rng("kill");
        let leader = self.world.committed.leader();
        if rng.random_bool(0.5) {
            for id in self.scenario.all() {
                self.lasting.begin(&mut self.world, Fault::Calls(id, leader, LinkState::OldOnly));
            }
        }
        self.lasting.begin(&mut self.world, Fault::Dead(leader));
        self.write(leader % self.scenario.plan.replicas + 1, "after-kill", FAILOVER_TIME, QUICK_FAILOVER)?;
        self.lasting.heal_all(&self.world);
        Ok(())
    }

    /// Demands a write in time. The committed log shows a new raft leader only after one.
    fn write(&mut self, node: u64, name: &'static str, within: Duration, rule: &'static str) -> Result<(), Stop> {
        let written = self.start(async move |dialer| {
            let mut leases = LeaseServiceClient::new(channel(&dialer, node));
            let acquire = async { leases.acquire(acquire_request(name, 1)).await?.into_inner().message().await };
            timeout(within, acquire).await
        });
        match self.wait_for(&written)? {
            Ok(Ok(Some(_))) => {}
            failed => self.violation(rule, format!("the write {name} at n{node}, within {within:?}: {failed:?}")),
        }
        self.stop_if_violated()
    }

    fn reset(&mut self, leader: u64, follower: u64, state: LinkState) {
        self.world.faults.count += 1;
        self.world.run.trace.line(self.world.now(), format_args!("reset n{leader} n{follower} {state:?}"));
        self.world.run.links.reset_between(&name_of(leader), &name_of(follower), state);
    }
}
