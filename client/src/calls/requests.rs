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
    /// [`Error::Refused`] with the reason `LEASE_NOT_FOUND` if the lease does not exist. Otherwise, the
    /// [errors common to all reads](crate#errors).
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
    /// The [errors common to all reads](crate#errors).
    pub fn list(&self) -> ListLeases {
        let request = ListRequest { page_size: PAGE_SIZE, ..ListRequest::default() };
        ListLeases { raw: self.raw_calls().clone(), request }
    }

    /// Watches leases. The future resolves to a [`Watch`] that has already started.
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
    /// The [errors common to all reads](crate#errors).
    pub fn watch(&self) -> WatchLeases {
        WatchLeases { raw: self.raw_calls().clone(), request: WatchRequest::default() }
    }

    /// Creates a lease, or edits its labels, annotations and retention. This does not affect its holder.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// client.put("nightly").labels([("team", "data")]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Misuse`] if no field is set. [`Error::Refused`] if [`if_revision`](PutLease::if_revision) or
    /// [`must_not_exist`](PutLease::must_not_exist) is not met. Otherwise, the
    /// [errors common to all writes](crate#errors).
    pub fn put(&self, name: impl Into<String>) -> PutLease {
        PutLease {
            raw: self.raw_calls().clone(),
            request: PutRequest { name: name.into(), ..PutRequest::default() },
            fields: Vec::new(),
        }
    }

    /// Deletes a lease, and returns its last state.
    ///
    /// # Errors
    /// [`Error::Refused`] if the lease does not exist, or if it has a holder or waiters and
    /// [`force`](DeleteLease::force) is not set. Otherwise, the [errors common to all writes](crate#errors).
    pub fn delete(&self, name: impl Into<String>) -> DeleteLease {
        let request = DeleteRequest { name: name.into(), ..DeleteRequest::default() };
        DeleteLease { raw: self.raw_calls().clone(), request }
    }

    /// Releases a lease by its token, or cancels an acquire by its holder name and request id. For a lease that this
    /// process holds, use [`Lease::release`](crate::Lease::release).
    ///
    /// # Errors
    /// The request is retried until the request timeout, and then fails with [`Error::NotApplied`] or
    /// [`Error::OutcomeUnknown`]. A lease that is not renewed expires anyway.
    pub fn release(&self, name: impl Into<String>) -> ReleaseLease {
        let request = ReleaseRequest { name: name.into(), ..ReleaseRequest::default() };
        ReleaseLease { raw: self.raw_calls().clone(), request }
    }

    /// Returns the past and current ownership periods of a lease.
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors).
    pub fn history(&self, name: impl Into<String>) -> GetHistory {
        let request = HistoryRequest { name: name.into(), ..HistoryRequest::default() };
        GetHistory { raw: self.raw_calls().clone(), request }
    }
}

/// A request to read one lease, created by [`Client::get`].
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
        /// Reads one replica's local state, without checking with the Raft leader that it is current. If that replica
        /// is partitioned, the response may be very stale. Default: `false`.
        stale(stale: bool) => request.stale = stale;
        /// Also returns the waiters, in [`LeaseInfo::queue`]. Default: `false`.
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

/// A request to list leases, created by [`Client::list`].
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
        /// Lists the leases in all namespaces. Default: `false`.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Lists only the leases that match this Kubernetes label selector, such as `app=web,tier in (a,b),!old`.
        /// Default: all leases.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
        /// Lists only the permits, read locks or shards of the lease with this name, ordered by number. Free ones are
        /// stored for an hour. By default, they are not listed.
        subleases_of(name: impl Into<String>) => request.subleases_of = name.into();
        /// Reads one replica's local state, without checking with the Raft leader that it is current. Default: `false`.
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

/// A request to watch leases, created by [`Client::watch`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct WatchLeases {
    raw: RawClient,
    request: WatchRequest,
}

