//! The heartbeat of a node, as that of a kubelet: a lease under the name of the node, renewed every quarter of its
//! duration.
//!
//! **Invariant**: two processes of the same name do not fight for the lease. The one that was taken over waits until
//! the other one is gone.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{
    base::{error::Error, info::EndReason, renewal_policy::rejoin_delay},
    calls::{
        client::{Client, host_name},
        lease_builder::LeaseBuilder,
    },
    held::{
        attempt::Step,
        hold::{Hold, LostReason},
        lease::Lease,
    },
    recipes::nodes::NODES_NAMESPACE,
};

const DEFAULT_DURATION: Duration = Duration::from_secs(40);
/// The share of the interval by which heartbeats vary.
const JITTER: f64 = 0.04;
const MAX_STOP_BEFORE: Duration = Duration::from_millis(250);

/// The settings of a [`Heartbeat`], created by [`Client::heartbeat`]. The defaults match the kubelet.
#[derive(Clone, Debug)]
#[must_use = "no heartbeat is sent until you call `start`"]
pub struct HeartbeatBuilder {
    lease: LeaseBuilder,
    duration: Duration,
    renew_every: Option<Duration>,
}

impl Client {
    /// Returns a builder for a node's heartbeat, which shows other clients that the node is alive. An empty name means
    /// this machine's host name in lower case.
    ///
    /// Finish with [`start`](HeartbeatBuilder::start).
    pub fn heartbeat(&self, node: impl Into<String>) -> HeartbeatBuilder {
        let node =
            Some(node.into()).filter(|node| !node.is_empty()).unwrap_or_else(|| host_name().to_ascii_lowercase());
        let mut lease = self.lease(&node).namespace(NODES_NAMESPACE).holder(node).reclaim(true).wait_forever();
        lease.is_heartbeat = true;
        HeartbeatBuilder { lease, duration: DEFAULT_DURATION, renew_every: None }
    }
}

impl HeartbeatBuilder {
    /// Sets the namespace. Default: [`NODES_NAMESPACE`].
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.lease = self.lease.namespace(namespace);
        self
    }

    /// Sets the holder name. Default: the node's name, so that a restarted process reclaims its lease immediately.
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.lease = self.lease.holder(holder);
        self
    }

    /// Sets how long after its last heartbeat the node counts as alive. Default: 40 s.
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration;
        self
    }

    /// Sets up to 4 KiB of data for other clients to read, such as an address. Default: none.
    pub fn data(mut self, data: impl Into<Vec<u8>>) -> Self {
        self.lease = self.lease.data(data);
        self
    }

    /// Adds a label that [`NodesBuilder::selector`](crate::NodesBuilder::selector) can match. It applies only if the
    /// first heartbeat creates the lease.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.lease = self.lease.label(key, value);
        self
    }

    /// Sets all labels. They apply only if the first heartbeat creates the lease. Default: none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.lease = self.lease.labels(labels);
        self
    }

    /// Sets how long the cluster stores the node after it is gone. It applies only if the first heartbeat creates the
    /// lease. Default: 1 h.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.lease = self.lease.retention(retention);
        self
    }

    /// Sets the interval between heartbeats, which has 4 % jitter. The maximum is a third of the duration. Default: a
    /// quarter of the duration (10 s).
    pub fn renew_every(mut self, interval: Duration) -> Self {
        self.renew_every = Some(interval);
        self
    }

    /// Sets whether `tenure guard` ends the lease as soon as this process dies, provided that `TENURE_GUARD` is set.
    /// Disable this if the lease protects something that outlives the process, such as an address.
    /// Default: `true`.
    pub fn guarded(mut self, guarded: bool) -> Self {
        self.lease = self.lease.guarded(guarded);
        self
    }

    /// Starts the heartbeat in the background. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the durations are inconsistent. [`Heartbeat::status`] reports all other errors.
    pub fn start(self) -> Result<Heartbeat, Error> {
        let renew_every = self.renew_every.unwrap_or(self.duration / 4);
        // A heartbeat protects no work, so it needs almost no time to stop.
        let stop_before = (self.duration / 20).min(MAX_STOP_BEFORE);
        let lease = self.lease.duration(self.duration).stop_before(stop_before).renew_every(renew_every).jitter(JITTER);
        // Only checks the settings.
        lease.clone().begin()?;
        let stop = CancellationToken::new();
        let (status_tx, status) = watch::channel(HeartbeatStatus::Waiting { holder: String::new(), error: None });
        let hold = watch::Sender::new(None);
        let task = Task {
            hold: hold.clone(),
            lease,
            duration: self.duration,
            stop: stop.clone(),
            status: status_tx,
            fenced: false,
        };
        Ok(Heartbeat { stop, status, hold: hold.subscribe(), task: Some(tokio::spawn(task.run())) })
    }
}

/// The status of a heartbeat.
#[derive(Clone, Debug)]
pub enum HeartbeatStatus {
    /// The node does not count as alive yet, because no replica has responded or another process is using its name.
    Waiting {
        /// The current holder of the node's lease. It is empty if there is none, or if it is unknown.
        holder: String,
        /// The last error, if there was one.
        error: Option<Error>,
    },
    /// The node counts as alive.
    Beating {
        /// The fencing token of the current grant. It changes after each loss.
        token: u64,
    },
    /// The node counts as gone, or soon will. The heartbeat tries to acquire the lease again.
    Lost(LostReason),
    /// The heartbeat has ended, either because of [`Heartbeat::stop`] or because its settings are invalid. In the
    /// latter case, this contains the error.
    Stopped(Option<Error>),
}

