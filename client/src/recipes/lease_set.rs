//! Several leases at once: all of them, or none.
//!
//! **Invariant**: an attempt waits only for a lease that comes after all that it holds, in the order of namespace and
//! name. So no two attempts wait for each other in a circle. An attempt that fails or is dropped releases what it got.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use tokio::task::JoinHandle;

use crate::{
    base::{bugs::bug, clock::Readings, error::Error, info::LeaseInfo},
    calls::{
        client::Client,
        lease_builder::{DEFAULT_NAMESPACE, LeaseBuilder},
    },
    held::{
        attempt::{LeaseAttempt, Step, Wait},
        lease::Lease,
    },
    transport::shared::Transport,
};

/// The name of the call in messages.
const CALL: &str = "acquire_all";
/// The longest pause before an attempt begins again, so that one which is disturbed again and again sends little.
const RESTART_DELAY: Duration = Duration::from_millis(50);

impl Client {
    /// Waits until this process holds all of these leases, and returns them in the given order.
    ///
    /// The leases are acquired one at a time, sorted by namespace and name, so callers cannot deadlock with each other.
    /// If a lease is lost or asked to yield in the meantime, the call releases them all and starts again. It is not
    /// atomic: other clients can see that only some of the leases are held. The timeout for the whole call is the
    /// shortest [`wait_for`](LeaseBuilder::wait_for) among the builders, if any sets one. Dropping the future releases
    /// everything in the background.
    ///
    /// ```no_run
    /// # use tenure_client::Client;
    /// # async fn example(client: Client) -> Result<(), tenure_client::Error> {
    /// let both = Client::acquire_all([client.lease("b"), client.lease("a").shared()]).await?;
    /// println!("writing b with token {}", both[0].token());
    /// for lease in both {
    ///     lease.release().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] if the wait times out. Otherwise, the same errors as [`Client::begin_all`] and
    /// [`LeaseSetAttempt::next`]. Any leases that were already granted are released.
    pub async fn acquire_all(leases: impl IntoIterator<Item = LeaseBuilder>) -> Result<Vec<Lease>, Error> {
        let mut attempt = Self::begin_all(leases)?;
        loop {
            match attempt.next().await? {
                SetStep::Queued { .. } => {}
                SetStep::Held(leases) => return Ok(leases),
                SetStep::Denied(lease) => {
                    let LeaseInfo { namespace, name, holder, .. } = *lease;
                    return Err(wait_is_over(&format!("{holder} holds {namespace}/{name}")));
                }
            }
        }
    }

    /// Like [`Client::acquire_all`], but returns an attempt that reports each step. Nothing is sent until the first
    /// call to [`LeaseSetAttempt::next`].
    ///
    /// # Errors
    /// [`Error::Misuse`] if the list is empty, a lease occurs twice, or a lease has inconsistent options.
    pub fn begin_all(leases: impl IntoIterator<Item = LeaseBuilder>) -> Result<LeaseSetAttempt, Error> {
        let mut wanted: Vec<_> = leases.into_iter().enumerate().collect();
        let Some((_, first)) = wanted.first() else {
            return Err(Error::wrong_option(CALL, "leases", "must contain at least one lease"));
        };
        let transport = Arc::clone(first.client.transport());
        wanted.iter().try_for_each(|(_, lease)| lease.terms().map(drop))?;
        wanted.sort_by(|(_, left), (_, right)| key(left).cmp(&key(right)));
        if let Some(twice) = wanted.windows(2).find(|pair| key(&pair[0].1) == key(&pair[1].1)) {
            let (namespace, name) = key(&twice[0].1);
            return Err(Error::wrong_option(CALL, "name", &format!("{namespace}/{name} occurs twice")));
        }
        if bug!("bug_acquire_all_unsorted") {
            // The leases are acquired in the order of the caller (Curator's InterProcessMultiLock; redisson#4050).
            wanted.sort_by_key(|(place, _)| *place);
        }
        let limit_of = |(_, lease): &(usize, LeaseBuilder)| match lease.wait {
            Wait::For(limit) => Some(limit),
            Wait::No | Wait::Forever => None,
        };
        Ok(LeaseSetAttempt {
            limit: wanted.iter().filter_map(limit_of).min(),
            begun: transport.clock.readings(),
            transport,
            wanted,
            held: Vec::new(),
            attempt: None,
            releases: Vec::new(),
            after_releases: None,
            decided: false,
        })
    }
}

