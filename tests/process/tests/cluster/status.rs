//! Asking a replica for its status does it no harm.

use std::{fs, time::Duration};

use anyhow::Context as _;
use futures::future::try_join_all;
use rustix::{
    process::Pid,
    thread::{CpuSet, sched_getcpu, sched_setaffinity},
};
use tenure_tests::{
    Cluster, Settings, clock,
    v1::StatusRequest,
    wait::{answered, eventually},
};

/// Makes the threads of a process preempt each other, as they do on a busy machine.
fn pin_to_one_core(process: Pid) -> anyhow::Result<()> {
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    for thread in fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero()))? {
        let id = thread?.file_name().to_string_lossy().parse()?;
        match sched_setaffinity(Pid::from_raw(id), &core) {
            // The thread has ended meanwhile.
            Err(rustix::io::Errno::SRCH) => {}
            result => result?,
        }
    }
    Ok(())
}

/// The clients' thread reads the raft leadership several times for one answer. Raft's thread may write it in between.
#[tokio::test]
async fn replica_that_is_asked_for_its_status_without_pause_does_not_deadlock() -> anyhow::Result<()> {
    // Without a raft leader, a replica takes the write lock of the leadership twice in each heartbeat interval.
    let settings = Settings { top: "raft = { heartbeat = '5ms' }", ..Settings::failovers() };
    let mut cluster = Cluster::prepare("status-without-pause", settings)?;
    cluster.replica(1)?.spawn()?;
    let api = cluster.api();
    eventually(async || Ok(api.status().await?)).await?;
    pin_to_one_core(cluster.replica(1)?.pid()?)?;

    let begun = clock::now();
    let ask = async || -> anyhow::Result<()> {
        while clock::since(begun) < Duration::from_secs(5) {
            let status = || async { api.cluster.clone().status(StatusRequest::default()).await };
            answered(status).await.context("the replica has stopped answering")?;
        }
        Ok(())
    };
    try_join_all((0..16).map(|_| ask())).await?;
    cluster.passed()
}
