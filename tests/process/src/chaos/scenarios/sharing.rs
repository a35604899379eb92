//! Workers share three leases, while replicas, links and workers fail and the elected leader is switched over.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::super::{
    Need, Scenario, ScenarioContext,
    workers::{self, Habit, Orders, Role, Work, Worker, works_of},
};
use crate::{
    clock,
    wait::{Fatal, HANG_TIMEOUT},
};

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "sharing",
    what: "thirteen processes work under a semaphore with weights, as readers and writers, and as candidates that are switched over or preempted; the raft leader is killed, and holders are cut off from all replicas or killed",
    must: "the weights of those who work never pass the limit, no writer works beside anybody, tokens grow, and the work goes on after each fault",
    needs: &[Need::Hosts],
    floor: 3,
    keeps: false,
    prepare: |_| {},
    act: |context| Box::pin(sharing(context)),
}];

const SEMAPHORE: &str = "gpus";
const READ_WRITE: &str = "schema";
const ELECTION: &str = "db";
const LEASES: [&str; 3] = [SEMAPHORE, READ_WRITE, ELECTION];
const LIMIT: u32 = 4;
/// The smallest number of holds of each worker that is no candidate. Fewer show nothing, or show that it starves.
const MIN_HOLDS: usize = 5;
/// The drain time of a switchover, in milliseconds.
const DRAIN_MS: u64 = 500;

const fn permit(weight: u32) -> (&'static str, Role, Habit) {
    (SEMAPHORE, Role::Permit { limit: LIMIT, weight }, Habit::Brief)
}

const WORKERS: [(&str, Role, Habit); 13] = [
    permit(1),
    permit(1),
    permit(1),
    permit(2),
    permit(3),
    (READ_WRITE, Role::Reader, Habit::Brief),
    (READ_WRITE, Role::Reader, Habit::Brief),
    (READ_WRITE, Role::Reader, Habit::Brief),
    (READ_WRITE, Role::Writer, Habit::Brief),
    (READ_WRITE, Role::Writer, Habit::Brief),
    (ELECTION, Role::Candidate { priority: 0 }, Habit::Polite),
    (ELECTION, Role::Candidate { priority: 0 }, Habit::Deaf),
    (ELECTION, Role::Candidate { priority: 10 }, Habit::Polite),
];

/// The workers of a run, with the hosts on which they run.
struct Crew<'a> {
    context: &'a mut ScenarioContext,
    workers: Vec<Worker>,
    hosts: Vec<String>,
}

async fn sharing(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let mut crew = Crew::start(context)?;
    let acted = crew.act().await;
    crew.workers.iter_mut().for_each(Worker::kill);
    crew.workers.iter_mut().try_for_each(Worker::read)?;
    // A broken rule may be the reason for which the run broke off.
    for lease in LEASES {
        let works = works_of(&crew.workers, lease);
        let found = workers::violations(&works);
        ensure!(found.is_empty(), "{} violations under {lease}, the first: {}", found.len(), found[0]);
        println!("{lease}: {} holds, and at most a weight of {} at once", works.len(), workers::heaviest(&works));
    }
    acted
}

impl<'a> Crew<'a> {
    fn start(context: &'a mut ScenarioContext) -> anyhow::Result<Self> {
        let hosts: Vec<String> = context.user_hosts().into_iter().cycle().take(WORKERS.len()).collect();
        let (program, mut workers) = (std::env::current_exe()?, Vec::new());
        for (at, ((lease, role, habit), host)) in WORKERS.into_iter().zip(&hosts).enumerate() {
            let name = format!("worker-{at}");
            let journal = context.cluster.dir().join(&name).with_extension("jsonl");
            let (seed, endpoints) = (context.rng.bits(), context.cluster.endpoints());
            let orders = Orders { name, lease: lease.into(), role, habit, seed, endpoints, journal };
            workers.push(Worker::start(&program, context.net()?.place(host)?, orders)?);
        }
        Ok(Self { context, workers, hosts })
    }

    /// Injects each kind of fault at least once, and then waits until the work is enough to show something.
    async fn act(&mut self) -> anyhow::Result<()> {
        self.work_goes_on().await?;
        let mut turn = 0;
        while turn < 4 || self.context.goes_on() {
            match turn % 4 {
                0 => self.switch_over().await?,
                1 => self.kill_raft_leader().await?,
                2 => self.cut_holder_off().await?,
                _ => self.kill_holders().await?,
            }
            turn += 1;
        }
        self.until("too little work was done to show anything", |workers| {
            let has_worked = |worker: &Worker| worker.orders.lease == ELECTION || worker.works.len() >= MIN_HOLDS;
            let heaviest = |lease| workers::heaviest(&works_of(workers, lease));
            workers.iter().all(has_worked) && heaviest(SEMAPHORE) >= LIMIT && heaviest(READ_WRITE) >= 2
        })
        .await
    }

