//! Connections of a replica over the machine's TCP, to hosts that may be names.
//!
//! **Invariant**: Raft does not wait for a name server. The names of all members are looked up before an election needs
//! them, and their last good addresses outlast a restart.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, TcpListener},
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::BoxStream};
use parking_lot::Mutex;
use tenure_names::{LOOKUP_TIMEOUT, Names, Patience, first_to_open, name_in};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{MissedTickBehavior, interval},
};

use super::{
    Conn, Connector, block_on,
    hints::{self, Hints},
    write_through,
};

/// The time between two lookups of the name of a member.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The times to wait for the name of an address to listen on. A port stays where it is bound, so a new answer is worth
/// a longer wait.
const LISTEN_PATIENCE: Patience = Patience { known: Duration::from_secs(2), unknown: Duration::from_secs(60) };

/// Connects over the machine's TCP, and keeps nothing on disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        Box::pin(async move { Ok(Conn::new(open(Names::shared(), &addr).await?, addr)) })
    }

    fn probe(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        Box::pin(probe(Names::shared().clone(), addr))
    }
}

async fn probe(names: Names, addr: String) -> io::Result<Conn> {
    let known = names.resolve(&addr, Patience::up_to(Duration::ZERO)).await.map_err(|_| io::ErrorKind::NotFound)?;
    Ok(Conn::new(first_to_open(known, Duration::ZERO, TcpStream::connect).await?, addr))
}

