//! Switchovers between clients of the SDK: a good one, one whose holder ignores the yield, and one whose successor dies.
//!
//! Each time ends when the SDK of the next holder returns the lease, and so includes its claim.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tenure_client::{Client, Lease, LeaseAttempt, LeaseBuilder, Step};

use super::{GRANT_TIMEOUT, MAX_GAP_MS, Row, Size, ms, quantile_ms};
use crate::{
    clock,
    load::{histogram, nanos},
    report::Goal,
    tenure::NAMESPACE,
};

const NAME: &str = "switched";
/// The duration of holds that end by a release.
const LONG: Duration = Duration::from_secs(15);
/// The duration of a hold that ignores its yield.
const SHORT: Duration = Duration::from_secs(1);
/// The drain time of that hold.
const DRAIN: Duration = Duration::from_millis(500);
/// The time between renewals. It is short, so that a holder soon hears of a yield, and one that ignores it renews
/// shortly before the end of the drain time, which is the worst case.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(10);
/// The time for which a grant from the queue lasts without a claim, in milliseconds.
const CLAIM_TIME_MS: f64 = 2_000.0;

/// Three candidates, each with a client of its own, and an operator.
struct Candidates {
    clients: [Client; 3],
    operator: Client,
}

pub(super) async fn all(endpoints: &[String], size: Size) -> anyhow::Result<Vec<Row>> {
    let client = || Client::builder().endpoints(endpoints).build();
    let candidates = Candidates { clients: [client()?, client()?, client()?], operator: client()? };
    let mut gaps = histogram()?;
    for _ in 0..size.switchovers {
        gaps.record(nanos(candidates.switch_over().await?)?)?;
    }
    let (mut ignored, mut died) = (Duration::ZERO, Duration::ZERO);
    for _ in 0..size.failures {
        ignored = ignored.max(candidates.ignore_yield().await?);
        died = died.max(candidates.lose_successor().await?);
    }
    let Size { switchovers, failures, .. } = size;
    let gap = format!("time without a holder in {switchovers} switchovers, p99");
    let ignoring =
        format!("ignored yield to the next holder, drain {DRAIN:?} + duration {SHORT:?}, worst of {failures}");
    let dying = format!("time without a holder if the successor dies, worst of {failures}");
    Ok(vec![
        Row::new(gap, quantile_ms(&gaps, 0.99)?, "ms", Goal::AtMost(MAX_GAP_MS)),
        Row::new("  p50", quantile_ms(&gaps, 0.5)?, "ms", Goal::None),
        Row::new(ignoring, ms(ignored), "ms", Goal::AtMost(ms(DRAIN + SHORT) + MAX_GAP_MS)),
        Row::new(dying, ms(died), "ms", Goal::AtMost(CLAIM_TIME_MS + MAX_GAP_MS)),
    ])
}

impl Candidates {
    fn request(&self, who: usize, duration: Duration) -> LeaseBuilder {
        let request = self.clients[who].lease(NAME).namespace(NAMESPACE).holder(format!("candidate-{who}"));
        request.duration(duration).wait_for(GRANT_TIMEOUT)
    }

    /// Lets the first candidate hold and the others queue. Returns the lease and the attempts of the other two.
    async fn line_up(&self, duration: Duration) -> anyhow::Result<(Lease, LeaseAttempt, LeaseAttempt)> {
        let held = self.request(0, duration).renew_every(RENEWAL_INTERVAL).acquire().await?;
        let queued = async |who| {
            let mut attempt = self.request(who, LONG).begin()?;
            ensure!(matches!(attempt.next().await?, Step::Queued { .. }), "a candidate was not queued");
            Ok(attempt)
        };
        Ok((held, queued(1).await?, queued(2).await?))
    }

    /// Asks a holder to yield to the last candidate.
    async fn request_yield(&self, held: &Lease, drain: Duration) -> anyhow::Result<()> {
        let request = self.operator.request_yield(NAME).namespace(NAMESPACE).token(held.token());
        request.drain(drain).successor("candidate-2").await?.map(drop).context("ownership ended before the yield")
    }

    /// Asks a holder to yield, and releases when it has heard of it. Returns the time from then until `next` holds.
    async fn step_down(&self, held: &Lease, next: LeaseAttempt) -> anyhow::Result<(Duration, Lease)> {
        self.request_yield(held, LONG).await?;
        tokio::time::timeout(GRANT_TIMEOUT, held.yield_requested()).await.context("the holder saw no yield request")?;
        let stopped = clock::now();
        let holding = async { holds(next).await.map(|lease| (stopped.passed(), lease)) };
        let (released, holding) = tokio::join!(held.release(), holding);
        released?;
        holding
    }

    async fn switch_over(&self) -> anyhow::Result<Duration> {
        let (held, first, successor) = self.line_up(LONG).await?;
        let (gap, lease) = self.step_down(&held, successor).await?;
        first.give_up().await?;
        lease.release().await?;
        Ok(gap)
    }

    /// Returns the time from the call of a yield until the successor holds, while the holder goes on renewing.
    async fn ignore_yield(&self) -> anyhow::Result<Duration> {
        let (held, first, successor) = self.line_up(SHORT).await?;
        let begun = clock::now();
        self.request_yield(&held, DRAIN).await?;
        let lease = holds(successor).await?;
        let took = begun.passed();
        ensure!(held.remaining().is_zero(), "the successor was granted the lease before the holder's deadline");
        first.give_up().await?;
        lease.release().await?;
        Ok(took)
    }

    /// Returns the time without a holder if the successor never claims its grant. Its stream stays open, as that of a
    /// machine that is lost does.
    async fn lose_successor(&self) -> anyhow::Result<Duration> {
        let (held, first, successor) = self.line_up(LONG).await?;
        let (gap, lease) = self.step_down(&held, first).await?;
        successor.give_up().await?;
        lease.release().await?;
        Ok(gap)
    }
}

async fn holds(mut attempt: LeaseAttempt) -> anyhow::Result<Lease> {
    loop {
        match attempt.next().await? {
            Step::Queued { .. } => {}
            Step::Held(lease) => return Ok(lease),
            Step::Denied(lease) => bail!("{} was not elected, and {:?} is the holder", attempt.holder(), lease.holder),
        }
    }
}
