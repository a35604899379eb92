//! `tenure-bench` puts load on a cluster of Tenure or etcd and prints the results. It checks every answer, and a wrong
//! one ends the run with an error.
//!
//! It has no limits for times: people and programs compare the results.

#![warn(clippy::print_stdout, clippy::print_stderr, reason = "these macros panic at a closed pipe")]

mod against;
mod apiserver;
mod cli;
mod clock;
mod cluster;
mod cluster_factory;
mod compare;
mod connect;
mod etcd;
mod exclusive;
mod jobs;
mod load;
mod report;
mod scenario;
mod sdk;
mod shards;
mod sharing;
mod storm;
mod tenure;
mod turns;
mod usage;

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Parser as _;
use tenure_text::outln;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::LocalSet,
};

use crate::{
    cli::{Args, Command, Setup},
    cluster::{Binaries, Cluster, Target},
    cluster_factory::ClusterFactory,
    load::Plan,
    report::{Figure, Goal, Quantity},
    scenario::{
        Case, Fanout, Kills, Size, Succession,
        kube::{self, Kube},
        terms::Terms,
    },
    tenure::{contend::Claim, kube::Format},
    turns::Side,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WARM_UP: Duration = Duration::from_secs(1);
/// The upper limit for numbers of clients, streams and repetitions.
const MAX_COUNT: usize = 10_000;

fn main() -> anyhow::Result<std::process::ExitCode> {
    let args = Args::parse();
    // One thread is enough, and the load generator shares the machine with the replicas.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        // Handled, so that the replicas that were started are stopped in any case.
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            done = run(args) => done,
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })?;
    Ok(tenure_text::print::exit_code("tenure-bench", std::process::ExitCode::SUCCESS))
}

async fn run(Args { setup, command }: Args) -> anyhow::Result<()> {
    if let Command::Holders { lease_ms, .. } | Command::Succession { lease_ms, .. } = command
        && setup.target.contains(&Target::Etcd)
    {
        ensure!(
            lease_ms >= 2_000 && lease_ms.is_multiple_of(1_000),
            "--lease-ms must be whole seconds for etcd, and at least 2000"
        );
    }
    let kube = matches!(command, Command::Kube { .. } | Command::Http { .. });
    let own = kube
        || matches!(
            command,
            Command::Reconnect { .. }
                | Command::Endurance { .. }
                | Command::Holders { .. }
                | Command::Overload { .. }
                | Command::Succession { .. }
                | Command::Terms { .. }
        );
    let binaries = Binaries {
        tenured: setup.tenured_bin.clone(),
        etcd: setup.etcd_bin.clone(),
        dir: setup.data_dir.clone(),
        certificates: None,
        kube,
        settings: String::new(),
        listen: "",
        round_trip: setup.round_trip.unwrap_or_default(),
        peer_proxies: false,
    };
    let factory = ClusterFactory {
        start: setup.start || setup.secure || setup.round_trip.is_some() || own,
        endpoints: setup.tls.addresses(&setup.endpoints)?,
        binaries: if setup.secure { binaries.secured()? } else { binaries },
    };
    let (time, rate) = (Duration::from_secs(setup.seconds), setup.rate.map(f64::from));
    let plan = Plan { warm_up: WARM_UP, time, rate, count_system_calls: true };
    match command {
        Command::Compare(compare) => compare.run(&factory, setup.seconds, setup.rounds, setup.round_trip).await,
        Command::Hold(hold) => hold.run(setup.target[0], &setup.endpoints).await,
        Command::Victim(victim) => victim.run(setup.target[0], &setup.endpoints).await,
        Command::Against(against) => against.run(&factory.binaries, plan, setup.json).await,
        Command::KubeApiserver(apiserver) => apiserver.run(&factory.binaries, plan, setup.json).await,
        Command::Sharing(sharing) => sharing.run(&cluster_for_sdk(&factory, &setup).await?, plan, setup.json).await,
        Command::Jobs(jobs) => {
            check_for_sdk(&setup)?;
            jobs.run(&factory.binaries, setup.json).await
        }
        Command::Shards(shards) => {
            check_for_sdk(&setup)?;
            shards.run(&factory.binaries, setup.json).await
        }
        Command::Handover { .. } | Command::Takeover { .. } | Command::Keep { .. } | Command::Sdk => {
            for command in one_by_one(command) {
                through_sdk(command, &factory, &setup).await?;
            }
            Ok(())
        }
        other => {
            let pairs = if let Command::Kube { pairs, .. } = other { pairs.max(setup.rounds) } else { 1 };
            for case in cases(other)? {
                if let Case::Kube(Kube::Renew { clients, .. }) = case {
                    both_formats(clients, pairs, &factory.binaries, plan, &setup).await?;
                    continue;
                }
                let factory = ClusterFactory { binaries: case.needs(&factory.binaries)?, ..factory.clone() };
                for _ in 0..setup.rounds {
                    for target in setup.target.iter().filter(|target| case.is_for(**target)) {
                        let mut cluster = factory.cluster(*target).await?;
                        show(&case.run(&mut cluster, plan).await?, &setup);
                    }
                }
            }
            Ok(())
        }
    }
}

