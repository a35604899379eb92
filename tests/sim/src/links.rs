//! Firewalls between simulated machines. Unlike turmoil's partitions, they tell who has opened a connection, and whether
//! it is new.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Sleep, sleep};

/// The time after which TCP sends again what a firewall has dropped.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// What happens to the connections that one machine opens to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LinkState {
    #[default]
    Open,
    /// Connections that exist go on, and new ones get no answer.
    OldOnly,
    /// Nothing arrives, in either direction of a connection.
    Cut,
}

/// All links of a run, by the names of the caller and the callee.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<[String; 2], SharedState>>>);

type SharedState = Arc<Mutex<LinkState>>;

impl Links {
    pub(crate) fn set(&self, from: &str, to: &str, state: LinkState) {
        *self.between(from, to).state.lock() = state;
    }

    pub(crate) fn open_all(&self) {
        self.0.lock().values().for_each(|state| *state.lock() = LinkState::Open);
    }

    pub(crate) fn between(&self, from: &str, to: &str) -> Link {
        let state = Arc::clone(self.0.lock().entry([from.to_owned(), to.to_owned()]).or_default());
        Link { state, retry: None }
    }
}

/// The link under one connection.
#[derive(Default)]
pub(crate) struct Link {
    state: SharedState,
    retry: Option<Pin<Box<Sleep>>>,
}

impl Link {
    /// Waits until a new connection can be opened.
    pub(crate) async fn admits(&mut self) {
        while *self.state.lock() != LinkState::Open {
            sleep(RETRANSMISSION).await;
        }
    }

    /// Is ready while the link carries the bytes of a connection that exists.
    pub(crate) fn poll_carries(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while *self.state.lock() == LinkState::Cut {
            ready!(self.retry.get_or_insert_with(|| Box::pin(sleep(RETRANSMISSION))).as_mut().poll(cx));
            self.retry = None;
        }
        Poll::Ready(())
    }
}
