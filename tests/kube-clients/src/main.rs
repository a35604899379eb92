//! A candidate in an election, with one of the election crates for kube-rs:
//! `kube-candidate CRATE URL NAMESPACE LEASE HOLDER SECONDS`.
//!
//! It prints `LEADS FROM UNTIL` for each time span in which it leads by the rule of its crate, in microseconds since
//! 1970. It ends when its stdin is closed.

use std::time::{Duration, SystemTime};

use anyhow::bail;
use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use tokio::time::{sleep, timeout};

/// The time between two attempts, for the crates that leave the loop to their user.
const RETRY_PERIOD: Duration = Duration::from_millis(250);

struct Election {
    url: String,
    namespace: String,
    lease: String,
    holder: String,
    duration: Duration,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let Ok([library, url, namespace, lease, holder, seconds]) = <[String; 6]>::try_from(args) else {
        bail!("usage: kube-candidate CRATE URL NAMESPACE LEASE HOLDER SECONDS")
    };
    std::thread::spawn(|| {
        drop(std::io::read_to_string(std::io::stdin()));
        std::process::exit(0)
    });
    let election = Election { url, namespace, lease, holder, duration: Duration::from_secs(seconds.parse()?) };
    match library.as_str() {
        "kube-leader-election" => leader_election(election).await,
        "kubert" => kubert(election).await,
        "kube-lease-manager" => lease_manager(election).await,
        "kube-coordinate" => coordinate(election).await,
        other => bail!("{other} is none of the crates"),
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn leads(from: Duration, until: Duration) {
    if from < until {
        println!("LEADS {} {}", from.as_micros(), until.as_micros());
    }
}

/// Waits for the next multiple of the retry period, so that all candidates try at the same moment.
async fn next_attempt() {
    let passed = now().subsec_nanos() % RETRY_PERIOD.subsec_nanos();
    sleep(RETRY_PERIOD - Duration::from_nanos(passed.into())).await;
}

/// Reports the state of a crate that knows no deadline and only says whether it leads now.
async fn report(is_leading: impl Fn() -> bool) -> anyhow::Result<()> {
    loop {
        let from = is_leading().then(now);
        sleep(Duration::from_millis(20)).await;
        if let Some(from) = from.filter(|_| is_leading()) {
            leads(from, now());
        }
    }
}

/// Leads for the duration of the lease after each successful attempt.
async fn leader_election(Election { url, namespace, lease, holder, duration }: Election) -> anyhow::Result<()> {
    let client = kube4::Client::try_from(kube4::Config::new(url.parse()?))?;
    let params = LeaseLockParams { lease_name: lease, holder_id: holder.clone(), lease_ttl: duration };
    let lock = LeaseLock::new(client, &namespace, params);
    loop {
        next_attempt().await;
        let sent = now();
        match timeout(duration, lock.try_acquire_or_renew()).await {
            // A renewal of this crate names no holder, so a late one renews the hold of the next holder.
            Ok(Ok(LeaseLockResult::Acquired(lease))) => {
                if lease.spec.and_then(|spec| spec.holder_identity).as_ref() == Some(&holder) {
                    leads(now(), sent + duration);
                }
            }
            Ok(Ok(LeaseLockResult::NotAcquired(_))) => {}
            failed => eprintln!("{failed:?}"),
        }
    }
}

/// Leads until its claim expires. The lease must exist.
async fn kubert(Election { url, namespace, lease, holder, duration }: Election) -> anyhow::Result<()> {
    let client = kube1::Client::try_from(kube1::Config::new(url.parse()?))?;
    let params = kubert::lease::ClaimParams { lease_duration: duration, renew_grace_period: duration / 2 };
    let manager = loop {
        match kubert::LeaseManager::init(kube1::Api::namespaced(client.clone(), &namespace), &lease).await {
            Ok(manager) => break manager,
            Err(error) => eprintln!("{error:?}"),
        }
        next_attempt().await;
    };
    loop {
        match timeout(duration, manager.ensure_claimed(&holder, &params)).await {
            Ok(Ok(claim)) if claim.holder == holder => {
                leads(now(), Duration::from_micros(claim.expiry.timestamp_micros().try_into()?));
            }
            Ok(Ok(_)) => {}
            failed => eprintln!("{failed:?}"),
        }
        next_attempt().await;
    }
}

async fn lease_manager(Election { url, namespace, lease, holder, duration }: Election) -> anyhow::Result<()> {
    let client = kube5::Client::try_from(kube5::Config::new(url.parse()?))?;
    let manager = kube_lease_manager::LeaseManagerBuilder::new(client, lease)
        .with_namespace(namespace)
        .with_identity(holder)
        .with_duration(duration.as_secs())
        .with_grace(duration.as_secs() - 1);
    let (state, _task) = manager.build().await?.watch().await;
    report(|| *state.borrow()).await
}

async fn coordinate(Election { url, namespace, lease, holder, duration }: Election) -> anyhow::Result<()> {
    let client = kube2::Client::try_from(kube2::Config::new(url.parse()?))?;
    let config = kube_coordinate::Config {
        name: lease,
        namespace,
        identity: holder,
        manager: "kube-coordinate".to_owned(),
        lease_duration: duration,
        renew_deadline: Duration::from_millis(1_300),
        retry_period: Duration::from_secs(1),
        api_timeout: duration,
    };
    let elector = kube_coordinate::LeaderElector::spawn(config, client)?;
    let state = elector.state();
    report(|| state.borrow().is_leader()).await
}
