//! Firewalls between simulated machines. Unlike turmoil's partitions, they tell who has opened a connection, and whether
//! it is new.

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The time after which TCP sends again what a firewall has dropped.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// The caller that stands for all machines, in a link to a peer port. Such a link also holds back what is on its way.
pub(crate) const ANY_PEER: &str = "*";
/// The number of bytes that a slow link delivers in a millisecond.
pub(crate) const SLOW_BYTES: usize = 400;

/// What happens to the connections that one machine opens to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LinkState {
    #[default]
    Open,
    /// Connections that exist go on, and new ones get no answer.
    OldOnly,
    /// Nothing arrives, in either direction of a connection.
    Cut,
    /// The callee receives [`SLOW_BYTES`] in a millisecond. This applies only to [`ANY_PEER`].
    Slow,
}

/// All links of a run, by the names of the caller and the callee.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<[String; 2], Resettable>>>);

/// The state of a link, and the token that resets its present connections.
type Resettable = (SharedState, CancellationToken);

type SharedState = Arc<Mutex<LinkState>>;

impl Links {
    pub(crate) fn set(&self, from: &str, to: &str, state: LinkState) {
        *self.between(from, to).state.lock() = state;
    }

    /// Resets the connections between two machines, whichever has opened them, and leaves both links in this state.
    pub(crate) fn reset_between(&self, a: &str, b: &str, state: LinkState) {
        for (from, to) in [(a, b), (b, a)] {
            self.set(from, to, state);
            std::mem::take(&mut self.0.lock().entry([from.to_owned(), to.to_owned()]).or_default().1).cancel();
        }
    }

    pub(crate) fn open_all(&self) {
        self.0.lock().values().for_each(|(state, _)| *state.lock() = LinkState::Open);
    }

    pub(crate) fn between(&self, from: &str, to: &str) -> Link {
        let (state, reset) = self.0.lock().entry([from.to_owned(), to.to_owned()]).or_default().clone();
        Link { state, reset: Some(Box::pin(reset.cancelled_owned())), retry: None, busy: None }
    }
}

/// The link under one connection.
#[derive(Default)]
pub(crate) struct Link {
    state: SharedState,
    /// Ends when the connection is reset. Polling it again then has the same result.
    reset: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    retry: Option<Pin<Box<Sleep>>>,
    /// The end of the millisecond in which a slow link has delivered its bytes.
    busy: Option<Pin<Box<Sleep>>>,
}

impl Link {
    /// Waits until a new connection can be opened.
    pub(crate) async fn admits(&mut self) {
        while *self.state.lock() != LinkState::Open {
            sleep(RETRANSMISSION).await;
        }
    }

    pub(crate) fn is_slow(&self) -> bool {
        *self.state.lock() == LinkState::Slow
    }

    /// Is ready when a slow link can deliver its next bytes.
    pub(crate) fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.busy.as_mut().map_or(Poll::Ready(()), |busy| busy.as_mut().poll(cx))
    }

    /// Records that a slow link has delivered bytes.
    pub(crate) fn occupy(&mut self) {
        self.busy = Some(Box::pin(sleep(Duration::from_millis(1))));
    }

    /// Is ready while the link carries the bytes of a connection that exists.
    pub(crate) fn poll_carries(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.reset.as_mut().is_some_and(|reset| reset.as_mut().poll(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        while *self.state.lock() == LinkState::Cut {
            ready!(self.retry.get_or_insert_with(|| Box::pin(sleep(RETRANSMISSION))).as_mut().poll(cx));
            self.retry = None;
        }
        Poll::Ready(Ok(()))
    }
}
