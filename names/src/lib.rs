//! Host names, for programs that must go on while their name server is slow or silent.
//!
//! [`Names`] keeps the last good addresses of each name. Whoever needs them starts a lookup, unless one is under way,
//! and takes the known addresses if its answer does not come at once.
//!
//! **Invariant**: a name has at most one lookup at a time, and no runtime waits for a lookup when it shuts down.

mod lookup;
mod race;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    fmt, io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{net::TcpStream, sync::watch, time::timeout};

use self::lookup::{Name, Resolver};
pub use self::race::first_to_open;

/// The longest time that anybody should wait for a lookup. A resolver asks its second name server after 5 s.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a name server has to answer before known addresses are used. One that works answers earlier.
const HEAD_START: Duration = Duration::from_millis(50);
/// The time that an address has to accept a connection before the next one is tried beside it.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(50);
/// The time for which a name must lack an address before it counts as moved. Some name servers give another part of
/// the addresses in each answer.
const MOVE_DELAY: Duration = Duration::from_secs(2);
/// The number of names that are kept. The one that was used least recently goes first.
const MAX_NAMES: usize = 256;

/// The times for which a caller waits for a lookup. The lookup goes on afterwards, and serves the next caller.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// The time to wait if addresses of the name are known.
    pub known: Duration,
    /// The time to wait if none are known.
    pub unknown: Duration,
}

impl Patience {
    /// Returns the patience of a caller that takes known addresses almost at once, and else waits up to `limit`.
    #[must_use]
    pub fn up_to(limit: Duration) -> Self {
        Self { known: HEAD_START.min(limit), unknown: limit }
    }
}

/// The names that a program uses, with their last good addresses. Cheap to clone; clones share all names.
///
/// Addresses are `host:port`. A host that is an IP address is never looked up. All methods that may start a lookup must
/// be called on a tokio runtime.
#[derive(Clone)]
pub struct Names {
    /// The names, with the most recently used one last.
    table: Arc<Mutex<VecDeque<Arc<Name>>>>,
    resolver: Resolver,
    changes: watch::Sender<()>,
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Names")
    }
}

impl Default for Names {
    fn default() -> Self {
        Self::with_resolver(Arc::new(|host| Ok((host, 0).to_socket_addrs()?.collect())))
    }
}

impl Names {
    fn with_resolver(resolver: Resolver) -> Self {
        Self { table: Arc::default(), resolver, changes: watch::Sender::new(()) }
    }

    /// Returns the names that all parts of this process share, so that lookups do not pile up with many clients.
    #[must_use]
    pub fn shared() -> &'static Self {
        static SHARED: LazyLock<Names> = LazyLock::new(Names::default);
        &SHARED
    }

    /// Returns the addresses to try, without duplicates. There is at least one.
    ///
    /// # Errors
    /// The text is not `host:port`, or no address is known and the lookup has failed or takes too long.
    pub async fn resolve(&self, address: &str, patience: Patience) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let (host, port) = split(address)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not host:port")))?;
        if let Ok(ip) = host.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let mut addresses = self.name(host)?.addresses(patience).await?;
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Opens a connection to the first address of a name that accepts one. The caller limits the time.
    ///
    /// # Errors
    /// The errors of [`Self::resolve`], or that of the last address to fail.
    pub async fn connect(&self, address: &str, patience: Patience) -> io::Result<TcpStream> {
        first_to_open(self.resolve(address, patience).await?, NEXT_ADDRESS_DELAY, TcpStream::connect).await
    }

    /// Starts a lookup in the background, unless one is under way.
    pub fn refresh(&self, host: &str) {
        if let Ok(name) = self.name(host) {
            name.look_up();
        }
    }

    /// Waits until a lookup of the name has ended, whatever its result, but no longer than `limit`.
    pub async fn renewed(&self, host: &str, limit: Duration) {
        if let Ok(name) = self.name(host) {
            let _ = timeout(limit, name.ended(name.look_up())).await;
        }
    }

    /// Returns the last good addresses of a name, which may be none.
    #[must_use]
    pub fn known(&self, host: &str) -> Vec<IpAddr> {
        let name = self.table().iter().find(|name| name.host == host).cloned();
        name.map(|name| name.known()).unwrap_or_default()
    }

    /// Takes addresses from an earlier run, unless the name has some already.
    pub fn remember(&self, host: &str, addresses: &[IpAddr]) {
        if let Ok(name) = self.name(host) {
            name.remember(addresses);
        }
    }

    /// Makes an address the last of its name to be tried, because it accepts connections and does not answer on them.
    pub fn avoid(&self, host: &str, address: IpAddr) {
        if let Ok(name) = self.name(host) {
            name.avoid(address);
        }
    }

    /// Returns a receiver that is told whenever a lookup has changed the addresses of a name.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Waits until a name has other addresses instead of this one. Only lookups that others start reveal that.
    pub async fn moved(&self, host: &str, from: IpAddr) {
        let Ok(name) = self.name(host) else { return std::future::pending().await };
        loop {
            name.wait_until(|known| !known.is_empty() && !known.contains(&from)).await;
            name.look_up();
            if timeout(MOVE_DELAY, name.wait_until(|known| known.contains(&from))).await.is_err() {
                return;
            }
        }
    }

    fn table(&self) -> MutexGuard<'_, VecDeque<Arc<Name>>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the entry of a name, which is made if there is none.
    fn name(&self, host: &str) -> io::Result<Arc<Name>> {
        let mut table = self.table();
        let found = table.iter().position(|name| name.host == host).and_then(|at| table.remove(at));
        if table.len() >= MAX_NAMES {
            // A name that is being looked up, or waited for, has other owners and must stay.
            let unused = table.iter().position(|name| Arc::strong_count(name) == 1);
            let full = || io::Error::other(format!("cannot look up {host}: {MAX_NAMES} other names are in use"));
            table.remove(unused.ok_or_else(full)?);
        }
        let name = found.unwrap_or_else(|| Name::new(host, Arc::clone(&self.resolver), self.changes.clone()));
        table.push_back(Arc::clone(&name));
        Ok(name)
    }
}

/// Returns the host of `host:port` if it is a name, and `None` if it is an IP address.
#[must_use]
pub fn name_in(address: &str) -> Option<&str> {
    let (host, _) = split(address)?;
    (host.parse::<IpAddr>().is_err() && address.parse::<SocketAddr>().is_err()).then_some(host)
}

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port.parse().ok()?))
}
