//! One run of a job for one due time, on any of several machines.
//!
//! **Invariant**: a grant alone never uses a run up, and with `at_most_once` no program gets a run that is not
//! completed.

use std::time::SystemTime;

use tenure_proto::v1::{
    CompleteRequest, CompleteResponse, UpdateJobRequest, UpdateJobResponse, update_job_request::Action,
};

use crate::{
    base::{
        error::Error,
        info::{EndReason, HoldResult, LeaseInfo},
    },
    calls::{client::Client, lease_builder::LeaseBuilder},
    held::{
        attempt::{LeaseAttempt, Step, Wait},
        lease::Lease,
    },
    raw::{bid::whole_second, client::RawClient},
    transport::{
        retry::{Call, Effect},
        shared::lease_service,
    },
};

impl RawClient {
    /// Marks the holder's scheduled run as completed. The holder keeps the lease.
    ///
    /// # Errors
    /// The same errors as [`Lease::complete`].
    pub async fn complete(&self, request: CompleteRequest) -> Result<CompleteResponse, Error> {
        let call = Call::new("complete", &request.namespace, &request.name, Effect::Idempotent);
        match self.unary(call, request, async |channel, request| lease_service(channel).complete(request).await).await {
            // The retry of a completion that took effect succeeds, so this rejection settles every attempt.
            Err(Error::OutcomeUnknown(failure)) if failure.reason.as_deref() == Some("HOLD_ENDED") => {
                Err(Error::Refused(failure))
            }
            result => result,
        }
    }

    /// Updates the stored state of a job.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason `LEASE_NOT_FOUND` if the job does not exist. Otherwise, the
    /// [errors common to all writes](crate#errors).
    pub async fn update_job(&self, mut request: UpdateJobRequest) -> Result<UpdateJobResponse, Error> {
        let effect = match request.action() {
            // What these write depends on a revision, except for the presence of a runner, which expires by itself.
            Action::Attend | Action::Leave => Effect::Idempotent,
            _ => self.identify(&mut request.request_id),
        };
        let call = Call::new("update the job", &request.namespace, &request.name, effect);
        self.unary(call, request, async |channel, request| lease_service(channel).update_job(request).await).await
    }
}

impl Client {
    /// Calls [`LeaseBuilder::once`] with the default settings.
    ///
    /// # Errors
    /// The same errors as [`LeaseBuilder::once`].
    pub async fn once(&self, name: impl Into<String>, due: SystemTime) -> Result<Option<Lease>, Error> {
        self.lease(name).once(due).await
    }
}

impl LeaseBuilder {
    /// Makes [`once`](Self::once) complete the run before returning it. The work then starts at most once, and is not
    /// retried if this process dies. The release reports a success, unless you set another result with
    /// [`Lease::set_result`].
    pub fn at_most_once(mut self) -> Self {
        self.bid.at_most_once = true;
        self
    }

    /// Acquires the run for this scheduled time. Returns `None` if this or a later run has been completed. While
    /// another process holds the run, this process waits as a standby. It waits indefinitely unless you set
    /// [`LeaseBuilder::wait_for`].
    ///
    /// After your work, [complete](Lease::complete) the run and release it. A run that is released or lost without
    /// being completed passes to the next standby. All machines must use the same scheduled time, so take it from the
    /// schedule, not from the clock. It is truncated to whole seconds.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client, due: std::time::SystemTime) -> Result<(), tenure_client::Error> {
    /// if let Some(run) = client.lease("report").once(due).await? {
    ///     println!("creating the report with token {}", run.token());
    ///     run.complete().await?;
    ///     run.release().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] if the wait times out. Otherwise, the same errors as [`LeaseBuilder::begin_once`] and
    /// [`RunAttempt::next`].
    pub async fn once(self, due: SystemTime) -> Result<Option<Lease>, Error> {
        let text = format!("acquire {}/{}", self.request.namespace, self.request.name);
        let mut attempt = self.begin_once(due)?;
        loop {
            match attempt.next().await? {
                RunStep::Queued { .. } => {}
                RunStep::Held(run) => return Ok(Some(run)),
                RunStep::Done => return Ok(None),
                RunStep::Denied(lease) => {
                    return Err(Error::refused(text, format!("{} holds it, and the wait timed out", lease.holder)));
                }
            }
        }
    }

