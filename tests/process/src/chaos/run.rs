//! One run of one scenario: a time without faults, the faults, and another time without faults. Then everything shuts
//! down and is judged.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tenure_checker::history::{Bounds, HistoryEvent, Meta};

use super::{
    Disks, Scenario, ScenarioContext, Setup,
    scenario_context::{Observers, host},
    store::Store,
    user::NAMESPACE,
    user_processes::{UserProcess, UserProcesses},
};
use crate::{
    Cluster, Settings, api, binaries,
    clock::{self, Rng},
    disk::{self, Mount},
    faketime::Faketime,
    history::History,
    netns::{Net, Place},
    proxy::Proxy,
    wait::soon,
    watcher::Watcher,
};

/// The smallest number of operations a second that counts as service without faults. Three users usually reach
/// hundreds.
const MIN_CALM_RATE: u64 = 20;
/// The longest time in which that rate must be reached.
const CALM_TIMEOUT: Duration = Duration::from_secs(60);

/// The plan of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The seed of the choices of harness and users. The machine makes choices of its own.
    pub seed: u64,
    /// The time for which faults happen, in seconds.
    pub seconds: u64,
    /// The number of replicas.
    pub replicas: u64,
    /// The round trip between replicas, in milliseconds.
    pub round_trip_ms: u16,
    /// The process that owns the hosts. `None`: there are no hosts, and everything runs on loopback.
    pub owner: Option<u32>,
}

impl Plan {
    /// Returns the command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        let Self { scenario, seed, seconds, replicas, round_trip_ms, .. } = self;
        format!(
            "tests/run chaos run {} --seed {seed} --seconds {seconds} --replicas {replicas} --round-trip-ms {round_trip_ms}",
            scenario.name
        )
    }
}

/// The result of a run, which prints as one line.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of operations, including those of unknown outcome.
    pub operations: usize,
    /// The number of operations of unknown outcome.
    pub unknown: usize,
    /// The operations served a second before, during and after the faults.
    pub rates: [u64; 3],
    /// The number of recorded faults.
    pub faults: usize,
    /// The number of changes of the raft leader.
    pub elections: usize,
    /// The number of keepers that lost their lease.
    pub losses: usize,
    /// The number of things that the checker looked at.
    pub checks: u64,
    /// The number of violations that the checker found.
    pub violations: u64,
    /// Further faults of the run, each of which fails it.
    pub wrong: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            operations,
            unknown,
            rates: [before, meanwhile, after],
            faults,
            elections,
            losses,
            checks,
            violations,
            wrong,
        } = self;
        write!(
            f,
            "operations={operations} unknown={unknown} before={before}/s meanwhile={meanwhile}/s after={after}/s faults={faults} elections={elections} \
             lost={losses} checks={checks} violations={violations}"
        )?;
        if !wrong.is_empty() {
            write!(f, " wrong={}", wrong.len())?;
        }
        write!(f, " {}", if self.passed() { "PASSED" } else { "FAILED" })
    }
}

impl Summary {
    /// Tells whether nothing was violated and the run was long enough to show something.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.violations == 0 && self.wrong.is_empty()
    }
}

/// Runs a scenario. An error that keeps the run from being judged is part of the summary, and fails the run.
pub async fn run(plan: Plan) -> Summary {
    let mut summary = Summary::default();
    let mut setup = Setup::usual(plan.replicas);
    (plan.scenario.prepare)(&mut setup);
    let history = Arc::new(History::about(meta(&plan, &setup)));
    if let Err(error) = attempt(plan, setup, &history, &mut summary).await {
        summary.wrong.push(format!("{error:#}"));
    }
    // The history of a run that broke off may show the reason.
    match history.verdict(!summary.wrong.is_empty()) {
        Ok(report) => {
            (summary.operations, summary.unknown, summary.faults) = (report.operations, report.unknown, report.faults);
            (summary.checks, summary.violations) = (report.checked(), report.violations());
            summary.wrong.extend(
                report
                    .described_violations()
                    .take(3)
                    .map(|(id, violation)| format!("{id} {}: {}", violation.lease, violation.text)),
            );
        }
        Err(error) => summary.wrong.push(format!("{error:#}")),
    }
    std::fs::remove_dir_all(disks(std::process::id())).ok();
    summary
}

