//! Does one thing many times, as fast as possible, in the same way for Tenure and etcd.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use hdrhistogram::Histogram;
use tenure_text::errln;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::{
    clock, connect,
    load::{histogram, nanos},
};

pub(crate) const CONNECTIONS: usize = 16;
/// The number of leases that are created at the same time.
pub(crate) const MAX_IN_FLIGHT: usize = 256;
const LOG_EVERY: usize = 100_000;

/// The result of creating many leases.
#[derive(Debug)]
pub(crate) struct Storm {
    /// The tokens, or the ids of etcd's leases, in the order of the lease numbers.
    pub(crate) tokens: Vec<u64>,
    pub(crate) latency: Histogram<u64>,
    pub(crate) time: Duration,
}

/// Calls `create` for each number below `count`.
pub(crate) async fn run(
    endpoints: &[connect::Address],
    count: usize,
    create: impl AsyncFn(Channel, usize) -> anyhow::Result<u64> + 'static,
) -> anyhow::Result<Storm> {
    let channels = connect::channels(endpoints, CONNECTIONS).await?;
    let (tokens, latency) = (Rc::new(RefCell::new(vec![0; count])), Rc::new(RefCell::new(histogram()?)));
    let (create, next, begun) = (Rc::new(create), Rc::new(Cell::new(0)), clock::now());
    let work = |channel: Channel| {
        let (create, next) = (Rc::clone(&create), Rc::clone(&next));
        let (tokens, latency) = (Rc::clone(&tokens), Rc::clone(&latency));
        async move {
            while next.get() < count {
                let (n, sent) = (next.replace(next.get() + 1), clock::now());
                let token = create(channel.clone(), n).await?;
                latency.borrow_mut().record(nanos(sent.passed())?)?;
                tokens.borrow_mut()[n] = token;
                if (n + 1).is_multiple_of(LOG_EVERY) {
                    errln!("  {} leases", n + 1);
                }
            }
            Ok(())
        }
    };
    in_flight(MAX_IN_FLIGHT, channels.into_iter().cycle().take(MAX_IN_FLIGHT).map(work)).await?;
    Ok(Storm { time: begun.passed(), tokens: tokens.take(), latency: latency.replace(histogram()?) })
}

/// Does all work, in at most `limit` tasks at a time. Returns the results in the order of their ends.
pub(crate) async fn in_flight<T: 'static>(
    limit: usize,
    work: impl Iterator<Item = impl Future<Output = anyhow::Result<T>> + 'static>,
) -> anyhow::Result<Vec<T>> {
    let (mut work, mut tasks, mut done) = (work.fuse(), JoinSet::new(), Vec::new());
    loop {
        for task in work.by_ref().take(limit - tasks.len()) {
            tasks.spawn_local(task);
        }
        let Some(ended) = tasks.join_next().await else { return Ok(done) };
        done.push(ended??);
    }
}