impl WatchLeases {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Watches the leases in all namespaces. Default: `false`.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Watches only the lease, permit, read lock or shard with this name. Default: all leases in the namespace.
        name(name: impl Into<String>) => request.name = name.into();
        /// Watches only the permits, read locks or shards of the lease with this name. This cannot be combined with
        /// [`name`](Self::name). By default, they are not watched.
        subleases_of(name: impl Into<String>) => request.subleases_of = name.into();
        /// Watches only the leases that match this Kubernetes label selector. Default: all leases.
        selector(selector: impl Into<String>) => request.label_selector = selector.into();
        /// Starts with the first change after this revision. Default: the first change after the watch starts.
        after_revision(revision: u64) => request.after_revision = revision;
        /// First returns the existing leases, as `Created` events. This cannot be combined with
        /// [`after_revision`](Self::after_revision). Default: `false`.
        send_initial(send_initial: bool) => request.send_initial = send_initial;
        /// Also returns renewals. Default: `false`.
        include_renewals(include: bool) => request.include_renewals = include;
    }
}

impl IntoFuture for WatchLeases {
    type Output = Result<Watch, Error>;
    type IntoFuture = Response<Watch>;

    fn into_future(mut self) -> Self::IntoFuture {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        Box::pin(async move { Ok(Watch { stream: self.raw.watch(self.request).await? }) })
    }
}

/// A watch on leases. If its replica fails, it resumes on another one without gaps or duplicates.
#[derive(Debug)]
pub struct Watch {
    stream: WatchStream,
}

impl Watch {
    /// Waits for the next events. The list is occasionally empty, when [`Watch::revision`] has advanced without a
    /// matching change. This method is cancel safe: dropping the future loses nothing.
    ///
    /// # Errors
    /// [`Error::Relist`] if the watch missed changes that have been compacted, or has reached another cluster, as after
    /// a restore. List the leases again, and watch from the revision of that list. [`Error::NotApplied`] within 15 s
    /// after the watch loses contact with a quorum. The next call then resumes from the same revision, and returns as
    /// soon as contact is restored.
    pub async fn next(&mut self) -> Result<Vec<LeaseEvent>, Error> {
        Ok(self.stream.next().await?.events.into_iter().map(convert::event).collect())
    }

    /// Returns the revision up to which all events have been returned. A new watch that starts after this revision
    /// misses no changes.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.stream.revision()
    }
}

/// A request to create or edit a lease, created by [`Client::put`].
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

    /// Replaces all labels. By default, the labels are unchanged, and a new lease has none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.labels = pairs(labels);
        self.fields.push("labels");
        self
    }

    /// Replaces all annotations. By default, the annotations are unchanged, and a new lease has none.
    pub fn annotations<K: Into<String>, V: Into<String>>(mut self, pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.annotations = self::pairs(pairs);
        self.fields.push("annotations");
        self
    }

    /// Sets how long the lease is stored once it has no holder and no waiters. `None` means indefinitely. By default,
    /// a new lease is stored indefinitely, and so is a lease that has the default retention of a lock and gets other
    /// labels or annotations. Any other retention is unchanged.
    pub fn retention(mut self, retention: impl Into<Option<Duration>>) -> Self {
        self.request.retention = retention.into().and_then(|retention| retention.try_into().ok());
        self.fields.push("retention");
        self
    }

    setters! {
        /// Updates the lease only if its last change has this revision. Default: no condition.
        if_revision(revision: u64) => request.if_revision = revision;
        /// Creates the lease, and fails if it already exists. Default: `false`.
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

/// A request to delete a lease, created by [`Client::delete`].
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
        /// Deletes the lease only if its last change has this revision. Default: no condition.
        if_revision(revision: u64) => request.if_revision = revision;
        /// Deletes the lease even if it has a holder or waiters. As after [`Client::revoke`], nobody else gets a lease
        /// with this name until the holder has released it or its deadline has passed. Default: `false`.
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

/// A request to release a lease or cancel an acquire, created by [`Client::release`].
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
        /// Identifies the grant by its fencing token.
        token(token: u64) => request.token = token;
        /// Together with [`request_id`](Self::request_id), identifies an acquire whose token you never received.
        holder(holder: impl Into<String>) => request.holder = holder.into();
        /// Together with [`holder`](Self::holder), identifies an acquire whose token you never received. If that
        /// acquire reaches the cluster later, it is not granted.
        request_id(id: impl Into<String>) => request.request_id = id.into();
        /// Designates the next holder by its holder name. Use it with [`token`](Self::token). The lease is released
        /// even if no waiter has this name. Default: the first waiter.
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

/// A request for the history of a lease, created by [`Client::history`].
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
        /// Sets the maximum number of ownership periods to return, from 1 to 1,000. Default: 100.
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
