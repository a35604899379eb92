//! Measures the CPU and the memory of a cluster that nobody calls.

use anyhow::ensure;

use crate::{clock, cluster::Cluster, load::Plan, report::Figure, usage};

pub(super) async fn run(what: String, cluster: &Cluster, plan: Plan) -> anyhow::Result<Figure> {
    ensure!(cluster.is_ours(), "this command measures the processes of the cluster, so it needs --start");
    let pids = cluster.pids();
    let cpu = || usage::cpu_of_all(&pids);
    tokio::time::sleep(plan.warm_up).await;
    let (before, begun) = (cpu()?, clock::now());
    tokio::time::sleep(plan.time).await;
    let share = (cpu()? - before).div_duration_f64(begun.passed());
    let bytes = pids.iter().map(|pid| usage::rss(*pid)).sum::<anyhow::Result<u64>>()?;
    let mut figure = Figure::new(what, cluster.target);
    figure.values.extend([("percent_of_a_core", share * 100.0), ("memory_mib", bytes as f64 / f64::from(1 << 20))]);
    Ok(figure)
}
