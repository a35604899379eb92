//! One run of one scenario: a time without an attack, the attack, and a look at the cluster after it.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;

use super::{
    AttackReport, DiskFault, Expect, Row, Scenario, Secured,
    attacked_cluster::{self, AttackedCluster},
    certificates::BYSTANDER,
    memory::Watcher,
    newcomers::Newcomers,
};
use crate::clock;

/// The time for which the bystander is measured before the attack.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The time for which the bystander goes on after the attack, because its remains may do harm, too.
const OBSERVED_AFTER: Duration = Duration::from_secs(1);
/// The time between the beginning of the attack and the fault of the disks.
const DISK_FAULT_AFTER: Duration = Duration::from_secs(1);

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The scenario.
    pub scenario: &'static Scenario,
    /// The length of the attack in seconds.
    pub seconds: u64,
    /// The folder of `tenured`. `None`: the running profile, which is built when it is missing or stale.
    pub bin_dir: Option<PathBuf>,
    /// Tells whether the replicas have certificates, and everybody else is a user.
    pub secure: bool,
    /// The number of clients in attacks of many clients.
    pub clients: usize,
}

/// Runs a scenario. An error of the run itself is in the row, and fails it.
pub async fn run(plan: &Plan) -> Row {
    let mut row = Row::of(plan.scenario, plan.secure);
    if plan.scenario.secured == Secured::Only && !plan.secure {
        row.skipped = Some("only secured clusters can be attacked in this way: add --secure".into());
        return row;
    }
    say(plan.scenario, plan.scenario.what);
    match attempt(plan, &mut row).await {
        Ok(()) => {}
        Err(Stop::Skip(why)) => row.skipped = Some(why),
        Err(Stop::Fail(error)) => row.wrong.push(format!("the run broke off: {error:#}")),
    }
    for remark in &row.remarks {
        say(plan.scenario, remark);
    }
    row
}

enum Stop {
    Skip(String),
    Fail(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Fail(error.into())
    }
}

fn say(scenario: &Scenario, text: &str) {
    println!("{}: {text}", scenario.name);
}

