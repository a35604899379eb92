//! The process of one worker: it acquires a lease with the SDK, works, releases it, and begins again.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tenure_client::{Client, Error, Lease, LeaseBuilder};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::clock::{self, Rng};

/// The duration of all holds. It is short, so that faults end many of them.
const DURATION: Duration = Duration::from_secs(1);
/// The drain time of candidates. One renewal falls into it.
const DRAIN: Duration = Duration::from_millis(500);
/// The time between two lines of the journal.
const NOTE_INTERVAL: Duration = Duration::from_millis(4);

/// The way in which a worker asks for its lease.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Role {
    /// A holder of a semaphore.
    Permit {
        /// The largest sum of the weights.
        limit: u32,
        /// The weight of this holder.
        weight: u32,
    },
    /// A reader.
    Reader,
    /// A writer, which asks for the whole lease.
    Writer,
    /// A writer that agrees to yield, and preempts those of a lower priority.
    Candidate {
        /// The priority.
        priority: i64,
    },
}

/// The way in which a worker ends its work. The loss of the lease ends it in any case.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Habit {
    /// It works for a moment, and then until it has reached the cluster. So a worker that is cut off works for as long
    /// as the SDK lets it.
    Brief,
    /// It works until it is asked to yield.
    Polite,
    /// It ignores yields, and never releases.
    Deaf,
    /// It releases the lease first and works afterwards. This is a mistake on purpose, which the judge must find.
    Careless,
}

/// The configuration of a worker.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Orders {
    /// The holder name.
    pub name: String,
    /// The name of the lease, in the default namespace.
    pub lease: String,
    /// The way in which it asks.
    pub role: Role,
    /// The way in which it ends its work.
    pub habit: Habit,
    /// The seed of the lengths of its work.
    pub seed: u64,
    /// The client addresses of the replicas, separated by commas.
    pub endpoints: String,
    /// The file to which it appends `[TOKEN, NUMBER, NANOSECONDS]` for each moment of work.
    pub journal: PathBuf,
}

/// Works until stdin is closed.
pub async fn work(orders: Orders) -> anyhow::Result<()> {
    let closed = CancellationToken::new();
    let closing = closed.clone();
    // The read blocks, so it has a thread of its own, which nobody waits for.
    std::thread::spawn(move || {
        std::io::stdin().read_to_end(&mut Vec::new()).ok();
        closing.cancel();
    });
    closed.run_until_cancelled(hold_again_and_again(&orders)).await.unwrap_or(Ok(()))
}

async fn hold_again_and_again(orders: &Orders) -> anyhow::Result<()> {
    let client = Client::builder().endpoints(orders.endpoints.split(',')).build()?;
    let (journal, mut rng) = (File::options().append(true).open(&orders.journal)?, Rng::of(orders.seed));
    loop {
        match request(&client, orders).acquire().await {
            Ok(lease) => hold(&lease, orders.habit, &journal, Duration::from_millis(20 + rng.below(80))).await?,
            Err(error @ Error::Misuse(_)) => return Err(error.into()),
            Err(error) => eprintln!("{error}"),
        }
        sleep(Duration::from_millis(5 + rng.below(30))).await;
    }
}

fn request(client: &Client, orders: &Orders) -> LeaseBuilder {
    let request = client.lease(&orders.lease).holder(&orders.name).duration(DURATION);
    match orders.role {
        Role::Permit { limit, weight } => request.limit(limit).weight(weight),
        Role::Reader => request.shared(),
        Role::Writer => request,
        Role::Candidate { priority } => request.priority(priority).preempt_after(DRAIN).drain(DRAIN),
    }
}

async fn hold(lease: &Lease, habit: Habit, journal: &File, length: Duration) -> anyhow::Result<()> {
    if habit == Habit::Careless {
        lease.release().await.ok();
    }
    let done = async {
        match habit {
            Habit::Brief => {
                sleep(length).await;
                lease.set_data("done").await.ok();
            }
            Habit::Polite => {
                lease.yield_requested().await;
                sleep(length).await;
            }
            Habit::Deaf => std::future::pending().await,
            Habit::Careless => sleep(length).await,
        }
    };
    let noting = async {
        while note(lease, habit, journal)? {
            sleep(NOTE_INTERVAL).await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        () = done => {}
        lost = noting => lost?,
    }
    note(lease, habit, journal)?;
    if habit != Habit::Deaf {
        // A hold that cannot be released runs out.
        lease.release().await.ok();
    }
    Ok(())
}

/// Writes down this moment if the worker believes that it may work. Tells whether it does.
fn note(lease: &Lease, habit: Habit, mut journal: &File) -> anyhow::Result<bool> {
    // The time is read first, so a pause of this process can only shorten the recorded work.
    let at = clock::now();
    let works = habit == Habit::Careless || lease.is_held();
    if works {
        // Each line is one write, so a process that is killed leaves whole lines.
        journal.write_all((serde_json::to_string(&(lease.token(), lease.number(), at))? + "\n").as_bytes())?;
    }
    Ok(works)
}