    /// Like [`LeaseBuilder::once`], but returns an attempt that reports each step. Nothing is sent until the first call
    /// to [`RunAttempt::next`]. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the scheduled time is not after the start of 1970, or if the options are inconsistent or do
    /// not apply to a run.
    pub fn begin_once(mut self, due: SystemTime) -> Result<RunAttempt, Error> {
        self.bid.due_time = Some(whole_second("acquire", due)?);
        self.begin_run()
    }

    /// Asks for a run that the record of the job has: that of a due time, or else the requested one.
    ///
    /// # Errors
    /// The errors of [`LeaseBuilder::begin_once`].
    #[doc(hidden)]
    pub fn begin_following_job(mut self, due: Option<SystemTime>) -> Result<RunAttempt, Error> {
        self.request.follows_job = true;
        self.bid.due_time = due.map(|due| whole_second("acquire", due)).transpose()?;
        self.begin_run()
    }

    fn begin_run(mut self) -> Result<RunAttempt, Error> {
        if matches!(self.wait, Wait::No) {
            self.wait = Wait::Forever;
        }
        let at_most_once = self.bid.at_most_once;
        Ok(RunAttempt { attempt: self.begin()?, at_most_once, uncompleted: Uncompleted(None) })
    }
}

/// One step of a [`RunAttempt`].
#[derive(Debug)]
pub enum RunStep {
    /// The attempt is waiting as a standby. This step is returned again whenever the position changes.
    Queued {
        /// The queue position, where 1 is next.
        position: u32,
        /// The lease, with its current holder and that holder's scheduled time.
        lease: Box<LeaseInfo>,
    },
    /// This process holds the run. This is the last step.
    Held(Lease),
    /// This or a later run has been completed. This is the last step.
    Done,
    /// Another client holds the lease, and the wait has timed out. This is the last step.
    Denied(Box<LeaseInfo>),
}

/// A step-by-step attempt to acquire a scheduled run, created by [`LeaseBuilder::begin_once`].
///
/// Dropping it leaves the queue, or releases the grant, in the background.
#[derive(Debug)]
pub struct RunAttempt {
    attempt: LeaseAttempt,
    at_most_once: bool,
    uncompleted: Uncompleted,
}

/// A run that must be completed before the program gets it. It is released if the program never does.
#[derive(Debug)]
struct Uncompleted(Option<Lease>);

impl Drop for Uncompleted {
    fn drop(&mut self) {
        self.0.as_ref().map(Lease::release_unused);
    }
}

impl RunAttempt {
    /// Returns the holder name of this attempt.
    #[must_use]
    pub fn holder(&self) -> &str {
        self.attempt.holder()
    }

    /// Waits for the next step. This method is cancel safe: if you drop the future, the next call returns that step.
    ///
    /// # Errors
    /// The same errors as [`LeaseAttempt::next`], including [`Error::Misuse`] if the scheduled time is more than 60 s
    /// ahead of the replica's clock. With [`at_most_once`](LeaseBuilder::at_most_once), also the errors of
    /// [`Lease::complete`]. The run is then released, and the attempt ends.
    pub async fn next(&mut self) -> Result<RunStep, Error> {
        loop {
            if let Some(run) = &self.uncompleted.0 {
                if let Err(error) = run.complete_with(None).await {
                    self.uncompleted = Uncompleted(None);
                    return Err(error);
                }
                if let Some(run) = self.uncompleted.0.take() {
                    run.set_result(HoldResult::success());
                    return Ok(RunStep::Held(run));
                }
            }
            match self.attempt.next().await {
                Ok(Step::Held(run)) if self.at_most_once => self.uncompleted.0 = Some(run),
                Ok(Step::Held(run)) => return Ok(RunStep::Held(run)),
                Ok(Step::Queued { position, lease }) => return Ok(RunStep::Queued { position, lease }),
                Ok(Step::Denied(lease)) => return Ok(RunStep::Denied(lease)),
                Err(error) if error.reason() == Some(&EndReason::AlreadyDone.to_string()) => return Ok(RunStep::Done),
                Err(error) => return Err(error),
            }
        }
    }

    /// Leaves the queue or releases the grant, and waits for the cluster to confirm it.
    ///
    /// # Errors
    /// The same errors as [`LeaseAttempt::give_up`].
    pub async fn give_up(mut self) -> Result<(), Error> {
        match self.uncompleted.0.take() {
            Some(run) => {
                run.hold().omit_report();
                run.release_without_work().await
            }
            None => self.attempt.give_up().await,
        }
    }
}
