//! The heartbeat of a node, as that of a kubelet: a lease under the name of the node, renewed every quarter of its
//! duration.
//!
//! **Invariant**: two processes of the same name do not fight for the lease. The one that was taken over waits until
//! the other one is gone.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{
    base::{error::Error, info::EndReason},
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
/// The longest pause after an error, before the next attempt.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The settings of a [`Heartbeat`]; made by [`Client::heartbeat`]. The defaults are those of the kubelet.
#[derive(Clone, Debug)]
#[must_use = "a heartbeat begins with `start`"]
pub struct HeartbeatBuilder {
    lease: LeaseBuilder,
    duration: Duration,
    renew_every: Option<Duration>,
}

impl Client {
    /// Prepares the heartbeat of a node, by which others see that it is alive. An empty name means the name of this
    /// host in lower case.
    ///
    /// End with [`start`](HeartbeatBuilder::start).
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

    /// Sets the name of the holder. Default: the name of the node, so that a restarted process gets its lease back at
    /// once.
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.lease = self.lease.holder(holder);
        self
    }

    /// Sets how long after its last heartbeat the node counts as alive. Default: 40 s.
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration;
        self
    }

    /// Sets the data that others see, such as an address; at most 4 KiB. Default: none.
    pub fn data(mut self, data: impl Into<Vec<u8>>) -> Self {
        self.lease = self.lease.data(data);
        self
    }

    /// Adds a label, by which [`NodesBuilder::selector`](crate::NodesBuilder::selector) chooses nodes. It counts only
    /// if the first heartbeat creates the lease.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.lease = self.lease.label(key, value);
        self
    }

    /// Sets all labels. They count only if the first heartbeat creates the lease. Default: none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.lease = self.lease.labels(labels);
        self
    }

    /// Sets how long the cluster remembers the node once it is gone. It counts only if the first heartbeat creates the
    /// lease. Default: 1 h.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.lease = self.lease.retention(retention);
        self
    }

    /// Sets the time between heartbeats, which varies by 4 %. Default: a quarter of the duration (10 s); at most a
    /// third.
    pub fn renew_every(mut self, interval: Duration) -> Self {
        self.renew_every = Some(interval);
        self
    }

    /// Sets whether `tenure guard` ends the lease as soon as this process has died, if `TENURE_GUARD` is set. Set it
    /// to false if the lease protects something that outlives this process, such as a child process or an address.
    /// Default: yes.
    pub fn guarded(mut self, guarded: bool) -> Self {
        self.lease = self.lease.guarded(guarded);
        self
    }

    /// Starts the heartbeat in the background. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the durations do not fit together. [`Heartbeat::status`] tells everything else.
    pub fn start(self) -> Result<Heartbeat, Error> {
        let renew_every = self.renew_every.unwrap_or(self.duration / 4);
        let lease = self.lease.duration(self.duration).renew_every(renew_every).jitter(JITTER);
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
    /// The node does not count as alive yet: no replica has answered, or another process has its name.
    Waiting {
        /// The holder that is in the way; empty if there is none, or if it is not known.
        holder: String,
        /// The last error, if there was one.
        error: Option<Error>,
    },
    /// The node counts as alive.
    Beating {
        /// The fencing token of the present hold. Each loss brings a new one.
        token: u64,
    },
    /// The node counts as gone, or soon will. The heartbeat tries to come back.
    Lost(LostReason),
    /// The heartbeat has ended: [`Heartbeat::stop`] was called, or the settings are wrong, and then there is an error.
    Stopped(Option<Error>),
}

/// A heartbeat in the background. Dropping it sends nothing more: the node counts as alive until its lease runs out.
/// [`Heartbeat::stop`] tells others at once that the node has left.
#[derive(Debug)]
#[must_use = "dropping a heartbeat stops it"]
pub struct Heartbeat {
    stop: CancellationToken,
    status: watch::Receiver<HeartbeatStatus>,
    hold: watch::Receiver<Option<Arc<Hold>>>,
    task: Option<JoinHandle<Result<(), Error>>>,
}

impl Heartbeat {
    /// Returns the present status. It reads the clock, so an expired lease is never shown as beating.
    #[must_use]
    pub fn status(&self) -> HeartbeatStatus {
        let hold = self.hold.borrow().clone();
        let status = self.status.borrow().clone();
        let beating = hold.filter(|hold| matches!(status, HeartbeatStatus::Beating { token } if token == hold.token));
        beating.and_then(|hold| hold.lost()).map_or(status, HeartbeatStatus::Lost)
    }

    /// Waits for the next change of the status, and returns the new one. After [`HeartbeatStatus::Stopped`] it returns
    /// that at once.
    pub async fn changed(&mut self) -> HeartbeatStatus {
        // An error means that the task has ended, and then its last status stays.
        let _ = self.status.changed().await;
        self.status.borrow_and_update().clone()
    }

    /// Stops the heartbeat and releases the lease: others see at once that the node has left.
    ///
    /// # Errors
    /// The errors of [`Lease::release`]; the lease then runs out by itself.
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
                lease = self.acquire() => match lease {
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
                    let released = lease.release().await;
                    self.status.send_replace(HeartbeatStatus::Stopped(None));
                    return released;
                }
                reason = lease.lost() => {
                    // Only `Client::release_all` releases the lease from outside.
                    if matches!(reason, LostReason::Released) {
                        break;
                    }
                    self.fenced = matches!(reason, LostReason::Ended { reason: EndReason::Reclaimed });
                    self.status.send_replace(HeartbeatStatus::Lost(reason));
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
    async fn acquire(&self) -> Result<Lease, Error> {
        loop {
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
            tracing::warn!(target: "tenure_client::heartbeat", %error, "no heartbeat; trying again");
            self.status.send_replace(HeartbeatStatus::Waiting { holder: String::new(), error: Some(error) });
            tokio::time::sleep(MAX_RETRY_DELAY.min(self.duration / 10)).await;
        }
    }
}
