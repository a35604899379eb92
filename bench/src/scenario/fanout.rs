//! Watches with many clients, most of which get only a small part of the changes. Measures how late the changes arrive,
//! and how much the watches slow down renewals.
//!
//! The lateness of a change is the time from before it was requested until a watcher has it. Every watcher must get
//! every change of its namespace once and in order.

use std::{cell::RefCell, collections::HashMap, rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use tenure_proto::v1::{AcquireRequest, ReleaseRequest, release_response::Outcome};
use tenure_text::errln;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::{LONG, steady};
use crate::{
    clock::{self, Moment},
    cluster::{Cluster, Target},
    connect, etcd,
    load::{Op, Plan, Running, histogram, nanos},
    report::Figure,
    storm::in_flight,
    tenure,
};

const NAMESPACES: usize = 1_000;
const NAME: &str = "watched";
const CONNECTIONS: usize = 16;
/// The number of clients that make changes.
const CHANGERS: usize = 50;
const RENEWERS: usize = 64;
/// The number of watches that are opened at the same time.
const MAX_OPENING: usize = 100;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of this scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Fanout {
    /// The number of clients that watch one of a thousand namespaces.
    pub(crate) watchers: usize,
    /// The number of clients that watch all namespaces.
    pub(crate) of_everything: usize,
    /// The number of changes per second.
    pub(crate) rate: u32,
}

#[derive(Default)]
struct Shared {
    /// The time at which each change was requested, by its revision.
    changes: RefCell<HashMap<u64, Moment>>,
    /// The number of changes in each namespace.
    counts: RefCell<Vec<u64>>,
    /// The revisions that watchers received, with the times.
    deliveries: RefCell<Vec<(u64, Moment)>>,
}

pub(super) async fn run(what: String, cluster: &Cluster, size: Fanout, plan: Plan) -> anyhow::Result<Figure> {
    let channels = connect::channels(&cluster.endpoints(), CONNECTIONS).await?;
    let shared = Rc::new(Shared { counts: RefCell::new(vec![0; NAMESPACES]), ..Default::default() });
    let mut changers = changers(cluster.target, &channels, &shared);
    // Creates all leases first, so that one call is one change afterwards.
    for changer in &mut changers {
        for _ in 0..2 * NAMESPACES / CHANGERS {
            changer.once().await?;
        }
    }
    let without = phase(cluster, &channels, changers, size, plan).await?;
    shared.changes.take();
    shared.counts.replace(vec![0; NAMESPACES]);
    let mut watchers = watchers(cluster.target, &channels, size, &shared).await?;
    errln!("  {} watchers; {:.0} renewals a second without them", watchers.len(), without.renewals_per_second);
    let changers = self::changers(cluster.target, &channels, &shared);
    let with = tokio::select! {
        with = phase(cluster, &channels, changers, size, plan) => with?,
        Some(ended) = watchers.join_next() => anyhow::bail!("a watch has ended: {ended:?}"),
    };
    let expected = {
        let counts = shared.counts.borrow();
        let all: u64 = counts.iter().sum();
        (0..size.watchers).map(|n| counts[n % NAMESPACES]).sum::<u64>() + all * size.of_everything as u64
    };
    let (begun, delivered) = (clock::now(), || shared.deliveries.borrow().len() as u64);
    while delivered() < expected {
        ensure!(begun.passed() < DELIVERY_TIMEOUT, "the watchers received {} of {expected} changes", delivered());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    watchers.shutdown().await;
    ensure!(delivered() == expected, "the watchers received {} of {expected} changes", delivered());
    let (changes, mut behind) = (shared.changes.borrow(), histogram()?);
    for (revision, arrived) in shared.deliveries.borrow().iter() {
        let asked = changes
            .get(revision)
            .with_context(|| format!("a watcher received revision {revision}, which no client created"))?;
        behind.record(nanos(asked.until(*arrived))?)?;
    }
    // The latency of this result is the lateness of the changes.
    let mut figure = Figure::of_times(what, cluster.target, behind);
    figure.values.extend([
        ("changes_per_second", with.changes_per_second),
        ("news_per_second", expected as f64 / with.time.as_secs_f64()),
        ("renewals_per_second_without", without.renewals_per_second),
        ("renewals_per_second_with", with.renewals_per_second),
        ("renewals_kept", with.renewals_per_second / without.renewals_per_second),
    ]);
    Ok(figure)
}

struct Phase {
    time: Duration,
    changes_per_second: f64,
    renewals_per_second: f64,
}

/// Makes changes at their rate, and renews as fast as possible.
async fn phase(
    cluster: &Cluster,
    channels: &[Channel],
    changers: Vec<Changer>,
    size: Fanout,
    plan: Plan,
) -> anyhow::Result<Phase> {
    let mut renewals = steady::renewals(cluster.target, channels, RENEWERS, 1, None).await?;
    let mut changes = Running::start(changers, Some(f64::from(size.rate)))?;
    let begun = changes.begin();
    renewals.on_until(changes.on_for(plan.warm_up)).await??;
    let counting = renewals.begin();
    renewals.on_until(changes.on_for(plan.time)).await??;
    let renewals_per_second = renewals.take()?.len() as f64 / counting.passed().as_secs_f64();
    let (time, changed) = (begun.passed(), changes.take()?.len());
    changes.end().await?;
    renewals.end().await?;
    Ok(Phase { time, changes_per_second: changed as f64 / time.as_secs_f64(), renewals_per_second })
}

/// A client that changes one lease after the other in its own namespaces.
struct Changer {
    target: Target,
    channel: Channel,
    shared: Rc<Shared>,
    namespaces: Vec<usize>,
    next: usize,
    /// The token of the lease in each namespace, while it is held.
    tokens: Vec<Option<u64>>,
}

fn changers(target: Target, channels: &[Channel], shared: &Rc<Shared>) -> Vec<Changer> {
    let changer = |n: usize| {
        let namespaces: Vec<usize> = (n..NAMESPACES).step_by(CHANGERS).collect();
        let tokens = vec![None; namespaces.len()];
        Changer {
            target,
            channel: channels[n % channels.len()].clone(),
            shared: Rc::clone(shared),
            namespaces,
            next: 0,
            tokens,
        }
    };
    (0..CHANGERS).map(changer).collect()
}

fn name_of(namespace: usize) -> String {
    format!("fan-{namespace:03}")
}

impl Changer {
    /// Acquires or releases a lease, and returns the revision of the change.
    async fn on_tenure(&mut self, at: usize) -> anyhow::Result<u64> {
        let (mut client, namespace) = (tenure::Client::new(self.channel.clone()), name_of(self.namespaces[at]));
        if let Some(token) = self.tokens[at].take() {
            let request = ReleaseRequest { namespace, name: NAME.to_owned(), token, ..Default::default() };
            let released = client.release(request).await?.into_inner();
            ensure!(released.outcome() == Outcome::Released, "not released: {released:?}");
            return Ok(released.lease.context("the response has no lease")?.revision);
        }
        let holder = tenure::HOLDER.to_owned();
        let request = AcquireRequest {
            namespace,
            name: NAME.to_owned(),
            holder,
            duration: tenure::duration(LONG)?,
            reclaim: true,
            ..Default::default()
        };
        let token = tenure::granted(&mut client, request).await?;
        self.tokens[at] = Some(token);
        Ok(token)
    }

    async fn on_etcd(&self, at: usize) -> anyhow::Result<u64> {
        etcd::put(&self.channel, format!("{}/{NAME}", name_of(self.namespaces[at])), 0).await
    }
}

impl Op for Changer {
    async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
        let at = self.next;
        self.next = (at + 1) % self.namespaces.len();
        let asked = clock::now();
        let revision = match self.target {
            Target::Tenure => self.on_tenure(at).await?,
            Target::Etcd => self.on_etcd(at).await?,
        };
        self.shared.changes.borrow_mut().insert(revision, asked);
        self.shared.counts.borrow_mut()[self.namespaces[at]] += 1;
        Ok(None)
    }
}

enum AnyWatch {
    Tenure(tenure::watch::Watch),
    Etcd(etcd::watch::Watch),
}

impl AnyWatch {
    async fn open(target: Target, channel: Channel, namespace: Option<usize>) -> anyhow::Result<Self> {
        Ok(match (target, namespace) {
            (Target::Tenure, Some(namespace)) => {
                Self::Tenure(tenure::watch::Watch::open(channel, Some(&name_of(namespace))).await?)
            }
            (Target::Tenure, None) => Self::Tenure(tenure::watch::Watch::open(channel, None).await?),
            (Target::Etcd, Some(namespace)) => {
                Self::Etcd(etcd::watch::Watch::open(channel, &format!("{}/", name_of(namespace))).await?)
            }
            (Target::Etcd, None) => Self::Etcd(etcd::watch::Watch::open(channel, "fan-").await?),
        })
    }

    /// Returns the revisions of the next changes.
    async fn next(&mut self) -> anyhow::Result<Vec<u64>> {
        Ok(match self {
            Self::Tenure(watch) => {
                let ours =
                    |event: &tenure_proto::v1::Event| event.lease.as_ref().is_some_and(|lease| lease.name == NAME);
                watch.next().await?.iter().filter(|event| ours(event)).map(|event| event.revision).collect()
            }
            Self::Etcd(watch) => {
                watch.next().await?.into_iter().filter_map(|event| u64::try_from(event.kv?.mod_revision).ok()).collect()
            }
        })
    }
}

/// Opens all watches and starts a task for each.
async fn watchers(
    target: Target,
    channels: &[Channel],
    size: Fanout,
    shared: &Rc<Shared>,
) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let namespaces = (0..size.watchers).map(|n| Some(n % NAMESPACES)).chain((0..size.of_everything).map(|_| None));
    let open = |(namespace, channel)| AnyWatch::open(target, channel, namespace);
    let mut listening = JoinSet::new();
    for watch in in_flight(MAX_OPENING, namespaces.zip(channels.iter().cloned().cycle()).map(open)).await? {
        listening.spawn_local(listen(watch, Rc::clone(shared)));
    }
    Ok(listening)
}

async fn listen(mut watch: AnyWatch, shared: Rc<Shared>) -> anyhow::Result<()> {
    loop {
        let revisions = watch.next().await?;
        let now = clock::now();
        shared.deliveries.borrow_mut().extend(revisions.into_iter().map(|revision| (revision, now)));
    }
}
