//! Lets many clients wait for one lease. Each holder releases it at once and waits again.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tenure_proto::v1::{self, AcquireRequest, acquire_response::Result as Answer};
use tonic::transport::Channel;

use super::{Client, HOLDER, NAMESPACE, acquire, duration, pair::release, renew::Renewals, request_id};
use crate::{
    clock::{self, Moment},
    exclusive::Exclusive,
    load::Op,
};

const LEASE: Duration = Duration::from_secs(60);
const WAIT: Duration = Duration::from_secs(300);
const NAME: &str = "contended";
/// The time that a grant from the queue lasts without a renewal.
const CLAIM_TIME: Duration = Duration::from_secs(2);
/// The SDKs' default for [`LEASE`].
const STOP_BEFORE: Duration = Duration::from_millis(250);

/// The rule by which a waiter claims a grant from the queue with a renewal, before it acts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Claim {
    /// Every grant, as the SDKs do by default.
    First,
    /// Only a grant with little time left, as an SDK does that may act before its claim.
    IfLate,
    Never,
}

/// Tells whether an SDK without `claim_first` would act on a grant before it claims it (`sdk-tests/claims.json`).
fn may_act_before_claim(valid_for: Option<prost_types::Duration>, elapsed: Duration) -> bool {
    let valid_for = valid_for.and_then(|valid_for| Duration::try_from(valid_for).ok()).unwrap_or_default();
    let left = (valid_for - valid_for / 500).saturating_sub(Duration::from_millis(1) + elapsed);
    (CLAIM_TIME / 2 + STOP_BEFORE..=CLAIM_TIME).contains(&left)
}

/// Returns a request that waits in the queue.
pub(crate) fn waiting(name: &str, who: usize, share: Option<v1::Share>) -> anyhow::Result<AcquireRequest> {
    Ok(AcquireRequest {
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
        holder: format!("{HOLDER}-{who}"),
        duration: duration(LEASE)?,
        request_id: request_id(),
        wait_for: duration(WAIT)?,
        share,
        ..Default::default()
    })
}

/// A grant, with the times of its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) token: u64,
    /// The number of the sublease, if it is one.
    pub(crate) number: Option<u32>,
    pub(crate) sent: Moment,
    /// The time at which the client heard that it waits. `None` if it did not have to.
    pub(crate) queued: Option<Moment>,
}

/// A client that waits for leases, one after the other.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) client: Client,
    who: usize,
    claim: Claim,
    /// The stream for claims. `None` without them.
    claims: Option<Renewals>,
}

impl Waiter {
    pub(crate) async fn new(channel: Channel, who: usize, claim: Claim) -> anyhow::Result<Self> {
        let mut client = Client::new(channel.clone());
        let claims = match claim {
            // A stream needs a lease to open, so this client acquires another one that nobody else wants.
            Claim::First | Claim::IfLate => Some(
                Renewals::open(
                    channel,
                    &[acquire(&mut client, &format!("own-{who}"), Duration::from_secs(3600)).await?],
                )
                .await?,
            ),
            Claim::Never => None,
        };
        Ok(Self { client, who, claim, claims })
    }

    /// Waits until this client may act as a holder.
    pub(crate) async fn acquire(&mut self, name: &str, share: Option<v1::Share>) -> anyhow::Result<Grant> {
        let request = waiting(name, self.who, share)?;
        let (sent, mut queued) = (clock::now(), None);
        let mut answers = self.client.acquire(request).await?.into_inner();
        loop {
            match answers.message().await?.context("the acquire stream ended")?.result {
                Some(Answer::Queued(_)) => queued = queued.or_else(|| Some(clock::now())),
                Some(Answer::Granted(v1::Granted { lease: Some(lease), must_renew, valid_for })) => {
                    let may_act = self.claim == Claim::IfLate && may_act_before_claim(valid_for, sent.passed());
                    let must_claim = must_renew && !may_act;
                    if let (true, Some(claims)) = (must_claim, &mut self.claims) {
                        claims.renew(&[lease.token]).await?;
                    }
                    // Reads the stream to its end, because it would be reset otherwise.
                    while answers.message().await?.is_some() {}
                    return Ok(Grant { token: lease.token, number: lease.number, sent, queued });
                }
                other => bail!("neither granted nor queued: {other:?}"),
            }
        }
    }
}

/// A client that wants the lease.
#[derive(Debug)]
pub(crate) struct Contender {
    waiter: Waiter,
    lease: Exclusive,
}

impl Contender {
    pub(crate) async fn new(channel: Channel, lease: &Exclusive, who: usize, claim: Claim) -> anyhow::Result<Self> {
        Ok(Self { waiter: Waiter::new(channel, who, claim).await?, lease: lease.clone() })
    }
}

impl Op for Contender {
    /// Returns the time from the release by the previous holder until this client holds the lease.
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let token = self.waiter.acquire(NAME, None).await?.token;
        let took = self.lease.enter(self.waiter.who, token)?;
        self.lease.leave(self.waiter.who)?;
        release(&mut self.waiter.client, NAME, token).await?;
        Ok(Some(took))
    }
}
