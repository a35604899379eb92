//! The Rust application of the election matrix, whose protocol is in sdk-tests/README.md.
//!
//! `election-app ENDPOINTS NAME HOLDER DURATION_MS FAULT`

use std::{
    error::Error,
    path::PathBuf,
    sync::LazyLock,
    thread,
    time::{Duration, UNIX_EPOCH},
};

use rustix::process::{Resource, Rlimit, setrlimit};
use tenure_client::{Client, LeaderElection, LeaderState, RunError, Term};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::sleep,
};

const DEFAULT_DURATION: Duration = Duration::from_secs(15);

static STEP: LazyLock<Duration> = LazyLock::new(|| {
    Duration::from_millis(
        std::env::var("ELECTION_STEP_MS").map_or(10, |ms| ms.parse().expect("ELECTION_STEP_MS is a number")),
    )
});

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [endpoints, name, holder, duration, fault] = &args[..] else {
        return Err("usage: election-app ENDPOINTS NAME HOLDER DURATION_MS FAULT".into());
    };
    let duration = Duration::from_millis(duration.parse()?);
    let client = Client::builder().endpoints(endpoints.split(',')).credentials_from_env()?.build()?;
    let mut election = client.election(name).holder(holder);
    if duration != DEFAULT_DURATION {
        election = election.duration(duration);
    }
    if fault == "sick" {
        let file = PathBuf::from(std::env::var("ELECTION_SICK_FILE")?);
        election =
            election.health_check(move || std::future::ready(if file.exists() { Err("sick".into()) } else { Ok(()) }));
    }
    let app = App { client, election: election.build()?, fault: fault.clone(), duration };
    let runtime = match fault.as_str() {
        "block" => tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?,
    };
    runtime.block_on(async {
        if fault == "observe" {
            return Ok(observe(&app.election).await?);
        }
        let mut terminate = signal(SignalKind::terminate())?;
        if fault == "heartbeat" {
            let heartbeat = app.client.heartbeat(name).duration(duration).start()?;
            terminate.recv().await;
            heartbeat.stop().await?;
            println!("shut down");
            return Ok(());
        }
        println!("campaigning");
        if fault == "lock" {
            app.work_under_lock(name, holder, &mut terminate).await?;
            app.client.settled().await;
            println!("shut down");
            return Ok(());
        }
        if std::env::var_os("TENURE_GUARD").is_some_and(|path| !path.is_empty()) {
            let election = app.election.clone();
            thread::spawn(move || print_guard_changes(&election));
        }
        let shutdown = async {
            terminate.recv().await;
            if fault == "close" {
                app.client.release_all().await.expect("the cluster responds");
            }
        };
        app.run_until(shutdown).await?;
        app.client.settled().await;
        println!("shut down");
        Ok(())
    })
}

/// Prints each change of the `guarded` status. It runs on a thread, because some faults block the runtime.
fn print_guard_changes(election: &LeaderElection) {
    let mut was_guarded = false;
    loop {
        let guarded = election.status().guarded;
        if guarded != was_guarded {
            println!("{}", if guarded { "guarded" } else { "unguarded" });
            was_guarded = guarded;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

async fn observe(election: &LeaderElection) -> Result<(), tenure_client::Error> {
    let mut leaders = election.observe().await?;
    println!("observing");
    loop {
        match leaders.next_state().await? {
            LeaderState::Led(leader) => println!("sees {} {}", now().as_micros(), leader.token),
            LeaderState::Vacant => println!("sees {} 0", now().as_micros()),
            LeaderState::Unknown(_) => println!("unknown {}", now().as_micros()),
        }
    }
}

#[derive(Clone)]
struct App {
    client: Client,
    election: LeaderElection,
    fault: String,
    duration: Duration,
}

impl App {
    async fn run_until(&self, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        let work = |term: Term| {
            let app = self.clone();
            async move {
                if app.fault == "slow-stop" {
                    // Past the lease's deadline the task is aborted at once, so only a blocking step can stop slowly.
                    let own = term.clone();
                    return Ok(term.spawn_blocking(move || app.stop_slowly(&own)).await?);
                }
                app.work(term).await;
                Ok(())
            }
        };
        match self.election.run_until(shutdown, work).await {
            Err(RunError::StillRunning) if self.fault == "stuck" => {
                println!("still running");
                if self.election.check_health(Duration::ZERO).is_err() {
                    println!("unhealthy");
                }
                std::future::pending().await
            }
            // The step has outlasted the second for which a shutdown waits, and the runtime waits for the rest.
            Err(RunError::StillRunning) if self.fault == "slow-stop" => Ok(()),
            ended => ended,
        }
    }

    /// Works while this process holds the lock, and waits for it again after a loss, until SIGTERM arrives.
    async fn work_under_lock(
        &self,
        name: &str,
        holder: &str,
        terminate: &mut Signal,
    ) -> Result<(), tenure_client::Error> {
        loop {
            let lease = tokio::select! {
                _ = terminate.recv() => return Ok(()),
                lease = self.client.lease(name).holder(holder).duration(self.duration).acquire() => lease?,
            };
            while let time = now()
                && lease.is_held()
            {
                println!("working {} {}", time.as_micros(), lease.token());
                tokio::select! {
                    _ = terminate.recv() => return lease.release().await,
                    () = sleep(*STEP) => {}
                }
            }
        }
    }

    async fn work(self, term: Term) {
        let fault_time = now() + Duration::from_millis(if self.fault == "full-heap" { 1000 } else { 300 });
        while self.step(&term) || self.fault == "stuck" {
            match self.fault.as_str() {
                "block" | "block-one" if now() > fault_time => thread::sleep(*STEP),
                "stuck" => thread::sleep(*STEP),
                "panic" if now() > fault_time => panic_during_step(term.token(), self.duration / 4).await,
                "full-heap" if now() > fault_time => fill_heap(),
                "close" => long_step(term.token(), self.duration / 5).await,
                _ => sleep(*STEP).await,
            }
        }
    }

    fn stop_slowly(&self, term: &Term) {
        while self.step(term) {
            thread::sleep(*STEP);
        }
        println!("stopping");
        thread::sleep(self.duration / 4);
    }

    /// Works if any query says that this process leads. Tells whether to continue.
    fn step(&self, term: &Term) -> bool {
        let time = now();
        if self.election.is_leader() || !term.is_cancelled() || term.is_leader() {
            println!("working {} {}", time.as_micros(), term.token());
        }
        !term.is_cancelled()
    }
}

/// Works for some time without any check.
async fn long_step(token: u64, length: Duration) {
    let end = now() + length;
    while now() < end {
        println!("working {} {token}", now().as_micros());
        sleep(*STEP).await;
    }
}

async fn panic_during_step(token: u64, length: Duration) {
    let end = now() + length;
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

/// Allocates until that fails, which aborts the process.
fn fill_heap() {
    const LIMIT: usize = 256 << 20;
    let limit = Some(LIMIT as u64);
    setrlimit(Resource::Data, Rlimit { current: limit, maximum: limit }).expect("a limit can be lowered");
    let blocks: Vec<_> = (0..=LIMIT >> 20).map(|_| Vec::<u8>::with_capacity(1 << 20)).collect();
    std::hint::black_box(blocks);
    panic!("the limit of the heap has no effect");
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().expect("the clock is after 1970")
}
