//! Finds the servers of the cluster from one that is known, by the identity leases that the servers keep.
//!
//! An advertised address means something in the network of the servers, and not always in that of the client
//! (containers with mapped ports, NAT). So no address is used before a server has answered there and named the same
//! cluster, and the endpoints that were given to the builder are never forgotten.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use tenure_proto::v1::{Lease, ListRequest, WatchRequest, WatchResponse, lease::State};
use tokio::task::{JoinHandle, JoinSet};
use tonic::Streaming;

use crate::{
    base::error::Error,
    raw::client::RawClient,
    transport::{
        channel::{AttemptChannel, SentFlag},
        link::{Link, checked_address},
        retry::next_message,
        shared::{Transport, identities, lease_service, with_timeout},
    },
};

/// The longest time between two rounds. Usually a watch tells earlier that something has changed.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest time between two rounds, and the time after a failure: a server that fails may be moving, and then
/// comes back within seconds. It doubles up to [`MAX_INTERVAL`].
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The number of advertised addresses that are looked at. No cluster has more.
const MAX_ADDRESSES: usize = 64;

/// Spawns the task that discovers servers for as long as the client lives.
pub(crate) fn spawn(transport: &Arc<Transport>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(transport)))
}

async fn run(client: Weak<Transport>) {
    let Some(failures) = client.upgrade().map(|transport| transport.endpoints.failures()) else { return };
    let mut pause = MIN_INTERVAL;
    let mut changes = ServerWatch::default();
    loop {
        let Some(transport) = client.upgrade() else { return };
        // The watch is opened before the round, so that no change in between is missed.
        changes.follow(&transport).await;
        let found = discover(&RawClient::new(Arc::clone(&transport))).await;
        if let Err(error) = &found {
            tracing::debug!(target: "tenure_client::discovery", %error, "no servers were discovered");
        }
        pause = if found.is_ok() && changes.stream.is_some() { MAX_INTERVAL } else { (pause * 2).min(MAX_INTERVAL) };
        // Bounds the number of rounds, whatever fails or flaps.
        let least = transport.random.jitter(MIN_INTERVAL);
        drop(transport);
        tokio::time::sleep(least).await;
        tokio::select! {
            () = failures.notified() => pause = MIN_INTERVAL,
            () = changes.wait() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// A watch of the identity leases, of which only the news that something changed is used. It is a plain stream, because
/// nothing here may keep the client alive.
#[derive(Default)]
struct ServerWatch {
    /// The connection that the stream is on.
    link: Option<Link>,
    stream: Option<Streaming<WatchResponse>>,
}

impl ServerWatch {
    /// Watches on the endpoint in use. If it does not answer there is no stream, and the timer has to do.
    async fn follow(&mut self, transport: &Transport) {
        let link = transport.endpoints.current();
        if self.stream.is_some() && self.link.as_ref() == Some(&link) {
            return;
        }
        let channel = transport.endpoints.channel(&link);
        let ListRequest { namespace, label_selector, .. } = identities();
        let request = WatchRequest { namespace, label_selector, ..WatchRequest::default() };
        let opening = async {
            let token = transport.token.clone();
            let mut service = lease_service(AttemptChannel::new(channel, token, SentFlag::default()));
            let mut stream = service.watch(request).await?.into_inner();
            // The first answer says that the watch has begun.
            next_message(&mut stream).await?;
            Ok::<_, tonic::Status>(stream)
        };
        self.link = Some(link);
        self.stream = tokio::time::timeout(transport.attempt_timeout, opening).await.ok().and_then(Result::ok);
    }

    /// Waits until a server comes, moves or goes, or until the stream ends.
    async fn wait(&mut self) {
        let Some(stream) = &mut self.stream else { return std::future::pending().await };
        loop {
            match next_message(stream).await {
                Ok(answer) if answer.events.is_empty() => {}
                Ok(_) => return,
                Err(_) => {
                    self.stream = None;
                    return;
                }
            }
        }
    }
}

/// Looks for the servers of the cluster once, and returns the endpoints that are known then.
pub(crate) async fn discover(raw: &RawClient) -> Result<Vec<String>, Error> {
    let transport = raw.transport();
    let endpoints = &transport.endpoints;
    let answer = raw.list(identities()).await?;
    let cluster_id = answer.header.map(|header| header.cluster_id).unwrap_or_default();
    let advertised: BTreeSet<String> = answer.leases.iter().filter_map(client_address).take(MAX_ADDRESSES).collect();
    if advertised.is_empty() || cluster_id.is_empty() {
        return Ok(endpoints.addresses());
    }
    let known = endpoints.addresses();
    let (mut live, unknown): (Vec<String>, Vec<String>) =
        advertised.into_iter().partition(|address| known.contains(address));
    let mut probes = JoinSet::new();
    for address in unknown {
        let Ok(link) = checked_address(&address).map(Link::new) else { continue };
        let channel = endpoints.probing_channel(&link, transport.attempt_timeout);
        let channel = AttemptChannel::new(channel, transport.token.clone(), SentFlag::default());
        let (timeout, cluster_id) = (transport.attempt_timeout, cluster_id.clone());
        probes.spawn(async move {
            let request = with_timeout(ListRequest { page_size: 1, ..identities() }, timeout);
            let answer = lease_service(channel).list(request).await;
            drop(link);
            let there = answer.ok().and_then(|answer| answer.into_inner().header).map(|header| header.cluster_id);
            (there.as_ref() == Some(&cluster_id)).then_some(address)
        });
    }
    while let Some(probed) = probes.join_next().await {
        live.extend(probed.ok().flatten());
    }
    // If no server can be reached at its address, the given endpoints are as good as before.
    if !live.is_empty() {
        endpoints.learn(&live, &transport.random);
    }
    let now = endpoints.addresses();
    if now != known {
        transport.search_timer.plan(&transport.random);
        tracing::debug!(target: "tenure_client::discovery", endpoints = ?now, "discovered");
    }
    Ok(now)
}

/// Returns the address that a live server advertises to clients.
fn client_address(lease: &Lease) -> Option<String> {
    if lease.state() != State::Held {
        return None;
    }
    let advertised: serde_json::Value = serde_json::from_slice(&lease.holder_data).ok()?;
    advertised.get("client")?.as_str().map(ToOwned::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_live_server_advertises_its_address() {
        let mut lease =
            Lease { holder_data: r#"{"node_id":1,"client":"a:7400","later":[]}"#.into(), ..Lease::default() };
        assert_eq!(client_address(&lease), None);
        lease.set_state(State::Held);
        assert_eq!(client_address(&lease).as_deref(), Some("a:7400"));
        for other in ["", "{}", "a:7400", r#"{"client":7}"#, "[1]", "\u{0}"] {
            lease.holder_data = other.to_owned().into();
            assert_eq!(client_address(&lease), None, "{other:?}");
        }
    }
}