/// Returns the namespace and the name by which the cluster knows a lease.
fn key(lease: &LeaseBuilder) -> (&str, &str) {
    let namespace = lease.request.namespace.as_str();
    (if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace }, &lease.request.name)
}

fn wait_is_over(obstacle: &str) -> Error {
    Error::refused(CALL.to_owned(), format!("{obstacle}, and the wait timed out"))
}

/// One step of a [`LeaseSetAttempt`].
#[derive(Debug)]
pub enum SetStep {
    /// The attempt is waiting in the queue of one lease, and holds the leases that sort before it.
    Queued {
        /// The queue position, where 1 is next.
        position: u32,
        /// The lease, with its current holder.
        lease: Box<LeaseInfo>,
    },
    /// This process holds all leases, which are in the given order. This is the last step.
    Held(Vec<Lease>),
    /// Another client holds this lease, and the wait has timed out. The other leases have been released. This is the
    /// last step.
    Denied(Box<LeaseInfo>),
}

/// A step-by-step attempt to acquire several leases, created by [`Client::begin_all`].
///
/// Dropping it leaves the queue and releases its leases in the background.
#[derive(Debug)]
pub struct LeaseSetAttempt {
    /// The source of time and of randomness, which is that of the first builder.
    transport: Arc<Transport>,
    /// The leases in the order in which they are acquired, each with its place in the caller's order.
    wanted: Vec<(usize, LeaseBuilder)>,
    limit: Option<Duration>,
    begun: Readings,
    /// The handles of the first leases of `wanted`.
    held: Vec<Lease>,
    /// The attempt for the lease that comes after those.
    attempt: Option<LeaseAttempt>,
    /// The releases that are under way.
    releases: Vec<JoinHandle<Result<(), Error>>>,
    after_releases: Option<AfterReleases>,
    decided: bool,
}

/// The thing to do once everything is released.
#[derive(Debug)]
enum AfterReleases {
    BeginAgain,
    Deny(Box<LeaseInfo>),
    Fail(Error),
}

impl LeaseSetAttempt {
    /// Waits for the next step. This method is cancel safe: if you drop the future, the next call returns that step.
    /// Must be called on a tokio runtime.
    ///
    /// # Errors
    /// The same errors as [`LeaseAttempt::next`], and [`Error::Refused`] if a lease is lost or asked to yield when no
    /// wait time is left. All leases are released before an error is returned, and the next call starts again with the
    /// first lease.
    pub async fn next(&mut self) -> Result<SetStep, Error> {
        loop {
            // A lease that cannot be released runs out by itself, because nobody renews it.
            let _ = self.released().await;
            if matches!(self.after_releases, Some(AfterReleases::BeginAgain)) {
                tokio::time::sleep(self.transport.random.jitter(RESTART_DELAY)).await;
            }
            match self.after_releases.take() {
                Some(AfterReleases::Deny(lease)) => return Ok(SetStep::Denied(lease)),
                Some(AfterReleases::Fail(error)) => return Err(error),
                _ if self.decided => return Err(Error::misuse(CALL, "this attempt has already finished")),
                Some(AfterReleases::BeginAgain) | None => {}
            }
            if let Some(step) = self.advance().await {
                return Ok(step);
            }
        }
    }

    /// Leaves the queue, releases all leases, and waits for the cluster to confirm it.
    ///
    /// # Errors
    /// The same errors as [`LeaseAttempt::give_up`].
    pub async fn give_up(mut self) -> Result<(), Error> {
        self.release_all();
        self.released().await
    }

