//! Single calls of the API. Each is a builder that is sent when it is awaited.

use std::{
    collections::HashMap,
    future::{Future, IntoFuture},
    pin::Pin,
    time::Duration,
};

use tenure_proto::v1::{
    DeleteRequest, GetRequest, HistoryRequest, HolderReport, ListRequest, PutRequest, ReleaseRequest, WatchRequest,
    holder_report::Cause,
};

use crate::{
    base::{
        convert,
        error::Error,
        info::{LeaseEvent, LeaseHistory, LeaseInfo, LeaseList, ReleaseOutcome},
        setters::setters,
    },
    calls::client::Client,
    raw::{client::RawClient, watch::WatchStream},
};

/// The future that a request becomes.
pub(crate) type Response<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// The size of the pages in which leases are listed.
const PAGE_SIZE: u32 = 5_000;

impl Client {
    /// Reads a lease.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// let lease = client.get("nightly").namespace("jobs").await?;
    /// println!("held by {} with token {}", lease.holder, lease.token);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason `LEASE_NOT_FOUND` if there is no such lease; otherwise the errors of every
    /// read: [`Error::NotApplied`] if nobody answered within the request timeout, [`Error::Misuse`] for a wrong
    /// request.
    pub fn get(&self, name: impl Into<String>) -> GetLease {
        GetLease { raw: self.raw_calls().clone(), request: GetRequest { name: name.into(), ..GetRequest::default() } }
    }

    /// Lists leases, ordered by namespace and name.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// for lease in client.list().selector("app=web,tier in (a,b)").await?.leases {
    ///     println!("{} {:?}", lease.name, lease.state);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The errors of every read.
    pub fn list(&self) -> ListLeases {
        let request = ListRequest { page_size: PAGE_SIZE, ..ListRequest::default() };
        ListLeases { raw: self.raw_calls().clone(), request }
    }

    /// Watches leases: the future returns a [`Watch`] that has begun.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// let mut watch = client.watch().namespace("jobs").await?;
    /// loop {
    ///     for event in watch.next().await? {
    ///         println!("{:?} {} {}", event.kind, event.lease.name, event.lease.holder);
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The errors of every read.
    pub fn watch(&self) -> WatchLeases {
        WatchLeases { raw: self.raw_calls().clone(), request: WatchRequest::default(), requires_quorum: false }
    }

    /// Creates a lease, or edits its labels, annotations and retention. A holder stays as it is.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// client.put("nightly").labels([("team", "data")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Misuse`] if nothing is set. A request with [`if_revision`](PutLease::if_revision) or
    /// [`must_not_exist`](PutLease::must_not_exist) is not sent twice, so that a lost answer is
    /// [`Error::OutcomeUnknown`]. For others, see [`strict_writes`](crate::ClientBuilder::strict_writes).
    pub fn put(&self, name: impl Into<String>) -> PutLease {
        PutLease {
            raw: self.raw_calls().clone(),
            request: PutRequest { name: name.into(), ..PutRequest::default() },
            fields: Vec::new(),
        }
    }

    /// Deletes a lease, and returns it as it was. The request is not sent twice: the second one might delete another
    /// lease, created in between.
    ///
    /// # Errors
    /// [`Error::Refused`] if there is no such lease, or if it is held or waited for and [`force`](DeleteLease::force)
    /// is not set. [`Error::OutcomeUnknown`] if the answer was lost.
    pub fn delete(&self, name: impl Into<String>) -> DeleteLease {
        let request = DeleteRequest { name: name.into(), ..DeleteRequest::default() };
        DeleteLease { raw: self.raw_calls().clone(), request }
    }

    /// Ends a hold by its token, or an attempt by its holder and request id. For a lease that this process holds, use
    /// [`Lease::release`](crate::Lease::release).
    ///
    /// # Errors
    /// The request is repeated until the request timeout, and then fails with [`Error::NotApplied`] or
    /// [`Error::OutcomeUnknown`]. A hold that nobody renews runs out by itself.
    pub fn release(&self, name: impl Into<String>) -> ReleaseLease {
        let request = ReleaseRequest { name: name.into(), ..ReleaseRequest::default() };
        ReleaseLease { raw: self.raw_calls().clone(), request }
    }

    /// Returns the past and present holds of a lease.
    ///
    /// # Errors
    /// The errors of every read.
    pub fn history(&self, name: impl Into<String>) -> GetHistory {
        let request = HistoryRequest { name: name.into(), ..HistoryRequest::default() };
        GetHistory { raw: self.raw_calls().clone(), request }
    }
}

