//! Tells whether this candidate may lead: its device has a link, and its check succeeds.
//!
//! Only a leader tolerates failed checks. A candidate leaves the queue at the first, so it never begins to lead unwell.

use std::{future::ready, sync::Arc, time::Duration};

use tenure_client::ElectionBuilder;
use tokio::{sync::watch, time::sleep};

use super::{check::Check, device::Device, listen::Known};
use crate::base::note::note;

const LINK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the SDK looks at the verdicts.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of examining one thing, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Fit,
    /// A check has failed, but not often enough for a leader to step down.
    Tolerated,
    /// Nothing was examined yet.
    Unknown,
    Unfit,
}

#[derive(Clone, Copy)]
struct Verdicts {
    link: Verdict,
    check: Verdict,
}

impl Verdicts {
    fn worst(self) -> Verdict {
        self.link.max(self.check)
    }
}

/// The newest verdicts, which the SDK's health check reads.
#[derive(Clone)]
pub(super) struct Fitness(watch::Sender<Verdicts>);

impl Fitness {
    pub(super) fn new(has_device: bool, has_check: bool) -> Self {
        let first = |is_examined| if is_examined { Verdict::Unknown } else { Verdict::Fit };
        Self(watch::Sender::new(Verdicts { link: first(has_device), check: first(has_check) }))
    }

    /// Makes the verdicts the health check of a candidate, if there is anything to examine.
    pub(super) fn apply_to(&self, candidate: ElectionBuilder, known: watch::Receiver<Known>) -> ElectionBuilder {
        if self.is_fit() {
            return candidate;
        }
        let verdicts = self.0.subscribe();
        candidate.health_check_interval(POLL_INTERVAL).health_check(move || {
            let worst_allowed = if known.borrow().own.is_some() { Verdict::Tolerated } else { Verdict::Fit };
            ready(if verdicts.borrow().worst() <= worst_allowed { Ok(()) } else { Err("not eligible".into()) })
        })
    }

    fn is_fit(&self) -> bool {
        self.0.borrow().worst() == Verdict::Fit
    }

    pub(super) async fn until_fit(&self) {
        // The channel cannot close, because this is a sender.
        let _ = self.0.subscribe().wait_for(|verdicts| verdicts.worst() == Verdict::Fit).await;
    }

    pub(super) async fn examine_link(self, device: Arc<Device>) {
        loop {
            let failure = device.failure().map(|failure| (Verdict::Unfit, failure));
            self.record(|verdicts| &mut verdicts.link, failure);
            sleep(LINK_INTERVAL).await;
        }
    }

    pub(super) async fn examine_service(self, check: Check) {
        // Only the failures after a success are tolerated.
        let mut failures = check.failures;
        loop {
            let failure = check.run().await;
            failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
            let verdict = if failures < check.failures { Verdict::Tolerated } else { Verdict::Unfit };
            self.record(|verdicts| &mut verdicts.check, failure.map(|failure| (verdict, failure)));
            sleep(check.interval).await;
        }
    }

    /// Stores one of the verdicts, and says what has changed.
    fn record(&self, which: fn(&mut Verdicts) -> &mut Verdict, failure: Option<(Verdict, String)>) {
        let (verdict, reason) = failure.unwrap_or((Verdict::Fit, String::new()));
        let mut verdicts = *self.0.borrow();
        let before = std::mem::replace(which(&mut verdicts), verdict);
        if before == verdict {
            return;
        }
        self.0.send_replace(verdicts);
        match verdict {
            Verdict::Unfit => note(&format!("this process is not eligible to lead for now: {reason}")),
            Verdict::Tolerated => {
                note(&format!("a leader keeps leading for now, as --check-failures allows: {reason}"))
            }
            _ if before != Verdict::Unknown && verdicts.worst() == Verdict::Fit => {
                note("this process is eligible to lead again")
            }
            _ => {}
        }
    }
}
