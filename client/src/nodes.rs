//! A live view of the nodes that send heartbeats.
//!
//! **Invariant**: no change is missed for good, and none is invented.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use tenure_proto::v1::{Event, WatchRequest, event::Type};
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    client::Client,
    convert,
    error::Error,
    info::{LeaseInfo, LeaseState},
    raw::RawClient,
    setters::setters,
    watch::WatchStream,
};

/// The default namespace of heartbeats and nodes. Locks and elections have another one, because every lease in this
/// namespace counts as a node.
pub const NODES_NAMESPACE: &str = "nodes";

/// The pause between attempts while no replica answers.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The condition of a node, as the cluster sees it.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    /// The heartbeats of the node arrive.
    Ready,
    /// The heartbeats have stopped: the node crashed, or it cannot reach the cluster.
    Unknown {
        /// The time at which the last heartbeat ran out, by the raft leader's wall clock; `None` if that is not known.
        since: Option<SystemTime>,
    },
    /// The node said that it leaves, or never sent a heartbeat.
    Left,
}

/// A node.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Node {
    /// The condition of the node.
    pub condition: NodeCondition,
    /// The lease of the node, with its labels, data, token and times.
    pub lease: LeaseInfo,
}

impl Node {
    pub(crate) fn new(lease: LeaseInfo) -> Self {
        let condition = match lease.state {
            LeaseState::Held => NodeCondition::Ready,
            LeaseState::Expired => NodeCondition::Unknown { since: end_of_last_heartbeat(&lease) },
            LeaseState::Free => NodeCondition::Left,
        };
        Self { condition, lease }
    }

    /// Returns the name of the node.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.lease.name
    }
}

fn end_of_last_heartbeat(lease: &LeaseInfo) -> Option<SystemTime> {
    lease.renew_time.or(lease.acquire_time)?.checked_add(lease.duration?)
}

/// All nodes at one time.
#[non_exhaustive]
#[derive(Clone, Debug, Default)]
pub struct NodesView {
    /// The revision of the cluster up to which every change is in the view.
    pub revision: u64,
    /// The nodes, ordered by namespace and name.
    pub nodes: Vec<Node>,
    /// The reason why the view may be out of date: no replica answers. `None` while the view is live.
    pub error: Option<Error>,
}

/// The settings of a view of nodes; made by [`Client::nodes`].
#[derive(Clone, Debug)]
#[must_use = "nothing is watched before `watch`"]
pub struct NodesBuilder {
    raw: RawClient,
    request: WatchRequest,
}

impl Client {
    /// Prepares a live view of the nodes that send heartbeats ([`Client::heartbeat`]).
    ///
    /// End with [`watch`](NodesBuilder::watch).
    pub fn nodes(&self) -> NodesBuilder {
        let request =
            WatchRequest { namespace: NODES_NAMESPACE.to_owned(), send_initial: true, ..WatchRequest::default() };
        NodesBuilder { raw: self.raw_calls().clone(), request }
    }
}

impl NodesBuilder {
    setters! {
        /// Sets the namespace. Default: [`NODES_NAMESPACE`].
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Shows the nodes of all namespaces. Every lease counts as a node then. Default: no.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Shows only nodes whose labels match, in the syntax of Kubernetes: `zone=a,tier in (web,db)`. Default: all.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
    }

    /// Lists the nodes, and goes on watching them in the background.
    ///
    /// # Errors
    /// [`Error::Misuse`] for a wrong selector, [`Error::NotApplied`] if no replica answered within the request timeout.
    pub async fn watch(mut self) -> Result<Nodes, Error> {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        let mut watcher = Watcher { raw: self.raw, request: self.request, stream: None, known: BTreeMap::new() };
        watcher.advance().await?;
        let (view_tx, view) = watch::channel(watcher.view(None));
        Ok(Nodes { view, task: tokio::spawn(watcher.run(view_tx)) })
    }
}

/// A live view of nodes. Dropping it ends the watch.
#[derive(Debug)]
pub struct Nodes {
    view: watch::Receiver<NodesView>,
    task: JoinHandle<()>,
}

impl Nodes {
    /// Returns the nodes as they are known now.
    #[must_use]
    pub fn view(&self) -> NodesView {
        self.view.borrow().clone()
    }

    /// Waits for a change that was not returned yet, and returns the nodes as they are known then. Several changes may
    /// come as one. If the future is dropped, nothing is lost.
    pub async fn changed(&mut self) -> NodesView {
        if self.view.changed().await.is_err() {
            // The runtime of the watch is gone, and nothing will ever change.
            std::future::pending::<()>().await;
        }
        self.view.borrow_and_update().clone()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task behind a view.
struct Watcher {
    raw: RawClient,
    request: WatchRequest,
    stream: Option<WatchStream>,
    known: BTreeMap<(String, String), LeaseInfo>,
}

impl Watcher {
    async fn run(mut self, view: watch::Sender<NodesView>) {
        loop {
            match self.advance().await {
                Ok(true) => drop(view.send_replace(self.view(None))),
                Ok(false) if view.borrow().error.is_some() => drop(view.send_replace(self.view(None))),
                Ok(false) => {}
                Err(error) => {
                    view.send_replace(self.view(Some(error)));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn view(&self, error: Option<Error>) -> NodesView {
        let revision = self.stream.as_ref().map_or(0, WatchStream::revision);
        NodesView { revision, nodes: self.known.values().cloned().map(Node::new).collect(), error }
    }

    /// Takes the next answer, and tells whether it changed anything.
    async fn advance(&mut self) -> Result<bool, Error> {
        let initial = self.stream.is_none();
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(self.raw.watch(self.request.clone()).await?),
        };
        match stream.next().await {
            Ok(answer) => {
                if initial {
                    self.known.clear();
                }
                let changed = initial || !answer.events.is_empty();
                answer.events.into_iter().for_each(|event| self.take(event));
                Ok(changed)
            }
            // Another watch begins with the whole state, which has the changes that were missed.
            Err(Error::Relist(_)) => {
                self.stream = None;
                Ok(false)
            }
            Err(error) => {
                if initial {
                    self.stream = None;
                }
                Err(error)
            }
        }
    }

    fn take(&mut self, event: Event) {
        let deleted = event.r#type() == Type::Deleted;
        let Some(lease) = event.lease.map(convert::lease) else { return };
        let key = (lease.namespace.clone(), lease.name.clone());
        if deleted {
            self.known.remove(&key)
        } else {
            self.known.insert(key, lease)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_node_is_unknown_from_the_end_of_its_last_heartbeat() {
        let mut lease = LeaseInfo { name: "a".into(), state: LeaseState::Expired, ..LeaseInfo::default() };
        assert_eq!(Node::new(lease.clone()).condition, NodeCondition::Unknown { since: None });
        let renewed = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
        lease.renew_time = Some(renewed);
        lease.duration = Some(Duration::from_secs(40));
        let since = Some(renewed + Duration::from_secs(40));
        assert_eq!(Node::new(lease.clone()).condition, NodeCondition::Unknown { since });
        lease.state = LeaseState::Held;
        assert_eq!(Node::new(lease).condition, NodeCondition::Ready);
    }
}
