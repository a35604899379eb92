//! A live view of the nodes that send heartbeats.
//!
//! **Invariant**: no change is missed for good, and none is invented. A change costs the same among any number of
//! nodes, until somebody asks for a view of all.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use tenure_proto::v1::{Event, WatchRequest, event::Type};
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    base::{
        convert,
        error::Error,
        info::{LeaseInfo, LeaseState},
        setters::setters,
    },
    calls::client::Client,
    raw::{client::RawClient, watch::WatchStream},
};

/// The default namespace for heartbeats and nodes. Locks and elections use a different one, because every lease in this
/// namespace counts as a node.
pub const NODES_NAMESPACE: &str = "nodes";

/// The pause between attempts while no replica answers.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The condition of a node, as the cluster sees it.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    /// The node's heartbeats are arriving.
    Ready,
    /// The heartbeats have stopped: the node crashed, it cannot reach the cluster, or its lease is revoked or
    /// quarantined.
    Unknown {
        /// When the last heartbeat expired, by the Raft leader's wall clock. `None` if that is unknown.
        since: Option<SystemTime>,
    },
    /// The node reported that it has left, or has never sent a heartbeat.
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
            LeaseState::Held if lease.revoked => NodeCondition::Unknown { since: None },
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

/// A snapshot of all nodes.
#[non_exhaustive]
#[derive(Clone, Debug, Default)]
pub struct NodesView {
    /// The view reflects every change up to this revision.
    pub revision: u64,
    /// The nodes, ordered by namespace and name.
    pub nodes: Vec<Node>,
    /// The error with which the view lost contact with a quorum, so that it may be stale. `None` while the view is
    /// live.
    pub error: Option<Error>,
}

/// A node that was added, changed or removed.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct NodeChange {
    /// The node after the change. For a deletion, this is its last known state.
    pub node: Node,
    /// Whether the node's lease was deleted, or its labels no longer match the selector.
    pub deleted: bool,
}

/// The settings of a view of nodes, created by [`Client::nodes`].
#[derive(Clone, Debug)]
#[must_use = "nothing is read until you call `watch`, `list` or `changes`"]
pub struct NodesBuilder {
    raw: RawClient,
    request: WatchRequest,
}

impl Client {
    /// Returns a builder for a live view of the nodes that send heartbeats ([`Client::heartbeat`]).
    ///
    /// Finish with [`watch`](NodesBuilder::watch), [`list`](NodesBuilder::list) or [`changes`](NodesBuilder::changes).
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
        /// Includes all namespaces, in which case every lease counts as a node. Default: `false`.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Includes only the nodes that match this Kubernetes label selector, such as `zone=a,tier in (web,db)`.
        /// Default: all nodes.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
    }

    /// Lists the nodes, and keeps watching them in the background.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the selector is invalid, and [`Error::NotApplied`] if no replica responds within the
    /// request timeout.
    pub async fn watch(self) -> Result<Nodes, Error> {
        let (feed, first) = self.open().await?;
        let mut known = Known::default();
        known.take(first, |_, _| ());
        let (sender, known) = watch::channel(known);
        Ok(Nodes { known, task: tokio::spawn(follow(feed, sender)) })
    }

    /// Returns the current state of the nodes.
    ///
    /// # Errors
    /// The same errors as [`watch`](Self::watch).
    pub async fn list(self) -> Result<NodesView, Error> {
        let (_, News { events, revision, .. }) = self.open().await?;
        Ok(NodesView { revision, nodes: events.into_iter().filter_map(node_of).collect(), error: None })
    }

    /// Watches changes to individual nodes. With many nodes, this is much cheaper than taking a full view after each
    /// change.
    ///
    /// # Errors
    /// The same errors as [`watch`](Self::watch).
    pub async fn changes(self) -> Result<NodeChanges, Error> {
        let (feed, first) = self.open().await?;
        Ok(NodeChanges { feed, first: Some(first), known: Known::default() })
    }

    async fn open(mut self) -> Result<(Feed, News), Error> {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        let mut feed = Feed { raw: self.raw, request: self.request, stream: None, failed: false };
        let first = feed.next().await?;
        Ok((feed, first))
    }
}

/// A live view of nodes. Dropping it ends the watch.
#[derive(Debug)]
pub struct Nodes {
    known: watch::Receiver<Known>,
    task: JoinHandle<()>,
}

impl Nodes {
    /// Returns the latest known state of the nodes.
    #[must_use]
    pub fn view(&self) -> NodesView {
        self.known.borrow().view()
    }

