//! A proxy in front of a peer port, which holds every byte for half a round trip in each direction.
//!
//! A new connection costs one more round trip, as the handshake of TCP does. Threads do the waiting, because the timers
//! of tokio have steps of a millisecond.
//!
//! During a fault, the proxy closes the connections that its filter blocks, or discards their bytes.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    sync::{Arc, mpsc::sync_channel},
    thread,
    time::Duration,
};

use tenure_text::errln;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Binaries,
    filter::{Effect, Filter, Gate},
};
use crate::clock::{self, Moment};

/// The largest number of reads whose bytes are under way in one direction.
const MAX_PIECES: usize = 1_024;

/// The way from the other members to one member.
#[derive(Clone, Debug)]
pub(super) struct Delay {
    /// The address to which the other members connect.
    pub(super) front: String,
    pub(super) back: String,
    round_trip: Duration,
    pub(super) filter: Arc<Filter>,
}

impl Delay {
    /// Returns the way to the port `back`. The port `spare` is used only if a proxy is needed.
    pub(super) fn new(spare: String, back: String, binaries: &Binaries) -> Self {
        let round_trip = binaries.round_trip;
        let front = if binaries.peer_proxies || !round_trip.is_zero() { spare } else { back.clone() };
        Self { front, back, round_trip, filter: Arc::default() }
    }

    /// Takes connections until the handle is dropped.
    pub(super) fn start(self) -> Option<AbortOnDropHandle<()>> {
        let is_needed = self.front != self.back;
        let serve = async move {
            if let Err(error) = self.serve().await {
                errln!("the delay proxy at {} failed: {error}", self.front);
            }
        };
        is_needed.then(|| AbortOnDropHandle::new(tokio::spawn(serve)))
    }

    async fn serve(&self) -> io::Result<()> {
        let listener = TcpListener::bind(&self.front).await?;
        loop {
            let caller = listener.accept().await?.0.into_std()?;
            // The member may not listen yet.
            let Ok(member) = TcpStream::connect(&self.back) else { continue };
            caller.set_nonblocking(false)?;
            let gate = Arc::new(Gate::new(Arc::clone(&self.filter), &caller));
            if gate.effect() == Some(Effect::Close) {
                continue;
            }
            for (from, to) in [(&caller, &member), (&member, &caller)] {
                to.set_nodelay(true)?;
                pass_on(from.try_clone()?, to.try_clone()?, self.round_trip, Arc::clone(&gate));
            }
        }
    }
}

fn pass_on(mut from: TcpStream, mut to: TcpStream, round_trip: Duration, gate: Arc<Gate>) {
    let (sender, pieces) = sync_channel::<(Moment, Vec<u8>)>(MAX_PIECES);
    thread::spawn(move || {
        thread::sleep(round_trip);
        let mut buffer = vec![0; 64 << 10];
        while let Ok(size @ 1..) = from.read(&mut buffer)
            && sender.send((clock::now(), buffer[..size].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        // Either side may end the connection, and the other one is told by the shutdown.
        let _ = pieces.iter().try_for_each(|(read_at, bytes)| match gate.effect() {
            Some(Effect::Discard) => Ok(()),
            Some(Effect::Close) => Err(io::ErrorKind::ConnectionReset.into()),
            None => {
                thread::sleep((round_trip / 2).saturating_sub(read_at.passed()));
                to.write_all(&bytes)
            }
        });
        if gate.effect() != Some(Effect::Discard) {
            to.shutdown(Shutdown::Both).ok();
        }
    });
}