    /// Waits until something happens to the next lease or to one that is held, and returns the step that it means.
    async fn advance(&mut self) -> Option<SetStep> {
        if let Some(lease) = self.held.iter().find(|lease| !lease.is_held() || lease.yield_in().is_some()) {
            let obstacle = format!("{}/{} was lost or asked to yield", lease.namespace(), lease.name());
            let has_time = self.rest_of_wait().is_none_or(|rest| !rest.is_zero());
            self.abandon(if has_time {
                AfterReleases::BeginAgain
            } else {
                AfterReleases::Fail(wait_is_over(&obstacle))
            });
            return None;
        }
        if self.held.len() == self.wanted.len() {
            self.decided = true;
            let mut leases: Vec<_> = self.wanted.iter().map(|(place, _)| *place).zip(self.held.drain(..)).collect();
            leases.sort_by_key(|(place, _)| *place);
            return Some(SetStep::Held(leases.into_iter().map(|(_, lease)| lease).collect()));
        }
        let step = match self.attempt.take().map_or_else(|| self.begin_next(), Ok) {
            Ok(attempt) => {
                let attempt = self.attempt.insert(attempt);
                tokio::select! {
                    biased;
                    () = disturbed(&self.held) => return None,
                    step = attempt.next() => step,
                }
            }
            Err(error) => Err(error),
        };
        match step {
            Ok(Step::Queued { position, lease }) => return Some(SetStep::Queued { position, lease }),
            Ok(Step::Held(lease)) => {
                self.attempt = None;
                self.held.push(lease);
            }
            Ok(Step::Denied(lease)) => {
                self.decided = true;
                self.abandon(AfterReleases::Deny(lease));
            }
            Err(error) => self.abandon(AfterReleases::Fail(error)),
        }
        None
    }

    /// Returns the rest of the time limit; `None` if there is no limit.
    fn rest_of_wait(&self) -> Option<Duration> {
        self.limit.map(|limit| limit.saturating_sub(self.transport.clock.readings().elapsed_max(self.begun)))
    }

    fn begin_next(&mut self) -> Result<LeaseAttempt, Error> {
        let wait = self.rest_of_wait().map_or(Wait::Forever, Wait::For);
        let (_, wanted) = &mut self.wanted[self.held.len()];
        let mut lease = wanted.clone();
        lease.wait = wait;
        // A request id of the caller is granted only once, and the attempt may have to begin again.
        wanted.guarded &= wanted.request.request_id.is_empty();
        wanted.request.request_id.clear();
        lease.begin()
    }

    fn abandon(&mut self, then: AfterReleases) {
        if bug!("bug_acquire_all_keeps_part") && !matches!(then, AfterReleases::BeginAgain) {
            // A call that fails goes on renewing the leases that it got, and its caller has no handle of them.
            self.held.drain(..).for_each(std::mem::forget);
        }
        self.release_all();
        self.after_releases = Some(then);
    }

    /// Begins to give up the place in a queue and all leases.
    fn release_all(&mut self) {
        if let (Some(attempt), Ok(runtime)) = (self.attempt.take(), tokio::runtime::Handle::try_current()) {
            self.releases.push(self.transport.cleanups.spawn_on(attempt.give_up(), &runtime));
        }
        self.releases.extend(self.held.drain(..).filter_map(|lease| lease.release_unused()));
    }

    /// Waits for the releases that are under way, and returns the error of one that has failed.
    async fn released(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        while let Some(release) = self.releases.last_mut() {
            // These tasks do not panic, and only the end of the runtime aborts them.
            result = result.and(release.await.unwrap_or(Ok(())));
            self.releases.pop();
        }
        result
    }
}

impl Drop for LeaseSetAttempt {
    fn drop(&mut self) {
        self.release_all();
    }
}

/// Waits until one of these leases is lost or asked to yield.
async fn disturbed(held: &[Lease]) {
    let mut losses: Vec<_> = held.iter().map(|lease| Box::pin(lease.lost())).collect();
    let mut yields: Vec<_> = held.iter().map(|lease| Box::pin(lease.yield_requested())).collect();
    poll_fn(|context| {
        let is_disturbed = losses.iter_mut().any(|lost| lost.as_mut().poll(context).is_ready())
            || yields.iter_mut().any(|asked| asked.as_mut().poll(context).is_ready());
        if is_disturbed { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