    /// Waits for a change that has not been returned yet, and returns the latest known state of the nodes. Several
    /// changes may be combined into one. This method is cancel safe: dropping the future loses nothing.
    pub async fn changed(&mut self) -> NodesView {
        if self.known.changed().await.is_err() {
            // The runtime of the watch is gone, and nothing will ever change.
            std::future::pending::<()>().await;
        }
        self.known.borrow_and_update().view()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task behind a view.
async fn follow(mut feed: Feed, known: watch::Sender<Known>) {
    loop {
        let news = feed.next().await;
        known.send_if_modified(|known| match news {
            Ok(news) => {
                let changed = known.error.take().is_some() || news.whole || !news.events.is_empty();
                if changed {
                    known.take(news, |_, _| ());
                }
                changed
            }
            Err(error) => {
                known.error = Some(error);
                true
            }
        });
    }
}

/// A stream of node changes, created by [`NodesBuilder::changes`]. Dropping it ends the watch.
#[derive(Debug)]
pub struct NodeChanges {
    feed: Feed,
    first: Option<News>,
    known: Known,
}

impl NodeChanges {
    /// Waits for changes, and returns them in order. The first changes list all existing nodes. Renewals do not count
    /// as changes, and a caller that falls far behind receives only the latest state of each node. This method is
    /// cancel safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::NotApplied`] within 15 s after the watch loses contact with a quorum. The next call retries.
    pub async fn next(&mut self) -> Result<Vec<NodeChange>, Error> {
        let mut changes = Vec::new();
        while changes.is_empty() {
            let news = match self.first.take() {
                Some(first) => first,
                None => self.feed.next().await?,
            };
            self.known.take(news, |node, deleted| changes.push(NodeChange { node: node.clone(), deleted }));
        }
        Ok(changes)
    }
}

/// One answer of a watch.
#[derive(Debug)]
struct News {
    events: Vec<Event>,
    /// Set if the events are all nodes, in the order of their names, and not what has changed.
    whole: bool,
    revision: u64,
}

/// A watch that begins anew when it cannot resume.
#[derive(Debug)]
struct Feed {
    raw: RawClient,
    request: WatchRequest,
    stream: Option<WatchStream>,
    /// Set if the next attempt has to wait first.
    failed: bool,
}

impl Feed {
    async fn next(&mut self) -> Result<News, Error> {
        if self.failed {
            tokio::time::sleep(RETRY_DELAY).await;
            self.failed = false;
        }
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                none => none.insert(self.raw.watch(self.request.clone()).await?),
            };
            let whole = stream.revision() == 0;
            match stream.next().await {
                Ok(answer) => return Ok(News { events: answer.events, whole, revision: stream.revision() }),
                // Another watch begins with the whole state, which has the changes that were missed.
                Err(Error::Relist(_)) if !whole => self.stream = None,
                Err(error) => {
                    self.failed = true;
                    return Err(error);
                }
            }
        }
    }
}

/// The nodes by namespace and name.
#[derive(Debug, Default)]
struct Known {
    nodes: BTreeMap<(String, String), Node>,
    revision: u64,
    error: Option<Error>,
}

impl Known {
    fn view(&self) -> NodesView {
        NodesView { revision: self.revision, nodes: self.nodes.values().cloned().collect(), error: self.error.clone() }
    }

    /// Takes an answer, and reports each node that it changes, and whether that one is deleted.
    fn take(&mut self, News { events, whole, revision }: News, mut report: impl FnMut(&Node, bool)) {
        self.revision = revision;
        let mut earlier = if whole { std::mem::take(&mut self.nodes) } else { BTreeMap::new() };
        for event in events {
            let deleted = event.r#type() == Type::Deleted;
            let Some(node) = node_of(event) else { continue };
            let key = (node.lease.namespace.clone(), node.lease.name.clone());
            if deleted {
                self.nodes.remove(&key).inspect(|gone| report(gone, true));
                continue;
            }
            if earlier.remove(&key).is_none_or(|before| before.lease.revision != node.lease.revision) {
                report(&node, false);
            }
            self.nodes.insert(key, node);
        }
        earlier.values().for_each(|gone| report(gone, true));
    }
}

fn node_of(event: Event) -> Option<Node> {
    event.lease.map(convert::lease).map(Node::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives leases, each a name and a revision, to the known nodes. Returns the changes, with `-` before a deletion.
    fn changes(known: &mut Known, whole: bool, kind: Type, leases: &[(&str, u64)]) -> Vec<String> {
        let event = |&(name, revision): &(&str, u64)| {
            let lease = tenure_proto::v1::Lease { name: name.into(), revision, ..Default::default() };
            Event { r#type: kind.into(), lease: Some(lease), ..Event::default() }
        };
        let (news, mut changes) = (News { events: leases.iter().map(event).collect(), whole, revision: 9 }, Vec::new());
        known.take(news, |node, deleted| changes.push(format!("{}{}", if deleted { "-" } else { "" }, node.name())));
        changes
    }

    #[test]
    fn only_nodes_that_changed_are_reported_also_after_a_new_beginning() {
        let mut known = Known::default();
        assert_eq!(changes(&mut known, true, Type::Created, &[("a", 1), ("b", 2), ("c", 3)]), ["a", "b", "c"]);
        assert_eq!(changes(&mut known, false, Type::Acquired, &[("b", 4)]), ["b"]);
        assert_eq!(changes(&mut known, true, Type::Created, &[("b", 4), ("c", 6), ("d", 7)]), ["c", "d", "-a"]);
        assert_eq!(changes(&mut known, false, Type::Deleted, &[("c", 6), ("unknown", 8)]), ["-c"]);
        assert_eq!(known.view().nodes.iter().map(Node::name).collect::<Vec<_>>(), ["b", "d"]);
    }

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
        assert_eq!(Node::new(lease.clone()).condition, NodeCondition::Ready);
        lease.revoked = true;
        assert_eq!(Node::new(lease).condition, NodeCondition::Unknown { since: None });
    }
}
