//! The outcomes of commands as they travel from the raft leader to the replica that took the call.
//!
//! Replicas of the previous release read these messages, so some outcomes share a kind, and their command tells them apart.

use tenure_lease::{LeaseTime, Outcome, QuotaKind, QuotaScope, Refusal, ReleaseOutcome, RenewResult};
use tenure_proto::{peer::v1 as peer, v1};

use super::{
    public::{ended_to_wire, lease_to_wire, lost_to_wire},
    whole::whole_lease_to_wire,
};

/// Converts the outcome of a command to its wire form. `now` is the stamp of its entry, from which the remaining time of the present
/// holder follows for callers that are denied or queued.
pub(crate) fn outcome_to_wire(outcome: Outcome, now: LeaseTime, command: &peer::Command) -> peer::Outcome {
    use peer::{command::Kind as CommandKind, outcome::Kind};
    let kind = match outcome {
        Outcome::Put { lease } if matches!(command.kind, Some(CommandKind::Replace(_))) => {
            Kind::Replaced(whole_lease_to_wire(&lease))
        }
        Outcome::Deleted { lease } if matches!(&command.kind, Some(CommandKind::Delete(delete)) if delete.if_renew_revision != 0) => {
            Kind::Removed(whole_lease_to_wire(&lease))
        }
        Outcome::Renewed { results, yields: None } => Kind::Renewed(renewed_to_wire(results)),
        Outcome::Renewed { results, yields: Some(yields) } => {
            let mut renewed = renewed_to_wire(results);
            renewed.yield_in_ms = yields.into_iter().map(|(place, at)| (place, at.remaining_at(now))).collect();
            Kind::Renewed(renewed)
        }
        Outcome::Granted { lease, must_renew } => {
            Kind::Granted(peer::LeaseOutcome { lease: Some(lease_to_wire(&lease, None)), must_renew })
        }
        Outcome::Queued { position, waiter, lease } => Kind::Queued(peer::QueuedOutcome {
            position,
            waiter: waiter.0,
            lease: Some(lease_to_wire(&lease, Some(now))),
            stamp_ms: Some(now.0),
        }),
        Outcome::Denied { lease } | Outcome::NoSuchWaiter { lease } | Outcome::NotARun { lease } => {
            Kind::Denied(lease_to_wire(&lease, Some(now)))
        }
        Outcome::Ended { token, reason } => Kind::Ended(ended_to_wire(token, reason)),
        Outcome::ShardsMismatch { in_use } => {
            Kind::Refused(refusal_to_wire(Refusal::RevisionMismatch { current: in_use.into() }))
        }
        Outcome::Yielding { lease } => Kind::Released(peer::ReleasedOutcome {
            outcome: v1::release_response::Outcome::Released.into(),
            lease: Some(lease_to_wire(&lease, None)),
            token: 0,
        }),
        Outcome::Interrupted { token, lease } => Kind::Released(peer::ReleasedOutcome {
            outcome: v1::release_response::Outcome::Released.into(),
            lease: lease.map(|lease| lease_to_wire(&lease, Some(now))),
            token,
        }),
        Outcome::Released { outcome, lease } => Kind::Released(peer::ReleasedOutcome {
            outcome: release_to_wire(outcome).into(),
            lease: lease.map(|lease| lease_to_wire(&lease, lease.standing().is_revoked.then_some(now))),
            token: 0,
        }),
        Outcome::Abandoned(outcomes) => Kind::Abandoned(v1::AbandonResponse {
            header: None,
            outcomes: outcomes.into_iter().map(|outcome| release_to_wire(outcome).into()).collect(),
            never_granted: Vec::new(),
        }),
        Outcome::Put { lease } | Outcome::Completed { lease } => Kind::Put(lease_to_wire(&lease, None)),
        Outcome::Deleted { lease } => Kind::Deleted(lease_to_wire(&lease, Some(now))),
        Outcome::Job { lease, changed } => {
            Kind::Job(v1::UpdateJobResponse { header: None, lease: Some(lease_to_wire(&lease, None)), changed })
        }
        Outcome::Done => Kind::Done(true),
        Outcome::Refused(refusal) => Kind::Refused(refusal_to_wire(refusal)),
    };
    peer::Outcome { kind: Some(kind) }
}

const fn release_to_wire(outcome: ReleaseOutcome) -> v1::release_response::Outcome {
    match outcome {
        ReleaseOutcome::Released => v1::release_response::Outcome::Released,
        ReleaseOutcome::AlreadyReleased => v1::release_response::Outcome::AlreadyReleased,
        ReleaseOutcome::NotHolder => v1::release_response::Outcome::NotHolder,
        ReleaseOutcome::Barred => v1::release_response::Outcome::Barred,
    }
}

