//! Moves a client to its home: the first of the nearest replicas in its own order of the endpoints.
//!
//! The order is random and never changes, so clients return to an even spread after any kill or restart, and those at
//! home have nothing to do. See docs/contributing/sdk-rules.md.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tenure_names::{Names, Patience};
use tenure_proto::v1::ListRequest;
use tokio::{net::TcpStream, time::timeout};
use tonic::Code;

use crate::{
    base::clock::HolderClock,
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::Link,
        shared::{Transport, identities, lease_service, with_timeout},
    },
};

/// The time to connect below which no replica is nearer, and by which times may differ among equals.
const NEAR: Duration = Duration::from_millis(1);
/// The number of connections of which the fastest counts, the pause before each, and the time for one.
const SAMPLES: usize = 2;
const PAUSE: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which a replica must answer a read before the client moves there.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

impl Transport {
    /// Notes that a connection has served a call, and looks for the home of the client in the background if that is
    /// due. Must be called on a tokio runtime.
    pub(crate) fn answered(self: &Arc<Self>, link: &Link) {
        self.was_served.store(true, Ordering::Relaxed);
        self.endpoints.answered(link);
        if self.endpoints.can_compare() && self.search_timer.take_turn() {
            tokio::spawn(search(Arc::clone(self)));
        }
    }
}

/// Moves to the best replica that answers, and plans another search if a better one may come back.
async fn search(transport: Arc<Transport>) {
    let Transport { endpoints, search_timer, random, .. } = &*transport;
    let mut unmeasured = endpoints.in_order().into_iter();
    let mut measured: Vec<(String, Duration)> = Vec::new();
    let mut has_missed_one = false;
    loop {
        // If the first one is near, none that is later in the order can be better.
        while measured.first().is_none_or(|(_, time)| *time > NEAR)
            && let Some(address) = unmeasured.next()
        {
            match time_to_connect(&transport.clock, &address).await {
                Some(time) => measured.push((address, time)),
                None => has_missed_one = true,
            }
        }
        let Some(shortest) = measured.iter().map(|(_, time)| *time).min() else { break };
        let best = measured.iter().position(|(_, time)| *time <= shortest * 3 / 2 + NEAR).unwrap_or_default();
        if move_if_it_answers(&transport, &measured.remove(best).0).await {
            break;
        }
        has_missed_one = true;
    }
    if has_missed_one {
        search_timer.plan(random);
    } else {
        endpoints.forget_failures();
    }
}

/// Returns false unless the client uses this replica now. The kernel of a frozen replica accepts connections, and one
/// without a majority answers stale reads, so only a linearizable read proves that it works.
async fn move_if_it_answers(transport: &Transport, address: &str) -> bool {
    let current = transport.endpoints.current();
    if current.address() == address && current.has_answered() {
        return true;
    }
    let link = Link::new(address);
    let channel = AttemptChannel::new(transport.endpoints.channel(&link), transport.token.clone(), SentFlag::default());
    let request = with_timeout(ListRequest { page_size: 1, stale: false, ..identities() }, READ_TIMEOUT);
    let has_answered = match timeout(READ_TIMEOUT, lease_service(channel).list(request)).await {
        Ok(Ok(_)) => true,
        Ok(Err(status)) => status.code() == Code::PermissionDenied,
        Err(_) => false,
    };
    if has_answered {
        transport.endpoints.move_to(&link);
    }
    has_answered
}

/// Measures the first address of a name that accepts a connection: `localhost` may begin with one that nobody uses.
async fn time_to_connect(clock: &HolderClock, address: &str) -> Option<Duration> {
    for address in Names::shared().resolve(address, Patience::up_to(CONNECT_TIMEOUT)).await.ok()? {
        if let Some(time) = time_to_connect_to(clock, address).await {
            return Some(time);
        }
    }
    None
}

/// Returns the time of the fastest connection, less the time for which this task had to wait for its runtime. A busy
/// client would otherwise take its own delay for distance.
async fn time_to_connect_to(clock: &HolderClock, address: SocketAddr) -> Option<Duration> {
    let mut fastest = (Duration::MAX, Duration::ZERO);
    for _ in 0..SAMPLES {
        tokio::time::sleep(PAUSE).await;
        let begun = clock.readings();
        let own_delay = async {
            tokio::task::yield_now().await;
            clock.readings().elapsed_max(begun)
        };
        let (open, own_delay) = tokio::join!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)), own_delay);
        let _open = open.ok()?.ok()?;
        fastest = fastest.min((clock.readings().elapsed_max(begun), own_delay));
        if fastest.0 <= NEAR {
            break;
        }
    }
    Some(fastest.0.saturating_sub(fastest.1))
}
