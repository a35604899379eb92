//! Watches all replicas all the time, and checks the order of raft leaders within a term.
//!
//! openraft orders votes by term and then by node, so a node with a larger id may succeed the raft leader of the same
//! term. One with a smaller id can do so only if a voter has forgotten its vote.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;

use crate::Api;

/// A running watcher.
#[derive(Debug)]
pub struct Terms {
    seen: Arc<Mutex<Seen>>,
    _tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Seen {
    leaders: BTreeMap<u64, BTreeSet<u64>>,
    wrong: Vec<String>,
}

impl Terms {
    /// Watches these replicas, which may come and go.
    #[must_use]
    pub fn watch(replicas: &[(u64, Api)]) -> Self {
        let seen: Arc<Mutex<Seen>> = Arc::default();
        let mut tasks = JoinSet::new();
        for (id, api) in replicas.iter().cloned() {
            let seen = Arc::clone(&seen);
            tasks.spawn(async move {
                loop {
                    if let Ok(Ok(status)) = tokio::time::timeout(Duration::from_millis(500), api.status()).await {
                        let leads = status.members.iter().any(|member| member.node_id == id && member.is_raft_leader);
                        seen.lock().unwrap_or_else(PoisonError::into_inner).add(id, status.term, leads);
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            });
        }
        Self { seen, _tasks: tasks }
    }

    /// Fails if the raft leaders of a term were out of order. Returns the newest term with a raft leader.
    pub fn sound(&self) -> anyhow::Result<u64> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(seen.wrong.is_empty(), "{}", seen.wrong.join("; "));
        seen.leaders.keys().next_back().copied().context("no raft leader was ever seen")
    }
}

impl Seen {
    fn add(&mut self, id: u64, term: u64, leads: bool) {
        if !leads {
            return;
        }
        let leaders = self.leaders.entry(term).or_default();
        if leaders.insert(id)
            && let Some(before) = leaders.last().filter(|largest| **largest > id)
        {
            self.wrong.push(format!("term {term} has two raft leaders, {before} and then {id}"));
        }
    }
}
