//! The ties between a replica and the program that runs it, and the tasks that work for the operator.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use super::{Replica, Until};
use crate::{
    base::log_level::LogLevel,
    cluster::{consensus::Consensus, readiness::Readiness},
    config::Operations,
    recovery::backup::Schedule,
    replica::applied::hash_tables,
};

/// The longest time between two signs of life.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_millis(500);

/// The means by which a program watches its replica, and changes its settings. The default does neither.
#[derive(Clone, Debug, Default)]
pub struct Supervision {
    /// Receives whether the replica is ready for clients: first when its ports serve, then at every change, and at
    /// least twice a second. Nothing is sent while the loop of Raft does not answer or a thread is frozen, so each value
    /// is a sign of life.
    pub ready: Option<watch::Sender<bool>>,
    /// The settings for backups and the autopilot. The replica puts its configured ones here when it starts, and follows
    /// those that the program sends later.
    pub operations: watch::Sender<Operations>,
    /// The log level of the process. `None`: callers cannot change it.
    pub log_level: Option<LogLevel>,
}

impl Replica {
    /// Spawns the scheduled backups, the checks of health, the autopilot and the signs of life. The ports must be open.
    pub(super) fn spawn_operations(&self) {
        let Supervision { ready, operations, .. } = &self.supervision;
        let schedule = Schedule {
            state: Arc::clone(&self.applied),
            consensus: self.consensus.clone(),
            identity: self.identity.clone(),
            clock: Arc::clone(&self.clock),
            disk: Arc::clone(&self.disk),
            metrics: self.backups.clone(),
        };
        self.spawn_loop("backups", &self.raft, Until::Serving, schedule.run(operations.subscribe()));
        let (disk, clock) = (Arc::clone(&self.disk), Arc::clone(&self.clock));
        let hashes = hash_tables(Arc::clone(&self.applied), self.members.clone(), disk, clock);
        self.spawn_loop("hashes", &self.raft, Until::Serving, hashes);
        self.spawn_loop("vitals", &self.raft, Until::Serving, self.members.clone().follow_vitals());
        let autopilot = self.members.clone().look_after_members(operations.subscribe());
        self.spawn_loop("autopilot", &self.raft, Until::Serving, autopilot);
        if let Some(ready) = ready.clone() {
            let signs = give_signs_of_life(self.consensus.clone(), self.readiness.clone(), ready);
            self.spawn_loop("watchdog", &self.raft, Until::Closing, signs);
        }
    }
}

async fn give_signs_of_life(consensus: Consensus, readiness: Readiness, ready: watch::Sender<bool>) {
    let mut obstacle = readiness.subscribe();
    while consensus.answers().await {
        let is_ready = obstacle.borrow_and_update().is_none();
        if readiness.is_alive() {
            ready.send_replace(is_ready);
        }
        let _ = tokio::time::timeout(SIGN_OF_LIFE_INTERVAL, obstacle.changed()).await;
    }
}