/// A request for one lease; made by [`Client::get`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct GetLease {
    raw: RawClient,
    request: GetRequest,
}

impl GetLease {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Reads from the state of one replica, without asking the raft leader whether it is the newest. The answer may
        /// be long outdated if that replica is cut off. Default: no.
        stale(stale: bool) => request.stale = stale;
        /// Returns who waits for the lease as well, in [`LeaseInfo::queue`]. Default: no.
        include_queue(include: bool) => request.include_queue = include;
    }
}

impl IntoFuture for GetLease {
    type Output = Result<LeaseInfo, Error>;
    type IntoFuture = Response<LeaseInfo>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(convert::lease_with_queue(self.raw.get(self.request).await?)) })
    }
}

/// A request for many leases; made by [`Client::list`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct ListLeases {
    raw: RawClient,
    request: ListRequest,
}

impl ListLeases {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Lists the leases of all namespaces. Default: no.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Lists only leases whose labels match, in the syntax of Kubernetes: `app=web,tier in (a,b),!old`. Default:
        /// all.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
        /// Lists the subleases of the lease of this name, ordered by number, and no other leases. Free ones are kept
        /// for an hour. Default: no subleases are listed.
        subleases_of(name: impl Into<String>) => request.subleases_of = name.into();
        /// Reads from the state of one replica, without asking the raft leader whether it is the newest. Default: no.
        stale(stale: bool) => request.stale = stale;
    }
}

impl IntoFuture for ListLeases {
    type Output = Result<LeaseList, Error>;
    type IntoFuture = Response<LeaseList>;

    fn into_future(mut self) -> Self::IntoFuture {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        Box::pin(async move { Ok(convert::list(self.raw.list_all(self.request).await?)) })
    }
}

/// A request to watch leases; made by [`Client::watch`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct WatchLeases {
    raw: RawClient,
    request: WatchRequest,
    requires_quorum: bool,
}

impl WatchLeases {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Watches the leases of all namespaces. Default: no.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Watches only the lease or sublease of this name. Default: all leases of the namespace.
        name(name: impl Into<String>) => request.name = name.into();
        /// Watches the subleases of the lease of this name, and no other leases. It excludes [`name`](Self::name).
        /// Default: no subleases are watched.
        subleases_of(name: impl Into<String>) => request.subleases_of = name.into();
        /// Watches only leases whose labels match, in the syntax of Kubernetes. Default: all.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
        /// Begins with the first change after this revision. Default: with the first change after the watch has begun.
        after_revision(revision: u64) => request.after_revision = revision;
        /// Returns the leases that exist first, as events of the kind `Created`. Goes with no
        /// [`after_revision`](Self::after_revision). Default: no.
        send_initial(send_initial: bool) => request.send_initial = send_initial;
        /// Returns renewals as well. Default: no.
        include_renewals(include: bool) => request.include_renewals = include;
        /// Makes [`Watch::next`] fail with [`Error::NotApplied`] within 15 s after the watch has lost contact with a
        /// quorum, and return as soon as it has contact again. Default: no, any replica that responds will do.
        require_quorum(require: bool) => requires_quorum = require;
    }
}

impl IntoFuture for WatchLeases {
    type Output = Result<Watch, Error>;
    type IntoFuture = Response<Watch>;

    fn into_future(mut self) -> Self::IntoFuture {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        Box::pin(async move {
            let mut stream = self.raw.watch(self.request).await?;
            stream.require_quorum(self.requires_quorum);
            Ok(Watch { stream })
        })
    }
}

/// A watch of leases. It resumes on another replica when one fails, without gaps and without repeats.
#[derive(Debug)]
pub struct Watch {
    stream: WatchStream,
}

impl Watch {
    /// Waits for the next events. Their list is empty now and then, when [`Watch::revision`] has moved on without a
    /// change that is watched. If the future is dropped, nothing is lost.
    ///
    /// # Errors
    /// [`Error::Relist`] if changes were missed that the cluster does not remember: list again, and watch from the
    /// revision of that list. After [`Error::NotApplied`] (no replica answered within the request timeout) the next
    /// call goes on from the same revision.
    pub async fn next(&mut self) -> Result<Vec<LeaseEvent>, Error> {
        Ok(self.stream.next().await?.events.into_iter().map(convert::event).collect())
    }

    /// Returns the revision up to which every event was returned. A later watch after it misses nothing.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.stream.revision()
    }
}

/// A request to create or edit a lease; made by [`Client::put`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct PutLease {
    raw: RawClient,
    request: PutRequest,
    /// The fields that were set, and so are changed.
    fields: Vec<&'static str>,
}

