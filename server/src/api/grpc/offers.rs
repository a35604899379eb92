//! Chooses the shards that the stream of a worker is sent, and when.
//!
//! Shards are read from the table, so a lost notice loses none. A group that fills up grants one shard after the other
//! to each of its workers. An offer and a claim cost far more than a grant, so its streams collect some in between.

use std::time::Duration;

use tenure_lease::{LeaseKey, LeaseTable, LeaseView, WaiterId};

/// The number of free shards beyond which a group is filling up. Fewer are offered at once, because they may be moving.
const MANY_FREE: u32 = 1024;
/// The pause after an offer for each worker of such a group, which thereby gets 5,000 offers a second at most.
const PAUSE_PER_WORKER: Duration = Duration::from_micros(200);
/// The longest pause. It takes from the time that a worker has for its claim.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The offers of one stream.
#[derive(Default)]
pub(super) struct Offers {
    /// The newest token that was sent.
    newest: u64,
    pause: Option<Duration>,
}

impl Offers {
    /// Returns the unclaimed shards of a worker that this has not returned before, if there are any.
    pub(super) fn take_new(&mut self, table: &LeaseTable, key: &LeaseKey, worker: WaiterId) -> Option<Vec<LeaseView>> {
        let mut shards = table.offered(key, worker);
        shards.retain(|shard| shard.token > self.newest);
        self.newest = shards.last()?.token;
        self.pause = table.get(key).and_then(|group| {
            let standing = group.standing();
            let is_filling = standing.shards.saturating_sub(standing.subleases) > MANY_FREE;
            is_filling.then(|| (PAUSE_PER_WORKER * group.waiters).min(MAX_PAUSE))
        });
        Some(shards)
    }

    /// Waits for the pause after the last offer, if that needs one.
    pub(super) async fn pause(&mut self) {
        if let Some(pause) = self.pause.take() {
            tokio::time::sleep(pause).await;
        }
    }
}
