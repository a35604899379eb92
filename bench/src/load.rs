//! Generates load from many clients, each with one request in flight. The clients either send as fast as they get
//! answers (a closed loop), or at a fixed rate.
//!
//! At a fixed rate, the latency of a request begins when the request was due and not when it was sent, so a stall
//! counts in every request that it delayed. Timers have a resolution of 1 ms, so these latencies are up to 1 ms too
//! long, and never too short.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use anyhow::bail;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use crate::{
    clock::{self, Moment},
    cluster::{Cluster, SystemCalls, Usage},
};

/// An operation that a client repeats.
pub(crate) trait Op: 'static {
    /// Sends one request and checks its answer. Returns the latency if it is not the time that this call took.
    fn once(&mut self) -> impl Future<Output = anyhow::Result<Option<Duration>>>;
}

/// The length and rate of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) warm_up: Duration,
    pub(crate) time: Duration,
    /// The requests per second of all clients together. `None` means a closed loop.
    pub(crate) rate: Option<f64>,
    /// True if the load goes on after the measurement, to count the system calls of the members.
    pub(crate) count_system_calls: bool,
}

/// The time for which system calls are counted.
const COUNTING_TIME: Duration = Duration::from_millis(500);

/// The result of a load, without its warm-up.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// The latency of each request in nanoseconds.
    pub(crate) latency: Histogram<u64>,
    pub(crate) time: Duration,
    /// The resources that the cluster used. `None` if this program did not start it.
    pub(crate) usage: Option<Usage>,
    /// The system calls of all members for each request. `None` if they were not counted.
    pub(crate) system_calls: Option<f64>,
}

struct Shared {
    latency: RefCell<Histogram<u64>>,
    measuring: Cell<bool>,
    over: Cell<bool>,
    begun: Moment,
}

/// The times at which the requests of a client are due.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    first: Duration,
    every: Duration,
}

/// Runs all operations as `plan` says. The first wrong answer ends the load with an error.
pub(crate) async fn run<O: Op>(ops: Vec<O>, plan: Plan, cluster: &Cluster) -> anyhow::Result<Loaded> {
    let running = Running::start(ops, plan.rate)?;
    running.measure(plan, cluster).await
}

/// A load that runs in the background.
pub(crate) struct Running {
    shared: Rc<Shared>,
    tasks: JoinSet<anyhow::Result<()>>,
}

impl Running {
    pub(crate) fn start<O: Op>(ops: Vec<O>, rate: Option<f64>) -> anyhow::Result<Self> {
        let latency = RefCell::new(histogram()?);
        let shared =
            Rc::new(Shared { latency, measuring: Cell::new(false), over: Cell::new(false), begun: clock::now() });
        let (mut tasks, count) = (JoinSet::new(), u32::try_from(ops.len())?);
        let every = rate.map(|rate| Duration::from_secs_f64(f64::from(count) / rate));
        for (at, op) in (0..).zip(ops) {
            let schedule = every.map(|every| Schedule { first: every * at / count, every });
            tasks.spawn_local(client(op, Rc::clone(&shared), schedule));
        }
        Ok(Self { shared, tasks })
    }

    /// Warms up, measures, and ends the load.
    pub(crate) async fn measure(mut self, plan: Plan, cluster: &Cluster) -> anyhow::Result<Loaded> {
        self.on_for(plan.warm_up).await?;
        let before = cluster.counters().await?;
        let begun = self.begin();
        self.on_for(plan.time).await?;
        let (latency, time) = (self.take()?, begun.passed());
        let usage = cluster.used_since(before).await?;
        let system_calls = match plan.count_system_calls && cluster.is_ours() {
            true => self.system_calls(cluster).await?,
            false => None,
        };
        self.end().await?;
        Ok(Loaded { latency, time, usage, system_calls })
    }

    /// Counts the system calls for each request. This slows the members a little, so it has a time of its own.
    async fn system_calls(&mut self, cluster: &Cluster) -> anyhow::Result<Option<f64>> {
        let Some(counting) = SystemCalls::begin(&cluster.pids()).await else { return Ok(None) };
        self.begin();
        self.on_for(COUNTING_TIME).await?;
        let requests = self.take()?.len();
        Ok(counting.end().await.filter(|_| requests > 0).map(|calls| calls as f64 / requests as f64))
    }

