//! Clients that want one lease again and again: as holders of a semaphore, as readers, or as writers. They send plain
//! calls, and claim a grant where the SDK would.

use std::{cell::RefCell, rc::Rc, time::Duration};

use anyhow::ensure;
use tenure_proto::v1::Share;

use super::{Row, Size, quantile_ms};
use crate::{
    clock,
    cluster::Cluster,
    connect,
    load::{Op, Running, histogram, nanos},
    report::Goal,
    tenure::{
        contend::{Claim, Grant, Waiter},
        pair::release,
    },
};

const CONNECTIONS: usize = 16;
const LIMIT: u32 = 8;
/// The time for which a client works under the lease, where it does.
const WORK: Duration = Duration::from_millis(5);

/// The grants of one lease, as all its clients see them.
#[derive(Debug, Default)]
struct Grants {
    /// The numbers of those who hold the lease now. A writer has none.
    holding: Vec<Option<u32>>,
    all: Vec<Grant>,
}

impl Grants {
    /// Notes a grant. Fails if it does not fit its request, or those who hold the lease.
    fn enter(&mut self, grant: Grant, share: Option<Share>) -> anyhow::Result<()> {
        let fits = match (share, grant.number) {
            (None, None) => self.holding.is_empty(),
            (Some(Share { limit, .. }), Some(number)) => {
                (limit == 0 || number < limit) && self.holding.iter().all(|other| other.is_some_and(|it| it != number))
            }
            _ => false,
        };
        ensure!(fits, "a request with {share:?} got {grant:?} while the numbers {:?} were held", self.holding);
        self.holding.push(grant.number);
        self.all.push(grant);
        Ok(())
    }

    /// Counts the grants that came before that of a writer, although they were asked for when it was known to wait.
    fn overtakings(&self) -> usize {
        let waits =
            self.all.iter().filter(|grant| grant.number.is_none()).filter_map(|it| Some((it.queued?, it.token)));
        waits.map(|(since, token)| self.all.iter().filter(|it| it.sent > since && it.token < token).count()).sum()
    }
}

/// A client that acquires, works and releases.
struct Holder {
    waiter: Waiter,
    name: &'static str,
    share: Option<Share>,
    work: Duration,
    grants: Rc<RefCell<Grants>>,
}

impl Op for Holder {
    /// Returns the time for which this client has waited.
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let grant = self.waiter.acquire(self.name, self.share).await?;
        let waited = grant.sent.passed();
        self.grants.borrow_mut().enter(grant, self.share)?;
        if !self.work.is_zero() {
            tokio::time::sleep(self.work).await;
        }
        self.grants.borrow_mut().holding.retain(|number| *number != grant.number);
        release(&mut self.waiter.client, self.name, grant.token).await?;
        Ok(Some(waited))
    }
}

/// Connects clients that ask for one lease in the same way.
async fn holders(
    cluster: &Cluster,
    count: usize,
    name: &'static str,
    share: Option<Share>,
    work: Duration,
) -> anyhow::Result<Vec<Holder>> {
    let channels = connect::channels(&cluster.endpoints(), CONNECTIONS.min(count)).await?;
    let (grants, mut holders) = (Rc::default(), Vec::new());
    for (who, channel) in channels.into_iter().cycle().take(count).enumerate() {
        let waiter = Waiter::new(channel, who, Claim::IfLate).await?;
        holders.push(Holder { waiter, name, share, work, grants: Rc::clone(&grants) });
    }
    Ok(holders)
}

/// Lets one writer acquire again and again, while readers do the same.
pub(super) async fn writer_behind_readers(cluster: &Cluster, size: Size) -> anyhow::Result<Vec<Row>> {
    let mut readers = holders(cluster, size.clients + 1, "read-write", Some(Share::default()), WORK).await?;
    let mut writer = Holder { share: None, ..readers.swap_remove(0) };
    let (mut reading, mut waits) = (Running::start(readers, None)?, histogram()?);
    reading.on_for(size.steady.warm_up).await?;
    let begun = clock::now();
    while begun.passed() < size.steady.time {
        // The pause lets the readers spread out, so that the writer does not always find them all in one batch.
        reading.on_for(4 * WORK).await?;
        waits.record(nanos(reading.on_until(writer.once()).await??.unwrap_or_default())?)?;
    }
    reading.end().await?;
    let what = format!("later readers that overtake a writer, of {} that loop", size.clients);
    let overtakings = writer.grants.borrow().overtakings() as f64;
    Ok(vec![
        Row::new(what, overtakings, "", Goal::AtMost(0.0)),
        Row::new(
            format!("  longest of the writer's {} waits", waits.len()),
            quantile_ms(&waits, 1.0)?,
            "ms",
            Goal::None,
        ),
    ])
}

/// Measures the grants a second of a semaphore and of an exclusive lease, without work and with it.
pub(super) async fn semaphore_beside_exclusive(cluster: &Cluster, size: Size) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (work, how) in [(Duration::ZERO, "release at once".to_owned()), (WORK, format!("work for {WORK:?}"))] {
        let rate = async |name, share| {
            let holders = holders(cluster, size.clients, name, share, work).await?;
            let mut running = Running::start(holders, None)?;
            running.on_for(size.steady.warm_up).await?;
            let begun = running.begin();
            running.on_for(size.steady.time).await?;
            // The last grants count, and so does their time. So even a busy machine has some.
            anyhow::Ok(running.finish().await?.len() as f64 / begun.passed().as_secs_f64())
        };
        let exclusive = rate("exclusive", None).await?;
        let semaphore = rate("semaphore", Some(Share { limit: LIMIT, weight: 1 })).await?;
        let what = format!("semaphore of {LIMIT} to exclusive lease, {} clients that {how}", size.clients);
        rows.push(Row::new(what, semaphore / exclusive, "×", Goal::AtLeast(4.0)));
        rows.push(Row::new("  grants of the semaphore", semaphore, "/s", Goal::None));
        rows.push(Row::new("  grants of the exclusive lease", exclusive, "/s", Goal::None));
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(token: u64, number: Option<u32>) -> Grant {
        Grant { token, number, sent: clock::now(), queued: None }
    }

    #[test]
    fn grant_beside_a_writer_or_with_a_wrong_number_is_noticed() {
        let (mut grants, two) = (Grants::default(), Some(Share { limit: 2, weight: 1 }));
        grants.enter(grant(1, Some(0)), two).expect("nobody holds");
        for (number, share) in [(Some(0), two), (Some(2), two), (None, two), (None, None)] {
            grants.enter(grant(2, number), share).expect_err("does not fit");
        }
        grants.holding = vec![None];
        grants.enter(grant(3, Some(0)), two).expect_err("a writer holds");
    }

    #[test]
    fn only_a_reader_that_asks_later_and_is_granted_earlier_overtakes() {
        let early = grant(1, Some(0));
        let writer = Grant { queued: Some(clock::now()), ..grant(3, None) };
        std::thread::sleep(Duration::from_millis(1));
        let all = vec![early, writer, grant(2, Some(1)), grant(4, Some(0))];
        assert_eq!(Grants { all, holding: Vec::new() }.overtakings(), 1);
    }
}
