//! Clients of the SDK that take random sets of leases in random order, which would deadlock without `acquire_all`.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use tenure_client::Client;

use super::{GRANT_TIMEOUT, Row, Size, quantile_ms};
use crate::{
    clock,
    exclusive::Exclusive,
    load::{Op, Running},
    report::Goal,
    tenure::NAMESPACE,
};

const LEASES: usize = 8;
const SET: usize = 3;
/// The time for which a client holds its set.
const WORK: Duration = Duration::from_millis(1);

struct Taker {
    client: Client,
    who: usize,
    leases: [Exclusive; LEASES],
}

impl Op for Taker {
    /// Returns the time until this client has held its whole set.
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let (mut numbers, random): ([usize; LEASES], _) = (std::array::from_fn(|number| number), RandomState::new());
        numbers.sort_by_key(|number| random.hash_one(number));
        let request = |number| self.client.lease(format!("set-{number}")).namespace(NAMESPACE).wait_for(GRANT_TIMEOUT);
        let begun = clock::now();
        let held = Client::acquire_all(numbers[..SET].iter().map(request)).await?;
        let waited = begun.passed();
        for (number, lease) in numbers.iter().zip(&held) {
            self.leases[*number].enter(self.who, lease.token())?;
        }
        tokio::time::sleep(WORK).await;
        for (number, lease) in numbers.iter().zip(&held) {
            self.leases[*number].leave(self.who)?;
            lease.release().await?;
        }
        Ok(Some(waited))
    }
}

/// Measures the longest wait for a set.
pub(super) async fn longest_wait(endpoints: &[String], size: Size) -> anyhow::Result<Row> {
    let (leases, mut takers) = (<[Exclusive; LEASES]>::default(), Vec::new());
    for who in 0..size.clients {
        takers.push(Taker { client: Client::builder().endpoints(endpoints).build()?, who, leases: leases.clone() });
    }
    let mut running = Running::start(takers, None)?;
    running.begin();
    running.on_for(size.sets).await?;
    let waits = running.finish().await?;
    let Size { clients, sets, .. } = size;
    let what =
        format!("longest wait for {SET} of {LEASES} leases, {clients} clients, {} sets in {sets:?}", waits.len());
    Ok(Row::new(what, quantile_ms(&waits, 1.0)?, "ms", Goal::AtMost(5_000.0)))
}