    /// Begins to record latencies.
    pub(crate) fn begin(&self) -> Moment {
        self.shared.measuring.set(true);
        clock::now()
    }

    /// Stops recording, and returns the latencies.
    pub(crate) fn take(&self) -> anyhow::Result<Histogram<u64>> {
        self.shared.measuring.set(false);
        Ok(self.shared.latency.replace(histogram()?))
    }

    /// Lets the load run for this time.
    ///
    /// # Errors
    /// Fails as soon as a client got a wrong answer.
    pub(crate) async fn on_for(&mut self, time: Duration) -> anyhow::Result<()> {
        self.on_until(tokio::time::sleep(time)).await
    }

    /// Lets the load run until `event` has happened.
    ///
    /// # Errors
    /// Fails as soon as a client got a wrong answer.
    pub(crate) async fn on_until<T>(&mut self, event: impl Future<Output = T>) -> anyhow::Result<T> {
        tokio::select! {
            done = event => Ok(done),
            Some(ended) = self.tasks.join_next() => {
                ended??;
                bail!("a client ended too early")
            }
        }
    }

    /// Ends the load. Every client finishes its last request first.
    pub(crate) async fn end(self) -> anyhow::Result<()> {
        self.finish().await.map(drop)
    }

    /// Ends the load in the same way, and returns the latencies with those of the last requests. So a request that
    /// has waited all the time is among them.
    pub(crate) async fn finish(mut self) -> anyhow::Result<Histogram<u64>> {
        self.shared.over.set(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        self.take()
    }
}

async fn client<O: Op>(mut op: O, shared: Rc<Shared>, schedule: Option<Schedule>) -> anyhow::Result<()> {
    let mut due = schedule.map(|schedule| schedule.first);
    while !shared.over.get() {
        let mut late = Duration::ZERO;
        if let (Some(at), Some(schedule)) = (&mut due, schedule) {
            let now = shared.begun.passed();
            match at.checked_sub(now) {
                Some(early) => {
                    tokio::time::sleep(early).await;
                    late = shared.begun.passed().saturating_sub(*at);
                }
                None => late = now - *at,
            }
            *at += schedule.every;
        }
        let sent = clock::now();
        let took = match op.once().await? {
            Some(took) => took,
            None => sent.passed() + late,
        };
        if shared.measuring.get() {
            shared.latency.borrow_mut().record(nanos(took)?)?;
        }
    }
    Ok(())
}

/// Makes an empty histogram with three significant digits.
pub(crate) fn histogram() -> anyhow::Result<Histogram<u64>> {
    Ok(Histogram::new(3)?)
}

pub(crate) fn nanos(length: Duration) -> anyhow::Result<u64> {
    Ok(u64::try_from(length.as_nanos())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operation that sleeps.
    struct Sleeps(Duration);

    impl Op for Sleeps {
        async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
            tokio::time::sleep(self.0).await;
            self.0 = Duration::from_millis(1);
            Ok(None)
        }
    }

    fn at_rate(first: Duration, rate: Option<f64>) -> Histogram<u64> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, async {
            let mut running = Running::start(vec![Sleeps(first)], rate).expect("starts");
            running.begin();
            running.on_for(Duration::from_millis(500)).await.expect("goes on");
            let latency = running.take().expect("a histogram");
            running.end().await.expect("ends");
            latency
        })
    }

    #[test]
    fn a_stall_counts_once_in_a_closed_loop_and_in_each_delayed_request_at_a_rate() {
        let (stall, over) = (Duration::from_millis(200), 50_000_000);
        let slow = |latency: &Histogram<u64>| latency.count_between(over, u64::MAX);
        assert_eq!(slow(&at_rate(stall, None)), 1);
        // One request is due every 5 ms, so 30 of those in the first 200 ms are sent more than 50 ms late.
        assert!(slow(&at_rate(stall, Some(200.0))) >= 20);
    }

    #[test]
    fn an_error_ends_the_load() {
        struct Fails;
        impl Op for Fails {
            async fn once(&mut self) -> anyhow::Result<Option<Duration>> {
                bail!("a wrong answer")
            }
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let ended = tokio::task::LocalSet::new().block_on(&runtime, async {
            let mut running = Running::start(vec![Fails], None).expect("starts");
            running.on_for(Duration::from_secs(60)).await
        });
        assert_eq!(ended.expect_err("it fails").to_string(), "a wrong answer");
    }
}
