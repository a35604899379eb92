//! The state that all calls of a client share: endpoints, clock, randomness and time limits.
//!
//! Calls, retries and background tasks build on this file, which knows none of them.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use tenure_proto::v1::{
    ListRequest, access_service_client::AccessServiceClient, cluster_service_client::ClusterServiceClient,
    lease_service_client::LeaseServiceClient,
};
use tokio::{sync::Semaphore, task::JoinHandle};
use tokio_util::task::TaskTracker;
use tonic::Request;

use crate::{
    base::{
        clock::{HolderClock, Readings},
        outage::Warnings,
        random::Random,
        renewal_policy::Load,
    },
    guard::registry::Registry,
    transport::{
        channel::AttemptChannel, endpoints::Endpoints, link::Link, patience::Silences, search_timer::SearchTimer,
        silence::SilenceListener, token::Token,
    },
};

/// The largest answer that is accepted. A page of a list may hold 10,000 leases with long annotations.
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The state that a client, its clones and its background tasks share.
#[derive(Debug)]
pub(crate) struct Transport {
    pub(crate) endpoints: Endpoints,
    pub(crate) search_timer: SearchTimer,
    /// The token that is sent with every call, if there is one.
    pub(crate) token: Option<Arc<Token>>,
    pub(crate) clock: Arc<HolderClock>,
    /// The time from which [`Transport::now`] counts.
    pub(crate) started: Readings,
    pub(crate) random: Random,
    /// The time for one call, all attempts together.
    pub(crate) request_timeout: Duration,
    /// The time for one attempt at one endpoint.
    pub(crate) attempt_timeout: Duration,
    pub(crate) silences: Silences,
    pub(crate) load: Mutex<Load>,
    /// Set once a replica has served a call, which proves the settings right.
    pub(crate) was_served: AtomicBool,
    /// Limits the hedges of releases, because each opens a connection.
    pub(crate) release_hedges: Semaphore,
    /// The time at which a quick stream last broke behind one address, unless a response was slow since.
    pub(crate) stream_broke_at: Mutex<Option<Readings>>,
    pub(crate) silence: SilenceListener,
    pub(crate) warnings: Warnings,
    pub(crate) companion: CompanionTask,
    /// The task that keeps a standby connection.
    pub(crate) standby: CompanionTask,
    /// The standby announcement of the last renewal, if its connection was direct.
    pub(crate) announced: Mutex<Option<SocketAddr>>,
    /// Set while the client renews at least one lease.
    pub(crate) is_holding: AtomicBool,
    /// Background calls that release a place in a queue, or a grant that no handle took over.
    pub(crate) cleanups: TaskTracker,
    /// Limits the releases that are repeated until a replica answers.
    pub(crate) late_releases: Arc<Semaphore>,
    /// The registrations with `tenure guard`, if this client has one.
    pub(crate) guard: Option<&'static Registry>,
}

/// A task that runs beside the calls of a client and ends with it.
#[derive(Debug)]
pub(crate) struct CompanionTask {
    spawn: Option<Spawn>,
    running: Mutex<Option<JoinHandle<()>>>,
}

/// Spawns a companion task on the present tokio runtime. The task must hold no strong reference to the transport.
pub(crate) type Spawn = fn(&Arc<Transport>) -> JoinHandle<()>;

impl CompanionTask {
    pub(crate) fn new(spawn: Option<Spawn>) -> Self {
        Self { spawn, running: Mutex::default() }
    }

    /// Starts the task, unless there is none or it runs already. Must be called on a tokio runtime.
    pub(crate) fn run(&self, transport: &Arc<Transport>) {
        let Some(spawn) = self.spawn else { return };
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        // A task ends early when the runtime that carried it was shut down.
        if running.as_ref().is_none_or(JoinHandle::is_finished) {
            *running = Some(spawn(transport));
        }
    }

    /// Ends the task and starts this one in its place, unless there is to be none. Must be called on a tokio runtime.
    pub(crate) fn replace(&self, task: impl Future<Output = ()> + Send + 'static) {
        if self.spawn.is_some() {
            let earlier = self.running.lock().unwrap_or_else(PoisonError::into_inner).replace(tokio::spawn(task));
            earlier.inspect(JoinHandle::abort);
        }
    }
}

impl Drop for CompanionTask {
    fn drop(&mut self) {
        if let Some(task) = self.running.get_mut().unwrap_or_else(PoisonError::into_inner) {
            task.abort();
        }
    }
}

impl Transport {
    pub(crate) fn now(&self) -> Duration {
        self.clock.readings().elapsed_max(self.started)
    }

    pub(crate) fn load(&self) -> MutexGuard<'_, Load> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a failure as [`Endpoints::failed`] does.
    pub(crate) fn failed(&self, link: &Link, has_answered: bool) {
        self.search_timer.postpone(&self.random);
        self.endpoints.failed(link, has_answered);
    }

    /// Starts the companion task, unless there is none or it runs already. Must be called on a tokio runtime.
    pub(crate) fn run_companion(self: &Arc<Self>) {
        self.companion.run(self);
    }
}

pub(crate) fn lease_service(channel: AttemptChannel) -> LeaseServiceClient<AttemptChannel> {
    LeaseServiceClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES)
}

pub(crate) fn cluster_service(channel: AttemptChannel) -> ClusterServiceClient<AttemptChannel> {
    ClusterServiceClient::new(channel)
}

pub(crate) fn access_service(channel: AttemptChannel) -> AccessServiceClient<AttemptChannel> {
    AccessServiceClient::new(channel)
}

/// Returns the request for the identity leases. It is a stale read, which any replica answers, also without a quorum.
pub(crate) fn identities() -> ListRequest {
    let (namespace, label_selector) = ("tenure-system".to_owned(), "tenure.dev/identity=tenured".to_owned());
    ListRequest { namespace, label_selector, stale: true, ..ListRequest::default() }
}

/// Makes a request that tells the server how long its answer is of use.
pub(crate) fn with_timeout<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}