const DISKS: &str = "chaos-disks-";

/// Returns the folder with the disks of a harness.
fn disks(owner: u32) -> PathBuf {
    binaries::scratch().join(format!("{DISKS}{owner}"))
}

/// Unmounts and removes the disks of harnesses that are gone.
pub(super) fn sweep() {
    for entry in std::fs::read_dir(binaries::scratch()).into_iter().flatten().filter_map(Result::ok) {
        let name = entry.file_name().into_string().unwrap_or_default();
        if name.strip_prefix(DISKS).is_some_and(|owner| std::fs::metadata(format!("/proc/{owner}")).is_err()) {
            disk::unmount_all(&entry.path());
            std::fs::remove_dir_all(entry.path()).ok();
        }
    }
}

async fn attempt(plan: Plan, setup: Setup, history: &Arc<History>, summary: &mut Summary) -> anyhow::Result<()> {
    let (mut context, _store) = build(plan, setup, history).await?;
    if let Err(error) = exercise(&mut context, history, summary).await {
        // The watchers have recorded the effects of calls that are only in the journals so far. Without those calls,
        // the checker would report each effect as a violation.
        if let Err(unread) = context.users.abort() {
            summary.wrong.push(format!("the journals are incomplete, so violations may be false: {unread:#}"));
        }
        return Err(error);
    }
    let ScenarioContext { cluster, users, .. } = context;
    drop(users);
    cluster.passed()
}

/// Runs the users before, during and after the faults, and then shuts everything down.
async fn exercise(context: &mut ScenarioContext, history: &Arc<History>, summary: &mut Summary) -> anyhow::Result<()> {
    let plan = context.plan;
    let start = context.cluster.api().grant(api::acquire(NAMESPACE, "first", "harness", 1_000)).await?.revision;
    let mut watchers: Vec<Watcher> =
        (0..2).map(|at| Watcher::recorded(&context.cluster.apis(), at, NAMESPACE, start, history)).collect();
    context.users.start()?;
    summary.rates[0] = serve_without_faults(context, Duration::from_secs(2)).await.context("before")?;

    let begun = clock::now();
    context.until = begun + clock::nanos(Duration::from_secs(plan.seconds));
    (plan.scenario.act)(context).await.with_context(|| format!("while {}", plan.scenario.what))?;
    context.users.read()?;
    let (passed, served) = (clock::since(begun).as_secs().max(1), context.users.served(begun, u64::MAX) as u64);
    summary.rates[1] = served / passed;
    if served < plan.scenario.floor * plan.seconds {
        summary
            .wrong
            .push(format!("{served} operations were served while {}: too few to show anything", plan.scenario.what));
    }

    heal(context).await.context("healing")?;
    context.history.record(HistoryEvent::Calm);
    summary.rates[2] = serve_without_faults(context, Duration::from_secs(3)).await.context("after")?;

    context.users.stop().await?;
    summary.elections = context.observers.changes();
    summary.losses = context.users.losses.len();
    if plan.scenario.keeps && summary.losses > 0 {
        summary
            .wrong
            .push(format!("{} keepers lost their leases, the first: {}", summary.losses, context.users.losses[0].1));
    }
    history.replicas(&context.cluster.settled().await?);
    let at = usize::try_from(context.rng.below(context.cluster.replicas.len() as u64))?;
    let reader = context.cluster.replicas[at].api.clone();
    history.read_all(&reader, NAMESPACE).await?;
    let end = history.witness(&reader, NAMESPACE, start).await?;
    for watcher in &mut watchers {
        watcher.reached(end).await?;
    }
    for watcher in watchers {
        watcher.stop().await?;
    }
    context.observers = Observers::default();
    shut_down(context, summary).await
}

