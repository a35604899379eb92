//! One name, with its last good addresses and its lookup.
//!
//! A lookup cannot be cancelled, so it has a thread of its own. A runtime would wait at its end for a thread of its
//! pool.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    thread,
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use crate::Patience;

/// The time after which a lookup is logged as slow.
const SLOW_LOOKUP: Duration = Duration::from_millis(250);
/// The time after a failed lookup in which no other begins. It bounds the number of lookups and of log lines.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The number of addresses of one name that are kept.
const MAX_ADDRESSES: usize = 64;

/// A function that looks up a name, and blocks until it has an answer. The ports in the answer mean nothing.
pub(crate) type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

pub(crate) struct Name {
    pub(crate) host: String,
    resolver: Resolver,
    state: watch::Sender<State>,
    changes: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The last good answer. A failed lookup leaves it as it is.
    addresses: Vec<SocketAddr>,
    /// The addresses that are tried after the others, in this order.
    avoided: Vec<IpAddr>,
    /// The number of lookups that have begun.
    begun: u64,
    /// The number of lookups that have ended.
    ended: u64,
    /// True while no lookup may begin: one is under way, or has just failed.
    is_busy: bool,
    /// The number of the last lookup that was too slow for a caller with known addresses. No other waits for it.
    overdue: u64,
    /// The reason for which the last lookup has failed.
    error: Option<String>,
    logged: Health,
}

impl State {
    fn known(&self) -> Vec<IpAddr> {
        self.addresses.iter().map(SocketAddr::ip).collect()
    }
}

/// The last thing that the log has said about a name.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Health {
    #[default]
    Good,
    Slow,
    Failing,
}

impl Name {
    pub(crate) fn new(host: &str, resolver: Resolver, changes: watch::Sender<()>) -> Arc<Self> {
        Arc::new(Self { host: host.to_owned(), resolver, state: watch::Sender::default(), changes })
    }

    /// Returns the addresses after a lookup, or the known ones if that fails or takes too long.
    pub(crate) async fn addresses(self: &Arc<Self>, patience: Patience) -> io::Result<Vec<SocketAddr>> {
        let number = self.look_up();
        let (is_known, is_overdue) = {
            let state = self.state.borrow();
            (!state.addresses.is_empty(), state.overdue == number)
        };
        let limit = if is_known { patience.known } else { patience.unknown };
        let has_ended = !(is_known && is_overdue) && timeout(limit, self.ended(number)).await.is_ok();
        if is_known && !has_ended {
            self.state.send_modify(|state| state.overdue = number);
        }
        let state = self.state.borrow();
        if state.addresses.is_empty() {
            let (kind, why) = match state.error.as_deref().filter(|_| has_ended) {
                Some(error) => (io::ErrorKind::NotFound, error),
                None => (io::ErrorKind::TimedOut, "the name server did not respond in time"),
            };
            return Err(io::Error::new(kind, format!("cannot look up {}: {why}", self.host)));
        }
        let mut addresses = state.addresses.clone();
        addresses.sort_by_key(|address| state.avoided.iter().position(|avoided| *avoided == address.ip()));
        Ok(addresses)
    }

    /// Starts a lookup unless the name is busy. Returns the number of the newest lookup.
    pub(crate) fn look_up(self: &Arc<Self>) -> u64 {
        let mut number = 0;
        let begins = self.state.send_if_modified(|state| {
            let begins = !std::mem::replace(&mut state.is_busy, true);
            state.begun += u64::from(begins);
            number = state.begun;
            begins
        });
        if begins {
            let name = Arc::clone(self);
            if let Err(error) = thread::Builder::new().name("lookup".into()).spawn(move || name.run()) {
                self.end(Err(error));
                self.state.send_modify(|state| state.is_busy = false);
            }
            tokio::spawn(Arc::clone(self).log(number));
        }
        number
    }

    fn run(&self) {
        if !self.end((self.resolver)(&self.host)) {
            thread::sleep(RETRY_DELAY);
            self.state.send_modify(|state| state.is_busy = false);
        }
    }

    /// Takes the result of a lookup, and returns whether it is good. The name stays busy after a failure.
    fn end(&self, result: io::Result<Vec<SocketAddr>>) -> bool {
        let mut addresses = Vec::new();
        for address in result.iter().flatten() {
            if addresses.len() < MAX_ADDRESSES && !addresses.contains(address) {
                addresses.push(*address);
            }
        }
        let (is_good, mut has_changed) = (!addresses.is_empty(), false);
        self.state.send_modify(|state| {
            state.ended += 1;
            if is_good {
                has_changed = state.addresses != addresses;
                (state.addresses, state.error, state.is_busy) = (addresses, None, false);
            } else {
                let error = result.map_or_else(|error| error.to_string(), |_| "it has no address".to_owned());
                state.error = Some(error.trim_start_matches("failed to lookup address information: ").to_owned());
            }
        });
        if has_changed {
            self.changes.send_replace(());
        }
        is_good
    }

    /// Waits until the lookup with this number has ended.
    pub(crate) async fn ended(&self, number: u64) {
        // The channel stays open, because this name has its sender.
        let _ = self.state.subscribe().wait_for(|state| state.ended >= number).await;
    }

    /// Logs when lookups become slow, begin to fail, or work again.
    async fn log(self: Arc<Self>, number: u64) {
        let (name, logged) = (&self.host, self.state.borrow().logged);
        let is_slow = timeout(SLOW_LOOKUP, self.ended(number)).await.is_err();
        if is_slow && logged == Health::Good {
            self.state.send_modify(|state| state.logged = Health::Slow);
            let known = self.known();
            tracing::warn!(
                name,
                ?known,
                "DNS lookup is slow: the name server has not responded within {SLOW_LOOKUP:?}"
            );
        }
        self.ended(number).await;
        let error = self.state.borrow().error.clone();
        let known = self.known();
        let health = match error {
            Some(_) => Health::Failing,
            None if is_slow => Health::Slow,
            None => Health::Good,
        };
        self.state.send_modify(|state| state.logged = health);
        if health == Health::Failing && logged != Health::Failing {
            tracing::warn!(name, error, ?known, "DNS lookup failed; still using the last known addresses");
        } else if health == Health::Good && logged != Health::Good {
            tracing::info!(name, ?known, "DNS lookup works again");
        }
    }

    pub(crate) fn known(&self) -> Vec<IpAddr> {
        self.state.borrow().known()
    }

    /// Waits until the known addresses are as wanted.
    pub(crate) async fn wait_until(&self, wanted: impl Fn(&[IpAddr]) -> bool) {
        let _ = self.state.subscribe().wait_for(|state| wanted(&state.known())).await;
    }

    pub(crate) fn remember(&self, addresses: &[IpAddr]) {
        self.state.send_modify(|state| {
            if state.addresses.is_empty() {
                state.addresses = addresses.iter().take(MAX_ADDRESSES).map(|ip| SocketAddr::new(*ip, 0)).collect();
            }
        });
    }

    pub(crate) fn avoid(&self, address: IpAddr) {
        self.state.send_modify(|state| {
            let known = state.known();
            state.avoided.retain(|avoided| *avoided != address && known.contains(avoided));
            state.avoided.push(address);
        });
    }
}