/// Measures renewals by PUT in protobuf and in JSON, in turns.
async fn both_formats(
    clients: usize,
    pairs: u32,
    binaries: &Binaries,
    plan: Plan,
    setup: &Setup,
) -> anyhow::Result<()> {
    let sides = [Format::Protobuf, Format::Json].map(|format| Side {
        name: format.name().to_owned(),
        binaries: binaries.clone(),
        case: Case::Kube(Kube::Renew { clients, format }),
    });
    let what = format!("Kubernetes PUT, clients: {clients}");
    let turns = turns::on_new_clusters(what, &sides, pairs, plan, |figure| show(figure, setup)).await?;
    turns.print(&[Quantity::RATE.with(Goal::RatioAtLeast(1.0)), Quantity::P50, Quantity::CPU], setup.json);
    Ok(())
}

fn show(figure: &Figure, setup: &Setup) {
    if setup.json { outln!("{}", figure.json()) } else { outln!("{}", figure.line()) }
}

fn within(what: &str, value: usize, max: usize) -> anyhow::Result<()> {
    ensure!((1..=max).contains(&value), "{what} must be 1 to {max}, not {value}");
    Ok(())
}

fn all_within(what: &str, values: &[usize], max: usize) -> anyhow::Result<()> {
    values.iter().try_for_each(|value| within(what, *value, max))
}

