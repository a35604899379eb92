//! The leases of one `tenure exec`, taken as one: the command may run only while all of them are held.

use std::{future::poll_fn, task::Poll, time::Duration};

use tenure_client::{Error, HoldResult, Lease, LostReason, StopCause, clock::Readings};

/// One lease or more, in the order of the command line.
#[derive(Debug)]
pub(crate) struct Leases(Vec<Lease>);

/// Returns the name of a lease with its namespace.
pub(crate) fn place_of(lease: &Lease) -> String {
    format!("{}/{}", lease.namespace(), lease.name())
}

impl Leases {
    pub(crate) fn new(leases: Vec<Lease>) -> Self {
        Self(leases)
    }

    pub(crate) fn first(&self) -> Option<&Lease> {
        self.0.first()
    }

    pub(crate) fn tokens(&self) -> Vec<u64> {
        self.0.iter().map(Lease::token).collect()
    }

    /// Returns the variables of the command. One without a value is removed, since an outer `tenure exec` may have set
    /// it for another lease.
    pub(crate) fn environment(&self) -> Vec<(&'static str, Option<String>)> {
        let first = |value: fn(&Lease) -> Option<String>| self.0.first().and_then(value);
        let all = |value: fn(&Lease) -> Option<String>| {
            self.0.iter().map(value).collect::<Option<Vec<_>>>().map(|values| values.join(" "))
        };
        let token = |lease: &Lease| Some(lease.token().to_string());
        let place = |lease: &Lease| Some(place_of(lease));
        let number = |lease: &Lease| lease.number().map(|number| number.to_string());
        vec![
            ("TENURE_HOLDER", first(|lease| Some(lease.holder().to_owned()))),
            ("TENURE_TOKEN", first(token)),
            ("TENURE_TOKENS", all(token)),
            ("TENURE_LEASE", first(place)),
            ("TENURE_LEASES", all(place)),
            ("TENURE_NUMBER", first(number)),
            ("TENURE_NUMBERS", all(number)),
        ]
    }

    /// Returns a lease that is not held any more, by the clock as it is now, with the reason.
    pub(crate) fn loss(&self) -> Option<(&Lease, LostReason)> {
        let lease = self.0.iter().find(|lease| !lease.is_held())?;
        Some((lease, lease.lost_reason().unwrap_or(LostReason::NotRenewed(None))))
    }

    /// Returns a lease that is asked to yield.
    pub(crate) fn yielding(&self) -> Option<&Lease> {
        self.0.iter().find(|lease| lease.yield_in().is_some())
    }

    /// Tells whether the cluster refuses to renew any of them.
    pub(crate) fn are_over(&self) -> bool {
        self.0.iter().all(|lease| matches!(lease.lost_reason(), Some(LostReason::Ended { .. })))
    }

    /// Returns the time until somebody else may be granted one of them.
    pub(crate) fn remaining(&self) -> Duration {
        self.0.iter().map(Lease::remaining).min().unwrap_or_default()
    }

    /// Returns the earliest deadline.
    pub(crate) fn deadline(&self) -> Readings {
        self.0.iter().map(Lease::deadline).min_by_key(|deadline| deadline.boottime_ns).unwrap_or_default()
    }

    /// Waits until one of them is lost.
    pub(crate) async fn lost(&self) {
        first_of(self.0.iter().map(Lease::lost)).await;
    }

    /// Waits until one of them is asked to yield.
    pub(crate) async fn yield_requested(&self) {
        first_of(self.0.iter().map(Lease::yield_requested)).await;
    }

    /// Sets the result that their releases send.
    pub(crate) fn set_result(&self, result: &HoldResult) {
        self.0.iter().for_each(|lease| lease.set_result(result.clone()));
    }

    /// Sets the cause that their releases report. Only a lease that was asked to yield reports a yield.
    pub(crate) fn set_stop_cause(&self, cause: &StopCause) {
        let applies = |lease: &&Lease| *cause != StopCause::Yielded || lease.yield_in().is_some();
        self.0.iter().filter(applies).for_each(|lease| lease.set_stop_cause(cause.clone()));
    }

    /// Releases all of them. Returns the first loss that this reveals, or else the first error.
    pub(crate) async fn release(&self) -> Result<(), Error> {
        release(self.0.iter()).await
    }

    /// Releases those that the cluster is known to keep after a loss: the others of a set, and one that was revoked or
    /// preempted. A lease that missed its deadline only sends its report: work on other hosts may need the time that it
    /// has left.
    pub(crate) async fn release_rest(&self) -> Result<(), Error> {
        let is_given_up = |lease: &&Lease| matches!(lease.lost_reason(), Some(LostReason::NotRenewed(_)));
        self.0.iter().filter(is_given_up).for_each(Lease::report_in_background);
        let is_kept = |lease: &&Lease| lease.lost_reason().is_none_or(|reason| reason.awaits_release());
        release(self.0.iter().filter(is_kept)).await
    }
}

/// Tells whether a release has failed because it found its lease lost.
pub(crate) fn is_loss(error: &Error) -> bool {
    error.reason() == Some("HOLD_ENDED")
}

async fn first_of<F: Future>(futures: impl Iterator<Item = F>) {
    let mut futures: Vec<_> = futures.map(Box::pin).collect();
    poll_fn(|context| {
        let is_done = futures.iter_mut().any(|future| future.as_mut().poll(context).is_ready());
        if is_done { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Releases leases at the same time, so that a cluster which does not answer costs one timeout.
async fn release(leases: impl Iterator<Item = &Lease>) -> Result<(), Error> {
    let mut releases: Vec<_> = leases.map(|lease| Box::pin(lease.release())).collect();
    let mut failure = None;
    poll_fn(|context| {
        releases.retain_mut(|release| {
            let Poll::Ready(released) = release.as_mut().poll(context) else { return true };
            // A loss matters more than any other error.
            failure = failure.take().into_iter().chain(released.err()).min_by_key(|error| !is_loss(error));
            false
        });
        if releases.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    failure.map_or(Ok(()), Err)
}

/// Names the leases of a command as the one subject of a sentence.
pub(crate) fn described(places: &[String]) -> String {
    match places {
        [place] => place.clone(),
        _ => format!("the set of {}", places.join(" and ")),
    }
}
