//! An election candidate that makes the calls of etcd's Go package `client/v3/concurrency` in 3.5.30.
//!
//! A candidate keeps a session lease alive and creates a key under it. It then reads the newest key that is older than
//! its own and watches for that key's deletion, until there is no such key. It resigns by deleting its key.
//!
//! By default, only the keep-alive stream requires a Raft leader. A watch on a partitioned member therefore stays
//! silent, while the session moves to another member and keeps the candidate's place. Applications can prevent that
//! with `WithRequireLeader`, which `require_leader` stands for.
//!
//! Where the Go package returns a transient error to the application, this client retries on the next member.

use std::{rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tonic::{Code, Status, transport::Channel};

use super::{
    balancer::{Balancer, request},
    grant,
    holder::Holder,
    pb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        event::EventType,
        kv_client::KvClient,
        range_request::{SortOrder, SortTarget},
        request_op::Request,
    },
    renew::KeepAlive,
    watch::Watch,
};

/// The pause between retries. As in the Go client, the first retry is immediate.
const BACKOFF: Duration = Duration::from_millis(25);

/// A candidate with its session. Dropping it stops the keep-alives and closes the connections, as a crash does.
#[derive(Debug)]
pub(crate) struct Candidate {
    balancer: Rc<Balancer>,
    session: Holder,
    duration: Duration,
    election: String,
    key: Vec<u8>,
    /// The revision that created the key.
    revision: i64,
    require_leader: bool,
}

impl Candidate {
    /// Starts a session and joins the queue of an election.
    pub(crate) async fn join(
        balancer: Rc<Balancer>,
        election: &str,
        duration: Duration,
        require_leader: bool,
    ) -> anyhow::Result<Self> {
        let lease = retry(&balancer, async |channel| grant(&channel, duration).await).await?;
        let stream = retry(&balancer, async |channel| KeepAlive::of_lease(channel, lease).await).await?;
        let session = Holder::keep(Rc::clone(&balancer), stream, duration);
        let key = Vec::from(format!("{election}/{lease:x}"));
        let put = Request::RequestPut(PutRequest { key: key.clone(), value: crate::tenure::HOLDER.into(), lease });
        let txn = if_created_at(&key, 0, put);
        let create =
            async |channel: Channel| Ok(KvClient::new(channel).txn(request(txn.clone(), require_leader)).await?);
        let response = retry(&balancer, create).await?.into_inner();
        ensure!(response.succeeded, "the key of a new candidate already exists");
        let revision = response.header.context("the response has no header")?.revision;
        Ok(Self { balancer, session, duration, election: election.to_owned(), key, revision, require_leader })
    }

    /// Waits until all earlier candidates are gone. If the session has expired by then, it joins again.
    pub(crate) async fn campaign(mut self) -> anyhow::Result<Self> {
        loop {
            while retry(&self.balancer, async |channel| self.outlast_predecessor(channel).await).await? {}
            if self.has_session() {
                return Ok(self);
            }
            self = Self::join(Rc::clone(&self.balancer), &self.election, self.duration, self.require_leader).await?;
        }
    }

    /// Waits until the key of the preceding candidate is deleted. Returns `false` if there is none.
    async fn outlast_predecessor(&self, channel: Channel) -> anyhow::Result<bool> {
        let range = RangeRequest {
            key: format!("{}/", self.election).into(),
            // '0' is the character after '/'.
            range_end: format!("{}0", self.election).into(),
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            max_create_revision: self.revision - 1,
            ..Default::default()
        };
        let mut response = KvClient::new(channel).range(request(range, self.require_leader)).await?.into_inner();
        let Some(predecessor) = response.kvs.pop() else { return Ok(false) };
        let start_revision = response.header.context("the response has no header")?.revision;
        let create = WatchCreateRequest { key: predecessor.key, range_end: Vec::new(), start_revision };
        let mut watch = Watch::create(self.balancer.pick().await?, create, self.require_leader).await?;
        while !watch.next().await?.iter().any(|event| event.r#type() == EventType::Delete) {}
        Ok(true)
    }

    pub(crate) async fn resign(&self) -> anyhow::Result<()> {
        let attempt = async |channel: Channel| {
            let delete = Request::RequestDeleteRange(DeleteRangeRequest { key: self.key.clone() });
            let txn = if_created_at(&self.key, self.revision, delete);
            KvClient::new(channel).txn(request(txn, self.require_leader)).await?;
            Ok(())
        };
        retry(&self.balancer, attempt).await
    }

    pub(crate) fn has_session(&self) -> bool {
        self.session.is_held()
    }
}

/// Tries one member after the other while the error is transient. The caller limits the time.
async fn retry<T>(balancer: &Balancer, attempt: impl AsyncFn(Channel) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let mut result = attempt(balancer.pick().await?).await;
    while result.as_ref().is_err_and(is_transient) {
        result = attempt(balancer.pick().await?).await;
        if result.is_err() {
            tokio::time::sleep(BACKOFF).await;
        }
    }
    result
}

/// etcd reports a dropped proposal and some timeouts as `Unknown`.
fn is_transient(error: &anyhow::Error) -> bool {
    let code = error.downcast_ref::<Status>().map(Status::code);
    matches!(code, Some(Code::Unavailable | Code::DeadlineExceeded | Code::Unknown))
}

/// Returns a transaction that runs `operation` if the key was created at `revision`. A missing key has revision 0.
fn if_created_at(key: &[u8], revision: i64, operation: Request) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.to_vec(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    };
    TxnRequest { compare: vec![compare], success: vec![RequestOp { request: Some(operation) }], failure: Vec::new() }
}
