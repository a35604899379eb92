//! Measures the CPU that one process needs to keep many leases on one stream.

use std::time::Duration;

use anyhow::{bail, ensure};
use tenure_client::{Client, Step};
use tenure_text::errln;

use crate::{
    clock,
    cluster::Target,
    report::Figure,
    storm::{MAX_IN_FLIGHT, in_flight},
    usage::cpu,
};

const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Keeps a number of leases for `time`, and measures the CPU of this process and of the processes in `replicas`.
pub(crate) async fn keep(
    endpoints: &[String],
    leases: usize,
    duration: Duration,
    time: Duration,
    replicas: &[u32],
) -> anyhow::Result<Figure> {
    let client = Client::builder().endpoints(endpoints).build()?;
    let requests =
        (0..leases).map(|at| client.lease(format!("kept-{at}")).namespace("tenure-bench").duration(duration));
    let acquires = requests.map(|request| async move {
        match request.begin()?.next().await? {
            Step::Held(lease) => Ok(lease),
            other => bail!("not granted: {other:?}"),
        }
    });
    let held = in_flight(MAX_IN_FLIGHT, acquires).await?;
    errln!("holding {leases} leases");
    tokio::time::sleep(SETTLE_TIME).await;
    let used = || replicas.iter().map(|pid| cpu(*pid)).collect::<anyhow::Result<Vec<_>>>();
    let (mine, theirs, begun) = (cpu(std::process::id())?, used()?, clock::now());
    tokio::time::sleep(time).await;
    let passed = begun.passed();
    let share =
        |now: Duration, before: Duration| now.saturating_sub(before).as_secs_f64() / passed.as_secs_f64() * 100.0;
    let client = share(cpu(std::process::id())?, mine);
    let replicas: Vec<f64> = used()?.into_iter().zip(theirs).map(|(now, before)| share(now, before)).collect();
    let lost = held.iter().filter(|lease| !lease.is_held()).count();
    ensure!(lost == 0, "{lost} of {leases} leases were lost");
    let mut figure = Figure::new(
        format!("keeping {leases} leases of {duration:?} on one stream, in per cent of a core"),
        Target::Tenure,
    );
    figure.values.push(("client_cpu_percent", client));
    if !replicas.is_empty() {
        figure.values.push(("together_cpu_percent", client + replicas.iter().sum::<f64>()));
    }
    figure.values.push(("seconds", passed.as_secs_f64()));
    figure.lists.push(("replica_cpu_percent", replicas));
    Ok(figure)
}
