//! Keeps one idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.
//! docs/contributing/sdk-rules.md has the rule, which all SDKs share.
//!
//! **Invariant**: no call waits for this task, and a failure of the standby never counts against an endpoint.

use std::{
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::{
        Arc, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rustix::process::{Resource, getrlimit};
use tenure_names::{Names, name_in};
use tokio::{task::JoinHandle, time::timeout};
use tonic::{codegen::http::HeaderValue, metadata::MetadataMap, transport::Channel};

use crate::transport::{
    channel::{AttemptChannel, SentFlag},
    link::Link,
    shared::Transport,
    watchdog::{health_check, response_headers},
};

const HEADER: &str = "tenure-standby";
/// The time from the first announced renewal to the first try. A short-lived command ends before it.
const FIRST_DELAY: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(10);
/// The time before a spare is marked. The replica must have ended the call that was cancelled on it.
const SPARE_DELAY: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(2);
/// The time before any later try. It keeps the handshakes of new standbys out of a failover.
const RETRY_DELAY: RangeInclusive<Duration> = Duration::from_secs(30)..=Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 4;
/// The time between two markings, which is well below a replica's idle timeout.
const REFRESH_DELAY: RangeInclusive<Duration> = Duration::from_secs(60)..=Duration::from_secs(120);
const MARK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PER_PROCESS: u64 = 4_096;

/// The number of standbys that the clients of this process have, or are opening.
static IN_PROCESS: AtomicU64 = AtomicU64::new(0);

/// Returns the largest number of standbys of a process with this soft limit of descriptors. `None` is no limit.
fn process_cap(descriptors: Option<u64>) -> u64 {
    descriptors.map_or(MAX_PER_PROCESS, |limit| (limit / 8).min(MAX_PER_PROCESS))
}

/// Returns the time before a later try, after so many consecutive ones that no replica has accepted. It grows because
/// each costs a handshake, and a cluster can stay full.
fn retry_delay(rejections: u32) -> RangeInclusive<Duration> {
    let factor = 1 << rejections.saturating_sub(1).min(MAX_DOUBLINGS);
    *RETRY_DELAY.start() * factor..=*RETRY_DELAY.end() * factor
}

/// Tells whether an announcement is an address of an endpoint whose host name, if it has one, resolves to `resolved`.
fn is_direct(announced: SocketAddr, endpoint: &str, resolved: &[IpAddr]) -> bool {
    let literal = endpoint.parse().ok().map(|address: SocketAddr| address.ip());
    let port = endpoint.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    port == Some(announced.port()) && resolved.iter().chain(&literal).any(|ip| ip.to_canonical() == announced.ip())
}

/// Returns the endpoint for the next try: the first after the one that has just `failed`, or else the first of all.
fn choose<'a>(alternatives: &'a [String], failed: Option<&str>) -> Option<&'a String> {
    let after = alternatives.iter().skip_while(|address| Some(address.as_str()) != failed).nth(1);
    after.or(alternatives.first())
}

/// Returns the announcement in the headers of a response, if it proves that the connection is direct.
pub(crate) fn announcement(link: &Link, headers: &MetadataMap) -> Option<SocketAddr> {
    let announced = headers.get(HEADER)?.to_str().ok()?.parse().ok()?;
    let resolved = name_in(link.address()).map(|host| Names::shared().known(host)).unwrap_or_default();
    is_direct(announced, link.address(), &resolved).then_some(announced)
}

impl Transport {
    /// Notes the announcement of a renewal, and starts to keep a standby if it allows one. Under a light load, it ends
    /// the spares. Must be called on the tokio runtime of the renewals.
    pub(crate) fn renewed(self: &Arc<Self>, announced: Option<SocketAddr>) {
        *self.announced.lock().unwrap_or_else(PoisonError::into_inner) = announced;
        let is_light = self.load().is_light();
        let spare = is_light.then(|| self.endpoints.end_spares()).flatten();
        match (self.wants_standby_beside(), spare) {
            (None, _) => {}
            (Some(_), None) => self.standby.run(self),
            (Some(_), spare) => self.standby.replace(run(Arc::downgrade(self), spare)),
        }
    }

    /// Returns the address of the replica in use, if this client may have a standby now.
    fn wants_standby_beside(&self) -> Option<SocketAddr> {
        let announced = *self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        announced.filter(|_| self.is_holding.load(Ordering::Relaxed) && self.endpoints.len() > 1)
    }
}

/// One count in [`IN_PROCESS`]. Dropping it ends the count.
struct Permit;

impl Permit {
    fn take() -> Option<Self> {
        let cap = process_cap(getrlimit(Resource::Nofile).current);
        let add = |count| (count < cap).then_some(count + 1);
        IN_PROCESS.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| Self)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        IN_PROCESS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The reason why a standby has ended.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// The client has used it, or has moved to its replica.
    Taken,
    /// The replica has not accepted it, or is the one in use.
    Rejected,
    /// The replica has accepted it, and then closed it or not confirmed it.
    Failed,
    /// The client holds nothing, has no announcement, or is gone.
    Unwanted,
}

/// Spawns the task that keeps a standby. It ends when none is wanted, and the next announced renewal starts it again.
pub(crate) fn spawn(transport: &Arc<Transport>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(transport), None))
}