/// A heartbeat that runs in the background. Dropping it stops the renewals, and the node counts as alive until its
/// lease expires. Call [`Heartbeat::stop`] to report immediately that the node has left.
#[derive(Debug)]
#[must_use = "dropping a heartbeat stops it"]
pub struct Heartbeat {
    stop: CancellationToken,
    status: watch::Receiver<HeartbeatStatus>,
    hold: watch::Receiver<Option<Arc<Hold>>>,
    task: Option<JoinHandle<Result<(), Error>>>,
}

impl Heartbeat {
    /// Returns the current status. It reads the clock, so an expired lease is never reported as `Beating`.
    #[must_use]
    pub fn status(&self) -> HeartbeatStatus {
        let hold = self.hold.borrow().clone();
        let status = self.status.borrow().clone();
        let beating = hold.filter(|hold| matches!(status, HeartbeatStatus::Beating { token } if token == hold.token));
        beating.and_then(|hold| hold.lost()).map_or(status, HeartbeatStatus::Lost)
    }

    /// Waits for the status to change, and returns the new status. Once the status is [`HeartbeatStatus::Stopped`], it
    /// returns immediately.
    pub async fn changed(&mut self) -> HeartbeatStatus {
        // An error means that the task has ended, and then its last status stays.
        let _ = self.status.changed().await;
        self.status.borrow_and_update().clone()
    }

    /// Stops the heartbeat and releases the lease, so that other clients immediately see that the node has left.
    ///
    /// # Errors
    /// The same errors as [`Lease::release`]. The lease then expires.
    pub async fn stop(mut self) -> Result<(), Error> {
        self.stop.cancel();
        match self.task.take() {
            Some(task) => task.await.unwrap_or(Ok(())),
            None => Ok(()),
        }
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        // After stop() there is no task any more.
        if let Some(task) = &self.task {
            // The process may exit before the aborted task drops its lease.
            let hold = self.hold.borrow().clone();
            if let Some(hold) = hold {
                hold.registration.note_dropped_handle();
            }
            task.abort();
        }
    }
}

struct Task {
    lease: LeaseBuilder,
    duration: Duration,
    stop: CancellationToken,
    status: watch::Sender<HeartbeatStatus>,
    /// The newest hold, so that a query of the status can read the clock.
    hold: watch::Sender<Option<Arc<Hold>>>,
    /// Set if another process has taken the name over. Then this one does not take it back.
    fenced: bool,
}

impl Task {
    async fn run(mut self) -> Result<(), Error> {
        let stop = self.stop.clone();
        // A release would show the node as having left, so the report of a missed deadline waits for the next grant.
        let mut given_up: Option<Lease> = None;
        loop {
            let lease = tokio::select! {
                () = stop.cancelled() => break,
                lease = self.acquire(given_up.is_some()) => match lease {
                    Ok(lease) => lease,
                    Err(error) => {
                        self.status.send_replace(HeartbeatStatus::Stopped(Some(error.clone())));
                        return Err(error);
                    }
                },
            };
            if let Some(old) = given_up.take() {
                old.send_report();
            }
            self.hold.send_replace(Some(Arc::clone(lease.hold())));
            self.status.send_replace(HeartbeatStatus::Beating { token: lease.token() });
            tokio::select! {
                () = stop.cancelled() => {
                    lease.hold().note_closing();
                    let released = lease.release_without_work().await;
                    self.status.send_replace(HeartbeatStatus::Stopped(None));
                    return released;
                }
                reason = lease.lost() => {
                    // Only `Client::release_all` releases the lease from outside.
                    if matches!(reason, LostReason::Released) {
                        break;
                    }
                    self.fenced = matches!(reason, LostReason::Ended { reason: EndReason::Reclaimed });
                    let is_revoked = matches!(reason, LostReason::Ended { reason: EndReason::Revoked });
                    self.status.send_replace(HeartbeatStatus::Lost(reason));
                    if is_revoked {
                        // There is no work to wait for. If the release fails, the lease expires.
                        stop.run_until_cancelled(lease.release()).await;
                    }
                }
            }
            given_up = lease.hold().is_given_up().then_some(lease);
        }
        self.status.send_replace(HeartbeatStatus::Stopped(None));
        Ok(())
    }

    /// Tries until the lease is held.
    ///
    /// # Errors
    /// [`Error::Misuse`], which trying again does not cure.
    async fn acquire(&self, was_given_up: bool) -> Result<Lease, Error> {
        let mut failures = 0;
        if was_given_up {
            // All nodes may be returning now, and an attempt that times out costs the cluster as much as one that works.
            self.lease.client.transport().silences.assume_slow();
        }
        loop {
            if was_given_up || failures > 0 {
                let random = self.lease.client.transport().random.fraction();
                tokio::time::sleep(rejoin_delay(self.duration, failures, random)).await;
            }
            let mut attempt = self.lease.clone().reclaim(!self.fenced).begin()?;
            let error = loop {
                match attempt.next().await {
                    Ok(Step::Held(lease)) => return Ok(lease),
                    Ok(Step::Queued { lease, .. } | Step::Denied(lease)) => {
                        self.status.send_if_modified(|status| {
                            let same =
                                matches!(status, HeartbeatStatus::Waiting { holder, .. } if *holder == lease.holder);
                            if !same {
                                *status = HeartbeatStatus::Waiting { holder: lease.holder.clone(), error: None };
                            }
                            !same
                        });
                    }
                    Err(error) => break error,
                }
            };
            if matches!(error, Error::Misuse(_)) && !error.failure().wrong_setting {
                return Err(error);
            }
            tracing::warn!(target: "tenure_client::heartbeat", %error, "cannot send a heartbeat; retrying");
            self.status.send_replace(HeartbeatStatus::Waiting { holder: String::new(), error: Some(error) });
            failures = failures.saturating_add(1);
        }
    }
}
