//! Refusals as the first release sends and reads them: a number and two values. Every refusal carries them beside its
//! reason, so that commands can be forwarded between that release and this build in both directions.

use tenure_lease::{LeaseTime, Refusal};
use tenure_proto::peer::v1 as peer;

/// Returns the numbers of a refusal, without its reason.
pub(super) fn refusal_to_numbers(refusal: &Refusal) -> peer::Refusal {
    let (kind, a, b) = match *refusal {
        Refusal::Inert => (1, 0, 0),
        Refusal::NotBootstrapped => (2, 0, 0),
        Refusal::NotFound => (3, 0, 0),
        Refusal::AlreadyExists => (4, 0, 0),
        Refusal::RevisionMismatch { current } => (5, current, 0),
        Refusal::InUse { until } => (6, until.map_or(0, |until| until.0), until.is_some().into()),
        Refusal::RequestMismatch => (7, 0, 0),
        Refusal::NamespaceFull { limit } => (8, limit, 0),
        Refusal::QueueFull { limit } => (9, limit.into(), 0),
        Refusal::TooManyEnded { retry_ms } => (10, retry_ms, 0),
        // No command of that release is refused for another reason.
        _ => (0, 0, 0),
    };
    peer::Refusal { kind, a, b, reason: None }
}

/// Reads the numbers of a refusal. Returns `None` if it has none.
pub(super) fn refusal_from_numbers(refusal: &peer::Refusal) -> Option<Refusal> {
    let peer::Refusal { kind, a, b, .. } = *refusal;
    Some(match kind {
        1 => Refusal::Inert,
        2 => Refusal::NotBootstrapped,
        3 => Refusal::NotFound,
        4 => Refusal::AlreadyExists,
        5 => Refusal::RevisionMismatch { current: a },
        6 => Refusal::InUse { until: (b != 0).then_some(LeaseTime(a)) },
        7 => Refusal::RequestMismatch,
        8 => Refusal::NamespaceFull { limit: a },
        9 => Refusal::QueueFull { limit: u32::try_from(a).ok()? },
        10 => Refusal::TooManyEnded { retry_ms: a },
        _ => return None,
    })
}