fn meta(plan: &Plan, setup: &Setup) -> Meta {
    // These bounds are far beyond anything that was ever seen, because the machine may be busy.
    let bounds = Bounds {
        first_write: Some(20_000),
        expiry: Some(6_000),
        expiry_per_disturbance: Some(5_000),
        hand_over: Some(6_000),
        mass_expiry: Some(20_000),
        ..Bounds::default()
    };
    Meta {
        name: format!("chaos-{}-{}", plan.scenario.name, plan.replicas),
        seed: plan.seed,
        clocks_within_promise: setup.clocks_within_promise,
        doubt_lag_ms: 1,
        bounds,
        ..Meta::default()
    }
}

async fn build(plan: Plan, setup: Setup, history: &Arc<History>) -> anyhow::Result<(ScenarioContext, Store)> {
    let mut rng = Rng::of(plan.seed);
    let ids = 1..=setup.replicas + setup.spares;
    let mut hosts: Vec<(String, u8)> = ids.clone().map(|id| (host(id), u8::try_from(id).unwrap_or(0))).collect();
    hosts.extend((1..=setup.users).map(|number| (format!("u{number}"), 100 + u8::try_from(number).unwrap_or(0))));
    let net = plan.owner.map(|owner| Net::new(owner, &hosts, plan.round_trip_ms)).transpose()?;
    let place = |name: &str| net.as_ref().map_or_else(|| Ok(Place::default()), |net| net.place(name));
    let own_ip = net.as_ref().map_or(Place::default().ip, Net::own_ip);

    let places = ids.map(|id| place(&host(id))).collect::<anyhow::Result<Vec<_>>>()?;
    let mut peer_proxies = Vec::new();
    if setup.peer_proxies {
        ensure!(net.is_some(), "proxies between replicas need hosts, whose addresses are known beforehand");
        for place in places.iter().take(usize::try_from(setup.replicas)?) {
            peer_proxies.push(Proxy::start_at(own_ip, &format!("{}:7401", place.ip)).await?);
        }
    }
    let name = format!("chaos-{}", plan.scenario.name);
    let mounts = mounts(&setup)?;
    let settings = Settings {
        replicas: setup.replicas,
        min_duration: "100ms",
        snapshot_log_bytes: setup.snapshot_log_bytes,
        data_dirs: mounts.iter().map(|mount| mount.path.join("data")).collect(),
        places,
        peers: peer_proxies.iter().map(|proxy| proxy.addr.clone()).collect(),
        ..Settings::failovers()
    };
    let mut cluster = Cluster::prepare(&name, settings)?;
    let (mut faketimes, dir) = (Vec::new(), cluster.dir().to_owned());
    if let Some(jumps) = setup.faketime {
        for replica in &mut cluster.replicas {
            let faketime = Faketime::new(&dir, &host(replica.id))?;
            if let Some(rate) = setup.rates.get(faketimes.len() % setup.rates.len().max(1)) {
                faketime.rate(*rate)?;
            }
            replica.env = faketime.env(jumps);
            faketimes.push(faketime);
        }
    }
    cluster.start_all().await?;

    let store = Store::start(own_ip, history).await?;
    let mut client_proxies = Vec::new();
    if setup.client_proxies {
        for replica in &cluster.replicas {
            client_proxies.push(Proxy::start_at(own_ip, &replica.client.addr()).await?);
        }
    }
    let direct = cluster.replicas.iter().map(|replica| replica.client.addr());
    let endpoints: Vec<String> = if setup.client_proxies {
        client_proxies.iter().map(|proxy| proxy.addr.clone()).collect()
    } else {
        direct.collect()
    };
    let mut users = Vec::new();
    for number in 1..=setup.users {
        let orders = setup.orders(usize::try_from(number - 1)?, rng.bits(), endpoints.clone(), store.addr.clone());
        let mut user = UserProcess::new(number, place(&format!("u{number}"))?, &dir, orders);
        if let Some(jumps) = setup.faketime {
            let faketime = Faketime::new(&dir, &user.name)?;
            user.env = faketime.env(jumps);
            faketimes.push(faketime);
        }
        users.push(user);
    }
    let mut observers = Observers::default();
    for replica in &cluster.replicas {
        observers.watch(replica.id, replica.api.clone(), history);
    }
    let users = UserProcesses::new(history, users);
    let history = Arc::clone(history);
    let context = ScenarioContext {
        plan,
        setup,
        cluster,
        users,
        net,
        peer_proxies,
        client_proxies,
        faketimes,
        mounts,
        history,
        rng,
        until: u64::MAX,
        observers,
    };
    Ok((context, store))
}

