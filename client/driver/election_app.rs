//! The Rust application of the election matrix, whose protocol is in sdk-tests/README.md.
//!
//! `election-app ENDPOINTS NAME HOLDER DURATION_MS FAULT [released]`

use std::{
    sync::LazyLock,
    thread,
    time::{Duration, UNIX_EPOCH},
};

use tenure_client::{Cancellation, Client, LeaderElection, LeaderState, RunError, RunOutcome};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

static STEP: LazyLock<Duration> = LazyLock::new(|| {
    Duration::from_millis(
        std::env::var("ELECTION_STEP_MS").map_or(10, |ms| ms.parse().expect("ELECTION_STEP_MS is a number")),
    )
});

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [endpoints, name, holder, duration, fault, options @ ..] = &args[..] else {
        return Err("usage: election-app ENDPOINTS NAME HOLDER DURATION_MS FAULT [released]".into());
    };
    let duration = Duration::from_millis(duration.parse()?);
    let client = Client::builder().endpoints(endpoints.split(',')).build()?;
    let election = client.election(name).holder(holder).duration(duration);
    let election = if options.is_empty() { election.release_on_panic(false) } else { election }.build()?;
    let runtime = match fault.as_str() {
        "block" => tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?,
    };
    runtime.block_on(async {
        if fault == "observe" {
            return Ok(observe(&election, !options.is_empty()).await?);
        }
        let mut terminate = signal(SignalKind::terminate())?;
        println!("campaigning");
        loop {
            let cancel = async { terminate.recv().await.unwrap_or_default() };
            let start = |stop, token| Work { election: election.clone(), stop, token }.run(fault.clone(), duration);
            // Past the lease's deadline the work is aborted at once, so only this callback can stop slowly.
            let stopped = || {
                if fault == "slow-stop" {
                    println!("stopping");
                    thread::sleep(duration / 2);
                }
            };
            match election.run(cancel, start, stopped, |_| ()).await {
                Ok(RunOutcome::Cancelled) => break,
                Ok(_) | Err(RunError::StillRunning) => {}
                Err(error) => return Err(error.into()),
            }
        }
        println!("shut down");
        Ok(())
    })
}

async fn observe(election: &LeaderElection, is_released: bool) -> Result<(), tenure_client::Error> {
    let mut leaders = election.observe().await?;
    println!("observing");
    loop {
        let state = if is_released {
            leaders.next().await?.map_or(LeaderState::Vacant, LeaderState::Led)
        } else {
            leaders.next_state().await?
        };
        match state {
            LeaderState::Led(leader) => println!("sees {} {}", now().as_micros(), leader.token),
            LeaderState::Vacant => println!("sees {} 0", now().as_micros()),
            LeaderState::Unknown(_) => println!("unknown {}", now().as_micros()),
        }
    }
}

struct Work {
    election: LeaderElection,
    stop: Cancellation,
    token: u64,
}

impl Work {
    async fn run(self, fault: String, duration: Duration) {
        let fault_time = now() + Duration::from_millis(300);
        while self.step() {
            match fault.as_str() {
                "block" | "block-one" if now() > fault_time => thread::sleep(*STEP),
                "panic" if now() > fault_time => self.panic_during_step(duration / 4).await,
                _ => sleep(*STEP).await,
            }
        }
    }

    /// Works if any query says that this process leads. Tells whether to continue.
    fn step(&self) -> bool {
        let time = now();
        if self.election.is_leader() || !self.stop.is_cancelled() {
            println!("working {} {}", time.as_micros(), self.token);
        }
        !self.stop.is_cancelled()
    }

    async fn panic_during_step(&self, length: Duration) {
        let end = now() + length;
        let token = self.token;
        // The runtime waits for this step before the process exits.
        tokio::task::spawn_blocking(move || {
            while let Some(time) = Some(now()).filter(|time| *time < end) {
                println!("working {} {token}", time.as_micros());
                thread::sleep(*STEP);
            }
        });
        sleep(10 * *STEP).await;
        panic!("the injected fault");
    }
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().expect("the clock is after 1970")
}
