//! The failover port: a second port for Kubernetes clients, which is open only while the replica reaches a majority.
//!
//! A Go client keeps its connection for as long as pings are answered, and dials the next address of a name only if the
//! first one refuses. So a replica that is cut off must stop listening to be left. The first port cannot do that,
//! because stale reads and probes need it most then.

use std::{net::SocketAddr, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{net::TcpListener, sync::mpsc, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    base::log_throttle::LogThrottle,
    cluster::peer::Peers,
    ports::net::{self, Incoming},
    replica::read::LinearizableReader,
};

/// The time between two checks that a majority is there.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a check may take, in longest election timeouts. A change of raft leader must not close the port.
const ELECTIONS_TO_WAIT: u32 = 5;

/// Returns the connections of the port, and the task that opens and closes it. When that task is dropped, the port is
/// closed and its connections go on.
pub(crate) fn failover_port(
    address: SocketAddr,
    reads: LinearizableReader,
    peers: Peers,
) -> (Incoming, impl Future<Output = ()>) {
    let (accepted, mut receiver) = mpsc::channel(1);
    let task = async move {
        let has_majority = || async { reads.barrier(ELECTIONS_TO_WAIT * peers.timing().election()).await.is_ok() };
        let failures = LogThrottle::default();
        loop {
            if has_majority().await {
                match listen(address) {
                    Ok(incoming) => {
                        tracing::info!(%address, "opened the failover port");
                        let closing = CancellationToken::new();
                        let mut incoming = incoming.map_ok(|conn| net::closable(conn, closing.clone()));
                        let accepting = async {
                            while let Some(conn) = incoming.next().await
                                && accepted.send(conn).await.is_ok()
                            {}
                        };
                        let checking = async {
                            while has_majority().await {
                                sleep(CHECK_INTERVAL).await;
                            }
                        };
                        tokio::select! {
                            () = accepting => return,
                            () = checking => {}
                        }
                        // In this order, no client that dials again gets back here.
                        drop(incoming);
                        closing.cancel();
                        tracing::warn!(%address, "closed the failover port, because this replica has no quorum");
                    }
                    Err(error) => {
                        if let Some(times) = failures.record() {
                            tracing::error!(%address, %error, times, "cannot open the failover port");
                        }
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    };
    (stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed(), task)
}

fn listen(address: SocketAddr) -> std::io::Result<Incoming> {
    let listener = net::bind(&address.to_string())?;
    listener.set_nonblocking(true)?;
    Ok(net::accept(TcpListener::from_std(listener)?))
}
