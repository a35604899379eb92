//! `UpdateJob`, and the question whether the cluster keeps results and job records yet.

use std::time::Duration;

use tenure_lease::{Refusal, UnixMillis};
use tenure_proto::{
    peer::v1::{command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1::{self, update_job_request::Action},
};
use tonic::{Request, Status};

use super::{Service, call::ChangeCall, lease_name, status, validate};
use crate::{
    replica::{read::ReadError, write::SubmitError},
    storage::wire::{
        format::{WITH_ACCOUNTS, WITH_RESULTS},
        nature::needs_accounts,
        outcome::{refusal_from_wire, shards_mismatch_from_wire},
    },
};

/// The interval at which the calls of runners that write nothing are submitted, so that they share entries and syncs.
const GATHER_MS: u64 = 500;

impl Service {
    pub(super) async fn has_results(&self, timeout: Duration) -> Result<bool, Status> {
        self.has_version(WITH_RESULTS, timeout).await
    }

    /// Tells whether the cluster uses a version. Results and jobs never raise it, because the first `tenure exec` would
    /// then end the way back from an upgrade.
    async fn has_version(&self, version: u32, timeout: Duration) -> Result<bool, Status> {
        if !self.parts.router.uses_version(version) {
            // This replica may only be behind.
            self.parts.reads.barrier(timeout).await.map_err(|error| match error {
                ReadError::NoLeader(waited) => status::submit(&SubmitError::NoLeader(waited)),
                error => status::read(&error),
            })?;
        }
        Ok(self.parts.router.uses_version(version))
    }

    pub(super) async fn need_job_records(&self, timeout: Duration) -> Result<(), Status> {
        self.need_version(WITH_RESULTS, timeout).await
    }

    pub(super) async fn need_version(&self, needed: u32, timeout: Duration) -> Result<(), Status> {
        let obstacle = || "its upgrade has not been completed with `tenure cluster upgrade --finish`".to_owned();
        let too_new = || status::submit(&SubmitError::TooNew { needed, obstacle: obstacle() });
        self.has_version(needed, timeout).await?.then_some(()).ok_or_else(too_new)
    }

    /// Returns the time by which the states of jobs are judged.
    pub(super) fn wall(&self) -> Option<UnixMillis> {
        Some(self.now())
    }
}

fn has_repeat(answer: &v1::UpdateJobResponse) -> bool {
    answer.lease.iter().flat_map(|lease| &lease.job).flat_map(|job| &job.account).any(|account| account.is_repeat)
}

pub(in crate::api) async fn update(
    service: &Service,
    request: Request<v1::UpdateJobRequest>,
) -> Result<v1::UpdateJobResponse, Status> {
    let convert = |request| validate::update_job(request, &service.parts.config.limits);
    let ChangeCall { mut command, by, timeout } = service.begin_change(request, convert)?;
    service.need_version(if needs_accounts(command.action()) { WITH_ACCOUNTS } else { WITH_RESULTS }, timeout).await?;
    let is_routine = command.schedules.is_empty() && command.next.is_none() && command.request == 0;
    // A routine call is repeated in a minute, so it is not worth the question whether this replica is behind.
    let has_accounts = service.parts.router.uses_version(WITH_ACCOUNTS)
        || (!is_routine && service.has_version(WITH_ACCOUNTS, timeout).await?);
    if !has_accounts {
        (command.left_out, command.schedule_digest, command.paused, command.request) = (None, 0, false, 0);
    }
    if command.action() == Action::Attend && is_routine {
        let wait = Duration::from_millis(GATHER_MS - service.parts.clock.wall_unix_ms() % GATHER_MS);
        tokio::time::sleep(wait.min(timeout / 4)).await;
    }
    let lease = lease_name(command.key.as_ref());
    let action = command.action();
    let outcome = service.change(&by, CommandKind::UpdateJob(command).into(), timeout).await;
    match outcome.map_err(|none| none.into_status(&lease))?.kind {
        // Its caller would take the number of the repeat for that of its own request.
        Some(OutcomeKind::Job(answer)) if action == Action::Run && has_repeat(&answer) => Err(status::LEASE_IN_USE
            .status(format!("job {lease} already has a request to run again: wait until that run ends, or cancel it"))),
        Some(OutcomeKind::Job(answer)) => {
            Ok(v1::UpdateJobResponse { header: service.header_showing(answer.lease.as_ref()), ..answer })
        }
        Some(OutcomeKind::Refused(refusal)) => {
            if let Some(in_use) = shards_mismatch_from_wire(&refusal) {
                return Err(status::shards_mismatch(0, in_use, &lease));
            }
            Err(match refusal_from_wire(refusal.clone()) {
                Some(Refusal::NotFound) => status::LEASE_NOT_FOUND.status(format!("there is no job {lease}")),
                _ => status::refused(refusal, &lease),
            })
        }
        _ => Err(status::unknown_answer()),
    }
}
