//! Clients that come during an attack on TLS. Each is a new [`Client`] of the SDK with a connection of its own, because
//! the connections of the bystander are open before the attack.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tenure_client::Client;
use tokio::task::JoinSet;

use super::certificates::{BYSTANDER, UserFiles};
use crate::clock;

/// The time that a newcomer has for its first lease.
pub(super) const SERVED_WITHIN: Duration = Duration::from_secs(2);
/// The time from the beginning of the attack to the first newcomers, so that the attack is in full swing.
const BEGIN_AFTER: Duration = Duration::from_secs(1);
/// The time between two newcomers at one replica.
const EVERY: Duration = Duration::from_millis(300);

/// The times of all newcomers so far. `None`: it got no lease in time.
#[derive(Debug, Default)]
pub(super) struct Newcomers {
    times: Arc<Mutex<Vec<Option<Duration>>>>,
    tasks: JoinSet<()>,
}

/// A summary of the newcomers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Served {
    pub(super) all: usize,
    pub(super) failed: usize,
    pub(super) worst: Duration,
}

impl Newcomers {
    /// Sends one newcomer after the other to each replica.
    pub(super) fn spawn(addrs: &[String], files: &UserFiles) -> Self {
        let mut newcomers = Self::default();
        for addr in addrs {
            let (addr, files, times) = (addr.clone(), files.clone(), Arc::clone(&newcomers.times));
            newcomers.tasks.spawn(async move {
                tokio::time::sleep(BEGIN_AFTER).await;
                for number in 0..=u32::MAX {
                    let begun = clock::now();
                    let served = tokio::time::timeout(SERVED_WITHIN, serve(&addr, &files, number)).await;
                    let time = matches!(served, Ok(Ok(()))).then(|| clock::since(begun));
                    times.lock().unwrap_or_else(PoisonError::into_inner).push(time);
                    tokio::time::sleep(EVERY).await;
                }
            });
        }
        newcomers
    }

    /// Sends no more newcomers. One that has no answer yet does not count.
    pub(super) fn end(self) -> Served {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        Served {
            all: times.len(),
            failed: times.iter().filter(|time| time.is_none()).count(),
            worst: times.iter().flatten().max().copied().unwrap_or_default(),
        }
    }
}

async fn serve(addr: &str, files: &UserFiles, number: u32) -> Result<(), tenure_client::Error> {
    let client = Client::builder().endpoints([addr]).tls(files.for_sdk()).request_timeout(SERVED_WITHIN).build()?;
    let name = format!("newcomer-{}-{number}", addr.replace(':', "-"));
    // The guard releases the lease when it is dropped.
    client.lease(name).namespace(BYSTANDER).duration(Duration::from_secs(3)).acquire().await.map(drop)
}