/// Returns the cases that a command measures.
fn cases(command: Command) -> anyhow::Result<Vec<Case>> {
    match command {
        Command::Renew { streams, connections, leases, unary } => {
            all_within("--streams", &streams, MAX_COUNT)?;
            within("--connections", connections, MAX_COUNT)?;
            all_within("--leases", &leases, MAX_COUNT)?;
            if unary {
                ensure!(leases == [1], "--unary renews one lease at a time");
                return Ok(streams.into_iter().map(|clients| Case::RenewUnary { clients, connections }).collect());
            }
            let of = |streams| leases.iter().map(move |leases| Case::Renew { streams, connections, leases: *leases });
            Ok(streams.into_iter().flat_map(of).collect())
        }
        Command::Terms { leaders, lease_ms, faults, times } => {
            within("--leaders", leaders, MAX_COUNT)?;
            within("--times", times, MAX_COUNT)?;
            let lease = Duration::from_millis(lease_ms);
            Ok(faults.into_iter().map(|fault| Case::Terms(Terms { leaders, lease, fault, times })).collect())
        }
        Command::KeepAlive { streams, connections } => {
            all_within("--streams", &streams, MAX_COUNT)?;
            within("--connections", connections, MAX_COUNT)?;
            Ok(streams.into_iter().map(|streams| Case::KeepAlive { streams, connections }).collect())
        }
        Command::Pair { clients, connections } => {
            all_within("--clients", &clients, MAX_COUNT)?;
            within("--connections", connections, MAX_COUNT)?;
            Ok(clients.into_iter().map(|clients| Case::Pair { clients, connections }).collect())
        }
        Command::Contend { waiters, connections, unclaimed, claim_first } => {
            all_within("--waiters", &waiters, MAX_COUNT)?;
            within("--connections", connections, MAX_COUNT)?;
            let claim = match (claim_first, unclaimed) {
                (true, _) => Claim::First,
                (_, true) => Claim::Never,
                _ => Claim::IfLate,
            };
            Ok(waiters.into_iter().map(|waiters| Case::Contend { waiters, connections, claim }).collect())
        }
        Command::Reconnect { clients, lease_ms, no_standby, learners } => {
            within("--clients", clients, 200_000)?;
            let (lease, learners) = (Duration::from_millis(lease_ms), learners.into());
            Ok(vec![Case::Reconnect(scenario::reconnect::Reconnect { clients, lease, standby: !no_standby, learners })])
        }
        Command::Overload { clients, lease_ms, stall_ms, cpu } => {
            use scenario::overload::{Event, Overload};
            within("--clients", clients, 100_000)?;
            ensure!((0.1..=100.0).contains(&cpu), "--cpu must be 0.1 to 100, not {cpu}");
            let event = stall_ms.map_or(Event::Shortage, |ms| Event::Stall { cpu, time: Duration::from_millis(ms) });
            Ok(vec![Case::Overload(Overload { nodes: clients, lease: Duration::from_millis(lease_ms), event })])
        }
        Command::Endurance { minutes, clients, connections } => {
            ensure!((0.01..=1_440.0).contains(&minutes), "--minutes must be 0.01 to 1440, not {minutes}");
            within("--clients", clients, MAX_COUNT)?;
            within("--connections", connections, MAX_COUNT)?;
            Ok(vec![Case::Endurance { clients, connections, time: Duration::from_secs_f64(minutes * 60.0) }])
        }
        Command::Holders { clients, most, lease_ms } => {
            within("--clients", clients, 100_000)?;
            let lease = Duration::from_millis(lease_ms);
            Ok(vec![if most {
                Case::MostHolders { most: clients, lease }
            } else {
                Case::Holders { count: clients, lease }
            }])
        }
        Command::Succession { kills: Some(count), lease_ms, .. } => {
            within("--kills", count, MAX_COUNT)?;
            Ok(vec![Case::Kills(Kills { count, lease: Duration::from_millis(lease_ms) })])
        }
        Command::Succession { elections, lease_ms, require_leader, kills: None } => {
            within("--elections", elections, 1_000)?;
            let lease = Duration::from_millis(lease_ms);
            let case = |partition| Case::Succession(Succession { elections, lease, partition, require_leader });
            Ok(vec![case(false), case(true)])
        }
        Command::Idle => Ok(vec![Case::Idle]),
        Command::Failover { times } => Ok(vec![Case::Failover { times }]),
        Command::Transfer { times } => Ok(vec![Case::Transfer { times }]),
        Command::Expiry { times } => Ok(vec![Case::Expiry { times }]),
        Command::MassExpiry { leases } => Ok(vec![Case::Mass { leases }]),
        Command::Storm { leases } => Ok(vec![Case::Storm { leases }]),
        Command::Million { leases, every_seconds, minutes } => {
            ensure!(leases >= 1_000, "--leases must be 1,000 or more, not {leases}");
            let (every, steady) = (Duration::from_secs(every_seconds.max(1)), Duration::from_secs(minutes * 60));
            Ok(vec![Case::Million(Size { leases, every, steady, until_snapshots: true })])
        }
        Command::Restart { leases } => Ok(vec![Case::Restart { leases }]),
        Command::Watch { watchers, of_everything, changes } => {
            let of = |watchers| Case::Fanout(Fanout { watchers, of_everything, rate: changes.max(1) });
            Ok(watchers.into_iter().map(of).collect())
        }
        Command::Reads { leases } => {
            leases.iter().try_for_each(|leases| within("--leases", *leases, 10_000_000))?;
            Ok(leases.into_iter().map(|leases| Case::Reads { leases }).collect())
        }
        Command::Kube { clients, watchers, leases, .. } => {
            all_within("--clients", &clients, 4_000)?;
            all_within("--watchers", &watchers, 1_000)?;
            all_within("--leases", &leases, 1_000_000)?;
            let renewals = clients.into_iter().flat_map(|clients| {
                // JSON is measured in turns with it.
                let put = Case::Kube(Kube::Renew { clients, format: Format::Protobuf });
                let grpc = Case::Renew { streams: clients, connections: kube::CONNECTIONS, leases: 1 };
                [put, grpc]
            });
            let watches = watchers.into_iter().map(|watchers| Case::Kube(Kube::Watch { watchers }));
            let lists = leases.into_iter().map(|leases| Case::Kube(Kube::List { leases }));
            Ok(renewals.chain(watches).chain(lists).collect())
        }
        Command::Http { clients } => {
            all_within("--clients", &clients, 4_000)?;
            let grpc = |streams| Case::Renew { streams, connections: streams, leases: 1 };
            Ok(clients.into_iter().flat_map(|clients| [Case::Kube(Kube::Http { clients }), grpc(clients)]).collect())
        }
        other => unreachable!("not a case: {other:?}"),
    }
}

