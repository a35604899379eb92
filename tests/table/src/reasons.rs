//! Names end reasons as the wire does. The public types cannot, because some reasons share a variant there.

use std::fmt::Debug;

#[cfg(feature = "public-end-reasons")]
use tenure_lease::RenewResult;
#[cfg(not(feature = "public-end-reasons"))]
use tenure_lease::engine::RenewResult;
use tenure_lease::engine::{NoticeKind, Outcome};

fn name(reason: impl Debug) -> String {
    let name = format!("{reason:?}");
    if cfg!(feature = "public-end-reasons") && name == "Barred" { "Preempted".to_owned() } else { name }
}

pub(crate) fn of_outcome(outcome: &Outcome) -> Vec<String> {
    let of_renewal = |result: &RenewResult| match result {
        RenewResult::Renewed { .. } => None,
        RenewResult::Lost(lost) => Some(name(lost.reason)),
    };
    match outcome {
        Outcome::Renewed { results, .. } => results.iter().filter_map(of_renewal).collect(),
        Outcome::Ended { reason, .. } => vec![name(reason)],
        #[cfg(feature = "public-end-reasons")]
        Outcome::Barred | Outcome::AlreadyDone => vec![format!("{outcome:?}")],
        _ => Vec::new(),
    }
}

pub(crate) fn of_notice(notice: &NoticeKind) -> Option<String> {
    match notice {
        NoticeKind::Ended(reason) => Some(name(reason)),
        #[cfg(feature = "public-end-reasons")]
        NoticeKind::AlreadyDone => Some(format!("{notice:?}")),
        _ => None,
    }
}