async fn open(names: &Names, addr: &str) -> io::Result<TcpStream> {
    let stream = names.connect(addr, Patience::up_to(LOOKUP_TIMEOUT)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The network of one replica on this machine. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network {
    names: Names,
    /// The data directory, and the addresses that it had at the start. `None`: no directory was read yet.
    stored: Option<(PathBuf, Hints)>,
    /// The names of the addresses on which the replica listens.
    own_names: BTreeSet<String>,
    member_names: Arc<Mutex<BTreeSet<String>>>,
}

impl Network {
    /// Takes the addresses that a data directory remembers, and keeps them there from now on. Blocks the thread.
    pub(crate) fn remembering_in(mut self, data_dir: &Path) -> Self {
        if self.stored.as_ref().is_none_or(|(read, _)| read != data_dir) {
            self.stored = Some((data_dir.to_owned(), hints::load(data_dir, &self.names)));
        }
        self
    }

    /// Binds a socket, and blocks the thread if the host is a name. The standard library sets SO_REUSEADDR, so a
    /// restart does not wait until the kernel has forgotten old connections.
    pub(crate) fn listen(&mut self, addr: &str) -> io::Result<TcpListener> {
        let bind = |patience| super::dual_stack::listen(block_on(self.names.resolve(addr, patience))??.as_slice());
        let listener = match name_in(addr) {
            None => super::dual_stack::bind(addr)?,
            Some(host) => {
                let is_first = self.own_names.insert(host.to_owned());
                match bind(if is_first { LISTEN_PATIENCE } else { Patience::up_to(LOOKUP_TIMEOUT) }) {
                    // The remembered address is not this machine's any more.
                    Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                        block_on(self.names.renewed(host, LISTEN_PATIENCE.unknown))?;
                        bind(LISTEN_PATIENCE)?
                    }
                    bound => bound?,
                }
            }
        };
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// Looks up the names of the members again and again, and stores their addresses when they change.
    async fn follow(mut self, mut members: BoxStream<'static, Vec<String>>) {
        let (mut changes, mut ticks) = (self.names.changes(), interval(REFRESH_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut hosts, mut knows_members, mut has_failed) = (BTreeSet::new(), false, false);
        loop {
            tokio::select! {
                addresses = members.next() => {
                    let Some(addresses) = addresses else { return };
                    knows_members = !addresses.is_empty();
                    let now: BTreeSet<_> = addresses.iter().filter_map(|at| name_in(at)).map(str::to_owned).collect();
                    now.difference(&hosts).for_each(|host| self.names.refresh(host));
                    self.member_names.lock().clone_from(&now);
                    hosts = now;
                }
                _ = ticks.tick() => hosts.iter().for_each(|host| self.names.refresh(host)),
                _ = changes.changed() => {}
            }
            // The members are not known in the first moments after a start, and their addresses must stay in the file.
            if !knows_members {
                continue;
            }
            match self.store(&hosts).await {
                Err(error) if !has_failed => {
                    has_failed = true;
                    tracing::warn!(%error, "cannot store the addresses of members: a restart needs the name server");
                }
                result => has_failed = result.is_err(),
            }
        }
    }

    /// Writes the addresses of the members and of this replica into the data directory, unless it has them.
    async fn store(&mut self, members: &BTreeSet<String>) -> io::Result<()> {
        let mut hints: Hints =
            members.union(&self.own_names).map(|host| (host.clone(), self.names.known(host))).collect();
        hints.retain(|_, addresses| !addresses.is_empty());
        // Name servers change the order from answer to answer.
        hints.values_mut().for_each(|addresses| addresses.sort_unstable());
        let Some((data_dir, stored)) = &mut self.stored else { return Ok(()) };
        if !hints.is_empty() && hints != *stored {
            let data_dir = data_dir.clone();
            *stored = tokio::task::spawn_blocking(move || hints::store(&data_dir, &hints).map(|()| hints)).await??;
        }
        Ok(())
    }
}

impl Connector for Network {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        let (names, members) = (self.names.clone(), Arc::clone(&self.member_names));
        Box::pin(async move {
            let stream = open(&names, &addr).await?;
            let Some(host) = name_in(&addr).map(str::to_owned) else { return Ok(Conn::new(stream, addr)) };
            let (ip, its_names, its_host) = (stream.peer_addr()?.ip(), names.clone(), host.clone());
            let moved = async move {
                its_names.moved(&its_host, ip).await;
                if !members.lock().contains(&its_host) {
                    std::future::pending::<()>().await;
                }
            };
            let moved = Some(moved.boxed());
            Ok(Conn::new(NamedStream { stream, names, host, ip, has_answered: false, moved }, addr))
        })
    }

    fn probe(&self, addr: String) -> BoxFuture<'static, io::Result<Conn>> {
        Box::pin(probe(self.names.clone(), addr))
    }

    fn look_up(&self, addr: String) -> BoxFuture<'static, io::Result<()>> {
        let names = self.names.clone();
        Box::pin(async move { names.resolve(&addr, Patience::up_to(LOOKUP_TIMEOUT)).await.map(drop) })
    }

    fn follow_members(&self, members: BoxStream<'static, Vec<String>>) -> BoxFuture<'static, ()> {
        self.clone().follow(members).boxed()
    }
}

/// A connection to one address of a name.
struct NamedStream {
    stream: TcpStream,
    names: Names,
    host: String,
    ip: IpAddr,
    has_answered: bool,
    /// The future that ends when the name is a member's and has moved, and `None` afterwards. Another replica may have
    /// the old address, and would refuse every call without ever closing the connection.
    moved: Option<BoxFuture<'static, ()>>,
}

impl Drop for NamedStream {
    fn drop(&mut self) {
        if !self.has_answered {
            self.names.avoid(&self.host, self.ip);
        }
    }
}

impl AsyncRead for NamedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.moved.as_mut().is_none_or(|moved| moved.poll_unpin(cx).is_ready()) {
            self.moved = None;
            let why = format!("{} has moved away from {}", self.host, self.ip);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.has_answered |= buf.filled().len() > before;
        read
    }
}

write_through!(NamedStream, stream);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn probe_reaches_any_known_address_and_keeps_their_order() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        // No name server is asked for a name with an empty label.
        let addr = format!("leader..invalid:{}", listener.local_addr().unwrap().port());
        let network = Network::default();
        assert_eq!(network.probe(addr.clone()).await.unwrap_err().kind(), io::ErrorKind::NotFound);
        network.names.remember("leader..invalid", &[[127, 0, 0, 2].into(), [127, 0, 0, 1].into()]);
        drop(network.probe(addr).await.unwrap());

        let addr = format!("other..invalid:{}", listener.local_addr().unwrap().port());
        network.names.remember("other..invalid", &[[127, 0, 0, 1].into(), [127, 0, 0, 2].into()]);
        drop(network.probe(addr.clone()).await.unwrap());
        let order = network.names.resolve(&addr, Patience::up_to(Duration::ZERO)).await.unwrap();
        assert_eq!(order[0], listener.local_addr().unwrap());
    }
}