fn one_by_one(command: Command) -> Vec<Command> {
    match command {
        Command::Sdk => vec![
            Command::Handover { waiters: vec![1, 16, 64], rounds_each: 300 },
            Command::Takeover { lease_ms: 1_000, elections: 10, rounds_each: 20 },
            Command::Keep { leases: 10_000, lease_ms: 10_000 },
        ],
        one => vec![one],
    }
}

fn check_for_sdk(setup: &Setup) -> anyhow::Result<()> {
    ensure!(setup.target == [Target::Tenure], "this command measures Tenure's SDK, so --target must be tenure");
    ensure!(!setup.secure, "this command measures the SDK without TLS, so omit --secure");
    Ok(())
}

async fn cluster_for_sdk(factory: &ClusterFactory, setup: &Setup) -> anyhow::Result<Cluster> {
    check_for_sdk(setup)?;
    factory.cluster(Target::Tenure).await
}

async fn through_sdk(command: Command, factory: &ClusterFactory, setup: &Setup) -> anyhow::Result<()> {
    let cluster = cluster_for_sdk(factory, setup).await?;
    let endpoints: Vec<String> = cluster.endpoints().into_iter().map(|address| address.at).collect();
    match command {
        Command::Handover { waiters, rounds_each } => {
            within("--rounds-each", rounds_each, MAX_COUNT)?;
            all_within("--waiters", &waiters, 1_000)?;
            for waiters in waiters {
                show(&sdk::handover::handovers(&endpoints, waiters, rounds_each).await?, setup);
            }
        }
        Command::Takeover { lease_ms, elections, rounds_each } => {
            within("--elections", elections, 1_000)?;
            within("--rounds-each", rounds_each, MAX_COUNT)?;
            show(
                &sdk::handover::takeovers(&endpoints, Duration::from_millis(lease_ms), elections, rounds_each).await?,
                setup,
            );
        }
        Command::Keep { leases, lease_ms } => {
            within("--leases", leases, 1_000_000)?;
            // Every lease is renewed several times in this time.
            let (duration, least) = (Duration::from_millis(lease_ms), Duration::from_millis(lease_ms) * 2);
            let time = Duration::from_secs(setup.seconds).max(least);
            show(&sdk::keep::keep(&endpoints, leases, duration, time, &cluster.pids()).await?, setup);
        }
        other => unreachable!("not of the SDK: {other:?}"),
    }
    Ok(())
}