impl PutLease {
    /// Sets the namespace. Default: `default`.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.request.namespace = namespace.into();
        self
    }

    /// Replaces all labels. Default: they stay as they are; a new lease has none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.labels = pairs(labels);
        self.fields.push("labels");
        self
    }

    /// Replaces all annotations. Default: they stay as they are; a new lease has none.
    pub fn annotations<K: Into<String>, V: Into<String>>(mut self, pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.annotations = self::pairs(pairs);
        self.fields.push("annotations");
        self
    }

    /// Sets how long the lease is kept once nobody holds or waits for it; `None` keeps it for ever. Default: the
    /// retention stays as it is; a new lease is kept for ever.
    pub fn retention(mut self, retention: impl Into<Option<Duration>>) -> Self {
        self.request.retention = retention.into().and_then(|retention| retention.try_into().ok());
        self.fields.push("retention");
        self
    }

    setters! {
        /// Changes the lease only if this is the revision of its last change. Default: in any case.
        if_revision(revision: u64) => request.if_revision = revision;
        /// Creates the lease, and fails if it exists. Default: no.
        must_not_exist(must_not_exist: bool) => request.must_not_exist = must_not_exist;
    }
}

impl IntoFuture for PutLease {
    type Output = Result<LeaseInfo, Error>;
    type IntoFuture = Response<LeaseInfo>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            if !self.request.must_not_exist {
                if self.fields.is_empty() {
                    let call = format!("put {}", self.request.name);
                    return Err(Error::misuse(call, "set labels, annotations or retention, or must_not_exist"));
                }
                let paths = self.fields.into_iter().map(str::to_owned).collect();
                self.request.update_mask = Some(prost_types::FieldMask { paths });
            }
            Ok(convert::lease(self.raw.put(self.request).await?.lease.unwrap_or_default()))
        })
    }
}

fn pairs<K: Into<String>, V: Into<String>>(pairs: impl IntoIterator<Item = (K, V)>) -> HashMap<String, String> {
    pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
}

/// A request to delete a lease; made by [`Client::delete`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct DeleteLease {
    raw: RawClient,
    request: DeleteRequest,
}

impl DeleteLease {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Deletes the lease only if this is the revision of its last change. Default: in any case.
        if_revision(revision: u64) => request.if_revision = revision;
        /// Deletes the lease even while it is held or waited for. Its holder may go on for a moment, until its next
        /// renewal fails. Default: no.
        force(force: bool) => request.force = force;
    }
}

impl IntoFuture for DeleteLease {
    type Output = Result<LeaseInfo, Error>;
    type IntoFuture = Response<LeaseInfo>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(convert::lease(self.raw.delete(self.request).await?.lease.unwrap_or_default())) })
    }
}

/// A request to end a hold or an attempt; made by [`Client::release`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct ReleaseLease {
    raw: RawClient,
    request: ReleaseRequest,
}

impl ReleaseLease {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Names the hold by its fencing token.
        token(token: u64) => request.token = token;
        /// Names an attempt whose token never arrived, together with [`request_id`](Self::request_id).
        holder(holder: impl Into<String>) => request.holder = holder.into();
        /// Names an attempt whose token never arrived, together with [`holder`](Self::holder). Should the attempt reach
        /// the cluster late, it is not granted.
        request_id(id: impl Into<String>) => request.request_id = id.into();
        /// Names the waiter that shall be next, by its holder name. It goes with [`token`](Self::token). The release is
        /// made even if nobody of that name waits. Default: the first waiter.
        successor(holder: impl Into<String>) => request.successor = holder.into();
    }
}

impl IntoFuture for ReleaseLease {
    type Output = Result<ReleaseOutcome, Error>;
    type IntoFuture = Response<ReleaseOutcome>;

    fn into_future(mut self) -> Self::IntoFuture {
        if self.request.token != 0 {
            self.request.report = Some(HolderReport { cause: Cause::Released.into(), ..HolderReport::default() });
        }
        Box::pin(async move { Ok(convert::release_outcome(self.raw.release(self.request).await?.outcome())) })
    }
}

/// A request for the holds of a lease; made by [`Client::history`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct GetHistory {
    raw: RawClient,
    request: HistoryRequest,
}

impl GetHistory {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Sets the largest number of holds to return, from 1 to 1,000. Default: 100.
        limit(limit: u32) => request.limit = limit;
    }
}

impl IntoFuture for GetHistory {
    type Output = Result<LeaseHistory, Error>;
    type IntoFuture = Response<LeaseHistory>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(convert::history(self.raw.history(self.request).await?)) })
    }
}