fn mounts(setup: &Setup) -> anyhow::Result<Vec<Mount>> {
    let folder = disks(std::process::id());
    let names: Vec<String> = (1..=setup.replicas).map(|id| format!("disk-{id}")).collect();
    match setup.disks {
        Disks::Folders => Ok(Vec::new()),
        Disks::Small(mib) => names.iter().map(|name| Mount::tmpfs(&folder, name, mib)).collect(),
        Disks::Own(mib) => {
            std::fs::create_dir_all(&folder)?;
            names.iter().map(|name| Mount::ext4(&folder, name, mib)).collect()
        }
    }
}

/// Waits until enough operations were served to show that everything works. Returns the rate a second.
async fn serve_without_faults(context: &mut ScenarioContext, least: Duration) -> anyhow::Result<u64> {
    let begun = clock::now();
    context.pass(least).await?;
    loop {
        let served = context.users.served(begun, u64::MAX) as u64;
        if served >= MIN_CALM_RATE * least.as_secs() {
            return Ok(served * 1_000 / u64::try_from(clock::since(begun).as_millis())?.max(1));
        }
        ensure!(
            clock::since(begun) < CALM_TIMEOUT,
            "{served} operations were served in {CALM_TIMEOUT:?}: too few to show anything"
        );
        context.pass(Duration::from_millis(200)).await?;
    }
}

/// Ends every fault that the scenario may have left.
async fn heal(context: &mut ScenarioContext) -> anyhow::Result<()> {
    if let Some(net) = &context.net {
        net.mend_all()?;
    }
    for proxy in context.peer_proxies.iter().chain(&context.client_proxies) {
        proxy.cut(false);
        proxy.cut_answers(false);
        proxy.delay_answers(Duration::ZERO);
        proxy.delay_requests(Duration::ZERO);
    }
    for replica in context.cluster.replicas.iter().filter(|replica| replica.running()) {
        replica.signal(Signal::CONT)?;
    }
    for user in &context.users.processes {
        user.signal(Signal::CONT).ok();
    }
    context.restart_what_ended().await?;
    context.cluster.start_all().await?;
    context.users.start()
}

/// Shuts all replicas down in an orderly way, and checks their directories.
async fn shut_down(context: &mut ScenarioContext, summary: &mut Summary) -> anyhow::Result<()> {
    for replica in &context.cluster.replicas {
        replica.signal(Signal::TERM)?;
    }
    for replica in &mut context.cluster.replicas {
        let status = replica.exited().await?;
        if !status.success() {
            summary.wrong.push(format!("replica {} ended with {status} after SIGTERM", replica.id));
        }
    }
    for replica in &context.cluster.replicas {
        let dir: PathBuf = replica.data_dir.clone();
        let output =
            tokio::process::Command::new(binaries::tenured()?).args(["check", "--data-dir"]).arg(&dir).output();
        let output = soon(output).await.context("tenured check does not end")??;
        if !output.status.success() {
            summary.wrong.push(format!("replica {}: {}", replica.id, String::from_utf8_lossy(&output.stdout)));
        }
    }
    Ok(())
}