    /// Lets all work until `holds` is true. Fails with `otherwise` if it does not become so.
    async fn until(&mut self, otherwise: &str, holds: impl Fn(&[Worker]) -> bool) -> anyhow::Result<()> {
        self.context
            .until(async |_| {
                self.workers.iter_mut().try_for_each(Worker::read).context(Fatal)?;
                ensure!(holds(&self.workers), "{otherwise}");
                Ok(())
            })
            .await
    }

    /// Waits until a candidate works, and new holds of both other leases have begun.
    async fn work_goes_on(&mut self) -> anyhow::Result<()> {
        let now = clock::now();
        let goes_on = |workers: &[Worker], lease| {
            newest(workers, lease).is_some_and(|(_, work)| if lease == ELECTION { work.until } else { work.from } > now)
        };
        self.until("the work does not go on", |workers| LEASES.into_iter().all(|lease| goes_on(workers, lease))).await
    }

    /// Asks the elected leader to yield to the last waiter. Returns the successor and the token that yields.
    async fn request_yield(&mut self) -> anyhow::Result<(String, u64)> {
        let api = self.context.rng.pick(&self.context.cluster.apis()).clone();
        let queue = api.queue(ELECTION).await?;
        let successor = queue.into_iter().rfind(|waiter| !waiter.detached).context("nobody waits")?.holder;
        let token = api.request_yield(ELECTION, DRAIN_MS, &successor).await?.yielding_token;
        Ok((successor, token))
    }

    /// Switches over until a successor is the next to work. One may miss its claim on a busy machine.
    async fn switch_over(&mut self) -> anyhow::Result<()> {
        let begun = clock::now();
        loop {
            let asked = self.request_yield().await;
            if let Ok((successor, token @ 1..)) = &asked {
                let next = |workers: &[Worker]| works_of(workers, ELECTION).into_iter().find(|it| it.token > *token);
                self.until("nobody follows the candidate that yields", |workers| next(workers).is_some()).await?;
                if next(&self.workers).is_some_and(|work| work.worker == *successor) {
                    return Ok(());
                }
            }
            ensure!(clock::since(begun) < HANG_TIMEOUT, "no switchover reaches its successor, the last: {asked:?}");
            self.context.pass(Duration::from_millis(100)).await?;
        }
    }

    /// Kills the raft leader, with a yield under way if a candidate waits.
    async fn kill_raft_leader(&mut self) -> anyhow::Result<()> {
        let raft_leader = self.context.raft_leader().await?;
        self.request_yield().await.ok();
        let fault = self.context.kill(raft_leader)?;
        self.context.led_by_another_than(raft_leader).await?;
        self.work_goes_on().await?;
        self.context.start(raft_leader, fault).await
    }

    /// Cuts off the host of a holder for longer than its lease lasts.
    async fn cut_holder_off(&mut self) -> anyhow::Result<()> {
        self.work_goes_on().await?;
        let (at, _) = newest(&self.workers, self.context.rng.pick::<&str>(&LEASES)).context("nobody has worked")?;
        let host = self.hosts[at].clone();
        let fault = self.context.history.fault_on("cut off from all replicas", std::slice::from_ref(&host));
        self.context.net()?.cut(&host, &self.context.hosts_besides(&[]))?;
        self.context.pass_some(1_200, 1_800).await?;
        self.work_goes_on().await?;
        self.context.net()?.mend(&host)?;
        self.context.history.healed(fault);
        Ok(())
    }

    /// Kills the newest holder of each lease, and starts them again when others work.
    async fn kill_holders(&mut self) -> anyhow::Result<()> {
        self.work_goes_on().await?;
        for lease in LEASES {
            let (at, _) = newest(&self.workers, lease).context("nobody has worked")?;
            self.workers[at].kill();
        }
        self.work_goes_on().await?;
        self.workers.iter_mut().try_for_each(Worker::restart)
    }
}

/// Returns the work under a lease that began last, with the index of its worker.
fn newest<'a>(workers: &'a [Worker], lease: &str) -> Option<(usize, &'a Work)> {
    let of_lease = workers.iter().enumerate().filter(|(_, worker)| worker.orders.lease == lease);
    of_lease.filter_map(|(at, worker)| Some((at, worker.works.last()?))).max_by_key(|(_, work)| work.from)
}
