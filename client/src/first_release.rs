//! The names of the first release, which forward to the present ones so that its programs keep compiling
//! (docs/releases.md). They are deprecated and hidden from the manual, and nothing else in this crate uses them.
#![allow(deprecated, missing_docs, clippy::missing_errors_doc, reason = "the present names have the documentation")]

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

#[cfg(not(feature = "raw"))]
pub use tenure_proto::v1;
use tenure_proto::v1 as wire;
use tokio_util::sync::{DropGuard, WaitForCancellationFutureOwned};

#[cfg(not(feature = "raw"))]
pub use crate::raw::renew::{RenewStream, Renewal};
use crate::{
    Cancellation, Client, ClientBuilder, ElectionBuilder, Error, Heartbeat, HeartbeatBuilder, HeartbeatStatus,
    LeaderElection, LeaderWatch, LeaseAttempt, LeaseBuilder, NodeCondition, Nodes, NodesBuilder, NodesView, RunOutcome,
    base::clock::{Clock, Readings, SystemClock},
    raw::{acquire::AcquireStream, renew},
};

#[deprecated(note = "use `AcquireStream`")]
pub type Acquiring = AcquireStream;
#[deprecated(note = "use `LeaseAttempt`")]
pub type Asking = LeaseAttempt;
#[deprecated(note = "use `ClientBuilder`")]
pub type Builder = ClientBuilder;
#[deprecated(note = "use `Cancellation`")]
pub type CancellationToken = Cancellation;
#[deprecated(note = "use `RunOutcome`")]
pub type Finished = RunOutcome;
#[deprecated(note = "use `LeaderWatch`")]
pub type Observation = LeaderWatch;
#[deprecated(note = "use `HeartbeatStatus`")]
pub type Pulse = HeartbeatStatus;

#[deprecated(note = "`Client::unique_holder` begins with the host name")]
#[must_use]
pub fn host_name() -> String {
    crate::calls::client::host_name()
}

#[doc(hidden)]
impl Client {
    #[deprecated(note = "use `unique_holder`")]
    pub fn unique_identity(&self) -> String {
        self.unique_holder()
    }

    #[deprecated(note = "use `endpoints`")]
    pub fn endpoint_count(&self) -> usize {
        self.endpoints().len()
    }

    #[deprecated(note = "use `raw().acquire`")]
    pub fn acquire(&self, request: wire::AcquireRequest) -> AcquireStream {
        self.raw_calls().acquire(request)
    }

    #[deprecated(note = "use `raw().renew`")]
    pub async fn renew(&self, items: Vec<wire::RenewItem>) -> Result<wire::RenewResponse, Error> {
        self.raw_calls().renew(items).await
    }

    #[deprecated(note = "use `raw().renew_stream`")]
    pub fn renew_stream(&self) -> renew::RenewStream {
        self.raw_calls().renew_stream()
    }

    #[deprecated(note = "use `raw().list_all`")]
    pub async fn list_all(&self, request: wire::ListRequest) -> Result<wire::ListResponse, Error> {
        self.raw_calls().list_all(request).await
    }

    #[deprecated(note = "use `cluster().status`")]
    pub async fn cluster_status(&self) -> Result<wire::StatusResponse, Error> {
        self.raw_calls().cluster_status(wire::StatusRequest { include_state_hash: true, ..Default::default() }).await
    }

    #[deprecated(note = "use `raw().add_member`")]
    pub async fn add_member(&self, request: wire::AddMemberRequest) -> Result<wire::AddMemberResponse, Error> {
        self.raw_calls().add_member(request).await
    }

    #[deprecated(note = "use `raw().remove_member`")]
    pub async fn remove_member(&self, request: wire::RemoveMemberRequest) -> Result<wire::RemoveMemberResponse, Error> {
        self.raw_calls().remove_member(request).await
    }

    #[deprecated(note = "use `raw().transfer_leader`")]
    pub async fn transfer_leader(
        &self,
        request: wire::TransferLeaderRequest,
    ) -> Result<wire::TransferLeaderResponse, Error> {
        self.raw_calls().transfer_leader(request).await
    }
}

#[doc(hidden)]
impl LeaseBuilder {
    #[deprecated(note = "use `begin`")]
    pub fn ask(self) -> Result<LeaseAttempt, Error> {
        self.begin()
    }
}

#[doc(hidden)]
impl ElectionBuilder {
    #[deprecated(note = "use `holder`")]
    pub fn identity(self, identity: impl Into<String>) -> Self {
        self.holder(identity)
    }

    #[deprecated(note = "use `duration`")]
    pub fn lease_duration(self, duration: Duration) -> Self {
        self.duration(duration)
    }
}

#[doc(hidden)]
impl LeaderElection {
    #[deprecated(note = "use `Client::election`")]
    pub fn builder(client: &Client, namespace: impl Into<String>, name: impl Into<String>) -> ElectionBuilder {
        client.election(name).namespace(namespace)
    }

