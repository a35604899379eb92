//! Keeps the connections of attempts that have timed out or lost their race, so that a retry needs no handshake.
//! docs/contributing/sdk-rules.md has the rule, which all SDKs share.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::transport::{
    channel::{AttemptChannel, SentFlag},
    link::Link,
    watchdog::{health_check, response_headers},
};

const MAX_PARKED: usize = 4;
pub(crate) const PARKING_TIME: Duration = Duration::from_secs(30);

/// The reason why a connection is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    /// It was still being opened when its attempt timed out.
    Opening,
    /// Its attempt was sent, and timed out.
    Silent,
    /// Its attempt was sent, and another one got the first response.
    Overtaken,
}

/// The parked connections of a client.
#[derive(Debug, Default)]
pub(super) struct Parking(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    link: Slot,
    why: Parked,
    /// Checks the connection, and closes it when its time is over.
    task: AbortOnDropHandle<()>,
}

/// A connection, and whether it is a spare.
#[derive(Clone, Debug)]
struct Slot(Arc<Mutex<Option<(Link, bool)>>>);

impl Slot {
    fn lock(&self) -> MutexGuard<'_, Option<(Link, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Parking {
    /// Parks a connection, unless there is no room. Must be called on a tokio runtime.
    pub(super) fn park(&mut self, link: &Link, why: Parked) {
        self.0.retain(|entry| entry.link.lock().is_some() && !entry.task.is_finished());
        let is_parked = self.0.iter().any(|entry| entry.link.lock().as_ref().is_some_and(|(its, _)| its == link));
        let Some(channel) = link.channel().filter(|_| !is_parked && self.0.len() < MAX_PARKED) else { return };
        let slot = Slot(Arc::new(Mutex::new(Some((link.clone(), why == Parked::Overtaken)))));
        let link = slot.clone();
        let task = tokio::spawn(async move {
            let keep = async {
                // A channel goes on connecting only while a request waits for it.
                let check = response_headers(AttemptChannel::new(channel, None, SentFlag::default()), health_check());
                if why == Parked::Overtaken || check.await.is_some() {
                    slot.lock().iter_mut().for_each(|(_, is_spare)| *is_spare = true);
                    std::future::pending().await
                }
            };
            let _ = timeout(PARKING_TIME, keep).await;
            slot.lock().take();
        });
        self.0.push(Entry { link, why, task: AbortOnDropHandle::new(task) });
    }

    pub(super) fn has_spare(&self, address: &str) -> bool {
        let is_spare = |(link, is_spare): &(Link, bool)| *is_spare && link.address() == address;
        self.0.iter().any(|entry| entry.link.lock().as_ref().is_some_and(is_spare))
    }

    /// Takes the oldest spare whose address is wanted.
    pub(super) fn take_spare(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<Link> {
        let take = |entry: &Entry| entry.link.lock().take_if(|(link, is_spare)| *is_spare && is_wanted(link.address()));
        let (at, (link, _)) = self.0.iter().enumerate().find_map(|(at, entry)| Some((at, take(entry)?)))?;
        self.0.remove(at);
        Some(link)
    }

    /// Gives up the connections that are still being opened.
    pub(super) fn abandon_handshakes(&mut self) {
        self.0.retain(|entry| entry.why != Parked::Opening || entry.link.lock().as_ref().is_some_and(|(_, it)| *it));
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt as _, net::TcpListener, time::sleep};

    use super::*;
    use crate::Client;

    #[tokio::test]
    async fn parked_connections_are_limited_in_number_and_time() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let client = Client::builder().endpoints([&address]).build().unwrap();
        let mut parking = Parking::default();
        let mut park = |why| {
            let link = Link::new(&address);
            drop(client.transport().endpoints.channel(&link));
            parking.park(&link, why);
            parking.park(&link, why);
        };
        park(Parked::Opening);
        let (mut opening, _) = silent.accept().await.unwrap();
        (0..10).for_each(|_| park(Parked::Overtaken));
        assert_eq!(parking.0.len(), MAX_PARKED);
        assert!(parking.take_spare(|_| false).is_none() && parking.take_spare(|its| its == address).is_some());

        parking.abandon_handshakes();
        opening.read_to_end(&mut Vec::new()).await.expect("the client closes it");
        assert_eq!(parking.0.len(), MAX_PARKED - 2);
        tokio::time::pause();
        sleep(PARKING_TIME * 2).await;
        assert!(parking.take_spare(|_| true).is_none());
    }
}
