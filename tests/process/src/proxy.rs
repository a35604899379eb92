//! A proxy before one address that delays bytes or holds them back.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::{mpsc, watch},
};

use crate::clock;

/// A running proxy. Dropping it ends its connections.
#[derive(Debug)]
pub struct Proxy {
    /// The address of the proxy.
    pub addr: String,
    late_ns: Arc<AtomicU64>,
    requests_late_ns: Arc<AtomicU64>,
    cut: watch::Sender<bool>,
    cut_answers: watch::Sender<bool>,
    trap: Arc<Trap>,
    accepting: tokio::task::JoinHandle<()>,
}

/// Catches the bytes that contain a text.
#[derive(Debug, Default)]
struct Trap {
    text: OnceLock<&'static str>,
    caught: AtomicU64,
}

impl Trap {
    fn catches(&self, bytes: &[u8]) -> bool {
        let is_caught = self.text.get().is_some_and(|text| String::from_utf8_lossy(bytes).contains(text));
        self.caught.fetch_add(is_caught.into(), Ordering::Relaxed);
        is_caught
    }
}

impl Proxy {
    /// Starts a proxy on loopback. Needs a runtime.
    pub async fn start(target: &str) -> anyhow::Result<Self> {
        Self::start_at(Ipv4Addr::LOCALHOST.into(), target).await
    }

    /// Starts a proxy on another address of this host.
    pub async fn start_at(host: IpAddr, target: &str) -> anyhow::Result<Self> {
        let listener = TcpListener::bind(SocketAddr::new(host, 0)).await?;
        let addr = listener.local_addr()?.to_string();
        let (late_ns, requests_late_ns) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (cut, cuts) = watch::channel(false);
        let (cut_answers, answer_cuts) = watch::channel(false);
        let (target, late, requests_late) = (target.to_owned(), Arc::clone(&late_ns), Arc::clone(&requests_late_ns));
        let trap = Arc::<Trap>::default();
        let shared_trap = Arc::clone(&trap);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (target, late, requests_late, cuts) =
                    (target.clone(), Arc::clone(&late), Arc::clone(&requests_late), cuts.clone());
                let answer_cuts = answer_cuts.clone();
                let trap = Arc::clone(&shared_trap);
                tokio::spawn(async move {
                    let Ok(server) = TcpStream::connect(target).await else { return };
                    let _ = (client.set_nodelay(true), server.set_nodelay(true));
                    let (from_client, to_client) = client.into_split();
                    let (from_server, to_server) = server.into_split();
                    tokio::select! {
                        () = carry(from_client, to_server, requests_late, [cuts.clone(), cuts.clone()], trap) => {}
                        () = carry(from_server, to_client, late, [cuts.clone(), answer_cuts], Arc::default()) => {}
                        () = gone(cuts) => {}
                    }
                });
            }
        });
        Ok(Self { addr, late_ns, requests_late_ns, cut, cut_answers, trap, accepting })
    }

    /// Delays all answers by this time from now on.
    pub fn delay_answers(&self, by: Duration) {
        self.late_ns.store(clock::nanos(by), Ordering::Relaxed);
    }

    /// Delays all requests by this time from now on.
    pub fn delay_requests(&self, by: Duration) {
        self.requests_late_ns.store(clock::nanos(by), Ordering::Relaxed);
    }

    /// Holds back all bytes in both directions, or lets them pass again. Connections stay open, and held bytes arrive
    /// later.
    pub fn cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }

    /// Holds back the answers only. Requests arrive and are carried out.
    pub fn cut_answers(&self, cut: bool) {
        self.cut_answers.send_replace(cut);
    }

    /// From now on, holds back for ever each request with this text, and all that follows on its connection.
    pub fn swallow_requests_with(&self, text: &'static str) {
        self.trap.text.get_or_init(|| text);
    }

    /// Returns the number of requests with that text.
    #[must_use]
    pub fn swallowed(&self) -> u64 {
        self.trap.caught.load(Ordering::Relaxed)
    }

    /// Refuses new connections from now on. Those that are open go on.
    pub async fn stop_listening(&mut self) {
        self.accepting.abort();
        // The task ends only by being aborted.
        let _ = (&mut self.accepting).await;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn gone(mut cuts: watch::Receiver<bool>) {
    while cuts.changed().await.is_ok() {}
}

async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    late: Arc<AtomicU64>,
    mut cuts: [watch::Receiver<bool>; 2],
    trap: Arc<Trap>,
) {
    let (sender, mut passing) = mpsc::unbounded_channel::<(u64, Vec<u8>)>();
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            if trap.catches(&buffer[..length]) {
                return std::future::pending().await;
            }
            let due = clock::now() + late.load(Ordering::Relaxed);
            let _ = sender.send((due, buffer[..length].to_vec()));
        }
    };
    let write = async move {
        while let Some((due, bytes)) = passing.recv().await {
            let wait = due.saturating_sub(clock::now());
            if wait > 0 {
                tokio::time::sleep(Duration::from_nanos(wait)).await;
            }
            for cut in &mut cuts {
                if cut.wait_for(|cut| !cut).await.is_err() {
                    return;
                }
            }
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