    #[deprecated(note = "use `holder`")]
    pub fn identity(&self) -> &str {
        self.holder()
    }
}

#[doc(hidden)]
impl HeartbeatBuilder {
    #[deprecated(note = "use `renew_every`")]
    pub fn every(self, interval: Duration) -> Self {
        self.renew_every(interval)
    }
}

#[doc(hidden)]
impl Heartbeat {
    #[deprecated(note = "use `Client::heartbeat`")]
    pub fn builder(client: &Client, namespace: impl Into<String>, name: impl Into<String>) -> HeartbeatBuilder {
        client.heartbeat(name).namespace(namespace)
    }

    #[deprecated(note = "use `status`")]
    pub fn pulse(&self) -> HeartbeatStatus {
        self.status()
    }
}

#[doc(hidden)]
impl Readings {
    #[deprecated(note = "use `elapsed_max`")]
    pub fn possibly_since(self, earlier: Self) -> Duration {
        self.elapsed_max(earlier)
    }
}

#[doc(hidden)]
impl SystemClock {
    #[deprecated(note = "use `Arc::new(SystemClock)`")]
    pub fn shared() -> Arc<dyn Clock> {
        Arc::new(Self)
    }
}

#[doc(hidden)]
impl Cancellation {
    #[deprecated(note = "use `tokio_util::sync::CancellationToken`")]
    pub fn new() -> Self {
        Self::default()
    }

    #[deprecated(note = "use `tokio_util::sync::CancellationToken`")]
    pub fn cancel(&self) {
        self.fire();
    }

    #[deprecated(note = "use `tokio_util::sync::CancellationToken`")]
    pub fn child_token(&self) -> Self {
        Self { token: self.token.child_token(), hold: self.hold.clone() }
    }

    #[deprecated(note = "use `tokio_util::sync::CancellationToken`")]
    pub fn drop_guard(self) -> DropGuard {
        self.token.drop_guard()
    }

    #[deprecated(note = "use `cancelled`")]
    pub fn cancelled_owned(self) -> WaitForCancellationFutureOwned {
        self.into_future()
    }

    #[deprecated(note = "use `cancelled`")]
    pub async fn run_until_cancelled<F: Future>(&self, work: F) -> Option<F::Output> {
        if self.is_cancelled() { None } else { self.token.run_until_cancelled(work).await }
    }
}

#[doc(hidden)]
impl Default for Cancellation {
    fn default() -> Self {
        Self { token: tokio_util::sync::CancellationToken::new(), hold: std::sync::Weak::new() }
    }
}

/// Lets [`LeaderElection::run`] take the signal itself as its `cancel`.
#[doc(hidden)]
impl IntoFuture for Cancellation {
    type Output = ();
    type IntoFuture = WaitForCancellationFutureOwned;

    fn into_future(self) -> Self::IntoFuture {
        if self.is_cancelled() {
            self.fire();
        }
        self.token.cancelled_owned()
    }
}

// The view of nodes has types of its own, because an alias can neither rename a field nor make an enum exhaustive.

#[deprecated(note = "use `NodeCondition`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Ready,
    Unknown { since: Option<SystemTime> },
    Left,
}

#[deprecated(note = "use `Node`")]
#[derive(Clone, Debug)]
pub struct Member {
    pub condition: Condition,
    pub lease: wire::Lease,
}

impl Member {
    #[must_use]
    pub fn name(&self) -> &str {
        &self.lease.name
    }
}

#[deprecated(note = "use `NodesView`")]
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    pub revision: u64,
    pub members: Vec<Member>,
    pub error: Option<Error>,
}

fn snapshot(NodesView { revision, nodes, error }: NodesView) -> Snapshot {
    let members = nodes.into_iter().map(|node| Member {
        condition: match node.condition {
            NodeCondition::Ready => Condition::Ready,
            NodeCondition::Unknown { since } => Condition::Unknown { since },
            NodeCondition::Left => Condition::Left,
        },
        lease: node.lease.into(),
    });
    Snapshot { revision, members: members.collect(), error }
}

#[deprecated(note = "use `NodesBuilder`")]
#[derive(Clone, Debug)]
#[must_use = "nothing is watched until you call `open`"]
pub struct MembersBuilder(NodesBuilder);

impl MembersBuilder {
    pub fn selector(self, selector: impl Into<String>) -> Self {
        Self(self.0.selector(selector))
    }

    pub async fn open(self) -> Result<Members, Error> {
        self.0.watch().await.map(Members)
    }
}

#[deprecated(note = "use `Nodes`, which `Client::nodes` creates")]
#[derive(Debug)]
pub struct Members(Nodes);

impl Members {
    pub fn builder(client: &Client, namespace: impl Into<String>) -> MembersBuilder {
        MembersBuilder(client.nodes().namespace(namespace))
    }

    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        snapshot(self.0.view())
    }

    pub async fn changed(&mut self) -> Snapshot {
        snapshot(self.0.changed().await)
    }
}