fn renewed_to_wire(results: Vec<RenewResult>) -> peer::RenewOutcome {
    let mut durations_ms = Vec::with_capacity(results.len());
    let mut lost = Vec::new();
    for result in results {
        match result {
            RenewResult::Renewed { duration_ms } => durations_ms.push(duration_ms),
            RenewResult::Lost(it) => {
                durations_ms.push(0);
                lost.push(lost_to_wire(*it));
            }
        }
    }
    peer::RenewOutcome { durations_ms, lost, yield_in_ms: Default::default() }
}

pub(super) fn refusal_to_wire(refusal: Refusal) -> peer::Refusal {
    use peer::refusal::{HeldByAnother, InUse, QuotaExceeded, Reason, quota_exceeded::Kind};
    let reason = match refusal {
        Refusal::Inert => Reason::Inert(true),
        Refusal::NotBootstrapped => Reason::NotBootstrapped(true),
        Refusal::NotFound => Reason::NotFound(true),
        Refusal::AlreadyExists => Reason::AlreadyExists(true),
        Refusal::RevisionMismatch { current } => Reason::CurrentRevision(current),
        Refusal::Changed { current } => Reason::CurrentRenewRevision(current),
        Refusal::InUse { until } => Reason::InUse(InUse { until_ms: until.map(|until| until.0) }),
        Refusal::RequestMismatch => Reason::RequestMismatch(true),
        Refusal::NamespaceFull { limit } => Reason::LeasesPerNamespace(limit),
        Refusal::QueueFull { limit } => Reason::WaitersPerLease(limit),
        Refusal::TooManyEnded { retry_ms } => Reason::TooManyEndedRetryMs(retry_ms),
        Refusal::HeldByAnother { holder, token, left_ms } => {
            Reason::HeldByAnother(HeldByAnother { holder: holder.as_ref().to_owned(), token, left_ms })
        }
        Refusal::WaitedFor { waiters } => Reason::WaitedFor(waiters),
        Refusal::QuotaExceeded { scope, kind, limit } => {
            let kind = match kind {
                QuotaKind::Leases => Kind::Leases,
                QuotaKind::Bytes => Kind::Bytes,
                QuotaKind::Waiters => Kind::Waiters,
            };
            let of_namespace = scope == QuotaScope::Namespace;
            Reason::QuotaExceeded(QuotaExceeded { kind: kind.into(), of_namespace, limit })
        }
    };
    peer::Refusal { reason: Some(reason) }
}

/// Returns the number of shards in use, if the table has rejected an acquire or a job for naming another number.
///
/// Replicas of the previous release send that outcome as a revision mismatch, which those commands cannot get otherwise.
pub(crate) fn shards_mismatch_from_wire(refusal: &peer::Refusal) -> Option<u64> {
    match refusal_from_wire(refusal.clone())? {
        Refusal::RevisionMismatch { current } => Some(current),
        _ => None,
    }
}

/// Reads a refusal. Returns `None` for a reason that only a newer raft leader knows.
pub(crate) fn refusal_from_wire(refusal: peer::Refusal) -> Option<Refusal> {
    use peer::refusal::{Reason, quota_exceeded::Kind};
    Some(match refusal.reason? {
        Reason::Inert(_) => Refusal::Inert,
        Reason::NotBootstrapped(_) => Refusal::NotBootstrapped,
        Reason::NotFound(_) => Refusal::NotFound,
        Reason::AlreadyExists(_) => Refusal::AlreadyExists,
        Reason::CurrentRevision(current) => Refusal::RevisionMismatch { current },
        Reason::CurrentRenewRevision(current) => Refusal::Changed { current },
        Reason::InUse(in_use) => Refusal::InUse { until: in_use.until_ms.map(LeaseTime) },
        Reason::RequestMismatch(_) => Refusal::RequestMismatch,
        Reason::LeasesPerNamespace(limit) => Refusal::NamespaceFull { limit },
        Reason::WaitersPerLease(limit) => Refusal::QueueFull { limit },
        Reason::TooManyEndedRetryMs(retry_ms) => Refusal::TooManyEnded { retry_ms },
        Reason::HeldByAnother(by) => {
            Refusal::HeldByAnother { holder: by.holder.into(), token: by.token, left_ms: by.left_ms }
        }
        Reason::WaitedFor(waiters) => Refusal::WaitedFor { waiters },
        Reason::QuotaExceeded(exceeded) => Refusal::QuotaExceeded {
            scope: if exceeded.of_namespace { QuotaScope::Namespace } else { QuotaScope::Principal },
            kind: match exceeded.kind() {
                Kind::Unspecified => return None,
                Kind::Leases => QuotaKind::Leases,
                Kind::Bytes => QuotaKind::Bytes,
                Kind::Waiters => QuotaKind::Waiters,
            },
            limit: exceeded.limit,
        },
    })
}