async fn run(client: Weak<Transport>, mut spare: Option<Link>) {
    let mut failed: Option<String> = None;
    let mut rejections = 0;
    pause(&client, if spare.is_some() { SPARE_DELAY } else { FIRST_DELAY }).await;
    let new_link = |transport: Arc<Transport>, failed: Option<&str>| {
        let is_light = transport.load().is_light();
        choose(&transport.endpoints.alternatives(), failed).filter(|_| is_light).map(|address| Link::new(address))
    };
    while let Some(new) = wanting(&client).map(|transport| new_link(transport, failed.as_deref())) {
        if let Some(link) = spare.take().or(new)
            && let Some(_permit) = Permit::take()
        {
            let (end, address) = (keep(&client, &link).await, link.address());
            tracing::debug!(
                target: "tenure_client::standby",
                endpoint = address,
                ?end,
                "a standby connection has closed"
            );
            client.upgrade().inspect(|transport| transport.endpoints.withdraw_standby());
            rejections = if end == End::Rejected { rejections + 1 } else { 0 };
            match end {
                End::Taken => failed = None,
                End::Rejected | End::Failed => failed = Some(address.to_owned()),
                End::Unwanted => return,
            }
        }
        pause(&client, retry_delay(rejections)).await;
    }
}

/// Returns the client if it wants a standby. The result must not be kept across a wait, which would delay a close.
fn wanting(client: &Weak<Transport>) -> Option<Arc<Transport>> {
    client.upgrade().filter(|transport| transport.wants_standby_beside().is_some())
}

async fn pause(client: &Weak<Transport>, range: RangeInclusive<Duration>) {
    let delay = client.upgrade().map(|transport| transport.random.within(range));
    tokio::time::sleep(delay.unwrap_or_default()).await;
}

/// Marks a standby, offers it for a failover, and refreshes it until it ends.
async fn keep(client: &Weak<Transport>, link: &Link) -> End {
    let Some(channel) =
        client.upgrade().map(|transport| transport.endpoints.patient_channel(link, MARK_TIMEOUT, MARK_TIMEOUT))
    else {
        return End::Unwanted;
    };
    let Some(replica) = mark(link, &channel).await else { return End::Rejected };
    let taken = match wanting(client) {
        None => return End::Unwanted,
        // Two endpoints can be names of one replica.
        Some(transport) if transport.wants_standby_beside() == Some(replica) => return End::Rejected,
        Some(transport) => transport.endpoints.offer_standby(link),
    };
    let refresh = async {
        loop {
            pause(client, REFRESH_DELAY).await;
            if wanting(client).is_none() {
                return End::Unwanted;
            }
            if mark(link, &channel).await.is_none() {
                return End::Failed;
            }
        }
    };
    tokio::select! {
        biased;
        () = taken.cancelled() => End::Taken,
        () = link.closed() => End::Failed,
        end = refresh => end,
    }
}

/// Asks the replica to keep a connection as a standby. Returns its announcement if it does.
async fn mark(link: &Link, channel: &Channel) -> Option<SocketAddr> {
    let mut request = health_check();
    request.headers_mut().insert(HEADER, HeaderValue::from_static("keep"));
    let channel = AttemptChannel::new(channel.clone(), None, SentFlag::default());
    // The box keeps the task small during its long pauses.
    let headers = Box::pin(timeout(MARK_TIMEOUT, response_headers(channel, request))).await.ok()??;
    announcement(link, &MetadataMap::from_headers(headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_resolved_address_with_the_same_port_is_direct() {
        let direct = |announced: &str, endpoint, resolved| is_direct(announced.parse().unwrap(), endpoint, resolved);
        let resolved: [IpAddr; 2] = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
        assert!(direct("10.0.0.1:7400", "10.0.0.1:7400", &[]) && direct("[::1]:7400", "[::1]:7400", &[]));
        assert!(direct("10.0.0.1:7400", "[::ffff:10.0.0.1]:7400", &[]) && direct("10.0.0.2:7400", "a:7400", &resolved));
        assert!(!direct("10.0.0.1:7400", "10.0.0.1:443", &[]) && !direct("10.0.0.1:7400", "10.0.0.9:7400", &[]));
        assert!(!direct("10.0.0.3:7400", "a:7400", &resolved) && !direct("10.0.0.1:7400", "a:7400", &[]));
    }

    #[test]
    fn malformed_announcement_is_none() {
        let of = |text: &'static str| {
            let mut headers = MetadataMap::new();
            headers.insert(HEADER, text.parse().unwrap());
            announcement(&Link::new("10.0.0.1:7400"), &headers)
        };
        assert!(of("10.0.0.1:7400").is_some());
        assert_eq!(["", "keep", "10.0.0.1", "10.0.0.1:99999"].map(of), [None; 4]);
    }

    #[test]
    fn try_after_a_failure_goes_to_the_following_endpoint() {
        let alternatives = ["a:1", "b:1", "c:1"].map(String::from);
        let next = |failed| choose(&alternatives, failed).unwrap().as_str();
        assert_eq!([None, Some("a:1"), Some("b:1"), Some("c:1")].map(next), ["a:1", "b:1", "c:1", "a:1"]);
        assert_eq!(next(Some("gone:1")), "a:1");
        assert_eq!(choose(&[], None), None);
    }

    #[test]
    fn delay_doubles_with_each_further_rejection_up_to_a_limit() {
        let seconds = |rejections| retry_delay(rejections).end().as_secs();
        assert_eq!([0, 1, 2, 3, 5, 6, u32::MAX].map(seconds), [60, 60, 120, 240, 960, 960, 960]);
    }

    #[test]
    fn process_keeps_an_eighth_of_its_descriptors_for_standbys() {
        assert_eq!([Some(7), Some(1_024), Some(1 << 20), None].map(process_cap), [0, 128, 4_096, 4_096]);
    }
}
