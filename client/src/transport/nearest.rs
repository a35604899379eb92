//! Moves a client to one of the nearest replicas, as the time to connect tells.
//!
//! The distances are measured in the background: once the client has been in use for a second, and again a minute after
//! its last failure. docs/sdks.md has the rule, which all SDKs share.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure_names::{Names, Patience};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    base::{
        clock::{HolderClock, Readings},
        random::Random,
    },
    transport::endpoints::Endpoints,
};

const FIRST_DELAY: Duration = Duration::from_secs(1);
const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The time to connect below which no replica is nearer, and by which times may differ among equals.
const NEAR: Duration = Duration::from_millis(1);
/// The number of connections of which the fastest counts, the pause between them, and the time for one.
const SAMPLES: usize = 5;
const PAUSE: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The search for the nearest replica.
#[derive(Debug)]
pub(crate) struct Nearest {
    clock: Arc<HolderClock>,
    /// The time of the next search. `None`: one has begun, and nothing has failed since.
    due: Mutex<Option<Readings>>,
}

impl Nearest {
    pub(crate) fn new(clock: Arc<HolderClock>) -> Self {
        Self { due: Mutex::new(Some(clock.readings().plus(FIRST_DELAY))), clock }
    }

    fn due(&self) -> MutexGuard<'_, Option<Readings>> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn failed(&self) {
        *self.due() = Some(self.clock.readings().plus(DELAY_AFTER_FAILURE));
    }

    /// Tells whether nothing has failed since the last search began.
    pub(crate) fn is_settled(&self) -> bool {
        self.due().is_none()
    }

    /// Tells whether the caller is to begin a search.
    pub(crate) fn take_turn(&self) -> bool {
        self.due().take_if(|due| self.clock.readings().until(*due).is_zero()).is_some()
    }

    pub(crate) async fn search(&self, endpoints: &Endpoints, random: &Random) {
        let current = endpoints.current_address();
        let Some(own) = self.time_to_connect(&current).await.filter(|own| *own > NEAR) else { return };
        let mut others = Vec::new();
        for address in endpoints.addresses().into_iter().filter(|address| *address != current) {
            others.extend(self.time_to_connect(&address).await.map(|time| (time, address)));
        }
        let limit = others.iter().map(|(time, _)| *time).fold(own, Duration::min) * 3 / 2 + NEAR;
        others.retain(|(time, _)| *time <= limit);
        if own > limit && self.is_settled() {
            endpoints.move_to(&others[random.below(others.len())].1);
        }
    }

    async fn time_to_connect(&self, address: &str) -> Option<Duration> {
        let address = *Names::shared().resolve(address, Patience::up_to(CONNECT_TIMEOUT)).await.ok()?.first()?;
        let mut shortest = CONNECT_TIMEOUT;
        for _ in 0..SAMPLES {
            tokio::time::sleep(PAUSE).await;
            let begun = self.clock.readings();
            let _open = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
            shortest = shortest.min(self.clock.readings().elapsed_max(begun));
            if shortest <= NEAR {
                break;
            }
        }
        Some(shortest)
    }
}