async fn attempt(plan: &Plan, row: &mut Row) -> Result<(), Stop> {
    let Plan { scenario, seconds, .. } = plan;
    let mut target = match AttackedCluster::prepare(plan) {
        Ok(target) => target,
        Err(error) if scenario.setup.disk_mib.is_some() => return Err(Stop::Skip(format!("{error:#}"))),
        Err(error) => return Err(error.into()),
    };
    if let Some(said) = target.start().await? {
        refused_to_start(scenario, &said, row);
        target.cluster.passed()?;
        return Ok(());
    }
    if scenario.setup.leases > 0 {
        say(scenario, &format!("puts {} leases there", scenario.setup.leases));
        target.fill(scenario.setup.leases).await.context("the leases before the attack")?;
    }
    let (leader, term) = (target.raft_leader().await?, target.term().await);
    let victims = target.victims(scenario.setup.disk_fault, leader);

    let (addrs, user) = (target.client_addrs(), target.user(BYSTANDER));
    let bystander = target.bystander(&scenario.setup).await?;
    let begun = clock::now();
    tokio::time::sleep(QUIET_TIME).await;
    let quiet = bystander.since(begun, &[]);
    let before = target.takes()?;
    row.figures.quiet_worst_ms = millis(quiet.worst);
    row.figures.quiet_mib = before.iter().map(|(memory, _)| memory >> 20).collect();
    say(
        scenario,
        &format!(
            "quiet: worst renewal {} ms, {:?} MiB; attacks for {seconds} s",
            row.figures.quiet_worst_ms, row.figures.quiet_mib
        ),
    );

    let watcher = Watcher::spawn(target.watched()?, scenario.setup.memory_mib.map(|mib| mib << 20));
    let (orders, begun) = (target.orders(plan, leader), clock::now());
    let on_tls = scenario.secured == Secured::Only;
    let newcomers = user.filter(|_| on_tls).map(|user| Newcomers::spawn(&addrs, &user));
    let taking = async {
        if scenario.setup.disk_fault != DiskFault::Nothing {
            tokio::time::sleep(DISK_FAULT_AFTER).await;
            target.disks.take(scenario.setup.disk_fault, &victims).context("takes space or inodes")?;
        }
        anyhow::Ok(())
    };
    let (report, taken) = tokio::join!(attacked_cluster::attack(&orders), taking);
    let over = clock::now();
    if let Some(served) = newcomers.map(Newcomers::end) {
        (row.figures.newcomers, row.figures.newcomers_failed) = (served.all, served.failed);
        row.remarks.push(format!(
            "{} new clients came during the attack, {} got no lease in time, the slowest other waited {} ms",
            served.all,
            served.failed,
            millis(served.worst)
        ));
    }
    taken?;
    target.disks.give_back(&victims)?;

    let ended = target.ended()?;
    row.figures.ended = ended.len();
    let refused = target.start_again(&ended).await?;
    if !ended.is_empty() {
        let ids: Vec<usize> = ended.iter().map(|at| at + 1).collect();
        row.remarks.push(format!(
            "replicas {ids:?} had ended; started again: {} of {}",
            ended.len() - refused.len(),
            ended.len()
        ));
        row.wrong.extend(refused.iter().map(|why| format!("does not start again: {}", why.replace('\n', " "))));
    }
    row.figures.back_s =
        if refused.is_empty() { target.serves_again(over).await.map(|back| back.as_secs_f64()) } else { None };
    tokio::time::sleep(OBSERVED_AFTER).await;
    let seen = bystander.since(begun, if scenario.expect == Expect::VictimsMayStop { &victims } else { &[] });
    let figures = &mut row.figures;
    (figures.median_ms, figures.p99_ms, figures.worst_ms) = (millis(seen.median), millis(seen.p99), millis(seen.worst));
    (figures.calls, figures.failed, figures.lost) = (seen.calls, seen.failed, seen.lost);
    let most = watcher.most();
    let above = |(most, before): (u64, u64)| most.saturating_sub(before) >> 20;
    figures.above_mib =
        most.iter().zip(&before).map(|(most, before)| above((most.resident, before.0))).max().unwrap_or(0);
    figures.disk_mib = most.iter().zip(&before).map(|(most, before)| above((most.disk, before.1))).max().unwrap_or(0);
    row.judge(scenario);
    row.remarks.push(format!("slowest renewals: {}", seen.slowest));
    judge_what_is_left(&target, report, term, row).await?;
    if let Err(error) = target.cluster.passed() {
        row.wrong.push(format!("{error:#}"));
    }
    Ok(())
}

/// Adds the report of the attacking process to the row, and checks that acknowledged writes are still there.
async fn judge_what_is_left(
    target: &AttackedCluster,
    report: anyhow::Result<AttackReport>,
    term: Option<u64>,
    row: &mut Row,
) -> anyhow::Result<()> {
    match report {
        Ok(AttackReport { counts, complaints, acknowledged, refused }) => {
            row.remarks.push(counts.clone());
            row.counts = counts;
            row.refused = (refused > 0).then_some(refused);
            row.wrong.extend(complaints);
            // A replica that does not serve is in the row already.
            if row.figures.back_s.is_some() {
                row.wrong.extend(target.missing(&acknowledged).await?);
            }
        }
        Err(error) => row.wrong.push(format!("{error:#}")),
    }
    if let (Some(before), Some(now)) = (term, target.term().await)
        && before != now
    {
        row.remarks.push(format!("term {before} before the attack, {now} after it: there were elections"));
    }
    Ok(())
}

/// Judges a run in which every replica ended instead of serving. Some scenarios allow that if the replicas say why.
fn refused_to_start(scenario: &Scenario, said: &[String], row: &mut Row) {
    let names_it = |text: &String| text.contains("descriptor") || text.contains("open files");
    if scenario.expect == Expect::YardstickOrRefusal && said.iter().all(names_it) {
        row.remarks.push(format!(
            "refused to start, as it may: {}",
            said.first().and_then(|text| text.lines().last()).unwrap_or_default()
        ));
        row.figures.back_s = Some(0.0);
    } else {
        row.wrong.extend(said.iter().map(|text| format!("ended instead of serving: {}", text.replace('\n', " "))));
    }
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
