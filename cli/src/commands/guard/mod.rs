//! The `guard` command: ends the requests of local processes as soon as the kernel proves that they have died.
//!
//! This is not the watchdog of `tenure exec`, which is in `supervise/`. See docs/decisions/guard.md for the design.
//!
//! **Invariant**: only [`policy::Policy`] decides that a request is ended. The other files report to it, or obey it.

mod cluster;
mod connection;
#[cfg(target_os = "linux")]
mod descendants;
mod log;
mod policy;
#[cfg_attr(not(target_os = "linux"), path = "without_linux.rs")]
mod proof;
mod protocol;
mod socket;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rustix::process::Signal;
use tenure_client::{Client, clock::Readings};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};

use self::{
    cluster::Cluster,
    log::Log,
    policy::{Limits, Policy},
    protocol::Identity,
    socket::Socket,
};
use crate::{
    base::{clock, fail::Failed, text::parse_duration},
    process::signals::Signals,
};

/// The time that calls to the cluster may take after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
const LIMITS: Limits = Limits { requests_per_process: 10_000, requests: 100_000, paced_leases: 100_000 };

#[derive(clap::Args, Debug)]
pub(crate) struct GuardArgs {
    /// Unix socket to listen on; set TENURE_GUARD to the same path for the application
    #[arg(long, env = "TENURE_GUARD", value_name = "PATH")]
    socket: Option<PathBuf>,
    /// How long to wait after a process has died, so that its writes in flight can finish
    #[arg(long, value_parser = parse_duration, value_name = "DURATION", default_value = "0s")]
    delay: Duration,
}

/// The state that the tasks of a guard share.
struct Guard {
    policy: Mutex<Policy>,
    /// Signals that the policy may have requests to end.
    deaths: Notify,
    identity: Identity,
    log: Log,
    started: Readings,
}

impl Guard {
    fn policy(&self) -> MutexGuard<'_, Policy> {
        self.policy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> Duration {
        clock::since(self.started)
    }
}

pub(crate) async fn guard(client: &Client, args: GuardArgs) -> Result<(), Failed> {
    let Some(path) = args.socket.filter(|path| !path.as_os_str().is_empty()) else {
        return Err(Failed::Usage("the guard needs the path of its socket".into()).hint(
            "set TENURE_GUARD=/run/tenure-guard/guard.sock for the guard and the application, or pass --socket",
        ));
    };
    let boot = proof::boot_id().map_err(Failed::Usage)?;
    let mut signals = Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP])?;
    let socket = Socket::bind(&path).await?;
    let guard = Arc::new(Guard {
        policy: Mutex::new(Policy::new(args.delay, LIMITS)),
        deaths: Notify::new(),
        identity: Identity { boot, socket: socket.id().to_owned() },
        log: Log::start()?,
        started: clock::readings(),
    });
    guard.log.write(format!("listening on {}", path.display()));
    let cluster = Cluster::new(client.clone(), guard.log.clone());
    let mut calls = JoinSet::new();
    tokio::select! {
        _ = signals.next() => {}
        () = connection::accept(&socket, &guard) => {}
        () = cluster.stay_connected() => {}
        () = end_due_requests(&guard, &cluster, &mut calls) => {}
    }
    drop(socket);
    let _ = timeout(SHUTDOWN_TIMEOUT, calls.join_all()).await;
    guard.log.flush().await;
    Ok(())
}

/// Passes requests to the cluster when the policy says so. It never returns.
async fn end_due_requests(guard: &Arc<Guard>, cluster: &Cluster, calls: &mut JoinSet<()>) {
    loop {
        while calls.try_join_next().is_some() {}
        let due = guard.policy().take_due(guard.now());
        if !due.is_empty() {
            let guard = Arc::clone(guard);
            let cluster = cluster.clone();
            calls.spawn(async move {
                let count = due.len();
                let held = cluster.end(due).await;
                guard.policy().finish(count, held);
            });
        }
        let next = guard.policy().next_due();
        match next {
            Some(at) => tokio::select! {
                () = guard.deaths.notified() => {}
                () = sleep(at.saturating_sub(guard.now())) => {}
            },
            None => guard.deaths.notified().await,
        }
    }
}
