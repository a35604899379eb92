//! Delays all that a machine receives, while its requests arrive in time. turmoil can only delay both directions.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Sleep, sleep},
};

/// The delay of one machine, which the faults set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lateness(Arc<Mutex<Duration>>);

impl Lateness {
    pub(crate) fn get(&self) -> Duration {
        *self.0.lock()
    }

    pub(crate) fn set(&self, delay: Duration) {
        *self.0.lock() = delay;
    }
}

/// The bytes of one connection that have arrived and are held back, in order. No bytes stand for its end.
#[derive(Default)]
pub(crate) struct HeldBack(VecDeque<(Pin<Box<Sleep>>, Vec<u8>)>);

impl HeldBack {
    /// Reads from `stream`, but gives out each piece only `delay` after its arrival.
    pub(crate) fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        delay: Duration,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if delay.is_zero() && self.0.is_empty() {
            return stream.poll_read(cx, buf);
        }
        let mut space = [0; 4_096];
        while self.0.back().is_none_or(|(_, bytes)| !bytes.is_empty()) {
            let mut piece = ReadBuf::new(&mut space);
            if stream.as_mut().poll_read(cx, &mut piece)?.is_pending() {
                break;
            }
            self.0.push_back((Box::pin(sleep(delay)), piece.filled().to_vec()));
        }
        let Some((due, bytes)) = self.0.front_mut() else { return Poll::Pending };
        ready!(due.as_mut().poll(cx));
        let length = bytes.len().min(buf.remaining());
        buf.put_slice(bytes.drain(..length).as_slice());
        if length > 0 && bytes.is_empty() {
            self.0.pop_front();
        }
        Poll::Ready(Ok(()))
    }
}
