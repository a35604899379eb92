//! A waiter that comes back to its replica on a second stream just when the lease is handed over, and relies on the grant
//! without a claim. The answer must count from the second call, and the end of the first stream must not end the hold.

use std::time::Duration;

use rand::RngExt as _;
use tenure_checker::history::{HistoryEvent, Outcome};
use tenure_client::v1::{AcquireResponse, lease_service_client::LeaseServiceClient};
use tenure_users::{
    AcquireCall, Environment as _,
    from_wire::{self, Acquired},
};
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use crate::{
    direct_calls::{ANSWER_TIMEOUT, Replica, replicas},
    users::User,
};

/// The duration of the waiter's hold, and so the time for its claim.
const SHORT: Duration = Duration::from_millis(300);

/// Hands leases of this machine over to such waiters, until the run winds down.
pub(crate) async fn come_back(mut user: User) {
    let replicas = replicas(&user);
    for count in 0.. {
        let pause = user.between(200, 1_500);
        sleep(pause).await;
        if user.environment.run.is_winding_down() {
            return;
        }
        let name = format!("{}-back-{}", user.environment.name, count % 2);
        let holding = user.new_acquire(name.clone(), Duration::from_millis(1_500), None);
        match user.acquire(&holding).await {
            Outcome::Granted { lease, .. } => {
                let replica = &replicas[user.rng.random_range(0..replicas.len())];
                hand_over(&mut user, name, lease.token, replica).await;
            }
            Outcome::Unknown { .. } => user.give_up(&holding).await,
            _ => {}
        }
    }
}

async fn hand_over(user: &mut User, name: String, token: u64, replica: &Replica) {
    let asked = user.new_acquire(name, SHORT, Some(Duration::from_secs(3)));
    let (away, overlap, until_release) = (user.between(20, 200), user.between(0, 30), user.between(0, 30));
    let op = user.begin(Some(&replica.0), asked.call());
    let first = timeout(ANSWER_TIMEOUT, async {
        let mut answers = open(&asked, replica).await?;
        answers.message().await.map(|_| answers)
    });
    let first = first.await;
    user.end(op, from_wire::unknown("the stream was left"));
    sleep(away).await;
    let leave = async {
        sleep(overlap).await;
        drop(first);
    };
    let release = async {
        sleep(until_release).await;
        user.release(&asked.name, token).await;
    };
    match tokio::join!(wait(user, &asked, replica), leave, release).0 {
        Outcome::Granted { valid_for_ms: 1.., .. } => user.environment.covered("grant valid before its claim"),
        Outcome::Granted { .. } | Outcome::Ended { .. } => {}
        _ => user.give_up(&asked).await,
    }
}

async fn open(asked: &AcquireCall, (_, channel): &Replica) -> Result<Streaming<AcquireResponse>, Status> {
    Ok(LeaseServiceClient::new(channel.clone()).acquire(asked.request()).await?.into_inner())
}

/// Repeats the request, and reads its stream until the decision.
async fn wait(user: &User, asked: &AcquireCall, replica: &Replica) -> Outcome {
    let op = user.begin(Some(&replica.0), asked.call());
    // The end of the first stream may come before this call, and detach the waiter until then.
    user.environment.record(HistoryEvent::Detached { op });
    let decided = timeout(ANSWER_TIMEOUT / 2, async {
        let mut answers = open(asked, replica).await?;
        while let Some(answer) = answers.message().await? {
            match from_wire::acquired(&answer) {
                Acquired::Queued(_) => {}
                // The first attempt may still arrive and be granted.
                Acquired::Decided(Outcome::Denied { .. }) => break,
                Acquired::Decided(outcome) => return answers.message().await.map(|_| outcome),
            }
        }
        Ok(from_wire::unknown("no grant"))
    });
    let outcome = match decided.await {
        Ok(decided) => decided.unwrap_or_else(from_wire::unknown),
        Err(_) => from_wire::unknown("no answer"),
    };
    user.end(op, outcome)
}
